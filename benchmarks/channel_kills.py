"""Checks for lost, duplicated or reordered records in a chain of stages while its processes are killed in turn.

    python benchmarks/channel_kills.py                 # 500 kills: more than half an hour
    python benchmarks/channel_kills.py --kills 24

The chain connects PostgreSQL, topics, SQLite, Parquet and an Apache Kafka cluster; see tests/support/channel_kills.py.
Needs Java, Maven and PostgreSQL, and fails on any incorrect record.
"""

import argparse
import sys
from pathlib import Path

import machine

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.apache import VERSION, why_not
from support.channel_kills import kill_channels

FAULTS = ("lost", "doubled", "out of order")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=500)
    parser.add_argument("--node-every", type=int, default=1, metavar="ROUNDS", help="a node starts slowly")
    options = parser.parse_args()
    if why_not():
        sys.exit(f"cannot run Apache Kafka: {why_not()}")
    print(f"{machine.describe()}, Apache Kafka {VERSION}\n", flush=True)
    results = kill_channels(options.kills, options.node_every, lambda text: print(text, file=sys.stderr, flush=True))
    print("| process | kills | … during a transaction | … that was aborted |")
    print("| --- | --- | --- | --- |")
    for victim in sorted(results.kills):
        print(f"| {victim} | {results.kills[victim]} | {results.hit[victim]} | {results.aborted[victim]} |")
    print(f"| all | {results.kills.total()} | {results.hit.total()} | {results.aborted.total()} |\n")
    print(f"Of {results.records:,} rows in {results.took_s / 60:.0f} minutes:\n")
    print(f"| target | {' | '.join(FAULTS)} |\n| --- | --- | --- | --- |")
    for target, faults in results.faults.items():
        name = target if target[0].isupper() else f"topic `{target}`"
        print(f"| {name} | {' | '.join(str(faults.get(fault_kind, 0)) for fault_kind in FAULTS)} |")
    sys.exit(any(results.faults.values()))


if __name__ == "__main__":
    main()
