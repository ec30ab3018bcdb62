"""A million events on each cluster store engine, while servers are killed, frozen and partitioned.

    python benchmarks/store_faults.py [--engines etcd zookeeper] [--events 1000000] [--faults 200] [--in-pairs]

Exits with status 1 if an event was lost, duplicated or reordered, or if a response violates the store's contract.
`--liar DropsBatches` demonstrates a failure. Progress goes to stderr. The method is in tests/support/store_faults.py.
"""

import argparse
import asyncio
import sys
import time
from pathlib import Path

import machine

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.store_faults import FaultPlan, Report, run
from support.store_mutants import MUTANTS
from support.store_servers import SERVERS

COLUMNS = ("engine", "events", "faults", "lost", "duplicated", "reordered", "other wrong responses")
MORE_COLUMNS = ("writes", "writes of unknown outcome", "minutes")
FINDINGS_SHOWN = 20


def row(*cells: object) -> str:
    return f"| {' | '.join(f'{cell:,}' if isinstance(cell, int) else str(cell) for cell in cells)} |"


def line(engine: str, report: Report) -> str:
    """The row of one engine."""
    name = f"{engine} {report.version}".strip() + ("" if report.is_good else " (FAILED)")
    wrong = (report.lost, report.duplicated, report.reordered, len(report.findings))
    more = (report.writes, report.unknown, f"{report.seconds / 60:.0f}")
    return row(name, report.events, report.faults.total(), *wrong, *more)


def tell(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)


def main() -> None:
    liars = {mutant.__name__: mutant for mutant in MUTANTS if mutant.workload == "transact"}
    options = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    options.add_argument("--engines", nargs="+", choices=list(SERVERS), default=list(SERVERS))
    options.add_argument("--events", type=int, default=1_000_000)
    options.add_argument("--faults", type=int, default=200)
    options.add_argument("--in-pairs", action="store_true", help="a fault of a line with each one of a server")
    options.add_argument("--seed", type=int, default=0)
    options.add_argument("--liar", choices=list(liars), help="an engine that is wrong on purpose")
    given = options.parse_args()
    print(f"{machine.describe()}, seed: {given.seed}\n")
    print(row(*COLUMNS, *MORE_COLUMNS), row(*["---"] * len(COLUMNS + MORE_COLUMNS)), sep="\n")
    is_good, plan = True, FaultPlan(given.events, given.faults, given.in_pairs, given.seed)
    for engine in given.engines:
        report = asyncio.run(run(engine, plan, liars.get(given.liar), tell))
        print(line(engine, report), flush=True)
        tell(", ".join(f"{count} × {name}" for name, count in sorted(report.faults.items())))
        for finding in report.findings[:FINDINGS_SHOWN]:
            tell(finding)
        is_good &= report.is_good
    sys.exit(not is_good)


if __name__ == "__main__":
    main()
