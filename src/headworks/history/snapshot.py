"""The files of an archive at one instant, and the records of its topic that they lack.

An archive commits its offsets together with its files. So the files up to one commit, and the topic from that commit's
offsets on, have each record exactly once, whatever their timestamps.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import groupby
from pathlib import Path

import pyarrow as pa

from headworks.errors import Corrupt
from headworks.history.coverage import Coverage, Gap, describe_gaps, joined, without
from headworks.history.days import Day, days_of
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.file_index import TIME_MAX, TIME_MIN, FileIndex, Summary, may_have_keys
from headworks.history.files.file_names import DAY_MS, day_of
from headworks.history.files.journal import read_journal
from headworks.history.files.last_states import read_last_states
from headworks.history.files.original_files import Head, file_prefix
from headworks.history.files.recorded_gaps import RecordedGaps
from headworks.history.files.row_groups import within
from headworks.history.files.storage import DirectoryStorage, Storage, StoredFile
from headworks.history.files.writers import same_writers
from headworks.history.inferred_gaps import ArchiveGaps, Continuity
from headworks.history.overlap import unarchived_ranges
from headworks.history.topic_chunks import OffsetRanges, TopicPart, offset_ranges
from headworks.history.topic_coverage import TopicCoverage
from headworks.model.stage.positions import topic_id
from headworks.streams.client.dead_letters import Original
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record
lazy from headworks.history.series.summarised_days import SummarisedDays


class ArchiveSnapshot:
    """List the files within `storage.reading()`. Afterwards, a merge can delete them.

    With `origin`, files of another origin are omitted. Rows before `kept_from_ms` may have expired.
    The summaries of a bucket are kept in the directory `cache`.
    """

    topic: TopicCoverage  # set by `list_committed`

    def __init__(
        self,
        storage: Storage,
        period: range,
        origin: str = "",
        kept_from_ms: int = TIME_MIN,
        *,
        cache: Path | None = None,
    ) -> None:
        self._cache = cache
        self._origin, self.kept_from_ms = origin, kept_from_ms
        self._expired_before_ms, self._uncompared = TIME_MIN, range(0)
        self.storage, self._period = storage, period
        self.files = self._listed = list[StoredFile]()
        self.index = FileIndex(storage)
        self.journal = read_journal(storage)
        self._evidence = ArchiveGaps(storage, self.index, self.journal.corrected)
        self.writer, self.head = "", Head(0, {}, pa.schema([]))
        self._recorded_gaps, self._pending_gaps = list[Gap](), list[Gap]()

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
            self._recorded_gaps = [gap for tag in writers for gap in RecordedGaps.of(head_of(tag).schema).gaps]
            self._inspect_topic(cluster, topic)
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
        heads = [self.head, *map(head_of, (own & writers) - {writer})]
        self._recorded_gaps = [gap for commit in heads for gap in RecordedGaps.of(commit.schema).gaps]
        self._inspect_topic(cluster, topic)

    def _inspect_topic(self, cluster: KafkaClient, topic: str) -> None:
        """A stopped stage has not recorded its gap yet."""
        self.topic = TopicCoverage(cluster, topic)
        reached_ms = RecordedGaps.of(self.head.schema).reached_ms
        if not reached_ms and self.candidates() and not self.topic.is_recorded:  # written by an older version
            reached_ms = max(0, self.index.summary(self.candidates()[-1]).oldest_ms)
        self._pending_gaps = self.topic.passed_over(self.head.positions, self.topic.starts, reached_ms)

    @property
    def _missing_days(self) -> list[str]:
        """The days of the period that have lost a file other than by retention."""
        kept_from_ms, period = max(self.kept_from_ms, self._expired_before_ms), self._period
        unexpired = (part for part in self._evidence.missing if part.start >= kept_from_ms)
        gaps = without((Gap(part.start, part.stop, "missing_files") for part in unexpired), self.journal.filled)
        return sorted(day_of(gap.start_ms) for gap in gaps if gap.overlaps(period))

    def topic_parts(self, cluster: KafkaClient, topic: str) -> list[TopicPart]:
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
        self._inspect_topic(cluster, topic)  # it may have deleted more since the files were listed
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
        """Set if the period has lost records or files. Call `fill_index` and `topic_ranges` first."""
        losses = [gap for gap in self._losses() if gap.overlaps(self._period)]
        of_losses = f"the history of {self._origin} has {describe_gaps(losses)}" if losses else ""
        return "; ".join(filter(None, [of_losses, self._file_warning()]))

    def _file_warning(self) -> str:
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

    def summarised_days(self) -> SummarisedDays:
        """The files of the history by day, for trends and reports. Call `fill_index` first."""
        if isinstance(self.storage, DirectoryStorage):
            directory = self.storage.summaries_directory
        else:
            assert self._cache is not None
            directory = self._cache / f"{self.storage.prefix}+summaries"
        return SummarisedDays(self.storage, self.index, filter(self.has_origin, self.candidates()), directory)

    def days(
        self, period: range, unarchived: Iterable[Record], *, archived: range | None = None, scratch: Path | None = None
    ) -> Iterator[Day]:
        """The rows of a period, day by day. `unarchived` is usually `records_in(cluster, topic_parts(…))`.

        `archived` limits the files to a part of the period.
        """
        files = list(filter(self.has_origin, self.candidates()))
        for file in files:
            if not self.index.summary(file).is_stage_output:
                raise Corrupt(f"cannot read {file.name.text}: it was not written by a stage", hint="move the file away")
        archived = period if archived is None else archived
        return days_of(self.storage, self.index, files, unarchived, period, archived=archived, scratch=scratch)

    # --- coverage, after `list_committed`

    def coverage(self) -> Coverage:
        """The extent of the whole history."""
        topic = self.topic
        return Coverage(
            self._oldest_ms(), self._archive_from_ms() or None, topic.complete_from_ms or None, topic.is_recorded
        )

    def gaps(self, period: range) -> list[Gap]:
        """The gaps that overlap a part of the snapshot's period, oldest first. Expired days are not gaps."""
        absent = [gap for gap in (*self._recorded_gaps, *self._pending_gaps) if gap.cause == "unarchived"]
        absent += (Gap(summary.oldest_ms, summary.newest_ms + 1, "omitted") for summary in self._omitted())
        for part in self._evidence.missing:
            absent.append(Gap(part.start, part.stop, "missing_files", is_exact=part.stop - part.start == DAY_MS))
        gaps = [*self._losses(), *self._unfilled(absent)]
        gaps.append(Gap(self._uncompared.start, self._uncompared.stop, "uncompared"))
        gaps.append(Gap(0, self._continuity.recreated_before_ms, "recreated"))
        expired_ms, replayed_ms = self.complete_from_ms(), self._continuity.replayed_before_ms
        if replayed_ms != -(-self._archive_from_ms() // DAY_MS) * DAY_MS:  # 0.4.0 noted expired days in the same way
            gaps.append(Gap(0, replayed_ms, "replayed"))
        return [
            gap for gap in joined(without(gaps, [(TIME_MIN, expired_ms), *self.journal.filled])) if gap.overlaps(period)
        ]

    def complete_from_ms(self) -> int:
        """Earlier records have expired from both the archive and the topic; 0 if none have.

        The topic never had loaded rows, so it cannot make up for them.
        """
        from_ms = self._archive_from_ms()
        loads = (item for item in self.journal.in_effect if item.action == "load" and item.added)
        ends_ms = [min(item.end_ms, from_ms) for item in loads if item.start_ms < from_ms]
        return max([0, *ends_ms, *(gap.end_ms for gap in self._unfilled([Gap(0, from_ms, "expired")]))])

    def last_states(self) -> list[pa.Table] | None:
        """The last rows of each key before `complete_from_ms`; None unless all were kept."""
        if not (expired_ms := self.complete_from_ms()):
            return None
        tables = read_last_states(self.storage, max(expired_ms, self._archive_from_ms()))
        return tables and [within(rows, range(expired_ms)) for rows in tables]

    def topic_suffices_from_ms(self) -> int:
        """From this time on, the archive has no row that the topic lacks, and no correction."""
        changed = (end_ms for _, end_ms in self.journal.changed)
        return max(self._topic_from_ms(), self._evidence.recomputed_until_ms, *changed)

    def _losses(self) -> list[Gap]:
        gaps = without([*self._recorded_gaps, *self._pending_gaps], self.journal.filled)
        return joined(gap for gap in gaps if gap.cause != "unarchived" and gap.end_ms > self._expired_before_ms)

    def _unfilled(self, gaps: Iterable[Gap]) -> list[Gap]:
        """The parts of the archive's gaps that `topic_ranges` cannot fill."""
        filled = self._evidence.without_recomputed([range(self._topic_from_ms(), TIME_MAX)])
        return without(gaps, [(part.start, part.stop) for part in filled])

    @cached_property
    def _continuity(self) -> Continuity:
        return self._evidence.continuity(self.topic.starts)

    def _archive_from_ms(self) -> int:
        """Without an expiry mark, the first remaining file may overlap with those that a user has deleted."""
        marked_ms = expired_before_ms(self.storage)
        first_ms = marked_ms if marked_ms > TIME_MIN else self._continuity.pruned_before_ms
        is_explained = self._evidence.pruned_before_ms <= marked_ms + DAY_MS
        return max(0, first_ms, 0 if is_explained else self._evidence.pruned_before_ms)

    def _topic_from_ms(self) -> int:
        """The archive also proves that the topic lacks records: from before a restore, or before it was recreated."""
        continuity = self._continuity
        former = (file for file in self.candidates() if file.name.writer != self.writer or not self.head.positions)
        return max(
            self.topic.complete_from_ms,
            continuity.recreated_before_ms,
            0 if self.topic.is_recorded else continuity.deleted_before_ms,
            *(summary.newest_ms + 1 for summary in map(self.index.summary, former) if summary.rows),
        )
