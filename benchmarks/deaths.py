"""Crash recovery: counts lost and duplicated work after SIGKILL of the system process and of boot.

    python benchmarks/deaths.py                               # more than 10,000 deaths: two minutes
    python benchmarks/deaths.py --seeds 100 --kills 9         # half a minute

*Simulated*: the production loop runs random platforms with operator requests, deployments and schedules. It crashes
before and after any external call, boot crashes occasionally, and the invariants are checked against the machine's own
record (tests/simulation). *Real*: a platform's processes are killed at each failpoint of a request that starts a task
or restarts a service (tests/support/request_deaths.py). tests/faults/boot/test_boot_adopt.py covers crashes of boot at
each step of a start and a stop.
"""

import argparse
import itertools
import sys
from pathlib import Path

import machine
from peers import Headworks
from tables import Results, Row, table

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support import promises, workloads
from support.platform import running
from support.request_deaths import POINTS, ask_while_it_dies

DEATHS_PER_CALL = 0.02


def simulated(seeds: int) -> dict[str, float]:
    """Run a separate platform for each seed, for two simulated minutes."""
    results = dict.fromkeys(("deaths", "boot deaths", "broken"), 0.0)
    for seed in range(seeds):
        simulation = workloads.machine(seed, deaths_per_call=DEATHS_PER_CALL)
        simulation.live()
        results["deaths"] += simulation.deaths
        results["boot deaths"] += simulation.boot_deaths
        results["broken"] += len([*promises.always(simulation), *promises.finally_(simulation)])
    return results


def real(kills: int) -> dict[str, float]:
    """Repeatedly kill the system process of one platform."""
    with running() as platform:
        outcome = ask_while_it_dies(platform, list(itertools.islice(itertools.cycle(POINTS), kills)))
    return {"kills": kills, "asked": len(outcome.asked), "lost": len(outcome.lost), "doubled": len(outcome.doubled)}


ROWS = (
    Row("deaths", "simulated system process crashes", "{:,.0f}"),
    Row("boot deaths", "simulated boot process crashes", "{:,.0f}"),
    Row("broken", "… runs, schedules and requests lost or duplicated", "{:.0f}"),
    Row("kills", "real system process kills, at {points} points in a request", "{:,.0f}"),
    Row("asked", "… requests sent", "{:,.0f}"),
    Row("lost", "… requests lost", "{:.0f}"),
    Row("doubled", "… requests duplicated", "{:.0f}"),
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=1200, help="simulated platforms; each has some nine deaths")
    parser.add_argument("--kills", type=int, default=45, help="real ones")
    options = parser.parse_args()
    print(f"{machine.describe()}\n", flush=True)
    results = Results(f"headworks {Headworks(Path()).install()}")
    results.add(simulated(options.seeds))
    results.add(real(options.kills))
    print(table(ROWS, [results], points=len(POINTS)))


if __name__ == "__main__":
    main()
