"""Decides the key of each followed file, once. The ledger keeps its digest, which selects it from the name again.

`pump-270105.csv` may be a daily file of `pump`, or the file of pump number 270105. A part of a name counts as a date
only if it agrees with the time of the first or the last rows.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache

from headworks.connectors.lines.runtime.chunks import last_chunk, read_chunk
from headworks.connectors.lines.runtime.clock_changes import LATEST_MS, ClockChanges
from headworks.connectors.lines.runtime.dates import Period, date_parts, disjoint
from headworks.connectors.lines.runtime.ledger import NO_KEY, FileEntry, Ledger, State
from headworks.connectors.lines.runtime.listing import FILES_MAX, LogFile, Replaced, name_digest, original_name
from headworks.connectors.lines.runtime.naming import Naming, key_digest
from headworks.connectors.lines.runtime.rows import Row, RowReader
from headworks.errors import Refused

WITNESSES = 3  # rows from each end of a file, in case one is damaged
HEAD_BYTES = 4096  # in which most files have their first rows
_UNIX_TIME = re.compile(r"(?<![\d.])([12]\d{9})(?:\d{3}){0,3}(?!\d)")


@lru_cache(2 * FILES_MAX)
def _has_date_part(key: str) -> bool:
    return bool(date_parts(key))


class Evidence:
    """Reads the times of a file's rows."""

    def __init__(self, naming: Naming, reader: RowReader, clock: ClockChanges) -> None:
        self._naming, self._reader, self._clock = naming, reader, clock

    def proved_key(self, file: LogFile, rows: Sequence[Row] = ()) -> str | None:
        """None while it depends on rows that the file lacks. `rows` are any of its own.

        Raises Refused, Replaced or OSError.
        """
        if self._naming.is_stated:
            return self._naming.stated_key(file.name)
        if not (parts := self._naming.date_parts(file.name)):
            return self._naming.key_without(file.name)
        if not (witnesses := self._first_rows(file) or list(rows[:WITNESSES])):
            return None
        times = self._times(file, witnesses)
        if not all(part.agrees_with(times) for part in disjoint(parts)):
            times = self._times(file, witnesses + last_chunk(file, self._reader).rows[-WITNESSES:])
        return self._naming.key_without(file.name, disjoint([part for part in parts if part.agrees_with(times)]))

    def has_times(self, file: LogFile) -> bool:
        """Whether its rows can disprove a date. Raises Replaced or OSError."""
        return bool(self._own_times(self._first_rows(file)))

    def _first_rows(self, file: LogFile) -> list[Row]:
        unread = FileEntry(0, file.inode)
        rows = read_chunk(file._replace(size=min(file.size, HEAD_BYTES)), unread, self._reader, WITNESSES).rows
        return rows if rows or file.size <= HEAD_BYTES else read_chunk(file, unread, self._reader, WITNESSES).rows

    def _times(self, file: LogFile, rows: Sequence[Row]) -> list[Period]:
        """Rows without a declared time were written when their file last changed, or before."""
        times = self._own_times(rows)
        return times if times and self._clock.is_declared else times + self._local(file.modified_ns // 10**9)

    def _own_times(self, rows: Sequence[Row]) -> list[Period]:
        if self._clock.is_declared:
            return [time for time_s in self._clock.times_of(rows) for time in self._local(time_s)]
        return [time for row in rows for time in self._times_in((row.value or b"").decode(errors="replace"))]

    def _times_in(self, text: str) -> Iterator[Period]:
        """A date without separators proves nothing, because a row may repeat the serial number."""
        for part in disjoint(date_parts(text)):
            if re.match(r"\d+[-./]\d+[-./]\d", text[part.start : part.end]):
                yield from part.periods
        for digits in _UNIX_TIME.findall(text):
            yield from self._local(int(digits))

    def _local(self, time_s: int) -> list[Period]:
        """Loggers name their files in local time or in UTC."""
        moment = datetime.fromtimestamp(min(max(0, time_s), LATEST_MS // 1000), UTC)
        times = (moment.astimezone(zone).replace(tzinfo=None) for zone in (UTC, self._clock.zone))
        return [Period(time, time) for time in times]


class Keys:
    """`of` has the key of each file, by the number of its entry, unless it is undecided."""

    def __init__(self, ledger: Ledger, naming: Naming, evidence: Evidence) -> None:
        self._ledger, self._naming, self._evidence = ledger, naming, evidence
        self.of = dict[int, str]()
        self._files: Mapping[int, LogFile] = {}
        self._undecided = dict[int, LogFile]()  # the versions that have been examined
        self._by_name: dict[bytes, FileEntry] | None = None
        self._old_keys = set[bytes]()  # of the entries that are `State.OLD_KEY`
        self._by_key: dict[bytes, list[int]] | None = None

    def update(self, files: Mapping[int, LogFile]) -> None:
        """Follow a listing. Errors are left for the reader of the file to report."""
        self._files, self._by_name, self._by_key = files, None, None
        keys = dict[int, str]()
        examined, self._undecided = self._undecided, {}
        for number, file in files.items():
            entry = self._ledger.entries[number]
            if key := self._naming.possible_keys(file.name).get(entry.key):
                keys[number] = key
            elif number in self.of and not file.is_selected:
                keys[number] = self.of[number]
            elif State.OLD_KEY in entry.state and entry.key == NO_KEY and not self._naming.is_stated:
                keys[number] = self._naming.key_up_to_0_6(file.name)
                self._assign(number, keys[number], is_old=True)
            else:
                self._undecided[number] = file
        self.of = keys
        for number, file in list(self._undecided.items()):
            if examined.get(number) != file:
                with suppress(Refused, Replaced, OSError):
                    self.decide(number)

    def decide(self, number: int, rows: Sequence[Row] = ()) -> None:
        """With `rows` of the file, it always decides. Raises Refused, Replaced or OSError."""
        file = self._files[number]
        if self._naming.is_stated:
            self._assign(number, self._naming.stated_key(file.name))
            return
        old_key = self._naming.key_up_to_0_6(file.name)
        if namesake := self._namesake(file):
            is_old = State.OLD_KEY in namesake.state
            if key := self._naming.possible_keys(file.name).get(namesake.key, old_key if is_old else ""):
                self._assign(number, key, is_old=is_old)
                return
        if (proved := self._evidence.proved_key(file, rows)) is None:
            return
        has_date = proved != self._naming.key_without(file.name)
        if key_digest(old_key) in self._old_keys and (
            proved == old_key or has_date or not self._evidence.has_times(file)
        ):
            self._assign(number, old_key, is_old=True)
        else:
            self._assign(number, proved)

    @property
    def with_digits_like_dates(self) -> list[str]:
        """The keys that might be those of single days. Called from the reporting thread."""
        return sorted(filter(_has_date_part, set(self.of.values())))

    def newest(self, digest: bytes) -> Sequence[int]:
        """The entries of a logger, also of vanished files, from the newest on."""
        if self._by_key is None:
            self._by_key = defaultdict(list)
            for entry in sorted(self._ledger.entries.values(), key=self._modified_ns, reverse=True):
                self._by_key[entry.key].append(entry.number)
        return () if digest == NO_KEY else self._by_key.get(digest, ())

    def _modified_ns(self, entry: FileEntry) -> int:
        file = self._files.get(entry.number)
        return file.modified_ns if file else entry.modified_s * 10**9

    def _namesake(self, file: LogFile) -> FileEntry | None:
        """An earlier file of the same name, or a generation of it. A name keeps its key."""
        if self._by_name is None:
            self._by_name, self._old_keys = {}, set()
            for entry in self._ledger.entries.values():
                self._index(entry)
        return self._by_name.get(name_digest(original_name(file.name)))

    def _index(self, entry: FileEntry) -> None:
        if self._by_name is None or (entry.key == NO_KEY and State.OLD_KEY not in entry.state):
            return
        file = self._files.get(entry.number)
        self._by_name[name_digest(original_name(file.name)) if file else entry.name_digest] = entry
        if State.OLD_KEY in entry.state:
            self._old_keys.add(key_digest(self._naming.key_up_to_0_6(entry.name)) if entry.key == NO_KEY else entry.key)

    def _assign(self, number: int, key: str, *, is_old: bool = False) -> None:
        entry = self._ledger.entries[number]._replace(key=key_digest(key)).with_state(State.OLD_KEY, is_set=is_old)
        self._ledger.put(entry)
        self._index(entry)
        self.of[number] = key
        self._undecided.pop(number, None)
