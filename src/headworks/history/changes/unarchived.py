"""Finds the records that a change would miss, because only the topic has them."""

from collections.abc import Sequence

from headworks.errors import Refused
from headworks.history.files.file_names import day_of
from headworks.history.files.journal import Periods
from headworks.history.overlap import GROUP_RECORDS
from headworks.history.snapshot import ArchiveSnapshot
from headworks.history.topic_chunks import OffsetRanges, chunks_in, offset_ranges
from headworks.streams.client.interface import KafkaClient


class UnarchivedRecords:
    """Records that arrive after its creation do not count."""

    def __init__(self, cluster: KafkaClient, topic: str) -> None:
        self._cluster, self._topic = cluster, topic
        self._ends = {partition: offsets.stop for partition, offsets in offset_ranges(cluster, topic, 0).items()}

    def are_pending(self, snapshot: ArchiveSnapshot, period: range) -> bool:
        """Whether the stage has yet to write records of a period."""
        pending = OffsetRanges()
        for partition, offsets in offset_ranges(self._cluster, self._topic, period.start).items():
            position = snapshot.head.positions.get(partition[1])
            start = max(offsets.start, position.offset if position else 0)
            pending[partition] = range(start, self._ends.get(partition, 0))
        return self._first_time(pending, [period]) is not None

    def check(self, snapshot: ArchiveSnapshot, period: range, corrected: Periods) -> None:
        """Raises Refused. The topic does not supply `corrected` days afterwards, so they must be archived whole."""
        stage = snapshot.storage.prefix
        if self.are_pending(snapshot, period):
            hint = f"start the stage or choose an earlier --until; see `hw why {stage}`"
            raise Refused(f"{stage} has not archived all records of this period", hint=hint)
        periods = [period, *(range(*days) for days in corrected)]
        for ranges, times in snapshot.topic_ranges(self._cluster, self._topic)[:-1]:
            overlaps = [range(max(part.start, times.start), min(part.stop, times.stop)) for part in periods]
            if any(overlaps) and (time_ms := self._first_time(ranges, overlaps)) is not None:
                hint = "exclude that day with --from or --until, or wait until the topic has deleted them"
                raise Refused(f"the topic has records of {day_of(time_ms)} that {stage} lacks", hint=hint)

    def _first_time(self, ranges: OffsetRanges, periods: Sequence[range]) -> int | None:
        for chunk in chunks_in(self._cluster, ranges):
            for group in chunk.groups(GROUP_RECORDS):
                for _, _, _, time_ms, _ in group:
                    if any(time_ms in period for period in periods):
                        return int(time_ms)
        return None
