"""Programs that record when they run, and a checker for those records.

Each line has the unit's name, home and run, the scheduled time, the fencing token, and CLOCK_BOOTTIME. The checker
never queries Headworks, so only actual execution counts.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

PROGRAM = """
import os, sys, time
file = os.open(os.environ["BEATS"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
names = "HEADWORKS_UNIT", "HEADWORKS_HOME", "HEADWORKS_RUN", "HEADWORKS_NOMINAL_AT", "FENCE_TOKEN"
what = " ".join(os.environ.get(name, "0") for name in names)
until = time.monotonic() + float(sys.argv[1])
while True:
    os.write(file, f"{what} {time.clock_gettime(time.CLOCK_BOOTTIME):.6f}\\n".encode())
    if time.monotonic() > until:
        break
    time.sleep(0.01)
"""


class Life(NamedTuple):
    """The records of one run."""

    unit: str
    home: str
    run: str
    nominal_at: str
    token: int
    first: float
    last: float


def lines(file: Path, start: int = 0) -> list[str]:
    """The complete lines after this file offset."""
    with file.open("rb") as opened:
        opened.seek(start)
        return opened.read().decode().split("\n")[:-1]


def lives(file: Path, start: int = 0) -> list[Life]:
    """All runs in start order, optionally limited to the records after this file offset."""
    times_by_run: dict[tuple[str, ...], list[float]] = defaultdict(list)
    for line in lines(file, start):
        *run_key, at = line.split()
        times_by_run[tuple(run_key)].append(float(at))
    runs = (Life(*run_key[:4], int(run_key[4]), min(at), max(at)) for run_key, at in times_by_run.items())  # type: ignore[misc]
    return sorted(runs, key=lambda one: one.first)


def overlaps(found: list[Life], unit: str) -> Iterator[str]:
    """Runs of an exclusive unit that overlapped, or whose fencing token did not increase across nodes."""
    for first, other in pairwise(life for life in found if life.unit == unit):
        if other.first < first.last:
            yield f"{other} began {first.last - other.first:.3f} s before the end of {first}"
        if other.token < first.token or (other.token == first.token and other.home != first.home):
            yield f"{other} has no greater token than {first}"


def repeated(found: list[Life], unit: str) -> list[str]:
    """Scheduled times that ran more than once."""
    times = Counter(life.nominal_at for life in found if life.unit == unit)
    return [at for at, many in times.items() if many > 1]
