"""The files of an archive by UTC day, and the summaries that apply to them. Read first: `summaries.py`."""

import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterable
from pathlib import Path

import msgspec

from headworks.errors import Corrupt
from headworks.history.files.day_files import day_numbers
from headworks.history.files.file_index import FileIndex
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.row_groups import row_groups
from headworks.history.files.storage import Storage, StoredFile
from headworks.history.series.summaries import Entry, Subject, SummaryFiles, block_of


class SummarisedDays:
    """`files` are all that belong to the history, and `directory` has the summaries. Call `save` to keep new ones."""

    def __init__(self, storage: Storage, index: FileIndex, files: Iterable[StoredFile], directory: Path) -> None:
        self.storage, self.index = storage, index
        by_day, archive_bytes = defaultdict[int, list[StoredFile]](list), Counter[int]()
        for file in files:
            for day in self._days_of(file):
                by_day[day].append(file)
                archive_bytes[block_of(day)] += file.size_bytes
        self.files = dict(by_day)
        self.summaries = SummaryFiles(directory, archive_bytes)
        self._fingerprints = dict[int, bytes]()
        self._block = 0  # of the following entries
        self._entries, self._unsaved = dict[Subject, dict[int, Entry]](), set[Subject]()

    def summary[T](self, subject: Subject, day: int, value_type: type[T]) -> T | None:
        """None unless one was stored for the day's present files."""
        entry = self._block_entries(subject, day).get(day)
        if entry is None or entry.fingerprint != self.fingerprint(day):
            return None
        return msgspec.msgpack.decode(entry.value, type=value_type)

    def store(self, subject: Subject, day: int, value: object) -> None:
        """A day without files needs no summary."""
        if day in self.files:
            encoded = msgspec.Raw(msgspec.msgpack.encode(value))
            self._block_entries(subject, day)[day] = Entry(self.fingerprint(day), encoded)
            self._unsaved.add(subject)

    def fingerprint(self, day: int) -> bytes:
        """Equal fingerprints mean equal rows."""
        if day not in self._fingerprints:
            identities = [(file.name.text, file.size_bytes, file.modified_ns) for file in self.files.get(day, ())]
            self._fingerprints[day] = hashlib.sha256(msgspec.msgpack.encode(identities)).digest()[:12]
        return self._fingerprints[day]

    def save(self) -> None:
        """Write the summaries that have changed, without their outdated days, and release the memory of all."""
        if self._unsaved:
            self.summaries.prune()
        for subject in self._unsaved:
            days = self._entries[subject].items()
            current = {day: entry for day, entry in days if entry.fingerprint == self.fingerprint(day)}
            self.summaries.write(subject, self._block, current)
        self._entries.clear()
        self._unsaved.clear()

    def _block_entries(self, subject: Subject, day: int) -> dict[int, Entry]:
        if block_of(day) != self._block:
            self.save()
            self._block = block_of(day)
        if subject not in self._entries:
            self._entries[subject] = self.summaries.read(subject, self._block)
        return self._entries[subject]

    def _days_of(self, file: StoredFile) -> Iterable[int]:
        """A late record or a wrong clock can stretch an original file over years."""
        summary = self.index.summary(file)
        if not summary.is_stage_output:
            raise Corrupt(f"cannot read {file.name.text}: it was not written by a stage", hint="move the file away")
        first, last = summary.oldest_ms // DAY_MS, summary.newest_ms // DAY_MS
        if not summary.rows or last - first <= 1:
            return range(first, last + 1) if summary.rows else ()
        groups = row_groups(self.storage, file, ["time"])
        return {day for _, rows in groups for day in day_numbers(rows).unique().to_pylist()}
