"""Parses the position in a topic that a user gives as a keyword, an offset or a time."""

import time
from collections.abc import Sequence
from typing import NamedTuple

from headworks.errors import Refused
from headworks.operations.platform_zone import PlatformZone
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.client.offset_ranges import timestamps_between

EARLIEST, LATEST = "earliest", "latest"


def parse_position(text: str, zone: PlatformZone) -> tuple[int, int | None]:
    """Parse `earliest`, `latest`, `17`, `10m` or `14:05` into a time in ms (or `START` or `END`) and an offset."""
    if text in (EARLIEST, LATEST):
        return (START if text == EARLIEST else END), None
    if text.isdecimal():
        return 0, int(text)
    try:
        return round(zone.instant(text, time.time()) * 1000), None
    except Refused as error:
        raise Refused(
            f"cannot parse {text!r} as a topic position",
            hint="use `earliest`, `latest`, an offset, or a time such as `10m`, `14:05` or `2026-05-01 08:00`",
        ) from error


class TailRange(NamedTuple):
    """The records between these offsets that have one of these timestamps."""

    starts: dict[TopicPartition, int]
    ends: dict[TopicPartition, int]
    times_ms: range


def tail_range(
    cluster: KafkaClient, partitions: Sequence[TopicPartition], start: str | None, until: str | None, zone: PlatformZone
) -> TailRange:
    """Resolve `--from` and `--until`. A late record can follow any newer one, so a time does not limit the `ends`."""
    topic = partitions[0][0]
    first = parse_position(EARLIEST if start is None else start, zone)
    last = parse_position(LATEST if until is None else until, zone)
    since_ms, until_ms = (None if offset is not None or at in (START, END) else at for at, offset in (first, last))
    starts = offsets_at(cluster, topic, *first)
    ends = offsets_at(cluster, topic, *last) if until_ms is None else offsets_at(cluster, topic, END)
    return TailRange(
        {partition: starts[partition] for partition in partitions},
        {partition: ends[partition] for partition in partitions},
        timestamps_between(since_ms, until_ms),
    )
