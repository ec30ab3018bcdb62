"""Finds the records of a topic that its archive lacks, in a period of which the archive has only some rows.

Rows have no offsets, so they are matched by key and time. Of equal records, an archive keeps the last ones.
"""

from array import array
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby, islice

import pyarrow as pa

from headworks.history.files.parquet_columns import key_column
from headworks.history.files.row_groups import row_groups, within
from headworks.history.files.storage import Storage, StoredFile
from headworks.history.topic_chunks import OffsetRanges, chunks_in
from headworks.streams.client.interface import KafkaClient, TopicPartition

RECORDS_MAX = 1_000_000  # of the topic within the period
GROUP_RECORDS = 8192


def unarchived_ranges(
    cluster: KafkaClient, ranges: OffsetRanges, period: range, storage: Storage, files: Sequence[StoredFile]
) -> list[OffsetRanges] | None:
    """Runs of offsets whose records of the period are in none of the files; None if there are too many to compare."""
    surplus, found = Counter[int](), {partition: (array("q"), array("q")) for partition in ranges}
    records = _records(cluster, ranges, period)
    for partition, offset, identity in islice(records, RECORDS_MAX):
        found[partition][0].append(offset)
        found[partition][1].append(identity)
        surplus[identity] += 1
    if next(records, None):
        return None
    for file in files if surplus else ():
        surplus.subtract(identity for identity in _rows(storage, file, period) if identity in surplus)

    def take(record: tuple[int, int]) -> bool:
        surplus[record[1]] -= 1
        return surplus[record[1]] >= 0

    runs = list[OffsetRanges]()
    for partition, (offsets, identities) in found.items():
        for is_unarchived, group in groupby(zip(offsets, identities, strict=True), take):
            if is_unarchived:
                run = [offset for offset, _ in group]
                runs.append({partition: range(run[0], run[-1] + 1)})
    return runs


def _records(cluster: KafkaClient, ranges: OffsetRanges, period: range) -> Iterator[tuple[TopicPartition, int, int]]:
    """The partition, offset and identity of each record of the period."""
    for partition, offsets in ranges.items():
        for chunk in chunks_in(cluster, {partition: offsets}):
            for group in chunk.groups(GROUP_RECORDS):
                rows = [(key, time_ms, offset) for key, _, _, time_ms, offset in group if time_ms in period]
                keys = key_column(key for key, _, _ in rows).to_pylist()
                for key, (_, time_ms, offset) in zip(keys, rows, strict=True):
                    yield partition, offset, hash((key, time_ms))


def _rows(storage: Storage, file: StoredFile, period: range) -> Iterator[int]:
    """The identity of each row of the period."""
    for _, group in row_groups(storage, file, ["key", "time"], period):
        rows = within(group, period)
        yield from map(hash, zip(rows["key"].to_pylist(), rows["time"].cast(pa.int64()).to_pylist(), strict=True))
