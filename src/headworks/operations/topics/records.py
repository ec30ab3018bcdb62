"""Looks up topics and reads ranges of their records."""

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import chain

import msgspec

from headworks.client.responses import Topics
from headworks.errors import Refused, Unavailable
from headworks.model.specs import TopicSpec
from headworks.streams.client.dead_letters import is_copy
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.client.offset_ranges import fetch_retained
from headworks.streams.client.topic_lookup import partitions_of
from headworks.streams.log.record_batch import Record

WAIT_MS = 1000


def parse_headers(texts: Iterable[str]) -> tuple[tuple[str, bytes], ...]:
    headers = []
    for text in texts:
        name, equals, value = text.partition("=")
        if not equals or not name:
            raise Refused(f"cannot parse the header {text!r}", hint="use NAME=VALUE")
        headers.append((name, value.encode("utf-8", "surrogateescape")))
    return tuple(headers)


def follow_records(
    cluster: KafkaClient, offsets: dict[TopicPartition, int], ends: Mapping[TopicPartition, int] | None
) -> Iterator[tuple[int, Record]]:
    """Yield records from `offsets`, which is advanced in place, up to `ends` or indefinitely.

    A partition begins later if its first records have just been deleted. Raises `Refused` instead of leaving a gap.
    """
    begun: set[TopicPartition] = set()
    while ends is None or any(offsets[partition] < ends[partition] for partition in offsets):
        unread = (
            offsets if ends is None else {partition: at for partition, at in offsets.items() if at < ends[partition]}
        )
        batches = cluster.persist(partial(fetch_retained, cluster, unread, WAIT_MS, without_gap=begun))
        for batch in batches:
            partition = (batch.topic, batch.partition)
            begun.add(partition)
            for record in batch.records:
                if record.offset >= offsets[partition] and (ends is None or record.offset < ends[partition]):
                    yield batch.partition, record
            offsets[partition] = batch.following
        if ends is not None and not batches:
            return


def last_records(
    cluster: KafkaClient,
    ends: Mapping[TopicPartition, int],
    count: int,
    is_omitted: Callable[[Record], bool] = lambda _: False,
) -> list[tuple[int, Record]]:
    """Read at least the last `count` records of each partition, if it has that many.

    Transactions and compaction leave gaps in the offsets, so this reads progressively further back.
    """
    starts, until, span = cluster.offsets(list(ends), START), dict(ends), count
    records, counts = list[tuple[int, Record]](), Counter[int]()
    while until := {key: at for key, at in until.items() if at > starts[key] and counts[key[1]] < count}:
        positions = {key: max(starts[key], at - span) for key, at in until.items()}
        earlier = [item for item in follow_records(cluster, dict(positions), until) if not is_omitted(item[1])]
        counts.update(partition for partition, _ in earlier)
        records, until, span = earlier + records, positions, 2 * span
    return records


def newest(records: Iterable[tuple[int, Record]], count: int) -> list[tuple[int, Record]]:
    """The newest `count` among the last records of each partition, in timestamp order."""
    last = defaultdict[int, deque[tuple[int, Record]]](lambda: deque(maxlen=count))
    for item in records:
        last[item[0]].append(item)
    return sorted(chain(*last.values()), key=_time_order)[-count:]


def newest_records(cluster: KafkaClient, name: str, count: int) -> list[tuple[int, Record]]:
    """The newest records of a topic with their partitions, in timestamp order, without the copies of redrives."""
    ends = cluster.offsets(partitions_of(cluster, name), END)
    return newest(last_records(cluster, ends, count, lambda record: is_copy(record, name)), count)


def _time_order(item: tuple[int, Record]) -> tuple[int, int]:
    return item[1].timestamp_ms, item[1].offset


def writable_topic(cluster: KafkaClient, name: str, topics_info: Topics) -> TopicSpec | None:
    """Wait until the topic exists, and return its declaration if it has one."""
    declared = topics_info["topics"].get(name)

    def check_exists() -> None:
        """A declared topic may not have been created yet."""
        if declared is not None and name not in cluster.topics():
            raise Unavailable(
                f"cannot write to {name}: the topic is declared but has not been created yet",
                hint=topics_info["faults"].get(name, ""),
            )

    cluster.persist(check_exists)
    partitions_of(cluster, name)
    return None if declared is None else msgspec.convert(declared, TopicSpec)
