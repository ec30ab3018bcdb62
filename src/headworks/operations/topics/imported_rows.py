"""Finds the rows of a file that an earlier import has written to a topic. Called by `csv_import.py`.

Exports overlap, and an interrupted import is repeated. Equal rows within one file are separate readings.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from hashlib import blake2b

from headworks.connector_api.fields import ARRIVAL
from headworks.records.event_order import is_imported
from headworks.records.typed_records import decode_fields
from headworks.stage.signals.topic_tail import batches_between, edge_offsets
from headworks.streams.client.interface import END, KafkaClient
from headworks.streams.log.record_batch import Record


class FileRows:
    """`add` each row, then call `find_in`, and then `unknown`."""

    def __init__(self) -> None:
        self._times_ms = set[int]()
        self._known = Counter[bytes]()

    def add(self, row: Record) -> None:
        """Note a row of the file."""
        self._times_ms.add(row.timestamp_ms)

    def find_in(self, client: KafkaClient, topic: str) -> bool:
        """Read the topic from the time of the oldest row. Returns whether it has imported records of these times."""
        if not self._times_ms:
            return False
        firsts, ends = edge_offsets(client, topic, min(self._times_ms)), edge_offsets(client, topic, END)
        for batch in batches_between(client, topic, firsts, ends):
            records = (record for record in batch.records if record.timestamp_ms in self._times_ms)
            self._known.update(map(_digest, filter(is_imported, records)))
        return bool(self._known)

    def unknown(self, rows: Iterable[Record]) -> Iterator[Record]:
        """The rows that the topic lacks."""
        known = self._known.copy()
        for row in rows:
            if known and known[digest := _digest(row)] > 0:
                known[digest] -= 1
            else:
                yield row


def _digest(record: Record) -> bytes:
    """Types are inferred for each file, so 4 and 4.0 are the same value."""
    fields = (decode_fields(record.value) or {}).items()
    values = [(name, _normalized(value)) for name, value in fields if name != ARRIVAL]
    return blake2b(repr((record.key, record.timestamp_ms, values)).encode(), digest_size=16).digest()


def _normalized(value: object) -> object:
    return int(value) if isinstance(value, float) and value.is_integer() else value
