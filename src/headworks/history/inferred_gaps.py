"""Finds evidence that an archive lacks records from before its latest commit.

Original files have consecutive numbers, the lineage lists the merged and recomputed ones, and the head of a bucket
counts the files of each date. Read next: `overlap.py`, which finds the records themselves.
"""

import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from copy import copy
from itertools import accumulate
from typing import NamedTuple

from headworks.history.files.file_index import TIME_MIN, FileIndex, unreadable
from headworks.history.files.file_names import RECOMPUTED, day_of, day_period, stage_names
from headworks.history.files.lineage import (
    Ends,
    FileGap,
    Lineage,
    committed_lineage,
    date_counts,
    ends_of,
    topic_ids,
    written_rows,
)
from headworks.history.files.original_files import Head
from headworks.history.files.storage import DirectoryStorage, Storage, StoredFile
from headworks.history.overlap import GROUP_RECORDS, RECORDS_MAX
from headworks.history.topic_chunks import OffsetRanges, chunks_in
from headworks.model.stage.positions import topic_id
from headworks.streams.client.interface import KafkaClient


class Continuity(NamedTuple):
    """Times before which the sequence of files is irregular (see `Lineage`), or 0."""

    replayed_before_ms: int = 0
    pruned_before_ms: int = 0
    recreated_before_ms: int = 0
    deleted_before_ms: int = 0  # earlier rows may be from offsets that the topic has deleted


class ArchiveGaps:
    """`missing` has the periods that lack a file. The oldest files do not count, because users prune archives."""

    def __init__(self, storage: Storage, index: FileIndex, corrected: Sequence[tuple[int, int]] = ()) -> None:
        self._corrected = corrected
        self._storage, self._index = storage, index
        self._topic_id = ""
        self._gaps = list[FileGap]()
        self._incomplete_days = set[str]()
        self._recomputed = list[tuple[int, int]]()
        self.missing = list[range]()
        self.pruned_before_ms = 0  # the end of the oldest merged days that are gone
        self._writers = list[tuple[Lineage, Sequence[StoredFile]]]()  # with their original files

    def inspect(
        self, files: Sequence[StoredFile], writers: set[str], writer: str, head: Head, expired_before_ms: int
    ) -> None:
        """`writers` are the tags that `writer` has had. Reads only the footers next to a gap."""
        self._topic_id = topic_id(next(iter(head.positions.values())).note)
        for tag in {*writers, writer}:
            own = [file for file in files if file.name.writer == tag]
            lineage = self._inspect_lineage(tag, own, expired_before_ms)
            originals = [file for file in own if file.name.is_original]
            self._writers.append((lineage, originals))
            self._inspect_numbers(lineage, originals, head if tag == writer else None)
        if "" in {*writers, writer} and RECOMPUTED not in writers:
            self._inspect_lineage(RECOMPUTED, [], expired_before_ms)
        present = Counter(file.name.partition for file in files if file.name.writer == writer)
        counts = date_counts(head.schema)
        short_days = {day for day, count in counts.items() if present[f"date={day}/"] < count}
        self._incomplete_days |= short_days
        # Each date expires separately, so a commit of late records goes before its neighbours.
        are_all_counted = bool(counts) and all(file.name.partition and file.name.writer == writer for file in files)
        lacks_only_expired = are_all_counted and all(day_period(day).start < expired_before_ms for day in short_days)
        for gap in self._gaps:
            may_have_expired = (gap.was_oldest or lacks_only_expired) and expired_before_ms > TIME_MIN
            if gap.starts and not may_have_expired:
                self.missing.append(range(min(gap.times_ms), max(gap.times_ms) + 1))
        self._recomputed = [
            (max(start, expired_before_ms), end) for start, end in self._recomputed if end > expired_before_ms
        ]

    def _inspect_lineage(self, writer: str, files: Sequence[StoredFile], expired_before_ms: int) -> Lineage:
        storage = self._storage
        if not isinstance(storage, DirectoryStorage):
            return Lineage()
        lineage = committed_lineage(storage, writer)
        lineage.note_missing({file.name.text for file in files})
        has_lost_rows = lineage.complete_from_ms > 0
        self._gaps += (gap._replace(rows=0) if has_lost_rows else gap for gap in lineage.gaps)
        self._recomputed += lineage.recomputed
        for name in stage_names(storage.prefix, lineage.missing):
            newest_ms = lineage.missing[name.text]
            if not name.day:
                self.missing += (
                    range(start, newest_ms + 1) for start, end in lineage.recomputed if start <= newest_ms < end
                )
                continue
            self._incomplete_days.add(name.day)
            if newest_ms < expired_before_ms:
                continue
            if any(other_ms <= newest_ms for other_ms in lineage.merged.values()):
                self.missing.append(day_period(name.day))
            else:
                self.pruned_before_ms = max(self.pruned_before_ms, newest_ms + 1)
        return lineage

    def _inspect_numbers(self, lineage: Lineage, originals: Sequence[StoredFile], head: Head | None) -> None:
        commits = {file.name.number: file for file in originals if file.name.number > lineage.number}
        previous = lineage.number

        def add_gap(ends: Ends, rows: int, newest_ms: int) -> None:
            starts, time_ms = lineage.ends, lineage.newest_ms
            if file := commits.get(previous):
                starts, time_ms = self._ends(file), self._index.summary(file).newest_ms
            self._gaps.append(FileGap(starts, ends, rows, (time_ms, newest_ms), file is None))

        for number, file in sorted(commits.items()):
            if not previous or number != previous + 1:
                summary = self._index.summary(file)
                add_gap(self._ends(file), written_rows(self._storage.footer(file)), summary.newest_ms)
            previous = number
        if head and head.number > previous:
            add_gap(
                {partition: (at.offset, at.note) for partition, at in head.positions.items()},
                0,
                round(time.time() * 1000),
            )

    def continuity(self, log_starts: Mapping[int, int]) -> Continuity:
        """Needs the index entry of every original file, so a bucket is not examined."""
        found = [Continuity()]
        for merged, originals in self._writers if isinstance(self._storage, DirectoryStorage) else ():
            lineage, deleted_ms = copy(merged), merged.newest_ms
            for file in (file for file in originals if file.name.number > merged.number):
                summary = self._index.summary(file)
                is_deleted = any(self._offset(lineage.ends, number) < start for number, start in log_starts.items())
                newest_ms = min(summary.newest_ms, file.modified_ns // 10**6) if summary.rows else 0
                try:
                    lineage.add(file.name.number, summary.commit, newest_ms)
                except (KeyError, ValueError) as error:
                    raise unreadable(file.name.text, error) from error
                if is_deleted:
                    deleted_ms = lineage.newest_ms
            if topic_ids(lineage.ends) - {self._topic_id}:
                lineage.recreated_before_ms = lineage.newest_ms + 1
            found.append(
                Continuity(
                    lineage.replayed_before_ms, lineage.pruned_before_ms, lineage.recreated_before_ms, deleted_ms + 1
                )
            )
        return Continuity(*map(max, zip(*found, strict=True)))

    @property
    def recomputed_until_ms(self) -> int:
        """The end of the last period that a recompute has replaced, or 0."""
        return max((end_ms for _, end_ms in self._recomputed), default=0)

    def _ends(self, file: StoredFile) -> Ends:
        try:
            return ends_of(self._storage.footer(file))
        except (KeyError, ValueError) as error:
            raise unreadable(file.name.text, error) from error

    def periods(
        self, cluster: KafkaClient, ranges: OffsetRanges, archived: OffsetRanges, period: range, expired: range
    ) -> list[range]:
        """The parts of a period in which the archive may lack records of `ranges`, including `expired`.

        `archived` starts at the first records that are not older than the archive.
        """
        suspects = [expired, *map(day_period, self._incomplete_days)]
        for gap in self._gaps:
            inside = self._within(gap, ranges)
            if any(inside.values()) and (gap.starts or _exceeds(cluster, self._within(gap, archived), gap.rows)):
                suspects += _time_spans(cluster, inside, period)
        overlaps = (range(max(period.start, part.start), min(period.stop, part.stop)) for part in suspects)
        return self.without_recomputed(_spans(filter(None, overlaps)))

    def without_recomputed(self, parts: list[range]) -> list[range]:
        """Subtract the periods of which the topic has only superseded results or uncorrected rows."""
        for start_ms, end_ms in (*self._recomputed, *self._corrected):
            before = [range(part.start, min(part.stop, start_ms)) for part in parts]
            after = [range(max(part.start, end_ms), part.stop) for part in parts]
            parts = list(filter(None, before + after))
        return parts

    def lacks_days(self, period: range) -> bool:
        """Whether files of the period's days are gone. Their records can have any offset."""
        return any(day_of(period[0]) <= day <= day_of(period[-1]) for day in self._incomplete_days)

    def until_last_gap(self, ranges: OffsetRanges, archived: OffsetRanges) -> OffsetRanges:
        """The offsets that can hold records from before the archive's oldest row, unless it `lacks_days`."""
        earlier = OffsetRanges()
        for partition, offsets in ranges.items():
            end = max([archived[partition].start, *(self._offset(gap.ends, partition[1]) for gap in self._gaps)])
            earlier[partition] = range(offsets.start, min(end, offsets.stop))
        return earlier

    def _within(self, gap: FileGap, ranges: OffsetRanges) -> OffsetRanges:
        inside = OffsetRanges()
        for partition, offsets in ranges.items():
            start, end = (self._offset(ends, partition[1]) for ends in (gap.starts, gap.ends))
            inside[partition] = range(max(start, offsets.start), min(end, offsets.stop))
        return inside

    def _offset(self, ends: Ends, partition: int) -> int:
        offset, note = ends.get(partition, (0, ""))
        return offset if topic_id(note) == self._topic_id else 0


def _exceeds(cluster: KafkaClient, ranges: OffsetRanges, records: int) -> bool:
    """Whether the offsets hold more records. Transaction markers have offsets too."""
    if sum(map(len, ranges.values())) <= records:
        return False
    return any(total > records for total in accumulate(chunk.count for chunk in chunks_in(cluster, ranges)))


def _time_spans(cluster: KafkaClient, ranges: OffsetRanges, period: range) -> list[range]:
    """Covers the timestamps that these offsets have within a period."""
    times_ms = set[int]()
    for chunk in chunks_in(cluster, ranges):
        for group in chunk.groups(GROUP_RECORDS):
            times_ms.update(time_ms for _, _, _, time_ms, _ in group if time_ms in period)
        if len(times_ms) > RECORDS_MAX:
            return [period]
    return _spans(range(time_ms, time_ms + 1) for time_ms in times_ms)


def _spans(periods: Iterable[range]) -> list[range]:
    """At most two periods that cover all: each costs a scan, and a wrong clock must not extend one over the present."""
    now_ms, spans = time.time() * 1000, list[range]()
    for period in sorted(periods, key=lambda period: period.start):
        if not spans or (spans[-1].start <= now_ms < period.start and spans[-1].stop <= period.start):
            spans.append(period)
        else:
            spans[-1] = range(spans[-1].start, max(spans[-1].stop, period.stop))
    return spans
