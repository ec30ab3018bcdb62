"""Supervision of very many units, and of misbehaving ones. No peer claims to support this, so none is compared.

    python benchmarks/supervision_scale.py                                             # full size: four minutes
    python benchmarks/supervision_scale.py --crowd 1000 --units 200 --trials 100 --storm 5         # one minute

Each measurement runs once, on its own platform, and is described at its function. The children are those of
supervision.py.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import socket
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import machine
from peers import Headworks, Loop, Place
from supervision import IDLE, Births, running
from tables import Found, Row, table

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.platform import Platform
from support.waiting import wait_for

SETTLE_S = 3.0
EXITS, PAUSE_S = 300, 0.05
LOOK_S = 0.2
TREES = 100  # at once
BACK_S_MAX = 300.0

HIDING = """trap '' TERM
(setsid bash -c 'exec -a "$0" sleep 86400' "$MARK" &)
exec -a "$MARK" sleep 86400"""
CRASHING = '[ ! -e "$MARK" ] || exit 1\n' + IDLE
ASKED = ("/v1/platform", "/v1/units?name=child.1", "/v1/events?limit=10", "/v1/why/child.1")


class Hasty(Headworks):
    """Us, with a short grace: what ignores a stop is killed soon."""

    more = ", stop: {grace: 0.2s}"


@contextmanager
def platform_of(
    count: int, work: str = IDLE, kind: type[Headworks] = Headworks
) -> Iterator[tuple[Platform, Place, Births, float]]:
    """So many children on a platform that knows that they are ready, and the seconds until the last one began."""
    with running(kind(Path()), count, work) as (place, births, start_s):
        platform = Platform(place.folder / "home")
        wait_for(lambda: knows(platform, count), "all to be ready", timeout_s=BACK_S_MAX)
        yield platform, place, births, start_s


def knows(platform: Platform, count: int) -> bool:
    """Whether the system process answers, and has so many ready instances."""
    with suppress(OSError):
        return bool(platform.call("GET", "/v1/platform")[1].get("counts") == {"ready": count})
    return False


def p99(values: list[float]) -> float:
    return sorted(values)[len(values) * 99 // 100]


def crowd(options: argparse.Namespace) -> dict[str, float]:
    """With ten thousand: from the first byte of `up` to the last child's first instruction; and from kill -9 of a child
    until boot tells those who listen, one at a time. Beside it the same children without a supervisor.
    """
    with running(Loop(Path()), options.crowd) as (_, _, loop_s):
        pass
    with platform_of(options.crowd) as (platform, place, births, start_s), socket.socket(socket.AF_UNIX) as ear:
        time.sleep(SETTLE_S)
        ear.connect(str(platform.home / "runtime/boot/sock"))
        heard = ear.makefile("rwb")
        heard.write(b'{"op":"subscribe","after":9007199254740991}\n')
        heard.flush()
        heard.readline()
        seen_ms = []
        for pid in sorted(place.children())[: min(EXITS, options.crowd)]:
            births.forget()
            killed = time.perf_counter()
            os.kill(pid, signal.SIGKILL)
            while (event := json.loads(heard.readline())).get("event") != "ended" or event["pid"] != pid:
                pass
            seen_ms.append((time.perf_counter() - killed) * 1e3)
            births.wait(1)
            time.sleep(PAUSE_S)
    return {"crowd": start_s, "loop": loop_s, "seen": statistics.median(seen_ms), "seen late": p99(seen_ms)}


def brain(options: argparse.Namespace) -> dict[str, float]:
    """kill -9 of the system process: until the next one answers that all are ready; and who was started again."""
    with platform_of(options.units) as (platform, place, _births, _):
        time.sleep(SETTLE_S)
        before, pid = place.children(), platform.system_pid()
        killed = time.perf_counter()
        os.kill(pid, signal.SIGKILL)
        while not knows(platform, options.units):
            time.sleep(0.002)
        taken_s = time.perf_counter() - killed
        time.sleep(SETTLE_S)
        return {"taken": taken_s, "again": len(before ^ place.children())}


def trees(options: argparse.Namespace) -> dict[str, float]:
    """Units that ignore TERM, with a daemon each that forked twice, leads a session of its own and ignores it too: how
    many processes are left once their stop is said to be over.
    """
    count, survivors, stop_s = min(TREES, options.trials), 0, 0.0
    with platform_of(count, HIDING, Hasty) as (platform, place, _births, _):
        for _ in range(-(-options.trials // count)):
            wait_for(lambda: len(place.children()) == 2 * count, "all daemons to hide")
            begun = time.perf_counter()
            assert platform.ask("stop", "child")["status"] == "done"
            stop_s = max(stop_s, time.perf_counter() - begun)
            survivors += len(place.children())
            platform.ask("start", "child")
    return {"survivors": survivors, "stop": stop_s}


def storm(options: argparse.Namespace) -> dict[str, float]:
    """All units die and cannot start, because of one thing that is missing: how soon the API answers meanwhile; and how
    soon all run again once the thing is back.
    """
    with platform_of(options.units, CRASHING) as (platform, place, births, _):
        cause, taken_ms = place.folder / "mark", []
        cause.touch()
        for pid in place.children():
            os.kill(pid, signal.SIGKILL)
        until = time.perf_counter() + options.storm
        while (begun := time.perf_counter()) < until:
            status, answer = platform.call("GET", ASKED[len(taken_ms) % len(ASKED)])
            taken_ms.append((time.perf_counter() - begun) * 1e3)
            assert status == 200, answer
            births.forget()
        cause.unlink()
        gone = time.perf_counter()
        while len(place.children()) < options.units:
            births.forget()
            if time.perf_counter() > gone + BACK_S_MAX:
                raise TimeoutError(f"not all are back after {BACK_S_MAX:.0f} s")
            time.sleep(LOOK_S)
        return {"api": p99(taken_ms), "storm": time.perf_counter() - gone}


MEASURES: dict[str, Callable[[argparse.Namespace], dict[str, float]]] = {
    "crowd": crowd, "brain": brain, "trees": trees, "storm": storm,
}  # fmt: skip

ROWS = (
    Row("crowd", "{crowd:,} units started", "{:.1f} s"),
    Row("loop", "… by a plain spawn loop", "{:.1f} s"),
    Row("seen", "exit detection among {crowd:,} units, p50", "{:.1f} ms"),
    Row("seen late", "… p99", "{:.1f} ms"),
    Row("taken", "system process recovery with {units:,} units", "{:.2f} s"),
    Row("again", "… units restarted", "{:.0f}"),
    Row("survivors", "leaked processes after {trials:,} stops of uncooperative units", "{:.0f}"),
    Row("stop", "… slowest of {trees} concurrent stops (0.2 s grace period)", "{:.1f} s"),
    Row("api", "API latency with {units:,} crash-looping units, p99", "{:.0f} ms"),
    Row("storm", "… recovery after {storm:g} s of crashes", "{:.1f} s"),
)


def main() -> None:
    """Measure one after the other, print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--crowd", type=int, default=10_000, help="units for the first measure")
    parser.add_argument("--units", type=int, default=1000, help="units for the others")
    parser.add_argument("--trials", type=int, default=1000, help="stops of units that hide")
    parser.add_argument("--storm", type=float, default=20.0, metavar="SECONDS", help="how long nothing can start")
    parser.add_argument(
        "--only", nargs="+", choices=list(MEASURES), default=list(MEASURES), help="some of the measures"
    )
    options = parser.parse_args()
    found, shortfalls = Found(f"headworks {Headworks(Path()).install()}"), []
    print(f"{machine.describe()}\n", flush=True)
    for name in options.only:
        print(name, file=sys.stderr, flush=True)
        try:
            found.add(MEASURES[name](options))
        except (RuntimeError, OSError, AssertionError) as error:
            shortfalls.append(f"{name}: {error}")
    print(table(ROWS, [found], **{**vars(options), "trees": min(TREES, options.trials)}))
    for line in shortfalls:
        print(f"\n* {line}")


if __name__ == "__main__":
    main()
