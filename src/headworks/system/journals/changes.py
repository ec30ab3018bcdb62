"""The part of the history that holds the changes of people, in the journal `runtime/system/changes`.

Its entries are history events with their own retention, so that the events of busy units cannot evict them. They are
not derived from the loop's state, so they are appended directly. Written by `changes/recorder.py`.
"""

import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from headworks.errors import Error
from headworks.model.events import HistoryEvent
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import Record
from headworks.system.journals.event_history import HistoryEntry, NewestEntries, entry_of, newest_entries

DAY_MS = 86_400_000
KEEP = Keep(segment_bytes_max=4 << 20, segment_ms_max=90 * DAY_MS, bytes_max=64 << 20, ms_max=730 * DAY_MS)
RETAIN_EVERY = 20  # appends
Filter = Callable[[HistoryEvent], bool]


class ChangeJournal:
    """All methods block. The journal is opened on demand, so that a problem with it cannot prevent a start."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._journal: Journal | None = None
        self._lock = threading.Lock()

    def append(self, event: HistoryEvent) -> None:
        """Append an event durably. Raises Error or OSError."""
        record = Record(None, msgspec.json.encode(event), timestamp_ms=int(time.time() * 1000))
        try:
            with self._lock:
                self._journal = self._journal or Journal.open(self._directory, KEEP)
                if self._journal.append([record]) % RETAIN_EVERY == 0:
                    self._journal.retain()
        except Error, OSError:
            self.close()  # reopening recovers its end
            raise

    def close(self) -> None:
        """Release the journal until the next append."""
        with self._lock:
            journal, self._journal = self._journal, None
            if journal is not None:
                journal.close(durable=False)

    def last_seq(self) -> int:
        """The number of the newest change, or 0."""
        with JournalReader(self._directory) as reader:
            return reader.next_offset()

    def latest(self, limit: int, matches: Filter, since: float = 0.0, names: Sequence[bytes] = ()) -> NewestEntries:
        """The newest matching changes, oldest first. See `newest_entries`."""
        return newest_entries(self._directory, limit, matches, names, since, look_back_max=KEEP.bytes_max)

    def after(self, seq: int, limit: int, matches: Filter) -> list[HistoryEntry]:
        """The first matching changes with a higher number."""
        entries: list[HistoryEntry] = []
        with JournalReader(self._directory) as reader:
            offset = max(seq, reader.first_offset())
            while len(entries) < limit and offset < reader.next_offset() and (records := reader.read(offset)):
                entries += [entry for entry in map(entry_of, records) if matches(entry.note)]
                offset = records[-1].offset + 1
        return entries[:limit]
