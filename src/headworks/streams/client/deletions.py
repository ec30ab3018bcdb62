"""Asks a cluster which records it has deleted, and which it will delete soon.

Only the embedded broker keeps this information (`streams/log/deleted_spans.py`).
"""

import time
from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from headworks.errors import Denied
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.client.errors import check
from headworks.streams.client.interface import START, KafkaClient
from headworks.streams.log.deleted_spans import Span
from headworks.streams.protocol.records import ListOffsets
from headworks.streams.retention_report import RISK_FRACTION


class Deletions(NamedTuple):
    """The first offset of a partition, and the spans before it that the broker has recorded."""

    log_start: int
    spans: list[Span]


def deletions_of(client: KafkaClient, topic: str, partitions: Collection[int]) -> dict[int, Deletions]:
    """By partition."""
    if not isinstance(client, Cluster):
        return {number: Deletions(start, []) for number, start in _offsets(client, topic, partitions, START).items()}
    return {
        part.number: Deletions(
            part.offset, [Span._make(getattr(span, name) for name in Span._fields) for span in part.deleted]
        )
        for part in _describe(client, topic, partitions)
    }


def expiring_offsets(client: KafkaClient, topic: str, partitions: Collection[int]) -> dict[int, int]:
    """A reader whose stored position is lower risks losing records, or has lost some."""
    if isinstance(client, Cluster):
        return {part.number: max(part.offset, part.expiring) for part in _describe(client, topic, partitions)}
    time_ms = START
    with suppress(Denied):
        configs = client.topic_configs(topic, with_defaults=True)
        keep_ms = int(configs.get("retention.ms") or -1)
        if keep_ms >= 0 and "delete" in configs.get("cleanup.policy", "delete"):
            time_ms = max(0, round(time.time() * 1000 - keep_ms * RISK_FRACTION))
    return _offsets(client, topic, partitions, time_ms)


def _offsets(client: KafkaClient, topic: str, partitions: Collection[int], time_ms: int) -> dict[int, int]:
    offsets = client.offsets([(topic, number) for number in partitions], time_ms)
    return {number: offset for (_, number), offset in offsets.items()}


def _describe(cluster: Cluster, topic: str, partitions: Collection[int]) -> list[ListOffsets.Response.Topic.Partition]:
    asked = [
        ListOffsets.Request.Topic.Partition(number=number, timestamp_ms=START, with_deletions=True)
        for number in partitions
    ]
    request = ListOffsets.Request(topics=[ListOffsets.Request.Topic(name=topic, partitions=asked)])
    parts = [part for answered in cluster.ask(ListOffsets, request).topics for part in answered.partitions]
    for part in parts:
        check(part.error, f"look up an offset in {topic}-{part.number}")
    return parts
