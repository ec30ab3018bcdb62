"""The cost to a reader of converting records from an older version of a topic's schema.

    python benchmarks/conversion.py [--records 10000] [--rounds 7]

A Python program repeatedly reads the same records from the embedded broker: without a schema, checked against a schema,
and converted by one or two SQL steps. The variants alternate in each round. The reader's minimum CPU time is reported,
to reduce noise from other programs.
"""

import argparse
import sys
import tempfile
import time
from pathlib import Path

import machine

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from headworks.model.specs import TopicSchema, TopicSpec
from headworks.unit.topics import Topics
from support.broker_server import running

FIELDS = '"price": {"type": "number"}, "customer": {"type": "string"}, "currency": {"type": "string"}'
SCHEMA = f'{{"type": "object", "required": ["price"], "properties": {{{FIELDS}}}}}'
FIRST, SECOND = "select *, 'EUR' as currency from records", "select *, round(price * 1.1, 2) as price from records"
WAYS = {
    "without a schema": None,
    "compared with a schema": TopicSchema(SCHEMA, "1.2"),
    "a converter for other records": TopicSchema(SCHEMA, "1.0", convert={"0.9": FIRST}),
    "one converter": TopicSchema(SCHEMA, "1.2", convert={"1.0": FIRST}),
    "two converters": TopicSchema(SCHEMA, "1.2", convert={"1.0": FIRST, "1.1": SECOND}),
}


def record_us(topics: Topics, group: str, count: int) -> float:
    """The CPU time per record of a consumer group, in µs."""
    read, began_at = 0, time.process_time()
    for batch in topics.batches("orders", group=group):
        read += len(batch)
        if read >= count:
            break
    return (time.process_time() - began_at) / read * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    print(f"{machine.describe()}\n", flush=True)
    results: dict[str, list[float]] = {way: [] for way in WAYS}
    with tempfile.TemporaryDirectory() as home, running(Path(home)) as broker:
        writer = Topics(broker.address, "writer")
        for start in range(0, options.records, 500):
            orders = [{"id": n, "price": 12.5, "customer": f"customer {n}", "lines": [1, 2, 3]} for n in range(500)]
            writer.write_all("orders", [(str(start + order["id"]), order) for order in orders], {"hw-version": "1.0"})
        for turn in range(options.rounds):
            for way, schema in WAYS.items():
                topics = Topics(broker.address, "reader")
                topics.specs = {"orders": TopicSpec("orders", schema=schema)}
                results[way].append(record_us(topics, f"{way.replace(' ', '-')}.{turn}", options.records))
    plain = min(results["compared with a schema"])
    print("| records with three headers and four fields | µs per record | relative cost |")
    print("| --- | --- | --- |")
    for way, taken_us in results.items():
        print(f"| {way} | {min(taken_us):.0f} | {min(taken_us) / plain:.1f} |")


if __name__ == "__main__":
    main()
