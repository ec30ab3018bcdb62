"""Supervision beside the peers: one table, ratio first.

    python benchmarks/supervision.py                                    # everything once: about five minutes
    python benchmarks/supervision.py --rounds 5 --idle 10               # half an hour
    python benchmarks/supervision.py --peers supervisord --units 20 --rounds 1      # a minute

All tools run in turn in each round, so changes in the machine's speed affect them equally. The table shows medians
and ranges. The ratio compares Headworks with the best other tool in the row; above 1, Headworks is better.

The children are small shell scripts that write their pid to a pipe as their very first act: that is the instant that
counts. Read next: peers.py, tables.py.
"""

import argparse
import os
import select
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import machine
from peers import PEERS, Headworks, Peer, Workspace
from tables import Results, Row, table

FEW = 20
KILLS = 3
SETTLE_S = 3.0
SCAN_S = 20.0  # the time that Headworks needs to check the journals of a thousand units after a start
BIRTHS_S_MAX, BIRTH_S_MAX = 60.0, 0.05  # for all, and more for each

IDLE = 'exec -a "$MARK" sleep 86400'
TALK = (
    "exec perl -e '$| = 1; while (1) "
    '{ print "a line of forty characters, as logs have\\n"; select(undef, undef, undef, PAUSE) }\' "$MARK"'
)

Measure = Callable[[Peer, argparse.Namespace], dict[str, float]]


class StartPipe:
    """The pipe to which children write their PIDs at startup."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "start_pipe"
        os.mkfifo(self.path)
        self.pipe = os.open(self.path, os.O_RDWR | os.O_NONBLOCK)  # opened for writing too, so it never reaches EOF

    def wait(self, count: int) -> float:
        """Wait for further children to start, and return the time of the last. Raises TimeoutError."""
        deadline = time.perf_counter() + BIRTHS_S_MAX + count * BIRTH_S_MAX
        while count > 0:
            if not select.select([self.pipe], [], [], max(0.0, deadline - time.perf_counter()))[0]:
                raise TimeoutError(f"{count} children did not begin in time")
            count -= os.read(self.pipe, 65536).count(b"\n")
        return time.perf_counter()

    def forget(self) -> None:
        """Discard the starts that were not awaited."""
        while select.select([self.pipe], [], [], 0)[0]:
            os.read(self.pipe, 65536)


@contextmanager
def running(peer: Peer, count: int, work: str = IDLE) -> Iterator[tuple[Workspace, StartPipe, float]]:
    """Start children under a supervisor, and yield the seconds from its command to the last child's start."""
    folder = Path(tempfile.mkdtemp(prefix="hw-bench-"))
    start_pipe = StartPipe(folder)
    child = folder / "child"
    child.write_text(f"#!/bin/bash\necho $$ > {start_pipe.path}\nMARK={folder}/mark\n{work}\n")
    child.chmod(0o755)
    workspace = Workspace(folder, child, count)
    peer.write(workspace)
    try:
        begun = time.perf_counter()
        peer.up(workspace)
        yield workspace, start_pipe, start_pipe.wait(count) - begun
    finally:
        peer.down(workspace)
        os.close(start_pipe.pipe)
        shutil.rmtree(folder, ignore_errors=True)


def one(peer: Peer, _options: argparse.Namespace) -> dict[str, float]:
    """With a single unit: from the command to its first instruction."""
    with running(peer, 1) as (_place, _start_pipe, start_s):
        return {"first": start_s * 1e3}


def many(peer: Peer, options: argparse.Namespace) -> dict[str, float]:
    """With all units: the start time, the idle cost and the restart latency."""
    with running(peer, options.units) as (workspace, start_pipe, start_s):
        time.sleep(SETTLE_S * 2)  # five seconds after its start, Headworks looks once for damaged journals
        daemons = peer.daemons(workspace)
        memory_mb = machine.memory_mb(daemons)
        before = machine.cost(daemons)
        time.sleep(options.idle)
        after = machine.cost(daemons)
        back_ms = []
        for pid in sorted(workspace.children())[:KILLS]:
            start_pipe.forget()
            killed = time.perf_counter()
            os.kill(pid, signal.SIGKILL)
            back_ms.append((start_pipe.wait(1) - killed) * 1e3)
    return {
        "start": start_s,
        "back": statistics.median(back_ms),
        "memory": memory_mb,
        "cpu": (after.cpu_s - before.cpu_s) / options.idle * 100,
        "wakes": (after.wakes - before.wakes) / options.idle,
    }


def few(peer: Peer, _options: argparse.Namespace) -> dict[str, float]:
    """With 20 units: how long its list takes, and how many processes there are after its daemon was killed and started
    again. 20 is right; 40 means that every unit runs twice.
    """
    with running(peer, FEW) as (workspace, _start_pipe, _):
        time.sleep(SETTLE_S)
        taken_ms = []
        for _ in range(5):
            begun = time.perf_counter()
            subprocess.run(peer.listing(workspace), env=peer.environment(workspace), capture_output=True, check=False)
            taken_ms.append((time.perf_counter() - begun) * 1e3)
        os.kill(peer.first_daemon(workspace), signal.SIGKILL)
        time.sleep(1)
        peer.up(workspace)
        time.sleep(SETTLE_S * 2)
        return {"list": statistics.median(taken_ms), "doubled": len(workspace.children())}


def talking(peer: Peer, options: argparse.Namespace) -> dict[str, float]:
    """The cost of capturing one line per second from each child."""
    return _taking(peer, max(1, options.units // 2), 1, options) if peer.keeps_output else {}


def loud(peer: Peer, options: argparse.Namespace) -> dict[str, float]:
    """The same with twenty times the output. The peers are left out, because some already saturate a core."""
    return _taking(peer, options.units, 10, options) if isinstance(peer, Headworks) else {}


def _taking(peer: Peer, count: int, lines_per_s: int, options: argparse.Namespace) -> dict[str, float]:
    with running(peer, count, TALK.replace("PAUSE", str(1 / lines_per_s))) as (workspace, _start_pipe, _):
        time.sleep(SETTLE_S)
        daemons = peer.daemons(workspace)
        first = _processor_percent(daemons, options.idle)
        if lines_per_s == 1:
            return {"lines": first}
        time.sleep(SCAN_S * count / 1000)
        return {"loud_first": first, "loud": _processor_percent(daemons, options.idle)}


def _processor_percent(pids: set[int], seconds: float) -> float:
    before = machine.cost(pids)
    time.sleep(seconds)
    return (machine.cost(pids).cpu_s - before.cpu_s) / seconds * 100


MEASURES: dict[str, Measure] = {"one": one, "many": many, "few": few, "talking": talking, "loud": loud}


ROWS = (
    Row("first", "time to first unit", "{:.0f} ms"),
    Row("start", "{units} units started", "{:.2f} s"),
    Row("back", "restart after SIGKILL, p50", "{:.1f} ms"),
    Row("memory", "supervisor memory (PSS)", "{:.0f} MB"),
    Row("cpu", "idle CPU", "{:.2f} %"),
    Row("wakes", "idle wake-ups per second", "{:.1f}"),
    Row("doubled", "processes for 20 units after a supervisor crash", "{:.0f}"),
    Row("lines", "CPU for {half} units × 1 line/s", "{:.1f} %"),
    Row("loud", "CPU for {units} units × 10 lines/s", "{:.1f} %"),
    Row("loud_first", "… just after startup", "{:.1f} %"),
    Row("list", "listing 20 units", "{:.0f} ms"),
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    names = [peer.name for peer in PEERS]
    parser.add_argument("--peers", nargs="*", choices=names, default=names)
    parser.add_argument("--units", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--idle", type=float, default=3.0, metavar="SECONDS", help="how long to watch idle ones")
    parser.add_argument(
        "--only", nargs="+", choices=list(MEASURES), default=list(MEASURES), help="some of the measures"
    )
    parser.add_argument(
        "--once", nargs="+", choices=list(MEASURES), default=[], help="measures that the first round alone takes"
    )
    tools = Path(__file__).resolve().parent.parent / "build" / "peers"
    parser.add_argument("--tools", type=Path, default=tools, help="where the peers are installed, and kept")
    options = parser.parse_args()
    compare(options, options.tools.resolve())


def compare(options: argparse.Namespace, tools: Path) -> None:
    """Run all rounds, then print the table and any failures."""
    shortfalls: list[str] = []
    hardware = machine.describe()
    taking_part: list[tuple[Peer, Results]] = []
    kinds: list[type[Peer]] = [Headworks, *(peer for peer in PEERS if peer.name in options.peers)]
    for kind in kinds:
        peer = kind(tools)
        try:
            taking_part.append((peer, Results(f"{peer.name} {peer.install()}")))
        except (RuntimeError, OSError, subprocess.TimeoutExpired, StopIteration) as error:
            shortfalls.append(f"{peer.name} could not be installed: {error}")
    for number in range(options.rounds):
        for peer, results in taking_part:
            for name in (name for name in options.only if number == 0 or name not in options.once):
                print(f"round {number + 1}: {peer.name}, {name}", file=sys.stderr, flush=True)
                shortfalls += attempt(MEASURES[name], peer, results, options)
    print(f"{hardware}, rounds: {options.rounds}\n")
    print(
        table(
            ROWS, [results for _, results in taking_part], units=f"{options.units:,}", half=max(1, options.units // 2)
        )
    )
    for line in dict.fromkeys(shortfalls):
        print(f"\n* {line}")


def attempt(
    measure: Measure,
    peer: Peer,
    found: Results,
    options: argparse.Namespace,
) -> list[str]:
    """Measure once. A supervisor's failure is reported without ending the comparison."""
    try:
        found.add(measure(peer, options))
    except (RuntimeError, OSError, ValueError) as error:
        return [f"{peer.name}, {measure.__name__}: {error}"]
    return []


if __name__ == "__main__":
    main()
