"""Soak test: data loss and resource growth of a platform under continuous faults.

    python benchmarks/soak.py                     # an hour
    python benchmarks/soak.py --minutes 0.2       # a look

Services print, crash and write records. One task is due every two seconds, and another processes each record. Every few
seconds the system process, boot, the broker or a service is killed or briefly suspended, or a user restarts or changes
something. The second half spares the Headworks processes, to expose leaks.
"""

import argparse
import json
import os
import random
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import machine
from peers import Headworks
from tables import Results, Row, table

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from headworks.host.boot_process import is_running
from support.cli import Site, site
from support.processes import with_environment
from support.waiting import wait_for

OURS = ("system", "boot", "broker")
SERVICES = ("units/main/writer/0", "units/main/printer/0", "units/main/crasher/1")
PAUSE_S = (1.0, 5.0)
HANG_S = 2.0
PERIOD_S = 2

PLATFORM = """
topics: {numbers: {}}
services:
  writer: {command: [python, "${root_dir}/writer.py", "${home}/written"], ready: spawned}
  printer: {command: [sh, -c, "while sleep 0.1; do seq 20; done"], ready: spawned, logs: {keep: KEEP}}
  crasher: {command: [sh, -c, "sleep 5; exit 1"], ready: spawned, instances: 5}
tasks:
  due:
    command: [sh, -c, 'echo "$HEADWORKS_NOMINAL_AT" >> "${home}/begun"']
    trigger: {cron: "*/2 * * * * *", missed: all, overlap: buffer_all}
    rerun_safe: true
  taker:
    command: [sh, -c, 'cat "$HEADWORKS_RECORDS" >> "${home}/taken"']
    trigger: {data: {topic: numbers}}
    rerun_safe: true
"""
WRITER = """
import sys, time, uuid
from headworks.unit import topics

with open(sys.argv[1], "a", buffering=1) as written:
    while True:
        number = uuid.uuid4().hex
        topics.write("numbers", number)
        print(number, file=written)  # from here on it must not be lost
        time.sleep(0.2)
"""


def pid_of(here: Site, process: str) -> int | None:
    """The running process of this directory below `runtime`."""
    with suppress(OSError, ValueError):
        pid, start = map(int, (here.home / "runtime" / process / "pid").read_text().split()[:2])
        return pid if is_running(pid, start) else None
    return None


def disturb(here: Site, chance: random.Random, victims: tuple[str, ...]) -> int:
    """Inject one fault or user action, and return the number of failed commands."""
    asked = list[int]()
    blow, victim = chance.choice(["kill", "kill", "kill", "hang", "restart", "apply"]), chance.choice(victims)
    if blow == "restart":
        asked.append(here.hw("restart", "printer").code)
    elif blow == "apply":
        here.write(PLATFORM.replace("KEEP", f"{chance.randint(1, 9)}MiB"))
        asked.append(here.hw("apply").code)
    elif pid := pid_of(here, victim):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL if blow == "kill" else signal.SIGSTOP)
            if blow == "hang":
                time.sleep(HANG_S)
                os.kill(pid, signal.SIGCONT)
    if pid_of(here, "boot") is None:
        asked.append(here.hw("up", "-d").code)
    return sum(code != 0 for code in asked)


def lines(here: Site, name: str) -> set[str]:
    path = here.home / name
    return set(path.read_text().splitlines()) if path.exists() else set()


def missed(here: Site, since: float, until: float) -> set[int]:
    """The scheduled times for which the task did not start."""
    begun = {round(datetime.fromisoformat(line).timestamp()) for line in lines(here, "begun")}
    return {at for at in range(int(since), int(until)) if at % PERIOD_S == 0} - begun


def lost(here: Site) -> set[str]:
    """Records that were written, and that the task has not seen."""
    return lines(here, "written") - {json.loads(line)["value"] for line in lines(here, "taken")}


def memory(here: Site) -> dict[str, float]:
    return {name: machine.memory_mb([pid]) for name in OURS if (pid := pid_of(here, name))}


def soak(here: Site, minutes: float, chance: random.Random) -> Iterator[tuple[str, float]]:
    """Inject faults into a new platform, then let pending work finish."""
    (here.folder / "writer.py").write_text(WRITER)
    here.write(PLATFORM.replace("KEEP", "1MiB"))
    here.hw("up", "--wait").good()
    began_at, half_s, blows, failed = time.time() + 1, minutes * 30, 0, 0
    for victims in ((*OURS, *SERVICES), SERVICES):
        ends_at = time.monotonic() + half_s
        before = memory(here)
        while time.monotonic() < ends_at:
            time.sleep(chance.uniform(*PAUSE_S))
            failed += disturb(here, chance, victims)
            blows += 1
    ended_at = time.time()
    yield "blows", blows
    yield "failed", failed
    for name, size_mb in memory(here).items():
        yield f"{name} memory", size_mb
        yield f"{name} growth", size_mb - before.get(name, size_mb)
    here.hw("stop", "writer").good()
    with suppress(AssertionError):  # anything still missing counts as lost
        wait_for(lambda: not missed(here, began_at, ended_at) and not lost(here))
    yield "due", len(lines(here, "begun"))
    yield "missed", len(missed(here, began_at, ended_at))
    yield "written", len(lines(here, "written"))
    yield "lost", len(lost(here))
    here.hw("down").good()
    yield "left", len(with_environment("HEADWORKS_HOME", str(here.home)))


ROWS = (
    Row("blows", "kills, hangs, restarts and changes", "{:,.0f}"),
    Row("failed", "… failed commands", "{:.0f}"),
    Row("due", "scheduled runs", "{:,.0f}"),
    Row("missed", "… missed", "{:.0f}"),
    Row("written", "trigger records", "{:,.0f}"),
    Row("lost", "… lost", "{:.0f}"),
    Row("left", "leaked processes after shutdown", "{:.0f}"),
    *(
        row
        for name, title in (("system", "the system process"), ("boot", "boot"), ("broker", "the broker"))
        for row in (
            Row(f"{name} memory", f"memory of {title}", "{:.1f} MB"),
            Row(f"{name} growth", "… growth in the second half", "{:.1f} MB"),
        )
    ),
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    print(f"{machine.describe()}\n", flush=True)
    results = Results(f"headworks {Headworks(Path()).install()}")
    with site() as here:
        results.add(dict(soak(here, options.minutes, random.Random(options.seed))))
    print(table(ROWS, [results]))
    if any(results.median(key) for key in ("missed", "lost", "left")):
        sys.exit("something was lost or left")


if __name__ == "__main__":
    main()
