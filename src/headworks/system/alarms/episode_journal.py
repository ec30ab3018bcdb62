"""Stores the episode log (`core/alarms/episode_log.py`) in the journal `runtime/system/episodes`.

Each change appends the whole episode, and the last record of an ID wins. A compaction writes all episodes to new
segments before it deletes the old ones, so a crash or a backup at any instant has every episode.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.core.alarms.episode_log import EpisodeLog
from headworks.model.alarms.episodes import Episode, LogMarks
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import Record
from headworks.streams.log.segment import base_offsets, remove_segment
from headworks.system.journals.process_folders import begin_segment

KEEP = Keep(segment_bytes_max=16 << 20, segment_ms_max=0)
BATCH_BYTES = 256 << 10
SUPERSEDED_MIN = 10_000  # records before a compaction
_MARKS = b"marks"


class EpisodeJournal:
    """All methods block, raise Error or OSError, and must not overlap."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._journal: Journal | None = None
        self._records = 0

    def load(self) -> EpisodeLog:
        """Corrupt ranges are skipped here, and reported like those of other journals."""
        episodes, marks = dict[str, Episode](), LogMarks()
        for record in self._read():
            self._records += 1
            with suppress(msgspec.DecodeError):
                if record.key == _MARKS:
                    marks = msgspec.json.decode(record.value or b"", type=LogMarks)
                else:
                    episode = msgspec.json.decode(record.value or b"", type=Episode)
                    episodes[episode.id] = episode
        return EpisodeLog(episodes.values(), marks)

    def _read(self) -> Iterator[Record]:
        if self._directory.exists():
            with JournalReader(self._directory) as reader:
                offset, end = reader.first_offset(), reader.next_offset()
                while offset < end and (records := reader.read(offset)):
                    yield from records
                    offset = records[-1].offset + 1

    def needs_compaction(self, episodes: int) -> bool:
        """Whether most records have been superseded."""
        return self._records > 2 * episodes + SUPERSEDED_MIN

    def append(self, episodes: Sequence[Episode], marks: LogMarks, now: float) -> None:
        """Store changes durably."""
        try:
            self._journal = self._journal or Journal.open(self._directory, KEEP)
            for batch in _batches(episodes, marks, int(now * 1000)):
                self._journal.append(batch, durable=False)
                self._records += len(batch)
            self._journal.sync()
        except BaseException:
            self.close()  # reopening recovers its end
            raise

    def compact(self, episodes: Sequence[Episode], marks: LogMarks, now: float) -> None:
        """Replace the content of the journal, after an append."""
        self._records = 0  # also after a failure, or the attempts would fill a disk that is nearly full
        self.close()
        begin_segment(self._directory)
        superseded = base_offsets(self._directory)[:-1]
        self.append(episodes, marks, now)
        for base in superseded:
            remove_segment(self._directory, base)

    def close(self) -> None:
        """Release the journal until the next append."""
        journal, self._journal = self._journal, None
        if journal is not None:
            journal.close(durable=False)


def _batches(episodes: Sequence[Episode], marks: LogMarks, time_ms: int) -> Iterator[list[Record]]:
    """The marks come last, since they claim that the episodes were received."""
    batch, size_bytes = list[Record](), 0
    for value in map(msgspec.json.encode, episodes):
        if size_bytes > BATCH_BYTES:
            yield batch
            batch, size_bytes = [], 0
        batch.append(Record(None, value, timestamp_ms=time_ms))
        size_bytes += len(value)
    yield [*batch, Record(_MARKS, msgspec.json.encode(marks), timestamp_ms=time_ms)]
