"""Finds the last record that an edge node has delivered for each of some keys."""

from collections.abc import Collection

from headworks.model.cluster.origin import NODE_HEADER
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.client.offset_ranges import records_in
from headworks.streams.log.record_batch import Record, header_text

FIRST_CHUNK_RECORDS, CHUNK_RECORDS_MAX = 500, 16_000
RECORDS_MAX = 500_000  # of one search


def last_records(
    cluster: KafkaClient, topic: str, node: str, keys: Collection[bytes], before_ms: int = END
) -> dict[bytes, Record]:
    """Search backwards from a time. Keys whose last record is too far back are omitted."""
    ends = offsets_at(cluster, topic, before_ms)
    starts, found = cluster.offsets(list(ends), START), dict[bytes, Record]()
    chunk, searched = FIRST_CHUNK_RECORDS, 0
    while searched < RECORDS_MAX and len(found) < len(keys) and ends != starts:
        for partition, end in ends.items():
            offsets = range(max(starts[partition], end - chunk), end)
            own = (
                record
                for record in records_in(cluster, partition, offsets)
                if record.key in keys and header_text(record, NODE_HEADER) == node
            )
            found = {record.key or b"": record for record in own} | found
            ends[partition] = offsets.start
            searched += len(offsets)
        chunk = min(2 * chunk, CHUNK_RECORDS_MAX)
    return found
