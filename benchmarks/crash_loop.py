"""Crash loop: whether a service that fails at every start delays the restarts of the others.

    python benchmarks/crash_loop.py                # 100 seconds
    python benchmarks/crash_loop.py --seconds 10
    python benchmarks/crash_loop.py --pause 0.1    # ten crashes a second

One service exits immediately, has reached its failure limit, and is restarted once a second, as under runit and s6
(`backoff_max: 1s`; the default is once a minute). Its 100 siblings are killed in turn, and timed from the signal to the
first instruction of the next run. Short periods with and without the crash loop alternate in random order, so
background load affects both equally.
"""

import argparse
import os
import random
import select
import signal
import sys
import time
from collections import deque
from pathlib import Path
from statistics import median, quantiles

import machine

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.cli import site
from support.platform import Platform
from support.waiting import TIMEOUT_S, wait_for

SIBLINGS = 100
PERIOD_S = 1.0
PAUSE_S = 0.015  # between kills, so that each sibling runs for over a second
RESAMPLES = 400
UNITS = """
services:
  sibling:
    command: [sh, -c, "echo $$ > {root}/start_pipe; exec sleep 86400"]
    instances: {count}
    ready: spawned
    restart: {{reset_after: 500ms, intensity: 100 in 1s}}
  crasher:
    command: [sh, -c, "test -e {root}/crashes || exec sleep 86400; echo >> {root}/crashed; exit 1"]
    ready: spawned
    restart: {{backoff: 100ms, backoff_max: {pause_s}s, jitter: 0, reset_after: 1h}}
"""
Period = list[float]  # the milliseconds of its restarts


class Siblings:
    """The PIDs that the siblings write to a pipe at startup, oldest first."""

    def __init__(self, path: Path) -> None:
        os.mkfifo(path)
        self._pipe, self.pids = os.open(path, os.O_RDWR), deque[int]()

    def wait(self) -> None:
        """Wait until all siblings are running."""
        while len(self.pids) < SIBLINGS:
            if not select.select([self._pipe], [], [], TIMEOUT_S)[0]:
                sys.exit("a sibling was not started")
            self.pids.extend(map(int, os.read(self._pipe, 65536).split()))

    def period(self) -> Period:
        latencies, until = [], time.perf_counter() + PERIOD_S
        while (killed_at := time.perf_counter()) < until:
            os.kill(self.pids.popleft(), signal.SIGKILL)
            self.wait()
            latencies.append((time.perf_counter() - killed_at) * 1e3)
            time.sleep(random.uniform(PAUSE_S, 1.5 * PAUSE_S))
        return latencies


def switch(platform: Platform, root: Path, *, crashes: bool) -> None:
    """Enable or pause the crash loop, keeping the service's failure count."""
    file = root / "crashes"
    if crashes == file.exists():
        return
    if crashes:
        file.touch()
        os.kill(platform.instance("main/crasher")["pid"], signal.SIGKILL)
    else:
        file.unlink()
        wait_for(lambda: Path(f"/proc/{platform.instance('main/crasher')['pid']}/comm").read_text() == "sleep\n")


def measure(seconds: float, pause_s: float) -> tuple[dict[bool, list[Period]], int]:
    """The periods without and with the crash loop, and how often the service has crashed."""
    with site() as here:
        siblings, platform = Siblings(here.root / "start_pipe"), Platform(here.home)
        here.up(UNITS.format(root=here.root, count=SIBLINGS, pause_s=pause_s))
        siblings.wait()
        switch(platform, here.root, crashes=True)
        wait_for(lambda: platform.instance("main/crasher")["restarts"] > 11, "its limit")
        by_mode: dict[bool, list[Period]] = {False: [], True: []}
        before, until = (here.root / "crashed").stat().st_size, time.monotonic() + seconds
        while time.monotonic() < until:
            for crashes in random.sample((False, True), 2):
                switch(platform, here.root, crashes=crashes)
                time.sleep(0.05)
                by_mode[crashes].append(siblings.period())
        return by_mode, (here.root / "crashed").stat().st_size - before


def p99(periods: list[Period]) -> float:
    return quantiles([latency for period in periods for latency in period], n=100, method="inclusive")[98]


def change(pairs: list[tuple[Period, Period]]) -> float:
    return p99([crashing for _, crashing in pairs]) / p99([calm for calm, _ in pairs]) - 1


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--seconds", type=float, default=100)
    options.add_argument("--pause", type=float, default=1.0, help="seconds between two crashes")
    asked = options.parse_args()
    results, crashes = measure(max(asked.seconds, 1), asked.pause)
    print(f"{machine.describe()}\n\n| restart after SIGKILL | restarts | median | p99 |\n|---|---|---|---|")
    for title, periods in (("no crash loop", results[False]), (f"during {crashes:,} crashes", results[True])):
        times = [latency for period in periods for latency in period]
        print(f"| {title} | {len(times):,} | {median(times):.1f} ms | {p99(periods):.1f} ms |")
    pairs = list(zip(results[False], results[True], strict=True))
    low, *_, high = quantiles([change(random.choices(pairs, k=len(pairs))) for _ in range(RESAMPLES)], n=20)
    spread = f"{low * 100:+.0f} % and {high * 100:+.0f} %"
    print(f"| change | | | {change(pairs):+.0%} |".replace("%", " %"))
    print(f"\nThe 90 % bootstrap interval of the change is between {spread}.")


if __name__ == "__main__":
    main()
