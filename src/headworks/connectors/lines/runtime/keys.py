"""Decides the key of each followed file, once. The ledger keeps its digest, which selects it from the name again.

`pump-270105.csv` may be a daily file of `pump`, or the file of pump number 270105. A part of a name counts as a date
only if it agrees with the time of the first or the last rows. That can be a coincidence, but the files of one logger
follow each other. If two overlap in time or grow in turns, they are *contested*, and wait for `{key}`.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import islice, pairwise
from typing import NamedTuple

from headworks.connectors.lines.runtime.chunks import CHUNK_BYTES, last_chunk, mark_at, read_chunk
from headworks.connectors.lines.runtime.clock_changes import JITTER_S, LATEST_MS, ClockChanges
from headworks.connectors.lines.runtime.dates import DAY, HOUR, MONTH_NAME, Period, date_parts, disjoint
from headworks.connectors.lines.runtime.ledger import NO_KEY, FileEntry, Ledger, State
from headworks.connectors.lines.runtime.listing import FILES_MAX, LogFile, Replaced, name_digest, original_name
from headworks.connectors.lines.runtime.naming import Naming, key_digest
from headworks.connectors.lines.runtime.rows import Row, RowReader
from headworks.errors import Refused

WITNESSES = 3  # rows from each end of a file, in case one is damaged
HEAD_BYTES = 4096  # in which most files have their first rows
TAIL_SIZES = 256, 8192  # the second is for long rows
RIVALS_MAX = 4  # the newest files of a key, with which a new one is compared
CORRECTION_SHARE_MAX = 0.05  # of a file's duration, by which a logger's clock may be set back for the next
ANY_KEY = b""  # in place of a digest
_NUMBER = re.compile(rf"\d+|{MONTH_NAME}")
_UNIX_TIME = re.compile(r"(?<![\d.])([12]\d{9})(?:\d{3}){0,3}(?!\d)")
_ANY_TIME = re.compile(rf"\b\w+[-./]\w+[-./]\d+|\d+(?::\d\d)+(?:[.,]\d+)?(?: ?[AP]M)?|{_UNIX_TIME.pattern}")


@lru_cache(2 * FILES_MAX)
def _has_date_part(key: str) -> bool:
    return bool(date_parts(key))


@lru_cache(2 * FILES_MAX)
def _without_numbers(key: str) -> str:
    return _NUMBER.sub("#", key)


class Extent(NamedTuple):
    """The times of a file's first and last row, and the value of the first."""

    start: datetime
    end: datetime
    first_row: bytes | None


class Evidence:
    """Reads the times of a file's rows."""

    def __init__(self, naming: Naming, reader: RowReader, clock: ClockChanges) -> None:
        self._naming, self._reader, self._clock = naming, reader, clock
        self.extent = lru_cache(FILES_MAX)(self._extent)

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

    def overlap(self, file: LogFile, other: LogFile, *, grow_in_turns: bool = False) -> bool | None:
        """Whether they have too much time in common for files of one logger. None without times. Raises Replaced.

        `tank-20270105.csv` may be a copy of `tank.csv`, and a daily export may repeat the previous one before it goes
        on. But two dated files may be those of two devices if they also end together, or share only idle rows.
        A short overlap is a correction of the clock, unless the earlier file still grows.
        """
        if not ((own := self.extent(file)) and (others := self.extent(other))):
            return None
        if own.first_row == others.first_row:
            are_dated = self._naming.date_parts(file.name) and self._naming.date_parts(other.name)
            return bool(are_dated) and (abs(own.end - others.end) < HOUR or not self._share_changes(file, other))
        earlier, later = sorted((own, others), key=lambda extent: extent[:2])
        duration = earlier.end - earlier.start
        jitter = min(timedelta(seconds=JITTER_S), duration / 2)
        correction = timedelta() if grow_in_turns else min(duration * CORRECTION_SHARE_MAX, HOUR)
        return earlier.end - later.start >= max(jitter, correction)

    def _share_changes(self, file: LogFile, other: LogFile) -> bool:
        """Whether more than the time varies in the rows with which both begin. Raises Replaced."""
        for size in (HEAD_BYTES, CHUNK_BYTES):
            contents = set[str]()
            with suppress(OSError):
                for row, others in zip(self._head(file, size), self._head(other, size), strict=False):
                    if row.value != others.value:
                        return False
                    if not row.fault:
                        contents.add(self._without_time(row))
                    if len(contents) > 1:
                        return True
        return False

    def _without_time(self, row: Row) -> str:
        text = (row.value or b"").decode(errors="replace")
        with suppress(ValueError, RecursionError):
            if isinstance(fields := json.loads(text), dict):
                text = str([value for name, value in fields.items() if [name] != list(self._clock.time_path)])
        return _ANY_TIME.sub("", text)

    def value_at(self, file: LogFile, offset: int) -> bytes | None:
        """That of the row that begins there. Raises Replaced or OSError."""
        with file.opened() as opened:
            entry = FileEntry(0, file.inode, read=mark_at(opened, offset))
        rows = read_chunk(file, entry, self._reader, 1, is_settled=True).rows
        return rows[0].value if rows else None

    def _extent(self, file: LogFile) -> Extent | None:
        """None if its rows have no times, or are unreadable. Raises Replaced."""
        with suppress(OSError):
            rows = self._first_rows(file)
            if times := self.moments(file, rows):
                tails = (last_chunk(file, self._reader, size).rows[-WITNESSES:] for size in TAIL_SIZES)
                times += next(filter(None, (self.moments(file, tail) for tail in tails)), [])
                return Extent(min(times[0], times[-1]), max(times[0], times[-1]), rows[0].value)
        return None

    def moments(self, file: LogFile, rows: Sequence[Row]) -> list[datetime]:
        """An undeclared time counts only if it agrees with the name, unlike the date of a calibration."""
        if self._clock.is_declared:
            times_s = (time_s for time_s in self._clock.times_of(rows) if not self._clock.is_repeated(time_s))
            return [self._local(time_s)[0].start for time_s in times_s]
        parts, moments = self._naming.date_parts(file.name), list[datetime]()
        for row in rows:
            times = (time for time in self._own_times([row]) if time.end - time.start < DAY)
            moments += [time.start for time in times if any(part.agrees_with([time]) for part in parts)][:1]
        return moments

    def _first_rows(self, file: LogFile) -> list[Row]:
        rows = self._head(file, HEAD_BYTES, WITNESSES)
        return rows if rows or file.size <= HEAD_BYTES else self._head(file, CHUNK_BYTES, WITNESSES)

    def _head(self, file: LogFile, size: int, rows_max: int = CHUNK_BYTES) -> list[Row]:
        head = file._replace(size=min(file.size, size))
        return read_chunk(head, FileEntry(0, file.inode), self._reader, rows_max).rows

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
            if re.match(r"\w+[-./]\w+[-./]\d", text[part.start : part.end]):
                yield from part.periods
        for digits in _UNIX_TIME.findall(text):
            yield from self._local(int(digits))

    def _local(self, time_s: int) -> list[Period]:
        """Loggers name their files in local time or in UTC."""
        moment = datetime.fromtimestamp(min(max(0, time_s), LATEST_MS // 1000), UTC)
        times = (moment.astimezone(zone).replace(tzinfo=None) for zone in (UTC, self._clock.zone))
        return [Period(time, time) for time in times]


class Keys:
    """`of` has the key of each file, by the number of its entry, unless it is undecided.

    Unless the stage `uses_names` as the keys of its records, they only group the files, and none is contested.
    """

    def __init__(
        self, ledger: Ledger, naming: Naming, evidence: Evidence, report: Callable[[str], None], *, uses_names: bool
    ) -> None:
        self._ledger, self._naming, self._evidence = ledger, naming, evidence
        self._report, self._uses_names = report, uses_names
        self.of = dict[int, str]()
        self._files: Mapping[int, LogFile] = {}
        self._undecided = dict[int, LogFile]()  # the versions that have been examined
        self._by_name: dict[bytes, FileEntry] | None = None
        self._old_keys = set[bytes]()  # of the entries that are `State.OLD_KEY`
        self._by_key: dict[bytes, list[int]] | None = None
        self._contested = set[str]()  # tomorrow, these keys would go to the device that happens to write first
        self._writers = dict[str, list[int]]()  # by key, the files that have last had their turn to grow

    def update(self, files: Mapping[int, LogFile]) -> None:
        """Follow a listing. Errors are left for the reader of the file to report."""
        before, self._files, self._by_name, self._by_key = self._files, files, None, None
        keys, grown = dict[int, str](), list[int]()
        examined, self._undecided, self._contested = self._undecided, {}, set()
        for number, file in files.items():
            entry = self._ledger.entries[number]
            if key := self._naming.possible_keys(file.name).get(recorded := self._recorded_key(entry)):
                keys[number] = key
                if 0 < (before[number].size if number in before else entry.read.offset) < file.size:
                    grown.append(number)
            elif number in self.of and not file.is_selected:
                keys[number] = self.of[number]
            elif State.OLD_KEY in entry.state and recorded == NO_KEY and not self._naming.is_stated:
                keys[number] = self._naming.key_up_to_0_6(file.name)
                self._assign(number, keys[number], is_old=True)
            elif State.CONTESTED in entry.state:
                self._contest(number)
            else:
                self._undecided[number] = file
        self.of = keys
        for number in grown if self._uses_names else ():
            with suppress(Replaced):
                self._note_growth(number)
        claims = defaultdict[str, list[int]](list)
        for number, file in list(self._undecided.items()):
            with suppress(Refused, Replaced, OSError):
                if examined.get(number) != file and (key := self._assign_or_claim(number)):
                    claims[key].append(number)
        for key, numbers in claims.items():
            with suppress(Replaced):
                self._settle(key, numbers)
        self._by_key = None

    def decide(self, number: int, rows: Sequence[Row]) -> None:
        """With `rows` of the file, it is decided or contested afterwards. Raises Refused, Replaced or OSError."""
        if key := self._assign_or_claim(number, rows):
            self._settle(key, [number])

    def _assign_or_claim(self, number: int, rows: Sequence[Row] = ()) -> str | None:
        """Return the key instead of assigning it if it lacks a date, so that other files may contest it."""
        file, entry = self._files[number], self._ledger.entries[number]
        if self._naming.is_stated:
            self._assign(number, self._naming.stated_key(file.name), is_old=State.OLD_KEY in entry.state)
            return None
        if State.CONTESTED in entry.state and self._uses_names and self._naming.date_parts(file.name):
            raise Refused(
                "files whose names differ only in what looks like a date overlap in time, so they may be two devices",
                hint="put `{key}` in the pattern, or set `key` if all files are of one device",
            )
        if self._inherit(number) or (proved := self._evidence.proved_key(file, rows)) is None:
            return None
        old_key = self._naming.key_up_to_0_6(file.name)
        has_date = proved != self._naming.key_without(file.name)
        if key_digest(old_key) in self._old_keys and (
            proved == old_key or has_date or not self._evidence.has_times(file)
        ):
            self._assign(number, old_key, is_old=True)
        elif has_date and self._uses_names:
            return proved
        else:
            self._assign(number, proved)
        return None

    def _inherit(self, number: int) -> bool:
        """Whether a namesake has passed on its key."""
        file = self._files[number]
        if not (namesake := self._namesake(file)):
            return False
        is_old = State.OLD_KEY in namesake.state
        old_key = self._naming.key_up_to_0_6(file.name) if is_old else ""
        if key := self._naming.possible_keys(file.name).get(self._recorded_key(namesake), old_key):
            self._assign(number, key, is_old=is_old)
        return bool(key)

    def _settle(self, key: str, claimants: Sequence[int]) -> None:
        """Give the key to all of these files or to none. Raises Replaced."""
        if key in self._contested or self._have_overlap(key, claimants):
            for number in claimants:
                self._contest(number)
            return
        for number in claimants:
            if not self._inherit(number):
                self._assign(number, key)
                self._writers[key] = [number]

    def _have_overlap(self, key: str, claimants: Sequence[int]) -> bool:
        holders = list(islice((number for number in self.newest(key_digest(key)) if number in self.of), RIVALS_MAX))
        numbers = [*holders, *claimants]
        if len({original_name(self._files[number].name) for number in numbers}) == 1:
            return False
        extents = {number: extent[:2] for number in numbers if (extent := self._evidence.extent(self._files[number]))}
        return any(
            self._are_rivals(one, other) and self._evidence.overlap(self._files[one], self._files[other])
            for one, other in pairwise(sorted(extents, key=extents.__getitem__))
            if one not in holders or other not in holders
        )

    def _are_rivals(self, one: int, other: int) -> bool:
        """Generations of one name are not."""
        return original_name(self._files[one].name) != original_name(self._files[other].name)

    def _note_growth(self, number: int) -> None:
        """One row in each of two files shows no overlap yet. Rows without a time never do, but their turns show."""
        key = self.of.get(number, "")
        writers = self._writers.get(key, [])
        if not key or writers[-1:] == [number]:
            return
        self._writers[key] = [*writers[-2:], number]
        if not writers or (other := writers[-1]) not in self.of or not self._are_rivals(number, other):
            return
        dated = [rival for rival in (number, other) if self._naming.date_parts(self._files[rival].name)]
        if not dated or State.OLD_KEY in self._ledger.entries[number].state:
            return
        grow_in_turns = writers == [other, number, other]
        overlap = self._evidence.overlap(self._files[number], self._files[other], grow_in_turns=grow_in_turns)
        if overlap or (overlap is None and grow_in_turns):
            names = " and ".join(sorted(self._files[rival].name for rival in (number, other)))
            self._report(
                f"{names} grow at the same time, so the key {key} may have rows of two devices; "
                f"{self._files[max(dated)].name} waits until you put `{{key}}` in the pattern"
            )
            self._contest(max(dated))

    def _contest(self, number: int) -> None:
        self._ledger.put(self._ledger.entries[number]._replace(key=NO_KEY).with_state(State.CONTESTED))
        self.of.pop(number, None)
        self._undecided[number] = file = self._files[number]
        self._contested.update(self._naming.possible_keys(file.name).values())

    def _recorded_key(self, entry: FileEntry) -> bytes:
        """The removal of `{key}` from the pattern undoes its keys."""
        return NO_KEY if not self._naming.is_stated and State.STATED_KEY in entry.state else entry.key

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
                self._by_key[ANY_KEY].append(entry.number)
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
        key = self._recorded_key(entry)
        if self._by_name is None or (key == NO_KEY and State.OLD_KEY not in entry.state):
            return
        file = self._files.get(entry.number)
        self._by_name[name_digest(original_name(file.name)) if file else entry.name_digest] = entry
        if State.OLD_KEY in entry.state:
            self._old_keys.add(key_digest(self._naming.key_up_to_0_6(entry.name)) if key == NO_KEY else key)

    def _assign(self, number: int, key: str, *, is_old: bool = False) -> None:
        entry = self._ledger.entries[number]._replace(key=key_digest(key)).with_state(State.OLD_KEY, is_set=is_old)
        entry = entry.with_state(State.STATED_KEY, is_set=self._naming.is_stated)
        entry = entry.with_state(State.CONTESTED, is_set=False)
        self._ledger.put(entry)
        self._index(entry)
        self.of[number] = key
        self._undecided.pop(number, None)


class Successions:
    """Finds `keys` that differ only in numbers and whose files follow each other, such as `log_0108` and `log_0109`.

    That proves nothing, since a device may have been replaced, so it only leads to advice.
    """

    def __init__(self, ledger: Ledger, evidence: Evidence) -> None:
        self._ledger, self._evidence = ledger, evidence
        self.keys: Sequence[str] = ()
        self._examined = set[int]()
        self._pairs = dict[str, tuple[int, int]]()  # the earlier and the later entry, by key without numbers
        self._earlier_sizes = dict[str, int]()

    def update(self, files: Mapping[int, LogFile], keys: Mapping[int, str]) -> None:
        """A file is examined once it has had rows. A finding lasts until the earlier file grows."""
        new = [number for number in keys.keys() - self._examined if self._ledger.entries[number].read.offset]
        self._examined.intersection_update(keys)
        self._examined.update(new)
        families = {_without_numbers(keys[number]): dict[str, int]() for number in new}
        for number in sorted(self._examined, key=lambda number: (files[number].modified_ns, number)) if new else ():
            if (family := families.get(_without_numbers(keys[number]))) is not None:
                family[keys[number]] = number
        for name, family in families.items():
            for earlier, later in pairwise(list(family.values())[-3:]):
                with suppress(Replaced):
                    if self._follows(files[later], files[earlier]):
                        self._pairs[name], self._earlier_sizes[name] = (earlier, later), files[earlier].size
        self._pairs = {
            name: (earlier, later)
            for name, (earlier, later) in self._pairs.items()
            if earlier in keys and later in keys and files[earlier].size == self._earlier_sizes[name]
        }
        self.keys = sorted(keys[number] for pair in self._pairs.values() for number in pair)

    def _follows(self, later: LogFile, earlier: LogFile) -> bool:
        if (first := self._evidence.extent(earlier)) and (second := self._evidence.extent(later)):
            return first.end <= second.start and second.start - first.start >= HOUR / 2
        return later.modified_ns - earlier.modified_ns >= HOUR.total_seconds() * 10**9
