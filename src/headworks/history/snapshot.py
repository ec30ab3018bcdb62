"""The files of an archive at one instant, and the records of its topic that they lack.

An archive commits its offsets together with its files. So the files up to one commit, and the topic from that commit's
offsets on, have each record exactly once, whatever their timestamps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import groupby

import pyarrow as pa

from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.file_index import TIME_MIN, FileIndex, Summary, may_have_keys
from headworks.history.files.file_names import day_of
from headworks.history.files.journal import read_journal
from headworks.history.files.original_files import Head, file_prefix
from headworks.history.files.storage import DirectoryStorage, Storage, StoredFile
from headworks.history.files.writers import same_writers
from headworks.history.inferred_gaps import ArchiveGaps
from headworks.history.overlap import unarchived_ranges
from headworks.history.topic_chunks import IsMissing, OffsetRanges, offset_ranges
from headworks.model.positions import topic_id
from headworks.streams.client.dead_letters import Original
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.topic_lookup import id_of


class ArchiveSnapshot:
    """List the files within `storage.reading()`. Afterwards, a merge can delete them.

    With `origin`, files of another origin are omitted. Rows before `kept_from_ms` may have expired.
    """

    def __init__(self, storage: Storage, period: range, origin: str = "", kept_from_ms: int = TIME_MIN) -> None:
        self._origin, self.kept_from_ms = origin, kept_from_ms
        self._expired_before_ms, self._uncompared = TIME_MIN, range(0)
        self.storage, self._period = storage, period
        self.files = self._listed = list[StoredFile]()
        self.index = FileIndex(storage)
        self.journal = read_journal(storage)
        self._evidence = ArchiveGaps(storage, self.index, self.journal.corrected)
        self.writer, self.head = "", Head(0, {}, pa.schema([]))

    def list_all(self) -> None:
        """Use the files of all writers."""
        self.files = self._listed = self.storage.list_files()

    def list_committed(self, cluster: KafkaClient, topic: str, head_of: Callable[[str], Head]) -> None:
        """Use only the files of the topic's writer, up to its latest commit."""
        current, _ = id_of(cluster, topic)
        writers = {"", *self.storage.writers()}
        for writer in sorted(writers, key=lambda writer: self.storage.claim(writer).generation, reverse=True):
            head = head_of(writer)
            if positions := {number: at for number, at in head.positions.items() if topic_id(at.note) == current}:
                self.writer, self.head = writer, head._replace(positions=positions)
                break
        else:  # the stage has not read this topic yet
            self.list_all()
            return
        self._listed = self.storage.list_files()
        self._expired_before_ms = expired_before_ms(self.storage)
        own = same_writers(self.storage, self._listed, writer)
        self.files = [
            file
            for file in self._listed
            if file.name.writer in own
            and not (file.name.is_original and file.name.writer == writer and file.name.number > head.number)
        ]
        self._evidence.inspect(self.files, own, writer, self.head, self._expired_before_ms)

    @property
    def _missing_days(self) -> list[str]:
        """The days of the period that have lost a file other than by retention."""
        kept_from_ms, period = max(self.kept_from_ms, self._expired_before_ms), self._period
        unexpired = (part for part in self._evidence.missing if part.start >= kept_from_ms)
        return sorted(day_of(part.start) for part in unexpired if part.start < period.stop and part.stop > period.start)

    def topic_parts(self, cluster: KafkaClient, topic: str) -> list[tuple[OffsetRanges, range, IsMissing | None]]:
        """`topic_ranges`, with the test for the archive's own dead letters that were redriven after its last commit."""
        parts = self.topic_ranges(cluster, topic)

        def is_missing(original: Original) -> bool:
            return file_prefix(original.group) == self.storage.prefix and not any(
                original.offset in ranges.get((topic, original.partition), ()) and original.time_ms in times
                for ranges, times in parts
            )

        *committed, later = parts
        return [*((ranges, times, None) for ranges, times in committed), (*later, is_missing)]

    def topic_ranges(self, cluster: KafkaClient, topic: str) -> list[tuple[OffsetRanges, range]]:
        """The offsets and times of the records before the archive's oldest row, in its gaps, and after its end.

        A late record can have any offset. Searching all of them is slow, and needed only if files are missing.
        """
        period, committed, later = self._period, OffsetRanges(), OffsetRanges()
        ranges = offset_ranges(cluster, topic, period.start)
        if (oldest_ms := self._oldest_ms()) is None:
            if not self.journal.corrected:
                return [(ranges, period)]
            oldest_ms = self.journal.corrected[0][0]
        archived = offset_ranges(cluster, topic, oldest_ms)
        complete_from_ms = max([self._expired_before_ms, *(summary.newest_ms + 1 for summary in self._omitted())])
        for partition, offsets in ranges.items():
            position = self.head.positions.get(partition[1])
            end = max(offsets.start, position.offset if position else 0)
            committed[partition] = range(offsets.start, min(end, offsets.stop))
            later[partition] = range(end, offsets.stop)
        parts = list[tuple[OffsetRanges, range]]()
        if before := range(period.start, min(period.stop, oldest_ms)):
            lacks_files = period.start < max(self.kept_from_ms, complete_from_ms) or self._evidence.lacks_days(before)
            earlier = committed if lacks_files else self._evidence.until_last_gap(committed, archived)
            parts += [(earlier, part) for part in self._evidence.without_recomputed([before])]
        covered = range(max(period.start, oldest_ms), period.stop)
        for suspect in self._evidence.periods(cluster, committed, archived, covered, range(TIME_MIN, complete_from_ms)):
            parts += [(run, suspect) for run in self._gaps(cluster, committed, suspect)]
        return [*parts, (later, period)]

    def _gaps(self, cluster: KafkaClient, ranges: OffsetRanges, period: range) -> list[OffsetRanges]:
        own = filter(self.has_origin, self.candidates())
        files = [file for file in own if self.index.summary(file).overlaps(period)]
        runs = unarchived_ranges(cluster, ranges, period, self.storage, files) if files else [ranges]
        if runs is None:
            self._uncompared = period
        return runs or []

    def _oldest_ms(self) -> int | None:
        """Of the `date=` directories, only the first with rows is read."""
        times_ms = list[int]()
        by_date = sorted(self.files, key=lambda file: file.name.partition)
        for date, files in groupby(by_date, lambda file: file.name.partition):
            summaries = [summary for summary in map(self.index.summary, filter(self.has_origin, files)) if summary.rows]
            times_ms += (summary.oldest_ms for summary in summaries)
            if date and summaries:
                break
        return min(times_ms, default=None)

    def has_origin(self, file: StoredFile) -> bool:
        """Files of earlier releases do not record their origin, and are trusted."""
        return not self._origin or self.index.summary(file).origin in ("", self._origin)

    def _omitted(self) -> list[Summary]:
        omitted = (self.index.summary(file) for file in self.candidates() if not self.has_origin(file))
        return [summary for summary in omitted if summary.overlaps(self._period)]

    @property
    def warning(self) -> str:
        """Set if files of the period are omitted or missing. Call `fill_index` and `topic_ranges` first."""
        if self._missing_days:
            reason = f"files of {self.storage.prefix} are missing, the first from {self._missing_days[0]}"
        elif self._omitted():
            reason = f"it omits the files that {self.storage.prefix} wrote while it did not copy this topic unchanged"
        elif self._uncompared:
            days = f"{day_of(self._uncompared[0])} to {day_of(self._uncompared[-1])}"
            reason = f"it omits the records from {days} that {self.storage.prefix} lacks; query the topic"
        else:
            return ""
        return f"the history of {self._origin} may be incomplete: {reason}"

    def candidates(self) -> list[StoredFile]:
        """The files that determine the columns: in a bucket, those of the period's dates, or else the last one."""
        if isinstance(self.storage, DirectoryStorage):
            return self.files
        first, last = (f"date={day_of(time_ms)}/" for time_ms in (self._period[0], self._period[-1]))
        return [file for file in self.files if first <= (file.name.partition or first) <= last] or self.files[-1:]

    def fill_index(self) -> Iterator[None]:
        """Yields after each footer, because the first reader of an old archive reads all of them."""
        yield from self.index.fill(self.candidates())
        self.index.save(self._listed)

    def is_needed(self, file: StoredFile, key_prefixes: Sequence[str]) -> bool:
        """Whether a file may have rows of the period whose key starts with one of the prefixes."""
        summary = self.index.summary(file)
        return self.has_origin(file) and summary.overlaps(self._period) and may_have_keys(summary.keys, key_prefixes)
