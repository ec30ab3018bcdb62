"""Keeps topics that wait for their readers from filling the disk.

When space is low, topics with the default retention lose the records that all declared readers have consumed, oldest
first. If that is not enough, explicit time limits stop waiting for readers, and the loss is reported.

Unread records of the default retention are never deleted. If they fill the disk, their partitions refuse writes while
there is still room for readers to commit offsets.

Thresholds: `foundation/disk_space.py`. Topics without a declared reader are left alone.
"""

from collections.abc import Mapping
from contextlib import suppress
from itertools import pairwise

from msgspec.structs import replace

from headworks.errors import Error
from headworks.foundation.disk_space import DiskSpace, disk_space
from headworks.foundation.timeline import timeline_of
from headworks.home import Layout
from headworks.streams.broker.reader_positions import ReaderPositions, topic_of
from headworks.streams.broker.reader_retention import ReaderRetention
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.retention import segment_age_ms, segments_from
from headworks.streams.log.topic_settings import SEGMENT_BYTES_MIN

# Multiples of `DiskSpace.low_bytes`:
TRIM_UNTIL = 2.0  # free space at which trimming stops
RECOVERED = 3.0  # free space at which it is no longer reported
REFUSE_BELOW = 0.5  # free space below which a partition with a backlog refuses writes
BACKLOG = 0.25  # the unread bytes of such a partition
REPORTED_MS = 24 * 3600 * 1000  # after the last trim


class DiskPressure:
    """Runs in each maintenance round and after each segment roll."""

    def __init__(self, log: Log, loop: EventLoop, positions: ReaderPositions, retention: ReaderRetention) -> None:
        self._log, self._loop, self._positions, self._retention = log, loop, positions, retention
        self._trimmed_ms = dict.fromkeys(retention.report.trimmed, loop.now_ms())
        self._refusing: list[Partition] = []

    def try_to_relieve(self) -> None:
        """Like `relieve`, but leave errors to the next round of maintenance."""
        with suppress(Error, OSError):
            self.relieve()

    def relieve(self) -> None:
        """Trim, decide which partitions refuse writes, and report both."""
        space, needed = self._space(), dict[Partition, dict[str, int]]()
        if space.is_low:
            self._positions.refresh()
            limited = list[Partition]()
            for partition in self._log.open_partitions():
                if not (offsets := self._positions.needed_in(partition)):
                    continue
                if self._log.topic(topic_of(partition)).has_default_retention:
                    needed[partition] = dict(offsets)
                else:
                    limited.append(partition)
            for partition in self._trim({partition: min(offsets.values()) for partition, offsets in needed.items()}):
                self._trimmed_ms[topic_of(partition)] = self._loop.now_ms()
            if self._space().is_low:
                self._trim({partition: self._expired_before(partition) for partition in limited})
            space = self._space()
        refusing = self._refuse_writes(needed, space)
        since_ms, has_recovered = self._loop.now_ms() - REPORTED_MS, space.free_bytes > RECOVERED * space.low_bytes
        self._trimmed_ms = {
            name: trimmed_ms
            for name, trimmed_ms in self._trimmed_ms.items()
            if trimmed_ms > since_ms and not has_recovered
        }
        self._retention.report = replace(self._retention.report, trimmed=sorted(self._trimmed_ms), refusing=refusing)
        self._retention.store()

    def _space(self) -> DiskSpace:
        return disk_space(self._log.home / Layout.TOPICS)

    def _expired_before(self, partition: Partition) -> int:
        """The end of the finished segments that only readers keep beyond the time limit."""
        settings, offset = partition.settings, partition.log_start
        now = timeline_of(self._log.home).now()
        with suppress(Error, OSError):  # damage is reported elsewhere
            for base, end in pairwise(partition.segments.bases):
                if not (settings.delete and 0 <= settings.retention_ms < segment_age_ms(partition, base, now)):
                    break
                offset = end
        return offset

    def _trim(self, dispensable: Mapping[Partition, int]) -> set[Partition]:
        """Delete the oldest segments before these offsets until there is room. Return the affected partitions."""
        trimmed = set[Partition]()
        candidates: list[tuple[int, int, Partition]] = []
        for partition, offset in dispensable.items():
            with suppress(Error, OSError):  # damage is reported elsewhere
                ends = _segments_before(partition, min(offset, partition.last_stable_offset))
                candidates += [(partition.segments.written_ms(base), end, partition) for base, end in ends.items()]
        for _, end, partition in sorted(candidates, key=lambda candidate: candidate[:2]):
            with suppress(Error, OSError):  # the next round tries again
                if (space := self._space()).free_bytes >= TRIM_UNTIL * space.low_bytes:
                    break
                self._retention.before_deletion(partition, end)
                partition.delete_records(end)
                trimmed.add(partition)
        return trimmed

    def _refuse_writes(self, needed: dict[Partition, dict[str, int]], space: DiskSpace) -> dict[str, list[str]]:
        """Other partitions keep accepting writes, so that a stage can drain the backlog."""
        for partition in self._refusing:
            partition.refusal = ""
        self._refusing, readers = [], dict[str, set[str]]()
        for partition, offsets in needed.items() if space.free_bytes < REFUSE_BELOW * space.low_bytes else ():
            if lagging := [
                name for name, offset in offsets.items() if _backlog(partition, offset) >= BACKLOG * space.low_bytes
            ]:
                partition.refusal = "the disk is nearly full, and its readers have not consumed the older records"
                self._refusing.append(partition)
                readers.setdefault(topic_of(partition), set()).update(lagging)
        return {topic: sorted(names) for topic, names in sorted(readers.items())}


def _segments_before(partition: Partition, offset: int) -> dict[int, int]:
    """Map the base of each segment before `offset` to its end. Rolls a partly consumed active segment."""
    segments = partition.segments
    if partition.cleaning or offset <= partition.log_start:
        return {}
    if segments.active.base_offset < offset < partition.end and segments.active.size >= SEGMENT_BYTES_MIN:
        with suppress(Error):  # older segments can still be deleted
            partition.roll()
    ends = dict(zip(segments.bases, [*segments.bases[1:], partition.end], strict=True))
    if segments.active.size < SEGMENT_BYTES_MIN:  # too small to be worth rolling
        del ends[segments.active.base_offset]
    return {base: end for base, end in ends.items() if partition.log_start < end <= offset}


def _backlog(partition: Partition, offset: int) -> int:
    """The total size of the segments after the one that contains `offset`."""
    return sum(map(partition.segments.size_of, segments_from(partition, offset)[1:]))
