"""Retention from the readers' perspective: records that must be kept, are at risk, or were deleted unread.

Only the broker can detect a loss for every kind of client, because a client silently resets a position that is out of
range. A loss is stored before the records are deleted. Stages are the exception: their position may be in the target,
so they report their own losses.

Read next: `streams/retention_report.py`, `disk_pressure.py`.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise

import msgspec
from msgspec.structs import replace

from headworks.errors import Error
from headworks.foundation import files
from headworks.foundation.timeline import Moment
from headworks.home import Layout
from headworks.model.stage.specs import stage_of_group
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.reader_positions import ReaderPositions, topic_of
from headworks.streams.declared_readers import REDRIVE_GROUP
from headworks.streams.log.deleted_spans import StagePositions
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.retention import Readers, count_records, segment_age_ms, segments_from
from headworks.streams.log.segments import ANY
from headworks.streams.retention_report import RISK_FRACTION, Loss, RetentionReport, Risk, read_report

LOSSES_MAX = 1000  # (group, topic) pairs; the least recently reported are evicted first
RISK_BATCHES_MAX = 10  # enough to tell unread records from trailing transaction markers
DEAD_LETTER_SUFFIX = ".dlq"


class ReaderRetention(Readers):
    """Supplies reader positions to retention, and maintains the retention report."""

    def __init__(self, log: Log, groups: GroupCoordinator, positions: ReaderPositions) -> None:
        self._log, self._groups, self._positions = log, groups, positions
        self._stored = RetentionReport()
        with suppress(OSError):
            self._stored = read_report(log.home)
        self.report = self._stored

    def needed_from(self, partition: Partition) -> int | None:
        """The first offset that a declared reader needs, unless the time limit is strict."""
        if partition.settings.is_strict:
            return None
        self._positions.refresh()
        return min(self._positions.needed_in(partition).values(), default=None)

    def stage_positions(self, partition: Partition) -> StagePositions:
        self._positions.refresh()
        with suppress(Error):
            offsets = {offset for group, offset in self._positions.all_in(partition).items() if stage_of_group(group)}
            return StagePositions(offsets, min(self._positions.archived_in(partition), default=ANY))
        return StagePositions()

    def before_deletion(self, partition: Partition, start: int) -> None:
        """Record the unread records before `start` as lost. Corrupt offsets must not disable a size limit."""
        topic = topic_of(partition)
        with suppress(Error):
            offsets = self._positions.all_in(partition)
            if topic.endswith(DEAD_LETTER_SUFFIX) and partition.settings.retention_ms < 0:
                redriven = self._groups.positions_of(REDRIVE_GROUP).get((topic, partition.number))
                offsets[REDRIVE_GROUP] = redriven.offset if redriven else 0
            for group, offset in offsets.items():
                first = max(offset, partition.log_start)
                if not stage_of_group(group) and (count := count_records(partition, first, start)):
                    self._add_loss(group, topic, count)
        self.store()

    def _add_loss(self, group: str, topic: str, count: int) -> None:
        losses = {(loss.group, loss.topic): loss for loss in self.report.losses}
        before = losses.pop((group, topic), None) or Loss(os.urandom(6).hex(), group, topic, 0, is_due=False)
        is_due = group == REDRIVE_GROUP or self._groups.has_members(group) or self._positions.is_declared(group, topic)
        loss = replace(before, records=before.records + count, is_due=is_due)
        self.report = replace(self.report, losses=[*losses.values(), loss][-LOSSES_MAX:])

    def group_joined(self, group: str) -> None:
        """Mark a group's losses as due for reporting, since the group is still in use."""
        if any(loss.group == group and not loss.is_due for loss in self.report.losses):
            losses = [replace(loss, is_due=True) if loss.group == group else loss for loss in self.report.losses]
            self.report = replace(self.report, losses=losses)
            self.store()

    def assess(self, now: Moment) -> None:
        """Find the declared readers that a size limit or a strict time limit is about to overtake."""
        risks = {risk for partition in self._log.open_partitions() for risk in self._risks_in(partition, now)}
        self.report = replace(self.report, risks=sorted(risks))

    def _risks_in(self, partition: Partition, now: Moment) -> Iterator[Risk]:
        topic = self._log.topic(topic_of(partition))
        is_limited = _can_overtake(partition)
        if topic.internal or not (is_limited or partition.log_start):
            return
        for group, offset in self._positions.declared_in(partition).items():
            if stage_of_group(group) and offset < partition.log_start:
                yield Risk(group, topic.name, "passed")
                continue
            first = max(offset, partition.log_start)
            if not is_limited or first >= partition.last_stable_offset:
                continue
            with suppress(Error, OSError):  # damage is reported elsewhere
                if _is_near_time_limit(partition, first, now):
                    yield Risk(group, topic.name, "time")
                elif _is_near_size_limit(partition, first):
                    yield Risk(group, topic.name, "size")

    def store(self) -> None:
        """Write the report if it has changed. On a full disk it stays in memory until the next call."""
        if self.report != self._stored:
            with suppress(OSError):
                path = self._log.home / Layout.BROKER_RETENTION
                path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                files.replace(path, msgspec.json.encode(self.report), durable=bool(self.report.losses))
                self._stored = self.report


def _can_overtake(partition: Partition) -> bool:
    """Whether a limit applies regardless of the readers."""
    settings = partition.settings
    return settings.delete and (settings.is_strict or settings.retention_bytes >= 0)


def expiring_offset(partition: Partition, now: Moment) -> int:
    """A reader that buffers records should write them if its stored position is lower.

    The active segment is rolled before it is deleted, so only its first record counts. A stream of old timestamps then
    causes two writes for each segment.
    """
    settings, segments = partition.settings, partition.segments
    offset, newer_bytes = partition.log_start, partition.size_bytes
    if not _can_overtake(partition):
        return offset
    for base, end in pairwise([*segments.bases, min(segments.active.base_offset + 1, partition.end)]):
        newer_bytes -= segments.size_of(base)
        is_near_size = 0 <= settings.retention_bytes * RISK_FRACTION < newer_bytes
        is_near_time = 0 <= settings.retention_ms * RISK_FRACTION < segment_age_ms(partition, base, now)
        if not (is_near_size or (is_near_time and settings.is_strict)):
            break
        offset = max(offset, end)
    return offset


def _is_near_time_limit(partition: Partition, first: int, now: Moment) -> bool:
    """Whether a record from `first` on is at risk. The first segments may have only markers or aborted records left."""
    keep_ms = partition.settings.retention_ms
    if keep_ms < 0 or not partition.settings.is_strict:
        return False
    for base, end in pairwise([*segments_from(partition, first), partition.end]):
        if segment_age_ms(partition, base, now) <= keep_ms * RISK_FRACTION:
            return False
        if count_records(partition, max(first, base), min(end, partition.last_stable_offset), RISK_BATCHES_MAX):
            return True
    return False


def _is_near_size_limit(partition: Partition, first: int) -> bool:
    keep_bytes = partition.settings.retention_bytes
    if keep_bytes < 0:
        return False
    newer = segments_from(partition, first)[1:]
    return sum(map(partition.segments.size_of, newer)) > keep_bytes * RISK_FRACTION
