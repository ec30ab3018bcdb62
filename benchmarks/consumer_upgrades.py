"""Checks for lost, duplicated or reordered records while consumers are upgraded and killed under load.

    python benchmarks/consumer_upgrades.py                                        # ten million records, 200 swaps
    python benchmarks/consumer_upgrades.py --records 500000 --swaps 40 --kills 10

Two instances of a deployed service read one topic and write another, with `topics.transactions`. Each swap is a rolling
update. As soon as the first new instance runs, SIGKILL hits that instance, the system process or the broker, in
rotation. See tests/support/consumer_upgrades.py.
"""

import argparse
import sys
from pathlib import Path

import machine
from peers import Headworks
from tables import Results, Row, table

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.consumer_upgrades import upgrade_consumers

ROWS = (
    Row("records", "records processed", "{:,.0f}"),
    Row("swaps", "consumer replacements", "{:.0f}"),
    Row("killed", "… interrupted by SIGKILL", "{:.0f}"),
    Row("lost", "records lost", "{:.0f}"),
    Row("doubled", "… duplicated", "{:.0f}"),
    Row("out of order", "… reordered within a key", "{:.0f}"),
    Row("rolled back", "rollbacks", "{:.0f}"),
    Row("swap", "time per replacement", "{:.1f} s"),
    Row("rate", "records per second overall", "{:,.0f}"),
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=10_000_000)
    parser.add_argument("--swaps", type=int, default=200)
    parser.add_argument("--kills", type=int, default=50)
    options = parser.parse_args()
    print(f"{machine.describe()}\n", flush=True)

    def say(text: str) -> None:
        print(text, file=sys.stderr, flush=True)

    results = Results(f"headworks {Headworks(Path()).install()}")
    outcome = upgrade_consumers(options.records, options.swaps, options.kills, say)
    results.add({"records": outcome.records, "swaps": len(outcome.swaps), "killed": outcome.killed})
    results.add({name: outcome.faults.get(name, 0) for name in ("lost", "doubled", "out of order")})
    results.add({"rolled back": outcome.rolled_back, "rate": outcome.records / outcome.took_s})
    for swap_s in outcome.swaps:
        results.add({"swap": swap_s})
    print(table(ROWS, [results]))


if __name__ == "__main__":
    main()
