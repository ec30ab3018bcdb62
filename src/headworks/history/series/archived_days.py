"""The readings and the runs of signals in the files of an archive, by UTC day.

Methods raise FileNotFoundError if a file has been merged or replaced meanwhile. Generators yield after each file.
"""

import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from headworks.errors import Corrupt
from headworks.history.files.day_files import day_numbers
from headworks.history.files.external_sort import regrouped
from headworks.history.files.file_index import FileIndex, may_have_keys
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.row_groups import ANY_TIME, row_groups, within
from headworks.history.files.storage import DirectoryStorage, Storage, StoredFile
from headworks.history.series.archive_points import needed_columns, signals_in, table_points, with_keys
from headworks.history.series.points import (
    NO_POINTS,
    Points,
    PointsCache,
    Rules,
    Signal,
    Steps,
    Wanted,
    day_span,
    joined,
)
from headworks.history.series.runs import Runs, runs_of
from headworks.history.series.summaries import RUNS_MAX, Entry, Subject, SummaryFiles, block_of

CONVERTED_BYTES = 8 << 20  # at once
CACHED_ROWS_MAX = 2_000_000  # of a file that is read whole, although only a part of its time is needed
LISTED_SIGNALS_MAX = 5000  # of a day, in its summary


class ArchivedDays:
    """`files` are all that belong to the history. Call `save` to keep the summaries that had to be computed."""

    def __init__(
        self, storage: Storage, index: FileIndex, files: Iterable[StoredFile], rules: Rules, cache: PointsCache
    ) -> None:
        self._storage, self._index, self._rules, self._cache = storage, index, rules, cache
        self.files = defaultdict[int, list[StoredFile]](list)  # by day
        archive_bytes = Counter[int]()
        for file in files:
            for day in self._days_of(file):
                self.files[day].append(file)
                archive_bytes[block_of(day)] += file.size_bytes
        self.summaries: SummaryFiles | None = None
        if isinstance(storage, DirectoryStorage):
            self.summaries = SummaryFiles(storage.directory, storage.prefix, archive_bytes)
        self._fingerprints = dict[int, bytes]()
        self._block = 0  # of the following entries
        self._entries, self._unsaved = dict[Subject, dict[int, Entry]](), set[Subject]()

    def points(self, signals: Sequence[Signal], period: range) -> Steps[dict[Signal, Points]]:
        """The readings of a period within one day."""
        parts = {signal: list[Points]() for signal in signals}
        keys = sorted({signal.key for signal in signals})
        for file in self.files.get(period.start // DAY_MS, ()) if signals else ():
            summary = self._index.summary(file)
            if summary.overlaps(period) and may_have_keys(summary.keys, keys):
                for signal, points in self._file_points(file, signals, period).items():
                    parts[signal].append(points.within(period))
                yield
        return {signal: joined(own) for signal, own in parts.items()}

    def runs(self, signals: Sequence[Signal], day: int, width_ms: int) -> Steps[dict[Signal, Runs]]:
        """The runs of a day, from its summaries if possible."""
        found, missing = dict[Signal, Runs](), list[Signal]()
        for signal in signals:
            entry = self._entry(Subject(signal, width_ms, self._rules.per_node), day)
            if entry and entry.marks_nulls in (None, signal.key in self._rules.null_marking_keys):
                found[signal] = entry.runs
            else:
                missing.append(signal)
        if missing:
            for signal, points in (yield from self.points(missing, day_span(day))).items():
                found[signal] = self.summarise(signal, day, points, width_ms)
        return found

    def summarise(self, signal: Signal, day: int, points: Points, width_ms: int) -> Runs:
        """Compute the summary of all readings of a day."""
        runs = runs_of(points, width_ms)
        marks_nulls = signal.key in self._rules.null_marking_keys
        is_independent = not marks_nulls and not any(run.is_invalid for run in runs.items)
        if len(runs.items) <= RUNS_MAX:
            entry = Entry(self.fingerprint(day), runs, None if is_independent else marks_nulls)
            self._store(Subject(signal, width_ms, self._rules.per_node), day, entry)
        return runs

    def signals(self, field: str, prefix: str, period: range) -> Steps[set[Signal]]:
        """Those with a value in the files of a period within one day, and with this prefix of their key."""
        day, found = period.start // DAY_MS, set[Signal]()
        subject = Subject(Signal(prefix, field), 0, self._rules.per_node)
        if entry := self._entry(subject, day):
            return set(entry.signals)
        for file in self.files.get(day, ()):
            if self._index.summary(file).overlaps(period):
                found.update(self._file_signals(file, field, prefix))
                yield
        if period == day_span(day) and len(found) <= LISTED_SIGNALS_MAX:
            self._store(subject, day, Entry(self.fingerprint(day), signals=sorted(found)))
        return found

    def fingerprint(self, day: int) -> bytes:
        """Equal fingerprints mean equal rows."""
        if day not in self._fingerprints:
            identities = [(file.name.text, file.size_bytes, file.modified_ns) for file in self.files.get(day, ())]
            self._fingerprints[day] = hashlib.sha256(msgspec.msgpack.encode(identities)).digest()[:12]
        return self._fingerprints[day]

    def save(self) -> None:
        """Write the summaries that have changed, without their outdated days."""
        if self.summaries is not None and self._unsaved:
            self.summaries.prune()
            for subject in self._unsaved:
                days = self._entries[subject].items()
                current = {day: entry for day, entry in days if entry.fingerprint == self.fingerprint(day)}
                self.summaries.write(subject, self._block, current)
        self._entries.clear()
        self._unsaved.clear()

    def _entry(self, subject: Subject, day: int) -> Entry | None:
        entry = self._block_entries(subject, day).get(day)
        return entry if entry and entry.fingerprint == self.fingerprint(day) else None

    def _store(self, subject: Subject, day: int, entry: Entry) -> None:
        if day in self.files:
            self._block_entries(subject, day)[day] = entry
            self._unsaved.add(subject)

    def _block_entries(self, subject: Subject, day: int) -> dict[int, Entry]:
        if block_of(day) != self._block:
            self.save()
            self._block = block_of(day)
        if (entries := self._entries.get(subject)) is None:
            entries = self._entries[subject] = self.summaries.read(subject, self._block) if self.summaries else {}
        return entries

    def _days_of(self, file: StoredFile) -> Iterable[int]:
        """A late record or a wrong clock can stretch an original file over years."""
        summary = self._index.summary(file)
        if not summary.is_stage_output:
            raise Corrupt(f"cannot read {file.name.text}: it was not written by a stage", hint="move the file away")
        first, last = summary.oldest_ms // DAY_MS, summary.newest_ms // DAY_MS
        if not summary.rows or last - first <= 1:
            return range(first, last + 1) if summary.rows else ()
        groups = row_groups(self._storage, file, ["time"])
        return {day for _, rows in groups for day in day_numbers(rows).unique().to_pylist()}

    def _file_points(self, file: StoredFile, signals: Sequence[Signal], period: range) -> Mapping[Signal, Points]:
        """At least the readings of the period."""
        summary = self._index.summary(file)
        if summary.rows > CACHED_ROWS_MAX and not (summary.oldest_ms in period and summary.newest_ms in period):
            return self._read(file, signals, period)
        found = dict[Signal, Points]()
        for signal in signals:
            found |= self._cache.get((file, signal, self._rules)) or {}
        if missing := [signal for signal in signals if signal not in found]:
            for signal, points in self._read(file, missing, ANY_TIME).items():
                self._cache.put((file, signal, self._rules), {signal: points})
                found[signal] = points
        return found

    def _read(self, file: StoredFile, signals: Sequence[Signal], period: range) -> dict[Signal, Points]:
        wanted, parts = Wanted.of(signals), {signal: list[Points]() for signal in signals}
        columns = needed_columns(self._index.schema(file), wanted.fields)
        groups = (with_keys(rows, wanted) for _, rows in row_groups(self._storage, file, columns, period, wanted.keys))
        for rows in regrouped(groups, CONVERTED_BYTES):
            selected = rows if period is ANY_TIME else within(rows, period)
            for signal, points in table_points(
                selected, wanted.fields, self._rules, is_sorted=bool(file.name.day)
            ).items():
                if signal in parts:
                    parts[signal].append(points)
        return {signal: joined(own) for signal, own in parts.items()}

    def _file_signals(self, file: StoredFile, field: str, prefix: str) -> Iterable[Signal]:
        key, wanted = (file, field, prefix, self._rules), Wanted((field,), prefix=prefix)
        if (found := self._cache.get(key)) is None:
            columns, signals = needed_columns(self._index.schema(file), wanted.fields), set[Signal]()
            for _, rows in row_groups(self._storage, file, columns, key_prefixes=[prefix]):
                signals |= signals_in(with_keys(rows, wanted), field, self._rules)
            self._cache.put(key, found := dict.fromkeys(signals, NO_POINTS))
        return found
