"""Detects lost, duplicated and reordered records between two topics while their consumers are killed and replaced.

    with closing(RecordFlow(client, "orders", "bills")) as flow:
        flow.write(1000)                                   # under each key the numbers begin with 0
        wait_for(flow.has_arrived, "all records")
        assert not flow.faults()

`WORKER` is a typical user program between the topics. Its arguments are the two topics and the number of records after
which it is killed mid-transaction (0 for never).

Used by tests/clients/broker/test_replaced_consumers.py and tests/support/consumer_upgrades.py.
"""

from headworks.streams.client.interface import START, KafkaClient
from headworks.streams.client.topics import require_topics
from headworks.streams.log.record_batch import Record

KEYS = 100
TOGETHER = 10_000  # records in one request
WORKER = """
import os, signal, sys
from headworks.unit import topics
source, target, until, seen = *sys.argv[1:3], int(sys.argv[3]), 0
for batch in topics.transactions(source):
    batch.write_all(target, ((order.key, order.value) for order in batch))
    seen += len(batch)
    if until and seen >= until:
        batch._send()  # its last records are written, and do not count yet
        os.kill(os.getpid(), signal.SIGKILL)
"""


class RecordFlow:
    """Writes to `source`, and expects one record with the same key in `target` for each."""

    def __init__(self, client: KafkaClient, source: str, target: str) -> None:
        self._client, self._source = client, source
        self._writing = client.another(client.patience_s)  # `write` may have a thread of its own
        self._writer = self._writing.producer()
        client.persist(lambda: require_topics(client, [source, target]))
        parts = client.topics([target])[target].partitions
        self._places = client.offsets([(target, part.number) for part in parts], START)
        self.written = self.arrived = self.doubled = self.disordered = 0
        self._next = [0] * KEYS  # the next number of each key
        self._missing = set[tuple[int, int]]()  # skipped so far

    def close(self) -> None:
        self._writing.close()

    def write(self, count: int) -> None:
        """Write this many more records."""
        while count > 0:
            numbers = range(self.written, self.written + min(count, TOGETHER))
            self._writer.append(
                self._source, [Record(b"%d" % (number % KEYS), b"%d" % (number // KEYS)) for number in numbers]
            )
            self.written, count = numbers.stop, count - len(numbers)

    def look(self) -> int:
        """Read the new records, and return their count."""
        count = 0
        for batch in self._client.persist(lambda: list(self._client.fetch(self._places, 100))):
            for record in batch.records:
                self._add(int(record.key or b""), int(record.value or b""))
            count += len(batch.records)
            self._places[batch.topic, batch.partition] = batch.following
        self.arrived += count
        return count

    def _add(self, key: int, number: int) -> None:
        expected = self._next[key]
        if number >= expected:
            self._missing.update((key, between) for between in range(expected, number))
            self._next[key] = number + 1
        elif (key, number) in self._missing:
            self._missing.remove((key, number))
            self.disordered += 1
        else:
            self.doubled += 1

    @property
    def lost(self) -> int:
        """Records that have not arrived (yet)."""
        return self.written - sum(self._next) + len(self._missing)

    def has_arrived(self) -> bool:
        """Whether all records have arrived. Duplicates may follow: call `look` until it returns 0."""
        self.look()
        return not self.lost

    def faults(self) -> dict[str, int]:
        """Descriptions of lost, duplicated and reordered records."""
        counts = {"lost": self.lost, "doubled": self.doubled, "out of order": self.disordered}
        return {name: count for name, count in counts.items() if count}
