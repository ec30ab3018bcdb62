"""Stamps the records of edge nodes with their origin, and detects keys that several nodes write.

The name is the one in the node's certificate, so a node cannot claim another's. Its stages set the header themselves,
and their batches are stored unchanged.

Read next: `model/cluster/origin.py`, and `system/health/sources/shared_keys.py` for the condition.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from headworks.model.cluster.origin import NODE_HEADER
from headworks.streams.broker.pending_request import Connection
from headworks.streams.broker.problem_reports import SharedKey
from headworks.streams.client.dead_letters import DEAD
from headworks.streams.log.joined_writes import ValidatedBatches
from headworks.streams.log.record_batch import BatchHeader, Record, read_header, repacked, unpack

KEYS_MAX = 50_000  # whose writers are remembered
KEY_CHARS_MAX = 100  # in a report
SHARED_MS_MIN = 15 * 60_000  # for which a key is reported
CHANGE_GAP_MS_MAX = 2 * 86_400_000


class Writer(NamedTuple):
    """The last node that wrote a key, and when it took over from another one."""

    node: str
    changed_ms: int | None = None


class Origins:
    """`now_ms` is a monotonic clock."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._writers = OrderedDict[int, Writer]()  # by the hash of topic and key
        self._shared = dict[str, tuple[SharedKey, int]]()  # by topic: the latest example, and when it expires

    def stamped(self, connection: Connection, topic: str, batches: ValidatedBatches) -> ValidatedBatches:
        """The batches to store. Raises `Error` if those of an edge node cannot be decoded."""
        if connection.edge is None:
            return batches
        node, position = connection.host, 0
        parts = list[bytes]()
        for header in batches.headers:
            batch = bytes(batches.data[position : position + header.size])
            position += header.size
            records = unpack(batch)
            parts.append(_with_origin(batch, header, records, node))
            if not topic.endswith(DEAD):
                self._observe(topic, {record.key for record in records if record.key}, node)
        headers = list(filter(None, map(read_header, parts)))
        return ValidatedBatches(memoryview(bytearray().join(parts)), headers)

    def shared_keys(self) -> list[SharedKey]:
        """An example for each topic in which nodes have recently written the same key."""
        now_ms = self._now_ms()
        self._shared = {topic: entry for topic, entry in self._shared.items() if entry[1] > now_ms}
        return [example for _, (example, _) in sorted(self._shared.items())]

    def _observe(self, topic: str, keys: Iterable[bytes], node: str) -> None:
        """One change of the writer is a device that has moved. A second one means that the key is shared."""
        for key in keys:
            slot = hash((topic, key))
            before = self._writers.setdefault(slot, Writer(node))
            if len(self._writers) > KEYS_MAX:
                self._writers.popitem(last=False)
            if before.node == node:
                continue
            now_ms = self._now_ms()
            self._writers[slot] = Writer(node, now_ms)
            if before.changed_ms is not None and (gap_ms := now_ms - before.changed_ms) <= CHANGE_GAP_MS_MAX:
                example = SharedKey(topic, key.decode(errors="replace")[:KEY_CHARS_MAX], sorted([before.node, node]))
                self._report(example, now_ms + max(SHARED_MS_MIN, 2 * gap_ms))

    def _report(self, example: SharedKey, until_ms: int) -> None:
        """Keep the first example until it is half expired, so that the text of the condition rarely changes."""
        reported, reported_until_ms = self._shared.get(example.topic, (example, 0))
        if reported == example or reported_until_ms - self._now_ms() < SHARED_MS_MIN / 2:
            self._shared[example.topic] = example, max(until_ms, reported_until_ms)


def _with_origin(batch: bytes, header: BatchHeader, records: Sequence[Record], node: str) -> bytes:
    origin = (NODE_HEADER, node.encode())
    distinct = {record.headers for record in records}
    stamped = {old: (*(item for item in old if item[0] != NODE_HEADER), origin) for old in distinct}
    if all(len(new) == len(old) and origin in old for old, new in stamped.items()):
        return batch
    return repacked(header, [record._replace(headers=stamped[record.headers]) for record in records])
