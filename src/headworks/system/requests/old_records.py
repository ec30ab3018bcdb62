"""Refuses a new stage that would send a topic's old records to a target where they may act as commands.

Neither default is safe: starting at the oldest record replays commands, and starting at the newest skips data. So the
file must decide, with `max_age` or `start`.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from headworks.connector_api.registry import TARGETS, parse_with_placeholders
from headworks.errors import Error, Refused
from headworks.home import Layout
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import Address, StageSpec
from headworks.names import short
from headworks.system.scheduling.streams_engine import StreamsEngine
lazy from headworks.streams.client.connect import connect
lazy from headworks.streams.client.interface import END, START
lazy from headworks.streams.log.reader import Reader
lazy from headworks.streams.log.topic_metadata import partition_directories

BROKER_TIMEOUT_S = 5.0


def check_old_records(
    home: Path, platform: PlatformSpec, old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]
) -> None:
    """Raise Refused for the first such stage among `new`. This blocks while it looks at the topics of `platform`."""
    for unit, source, target in _undecided_routes(old, new):
        has_records = _has_records(home, platform, source.name) if source.is_platform_topic else None
        if has_records is False:
            continue
        records = f"the records that {source.shown} {'already has' if has_records else 'may already have'}"
        raise Refused(
            f"cannot add the target {target.shown} to {short(unit.full_name)}: it would receive {records}, "
            "which may be old commands",
            hint="for commands, add an option such as `max_age=10s` to the target; "
            "for data, set `start: oldest` to send those records, or `start: newest` to skip them",
            code="old_records",
        )


def _undecided_routes(
    old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]
) -> Iterator[tuple[UnitSpec, Address, Address]]:
    """The new routes that would start at the oldest record only by default."""
    former_stages = {unit.stage.position_name(unit.app, unit.name): unit.stage for unit in old.values() if unit.stage}
    for unit in new.values():
        stage = unit.stage
        if stage is None or stage.start != "oldest" or stage.is_start_explicit:
            continue
        former = former_stages.get(stage.position_name(unit.app, unit.name))
        has_positions = former is not None and _continues(former, stage)
        known = {target.label for target in _expiring_targets(former)} if former and has_positions else set()
        for target in _expiring_targets(stage):
            if "max_age" not in target.options and target.label not in known:
                with suppress(ValueError):
                    yield unit, parse_with_placeholders(stage.source), target


def _continues(former: StageSpec, stage: StageSpec) -> bool:
    """Whether the stage keeps its source, or moves within a chain, which carries its position over."""
    return stage.source in (former.source, *former.wiring.values()) or former.source in stage.wiring.values()


def _expiring_targets(stage: StageSpec) -> Iterator[Address]:
    """The targets that accept `max_age`."""
    for text in stage.targets:
        try:
            target = parse_with_placeholders(text)
        except ValueError:  # a variable stands for several parts
            continue
        if target.kind in TARGETS and "max_age" in TARGETS[target.kind].options:
            yield target


def _has_records(home: Path, platform: PlatformSpec, topic: str) -> bool | None:
    """None if that cannot be determined from here."""
    try:
        streams = StreamsEngine.of(str(home), platform)
        if not streams.is_remote:
            return any(map(_holds_a_record, partition_directories(home / Layout.TOPICS, topic)))
        with connect(streams.place(), BROKER_TIMEOUT_S) as client:
            if (existing := client.topics().get(topic)) is None:
                return False
            partitions = [(topic, partition.number) for partition in existing.partitions]
            return client.offsets(partitions, START) != client.offsets(partitions, END)
    except Error, OSError:
        return None


def _holds_a_record(partition: Path) -> bool:
    with Reader(partition) as reader:
        return reader.first_offset() < reader.next_offset()
