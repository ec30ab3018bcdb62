"""The input of the first stage: its topic where that is complete and current, and the topic's history before that.

The topic is preferred because it has the original payloads. The archive is listed before the topic's end is marked, so
it has no record beyond the mark. Its files are neither merged nor corrected until `close`.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from itertools import chain
from pathlib import Path

from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.history.archives import corrected_periods, directory_history
from headworks.history.coverage import Gap, without
from headworks.history.topic_chunks import TopicPart, records_in
from headworks.history.topic_coverage import TopicCoverage
from headworks.model.signals.spans import CollectingSource
from headworks.records.doubtful_readings import rated_as_archived
from headworks.stage.recompute.messages import OVERTAKEN, Archive, InputCoverage
from headworks.stage.recompute.ranges import NEVER_MS, TimeRange
from headworks.stage.recompute.topic_snapshot import TopicSnapshot
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record
lazy from headworks.history.snapshot import ArchiveSnapshot


class SourceInput:
    """`origin` is the source as the stage states it. `warnings` has the reason if the archive is not used."""

    def __init__(self, client: KafkaClient, topic: str, origin: str, archive: Archive | None) -> None:
        self._client, self._topic, self._origin, self._archive = client, topic, origin, archive
        self._lock = ExitStack()
        self._history: ArchiveSnapshot | None = None
        self._parts = list[TopicPart]()
        self._archive_until_ms = 0
        self._starts = dict[int, int]()
        self._corrected: list[tuple[int, int]] | None = None
        self.warnings = list[str]()

    def open(self) -> InputCoverage:
        """Raises Refused if there is no usable input."""
        self.warnings = []
        coverage = self._try_history() or self._open_topic()
        if coverage.oldest_ms == NEVER_MS:
            raise Refused(f"cannot recompute: {self._topic} has no records", hint=self._hint)
        self._archive_until_ms = coverage.archive_until_ms
        return coverage

    def close(self) -> None:
        """Release the archive."""
        self._history = None
        self._lock.close()

    def with_loads(self, collecting: Sequence[CollectingSource]) -> Sequence[CollectingSource]:
        """The sources of the records, which differ from those that were `collecting` if the archive is open."""
        return self._history.journal.sources(collecting, self._topic) if self._history else collecting

    def check_uncorrected(self) -> None:
        """Raises Conflict if the history has been changed since `open`. The results would revert that change."""
        archive = self._archive
        if (
            archive
            and self._corrected is not None
            and self._corrected != corrected_periods(archive.directory, archive.group)
        ):
            raise Conflict(f"cannot recompute: {self._topic} has just been corrected", hint="try again", code=OVERTAKEN)

    @property
    def _hint(self) -> str:
        return self.warnings[0] if self.warnings else "older records can come only from a Parquet archive on this node"

    def _try_history(self) -> InputCoverage | None:
        if self._archive is None:
            return None
        try:
            return self._open_history(self._archive)
        except (Error, OSError) as error:
            self.close()
            if not self._archive.is_required:
                self.warnings.append(f"the archive of {self._topic} is not used: {error}")
                return None
            if isinstance(error, Error):
                raise
            raise Unavailable(f"cannot read {self._archive.directory}: {error.strerror}") from error

    def _open_history(self, archive: Archive) -> InputCoverage | None:
        opening = directory_history(archive.directory, archive.group, self._origin, self._client, self._topic)
        self._corrected = corrected_periods(archive.directory, archive.group)
        history = self._lock.enter_context(opening)
        until_ms = NEVER_MS if archive.is_required else min(history.topic_suffices_from_ms(), NEVER_MS)
        if not until_ms:
            self.close()
            return None
        self._history, self._parts = history, history.topic_parts(self._client, self._topic)
        topic = history.topic
        self._starts = topic.starts
        until_ms = max(until_ms, topic.complete_from_ms)
        extent = history.coverage()
        oldest_ms = min((at for at in (extent.oldest_ms, topic.oldest_ms) if at is not None), default=NEVER_MS)
        expired_ms = min(history.complete_from_ms(), until_ms)
        was_reloaded = any(start_ms <= oldest_ms < end_ms for start_ms, end_ms in history.journal.changed)
        complete_from_ms = 0 if was_reloaded and oldest_ms < expired_ms else expired_ms
        gaps = [Gap(complete_from_ms, expired_ms, "expired"), *history.gaps(range(NEVER_MS))]
        deleted_from = [change.start_ms for change in history.journal.corrections if change.removed]
        oldest_ms = min([oldest_ms, *deleted_from])  # their results are outdated, and no sign of missing input
        return InputCoverage(oldest_ms, complete_from_ms, 0, without(gaps, [(until_ms, NEVER_MS)]), until_ms)

    def _open_topic(self) -> InputCoverage:
        """Deleted records that are newer than the retained ones may have been imported again, so they are a gap."""
        topic = TopicCoverage(self._client, self._topic)
        self._starts = topic.starts
        if topic.is_compacted:
            raise Refused(f"cannot recompute: {self._topic} is compacted, so it lacks earlier records", hint=self._hint)
        recorded_ms, presumed_ms = topic.complete_from_ms, topic.presumed_from_ms
        gaps = [Gap(presumed_ms, recorded_ms, "expired")] if presumed_ms < recorded_ms else []
        oldest_ms = NEVER_MS if topic.oldest_ms is None else topic.oldest_ms
        return InputCoverage(oldest_ms, min(recorded_ms, presumed_ms), presumed_ms, gaps)

    def read(
        self, marked: TopicSnapshot, period: TimeRange, scratch: Path | None, *, archive: bool
    ) -> Iterator[Record]:
        """At least the records of a range. With `archive`, they are sorted by time."""
        try:
            if not archive or self._history is None:
                self.close()
                yield from self._from_topic(marked, period)
                return
            history, until_ms = self._history, self._archive_until_ms
            polled_keys = self._archive.polled_keys if self._archive else frozenset()
            older = range(period.start_ms, min(period.end_ms, until_ms))
            newer = TimeRange(max(period.start_ms, until_ms), period.end_ms)
            records = records_in(self._client, self._parts_in(marked, older))
            if newer.start_ms < newer.end_ms:
                records = chain(
                    records, (item for item in self._from_topic(marked, newer) if item.timestamp_ms >= until_ms)
                )
            for day in history.days(range(*period), records, archived=older, scratch=scratch):
                yield from (rated_as_archived(item, polled_keys) if item.offset < 0 else item for item in day.records())
        except NotFound as error:
            raise self._overtaken() from error

    def _parts_in(self, marked: TopicSnapshot, period: range) -> Iterator[TopicPart]:
        """The last part has the records after the archive's position, and is extended to the mark."""
        *committed, (ranges, times, is_missing) = self._parts
        starts = {number: offsets.start for (_, number), offsets in ranges.items()}
        later = {(self._topic, number): range(starts.get(number, 0), end) for number, end in marked.ends.items()}
        for offsets, part, test in [*committed, (later, times, is_missing)]:
            if overlap := range(max(part.start, period.start), min(part.stop, period.stop)):
                yield offsets, overlap, test

    def _from_topic(self, marked: TopicSnapshot, period: TimeRange) -> Iterator[Record]:
        offsets = marked.offsets_at(period.start_ms)
        topic = TopicCoverage(self._client, self._topic)
        if topic.starts != self._starts and topic.complete_from_ms > period.start_ms:
            raise self._overtaken()
        return marked.merged(offsets)

    def _overtaken(self) -> Conflict:
        return Conflict(f"cannot recompute: {self._topic} has just deleted records", hint="try again", code=OVERTAKEN)
