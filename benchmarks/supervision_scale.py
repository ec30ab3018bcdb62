"""Supervision of very many units, and of misbehaving ones. No peer claims to support this, so none is compared.

    python benchmarks/supervision_scale.py                                             # full size: four minutes
    python benchmarks/supervision_scale.py --crowd 1000 --units 200 --trials 100 --storm 5         # one minute

Each measurement runs once, on its own platform, and is described at its function. The children are those of
supervision.py.
"""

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
from peers import Headworks, Loop, Workspace
from supervision import IDLE, StartPipe, running
from tables import Results, Row, table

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
    """Headworks with a short grace period."""

    more = ", stop: {grace: 0.2s}"


@contextmanager
def platform_of(
    count: int, work: str = IDLE, kind: type[Headworks] = Headworks
) -> Iterator[tuple[Platform, Workspace, StartPipe, float]]:
    """Start children, wait until the platform reports them ready, and yield the seconds until the last one started."""
    with running(kind(Path()), count, work) as (workspace, start_pipe, start_s):
        platform = Platform(workspace.folder / "home")
        wait_for(lambda: knows(platform, count), "all to be ready", timeout_s=BACK_S_MAX)
        yield platform, workspace, start_pipe, start_s


def knows(platform: Platform, count: int) -> bool:
    """Whether the system process responds and reports this number of ready instances."""
    with suppress(OSError):
        return bool(platform.call("GET", "/v1/platform")[1].get("counts") == {"ready": count})
    return False


def p99(values: list[float]) -> float:
    return sorted(values)[len(values) * 99 // 100]


def crowd(options: argparse.Namespace) -> dict[str, float]:
    """The time to start all units, compared with a plain loop, and the time from SIGKILL to boot's exit event."""
    with running(Loop(Path()), options.crowd) as (_, _, loop_s):
        pass
    with platform_of(options.crowd) as (platform, workspace, start_pipe, start_s), socket.socket(socket.AF_UNIX) as ear:
        time.sleep(SETTLE_S)
        ear.connect(str(platform.home / "runtime/boot/sock"))
        stream = ear.makefile("rwb")
        stream.write(b'{"op":"subscribe","after":9007199254740991}\n')
        stream.flush()
        stream.readline()
        seen_ms = []
        for pid in sorted(workspace.children())[: min(EXITS, options.crowd)]:
            start_pipe.forget()
            killed = time.perf_counter()
            os.kill(pid, signal.SIGKILL)
            while (event := json.loads(stream.readline())).get("event") != "ended" or event["pid"] != pid:
                pass
            seen_ms.append((time.perf_counter() - killed) * 1e3)
            start_pipe.wait(1)
            time.sleep(PAUSE_S)
    return {"crowd": start_s, "loop": loop_s, "seen": statistics.median(seen_ms), "seen late": p99(seen_ms)}


def brain(options: argparse.Namespace) -> dict[str, float]:
    """The recovery time after SIGKILL of the system process, and the number of restarted units."""
    with platform_of(options.units) as (platform, workspace, _start_pipe, _):
        time.sleep(SETTLE_S)
        before, pid = workspace.children(), platform.system_pid()
        killed = time.perf_counter()
        os.kill(pid, signal.SIGKILL)
        while not knows(platform, options.units):
            time.sleep(0.002)
        taken_s = time.perf_counter() - killed
        time.sleep(SETTLE_S)
        return {"taken": taken_s, "again": len(before ^ workspace.children())}


def trees(options: argparse.Namespace) -> dict[str, float]:
    """The processes that survive a stop, if each unit ignores SIGTERM and has a double-forked daemon that does too."""
    count, survivors, stop_s = min(TREES, options.trials), 0, 0.0
    with platform_of(count, HIDING, Hasty) as (platform, workspace, _start_pipe, _):
        for _ in range(-(-options.trials // count)):
            wait_for(lambda: len(workspace.children()) == 2 * count, "all daemons to hide")
            begun = time.perf_counter()
            assert platform.ask("stop", "child")["status"] == "done"
            stop_s = max(stop_s, time.perf_counter() - begun)
            survivors += len(workspace.children())
            platform.ask("start", "child")
    return {"survivors": survivors, "stop": stop_s}


def storm(options: argparse.Namespace) -> dict[str, float]:
    """The API latency while all units crash for a shared cause, and the recovery time once it is removed."""
    with platform_of(options.units, CRASHING) as (platform, workspace, start_pipe, _):
        cause, taken_ms = workspace.folder / "mark", []
        cause.touch()
        for pid in workspace.children():
            os.kill(pid, signal.SIGKILL)
        until = time.perf_counter() + options.storm
        while (begun := time.perf_counter()) < until:
            status, answer = platform.call("GET", ASKED[len(taken_ms) % len(ASKED)])
            taken_ms.append((time.perf_counter() - begun) * 1e3)
            assert status == 200, answer
            start_pipe.forget()
        cause.unlink()
        gone = time.perf_counter()
        while len(workspace.children()) < options.units:
            start_pipe.forget()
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
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--crowd", type=int, default=10_000, help="units for the first measure")
    parser.add_argument("--units", type=int, default=1000, help="units for the others")
    parser.add_argument("--trials", type=int, default=1000, help="stops of units that hide")
    parser.add_argument("--storm", type=float, default=20.0, metavar="SECONDS", help="how long nothing can start")
    parser.add_argument(
        "--only", nargs="+", choices=list(MEASURES), default=list(MEASURES), help="some of the measures"
    )
    options = parser.parse_args()
    results, shortfalls = Results(f"headworks {Headworks(Path()).install()}"), []
    print(f"{machine.describe()}\n", flush=True)
    for name in options.only:
        print(name, file=sys.stderr, flush=True)
        try:
            results.add(MEASURES[name](options))
        except (RuntimeError, OSError, AssertionError) as error:
            shortfalls.append(f"{name}: {error}")
    print(table(ROWS, [results], **{**vars(options), "trees": min(TREES, options.trials)}))
    for line in shortfalls:
        print(f"\n* {line}")


if __name__ == "__main__":
    main()
