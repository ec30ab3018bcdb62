"""The record by which change capture withdraws all earlier rows: after TRUNCATE, and before a repeated snapshot.

It is a tombstone, so it passes through topics and transforms like a delete. `stage/databases/tables.py` applies it.
"""

from collections.abc import Sequence

from headworks.streams.log.record_batch import Record, header_text

TRUNCATE = "hw-truncate"  # the key, and the name of a header with the number of primary key columns


def truncate_marker(key: Sequence[str], time_ms: int, offset: int) -> Record:
    """The marker for a table with this primary key."""
    return Record(TRUNCATE.encode(), None, ((TRUNCATE, b"%d" % len(key)),), time_ms, offset)


def marker_indexes(records: Sequence[Record]) -> list[int]:
    """The indexes of the markers among these records."""
    return [index for index, record in enumerate(records) if record.value is None and is_marker(record)]


def is_marker(record: Record) -> bool:
    """Whether the record is such a marker."""
    return record.value is None and bool(header_text(record, TRUNCATE))
