"""Checks for lost, duplicated or reordered records in a chain of stages while its processes are killed in turn.

    python benchmarks/channel_kills.py                 # 500 kills: more than half an hour
    python benchmarks/channel_kills.py --kills 24

The chain connects PostgreSQL, topics, SQLite, Parquet and an Apache Kafka cluster; see tests/support/channel_kills.py.
Needs Java, Maven and PostgreSQL, and fails on any incorrect record.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

import machine

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.apache import VERSION, why_not
from support.channel_kills import kill_channels

FAULTS = ("lost", "doubled", "out of order")


def main() -> None:
    """Run, then print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=500)
    parser.add_argument("--node-every", type=int, default=1, metavar="ROUNDS", help="a node starts slowly")
    options = parser.parse_args()
    if why_not():
        sys.exit(f"cannot run Apache Kafka: {why_not()}")
    print(f"{machine.describe()}, Apache Kafka {VERSION}\n", flush=True)
    found = kill_channels(options.kills, options.node_every, lambda text: print(text, file=sys.stderr, flush=True))
    print("| process | kills | … during a transaction | … that was aborted |")
    print("| --- | --- | --- | --- |")
    for victim in sorted(found.kills):
        print(f"| {victim} | {found.kills[victim]} | {found.hit[victim]} | {found.aborted[victim]} |")
    print(f"| all | {found.kills.total()} | {found.hit.total()} | {found.aborted.total()} |\n")
    print(f"Of {found.records:,} rows in {found.took_s / 60:.0f} minutes:\n")
    print(f"| target | {' | '.join(FAULTS)} |\n| --- | --- | --- | --- |")
    for place, faults in found.faults.items():
        name = place if place[0].isupper() else f"topic `{place}`"
        print(f"| {name} | {' | '.join(str(faults.get(one, 0)) for one in FAULTS)} |")
    sys.exit(any(found.faults.values()))


if __name__ == "__main__":
    main()
