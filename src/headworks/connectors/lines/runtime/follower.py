"""Follows growing and rotating files. Each row is stored exactly once, because the ledger is the position.

Files are polled, since notifications miss changes on network shares. Nothing is held in memory that the files do not
have, so after any error the source starts again from the position.

Read next: `tracker.py`, `ledger.py`, `keys.py`.
"""

import time
from collections import ChainMap, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import copy
from enum import Enum, auto
from itertools import count, islice
from math import inf
from typing import Any, NamedTuple

from headworks.connector_api.claims import digest
from headworks.connectors.lines.runtime.chunks import Chunk, read_chunk
from headworks.connectors.lines.runtime.clock_changes import ClockChanges
from headworks.connectors.lines.runtime.keys import ANY_KEY, Evidence, Keys, Successions
from headworks.connectors.lines.runtime.ledger import BATCH_FILES_MAX, FileEntry, Ledger, Pace, State
from headworks.connectors.lines.runtime.listing import FilePattern, LogFile, Replaced, is_rotated, name_digest
from headworks.connectors.lines.runtime.naming import Naming
from headworks.connectors.lines.runtime.repeats import Neighbour, Repeats
from headworks.connectors.lines.runtime.rows import Row, RowReader
from headworks.connectors.lines.runtime.tracker import Tracker
from headworks.connectors.lines.runtime.turns import DueFile, Turns
from headworks.connectors.lines.runtime.twins import Twins
from headworks.errors import Refused, Unavailable
from headworks.foundation.control_characters import escape_controls
from headworks.foundation.durations import duration, span
from headworks.foundation.sizes import first_few
from headworks.model.signals.device_readings import SourceStatus
from headworks.model.signals.device_values import UNSET_BEFORE_MS
from headworks.model.signals.validity import Recovery
from headworks.model.stage.positions import Position
from headworks.records.event_order import HISTORICAL, QUEUED_HEADER
from headworks.stage import memory
from headworks.stage.interface import Batch
from headworks.stage.live_source import (
    BATCH_RECORDS_MAX,
    MARKED_OUTAGE_S_MIN,
    UNKNOWN_OUTAGE_S,
    Connection,
    LiveSource,
    malformed,
)
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Headers, Record

FILE_HEADER = "file"
LIST_S = 0.25
LISTING_SHARE_MAX = 0.05  # of the time, with many files
UNFINISHED_S = 600.0  # after which a line without its end is reported
OLD_FILE_S = 60.0  # the rows of an older file that appears are a backlog
BACKLOG_ROWS_MIN = 2  # for a warning that they share their time
UNMATCHED_MAX = 100  # lines in a row
SIBLINGS_MAX = 32  # the newest files of a logger, with which another is compared
PART_CHARS = 60_000  # of a checkpoint in one request


class HomeCheckpoints:
    """`Checkpoints` in the stage's memory, which backups capture at the same instant as the topic."""

    def __init__(self, topic: str) -> None:
        self._prefix = f"files:{digest(topic)}"

    def load(self) -> dict[int, str]:
        facts, slots = memory.recall_all(), defaultdict[int, str](str)
        for slot in {int(name.split(":")[2]) for name in facts if name.startswith(f"{self._prefix}:")}:
            for number in count():
                slots[slot] += (part := facts.get(f"{self._prefix}:{slot}:{number}", ""))
                if len(part) < PART_CHARS:
                    break
        return slots

    def store(self, slot: int, text: str) -> None:
        for number, start in enumerate(range(0, len(text) + 1, PART_CHARS)):
            memory.store(f"{self._prefix}:{slot}:{number}", text[start : start + PART_CHARS])


class _Backlog(NamedTuple):
    """The rows of a file up to `size` were written unobserved. Without `time_ms`, they have their own times."""

    size: int = 0
    headers: Headers = ()
    time_ms: int = 0


class _Outcome(Enum):
    """Of an attempt to read a file."""

    FINISHED = auto()
    HAS_MORE = auto()
    MAY_BE_COPY = auto()
    WAITS = auto()  # for the next listing


class _RowPositions(Sequence[Position]):
    """The position after each record, computed on demand: only a batch that is split needs them."""

    def __init__(self, ledger: Ledger, chunks: Sequence[Chunk], offset: int, indexes: range | None = None) -> None:
        self._ledger, self._chunks, self._offset = ledger, chunks, offset
        self._indexes = range(sum(len(chunk.rows) for chunk in chunks)) if indexes is None else indexes

    def __len__(self) -> int:
        return len(self._indexes)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return _RowPositions(self._ledger, self._chunks, self._offset, self._indexes[index])
        left = index = self._indexes[index]
        advanced = dict[int, FileEntry]()
        for chunk in self._chunks:
            if left < len(chunk.rows):
                advanced[chunk.entry.number] = chunk.after(chunk.rows[left]).with_state(State.UNREAD)
                break
            advanced[chunk.entry.number] = chunk.following
            left -= len(chunk.rows)
        return Position(self._offset + index + 1, self._ledger.note(advanced))


class FileFollower(LiveSource):
    """See `LiveSource`, whose records have no positions of their own; so this class replaces its `read`."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self.address = address = route.source
        self.pattern = FilePattern(address.place)
        self._pattern_digest = name_digest(address.place)[:4].hex()
        self.reader = RowReader(address, route.spec.payload_format, dict(route.spec.fields))
        self.checkpoints = HomeCheckpoints(route.target.name)
        self._report, self._skips_contents = route.report, route.spec.start == "newest"
        self._settle_s = duration(address.options["settle"]) if "settle" in address.options else inf
        self._naming = Naming(self.pattern)
        self._uses_names = not ("key" in address.options or "key" in dict(route.spec.fields) or self._naming.is_stated)
        self._twins = Twins(self._naming, self._report_doubt, have_time=self.has_device_time)
        self.clock_changes = ClockChanges(dict(route.spec.fields), self._report_doubt)
        stores_file_name = any(f"$header.{FILE_HEADER}" in rule for rule in dict(route.spec.fields).values())
        self._skips_repeats = self.clock_changes.is_declared and not stores_file_name
        self._evidence = Evidence(self._naming, copy(self.reader), self.clock_changes)  # with its own `unmatched`
        self._outage = ""
        self._begin(Ledger(self.checkpoints))

    def _begin(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._tracker = Tracker(ledger, self._naming, self._report_loss, have_time=self.has_device_time)
        self._keys = Keys(ledger, self._naming, self._evidence, self._report_doubt, uses_names=self._uses_names)
        self._successions = Successions(ledger, self._evidence)
        self._repeats = Repeats(self._evidence, self._report_doubt)
        self._turns, self.unread = Turns(), {}
        self._waiting_since_s = dict[int, float]()  # of the rows in each chunk
        self._is_awaiting_file = False  # until the next listing
        self._loggers_with_copies = set[str]()  # likewise
        self._batch: Batch | None = None
        self._chunks = list[Chunk]()
        self._pending = []
        self._examined = dict[int, tuple[LogFile, bool]]()  # versions without further rows, and if they had settled
        self._problems = dict[int, str]()
        self._known = set[int]()  # the entries that had a file at the last listing
        self._backlogs = dict[int, _Backlog]()
        self._list_at = self._commit_at = -inf
        self._listed_ms = 0  # the time of rows without one; after a stall, the present would follow that of later rows
        self._expected_at: float | None = None  # the time of the next listing, unless there is an outage
        self._has_more = True
        self._next_connection: Connection | None = None  # until it is known what the outage has lost

    @property
    def is_holding(self) -> bool:
        """Rows are known to wait in the files, so windows must not close."""
        return self._has_more

    @property
    def advice(self) -> str:
        findings = []
        if self._uses_names and (keys := self._keys.with_digits_like_dates):
            findings.append(f"parts of {first_few(keys)} look like dates, but the rows have other times")
        if successive := self._successions.keys:
            findings.append(f"{first_few(successive)} may be successive files of one device")
        remedy = "if the keys are wrong, put `{key}` in the pattern"
        return escape_controls("; ".join([*findings, remedy])) if findings else ""

    def status(self) -> SourceStatus:
        return SourceStatus(outage=self._outage, is_starting=not (self.connection.since_s or self._outage))

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        position = known.get(0, Position(0))
        ledger = Ledger(self.checkpoints, position.note)
        if ledger.has_older_format and not memory.is_home_migrated():
            hint = "the files are read once the update has passed its trial; after a rollback, restart the stage"
            raise Unavailable("cannot convert the position while Headworks may still roll back", hint=hint)
        self._begin(ledger)
        self.connection = Connection()
        if self._ledger.is_damaged:
            self._report_loss("the list of read files does not match the position, so rows may be missing or repeated")
        elif self._ledger.is_new and self._skips_contents:
            self._skip_contents()
            return {0: position._replace(note=self._ledger.note())}
        return {0: position}

    def _skip_contents(self) -> None:
        try:
            with suppress(FileNotFoundError):
                self._tracker.update(self.pattern.list_files(), time.monotonic())
            self._tracker.skip_contents()
        except (OSError, Replaced) as error:
            raise Unavailable(f"cannot find the ends of {self.address.shown}: {error}") from error
        self._ledger.at_ms, self._ledger.pattern = time.time_ns() // 1_000_000, self._pattern_digest
        self._ledger.make_room()

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        self.acknowledge(places)
        if self._batch is None:
            due_at = max(self._commit_at, -inf if self._has_more and self._chunks else self._list_at)
            if (early_s := due_at - time.monotonic()) > 0:
                self._stopping.wait(min(early_s, wait_s))
            if time.monotonic() >= due_at:
                self._batch = self._next(places[0])
        return [self._batch] if self._batch else []

    def acknowledge(self, places: Mapping[int, Position]) -> None:
        if self._batch is not None and places[0] == self._batch.following:
            for chunk in self._chunks:
                self._ledger.put(chunk.following)
            self._batch, self._pending = None, []

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        return {0: self._batch is not None or self._has_more}

    def _next(self, position: Position) -> Batch | None:
        self._chunks, self._waiting_since_s = [], {}
        is_current = time.monotonic() < self._list_at or self._list()
        self._has_more = not (is_current or self._outage)
        if is_current:
            self._read_chunks()
            self._has_more = bool(self._turns) or self._is_awaiting_file
        self.unread = dict(self._turns.unread.items())
        self._update_warning()
        if self._ledger.note({chunk.entry.number: chunk.following for chunk in self._chunks}) == position.note:
            return None
        self._make_room()
        self._ledger.at_ms = time.time_ns() // 1_000_000
        records = [record for chunk in self._chunks for record in self._records(chunk)]
        self._pending = [record._replace(offset=offset) for offset, record in enumerate(records, position.offset)]
        if records and not self._has_more:
            self._commit_at = time.monotonic() + self.interval_s
            self._expected_at = max(self._list_at, self._commit_at)
        note = self._ledger.note({chunk.entry.number: chunk.following for chunk in self._chunks})
        positions = _RowPositions(self._ledger, self._chunks, position.offset)
        return Batch(0, self._pending, positions, Position(position.offset + len(records), note))

    def _make_room(self) -> None:
        """If that fails, the chunks are dropped, so their files must be due again before any later one is read."""
        try:
            self._ledger.make_room()
        except Unavailable:
            for chunk in self._chunks:
                self._examined.pop(chunk.entry.number, None)
            self._list_at = -inf
            raise

    # --- listing

    def _list(self) -> bool:
        """Whether the tracker has the current files."""
        began_s = time.monotonic()
        self._listed_ms = time.time_ns() // 1_000_000
        if self._expected_at is None:
            is_known = 0 < self._ledger.at_ms <= time.time() * 1000
            outage_s = time.time() - self._ledger.at_ms / 1000 if is_known else UNKNOWN_OUTAGE_S
        else:
            outage_s = began_s - self._expected_at
        if self._expected_at is None or self._outage or outage_s >= MARKED_OUTAGE_S_MIN:
            self._tracker.note_outage()
            self._next_connection = self._next_connection or Connection(began_s, self._recovery())
        try:
            self._update_tracker(began_s)
            if self._tracker.unconfirmed:
                self._update_tracker(began_s)
        except Replaced:
            self._turns.pause()
            self._is_awaiting_file = True
            return False
        except (OSError, Refused) as error:
            self._outage = f"cannot list {self.address.shown}: {getattr(error, 'strerror', None) or error}"
            self._next_connection = None
            self._turns.plan((), began_s)
            return False
        finally:
            self._list_at = began_s + max(LIST_S, (time.monotonic() - began_s) / LISTING_SHARE_MAX)
        self._keys.update(self._tracker.files)
        self._repeats.retain(self._tracker.files)
        if self._uses_names:
            self._successions.update(self._tracker.files, self._keys.of)
        self._outage, self._expected_at = "", max(self._list_at, time.monotonic())
        if self._next_connection and not self._tracker.is_undecided:
            self.connection, self._next_connection = self._next_connection, None
        for facts in (self._backlogs, self._examined, self._problems):
            for number in facts.keys() - self._tracker.files.keys():
                del facts[number]
        known, self._known = self._known, set(self._tracker.files)
        self._plan(began_s)
        if self.has_device_time:
            self._note_superseded(known)
        else:
            self._note_backlogs(known, outage_s)
        return True

    def _update_tracker(self, now_s: float) -> None:
        """A file that does not match is followed only if it has been renamed, not if the pattern has been edited."""
        is_new_pattern = self._ledger.pattern not in ("", self._pattern_digest)
        inodes = {entry.inode for entry in self._ledger.entries.values() if State.GONE not in entry.state}
        listing = self.pattern.list_files(() if is_new_pattern else inodes)
        self._tracker.update(listing, now_s, is_new_pattern=is_new_pattern)
        self._ledger.pattern = self._pattern_digest

    def _recovery(self) -> Recovery:
        if self._ledger.is_damaged or not self._ledger.entries:
            return "none"
        return "history" if self.has_device_time else "values"

    def _report_doubt(self, text: str) -> None:
        self._report(f"{self.address.shown}: {escape_controls(text)}")

    def _report_loss(self, text: str) -> None:
        self._report_doubt(text)
        self._next_connection = Connection((self._next_connection or Connection(time.monotonic())).since_s)

    def _note_backlogs(self, known: set[int], outage_s: float) -> None:
        """A row without a time of its own was written at the latest when its file last changed."""
        files, now_ms = self._tracker.files, time.time_ns() // 1_000_000
        for number, file in files.items():
            time_ms = file.modified_ns // 1_000_000
            time_ms = time_ms if UNSET_BEFORE_MS <= time_ms < now_ms else now_ms
            if outage_s >= MARKED_OUTAGE_S_MIN:
                waited_ms = max(0, outage_s * 1000 - (now_ms - time_ms))
            elif number not in known and now_ms - time_ms > OLD_FILE_S * 1000:
                waited_ms = UNKNOWN_OUTAGE_S * 1000
            else:
                continue
            self._backlogs[number] = _Backlog(file.size, ((QUEUED_HEADER, b"%d" % waited_ms),), time_ms)

    def _note_superseded(self, known: set[int]) -> None:
        """The older files of a logger are history at the first start, and also if they appear after newer ones."""
        files, entries = self._tracker.files, self._ledger.entries
        if not (appeared := [number for number in files.keys() - known if not entries[number].read.offset]):
            return
        is_first_start = not any(entry.read.offset for entry in entries.values())
        newest_ns = dict[str, int]()
        for number, file in files.items():
            if is_first_start or entries[number].read.offset:
                key = self._keys.of.get(number, file.name)
                newest_ns[key] = max(newest_ns.get(key, 0), file.modified_ns)
        for number in appeared:
            file = files[number]
            if newest_ns.get(self._keys.of.get(number, file.name), 0) - file.modified_ns > OLD_FILE_S * 1e9:
                self._backlogs[number] = _Backlog(file.size, (HISTORICAL,))

    # --- reading

    def _plan(self, now_s: float) -> None:
        """The older files of a logger come first, so that its rows stay in order."""
        due = list[tuple[int, LogFile]]()
        for number, file in self._tracker.files.items():
            entry = self._ledger.entries[number]
            if file.size <= entry.read.offset:
                self._problems.pop(number, None)
            elif self._examined.get(number) == (file, self._is_settled(number)):
                self._check_unfinished(entry, file, now_s)
            else:
                due.append((number, file))
        self._turns.plan(
            (
                DueFile(number, self._key_of(number), self._ledger.entries[number].read.offset, file.size)
                for number, file in sorted(due, key=self._age)
            ),
            now_s,
        )
        self._is_awaiting_file, self._loggers_with_copies = False, set()

    def _key_of(self, number: int) -> str:
        """The name stands in until the key is decided."""
        return self.address.options.get("key") or self._keys.of.get(number) or self._tracker.files[number].name

    def _is_settled(self, number: int) -> bool:
        return self._tracker.unchanged_s(number, time.monotonic()) >= self._settle_s

    def _read_chunks(self) -> None:
        while self._turns and self._room():
            logger, files = self._turns.begin()
            self._turns.end(logger, has_more=self._read_logger(files))

    def _room(self) -> int:
        """For rows in the batch. A file that has more ends it, because a batch has one chunk of each."""
        if len(self._chunks) == BATCH_FILES_MAX or (self._chunks and self._chunks[-1].has_more):
            return 0
        return BATCH_RECORDS_MAX - sum(len(chunk.rows) for chunk in self._chunks)

    def _read_logger(self, files: Sequence[DueFile]) -> bool:
        """Whether it has more rows that can be read at once. New files do not overtake one that may be a copy."""
        for due in files:
            if due.logger in self._loggers_with_copies and not due.offset:
                continue
            if not self._room():
                return True
            match self._read_due(due):
                case _Outcome.HAS_MORE:
                    return True
                case _Outcome.WAITS:
                    self._is_awaiting_file = True
                    return False
                case _Outcome.MAY_BE_COPY:
                    self._loggers_with_copies.add(due.logger)
                    self._turns.remove(due)
                case _Outcome.FINISHED:
                    self._turns.remove(due)
        return False

    def _read_due(self, due: DueFile) -> _Outcome:
        entry, file = self._ledger.entries[due.number], self._tracker.files[due.number]
        if not entry.read.offset and (due.number in self._tracker.unconfirmed or self._tracker.may_be_rewrite(entry)):
            return _Outcome.WAITS
        self._problems.pop(due.number, None)
        is_settled = self._is_settled(due.number)
        try:
            if not entry.read.offset and self._may_be_copy(due.number):
                return _Outcome.MAY_BE_COPY
            chunk = self._read_file(entry, file, is_settled=is_settled)
            if chunk.rows and due.number not in self._keys.of:
                self._keys.decide(due.number, chunk.rows)
                return _Outcome.WAITS  # for its place among the files of that logger
        except Replaced:
            return _Outcome.WAITS
        except (OSError, Refused) as error:
            self._note_problem(due.number, error)
            if isinstance(error, Refused):
                self._examined[due.number] = file, is_settled
            return _Outcome.FINISHED
        if chunk.problem:
            self._note_problem(due.number, chunk.problem)
        if chunk.following != entry:
            self._chunks.append(chunk)
            self._waiting_since_s[due.number] = self._turns.waiting_since_s(due)
        self._turns.advance(due, chunk.following.read.offset, len(chunk.rows))
        if chunk.has_more:
            return _Outcome.HAS_MORE
        self._examined[due.number] = file, is_settled
        return _Outcome.FINISHED

    def _note_problem(self, number: int, error: OSError | Refused) -> None:
        if isinstance(error, Refused):
            reason = f"{error.message} ({error.hint})" if error.hint else error.message
        else:
            reason = str(error.strerror)
        self._problems[number] = f"{self._tracker.files[number].name}: {reason}"

    def _may_be_copy(self, number: int) -> bool:
        files = self._tracker.files
        originals = (
            other
            for key in self._naming.possible_keys(files[number].name)
            for other in self._keys.newest(key)[:SIBLINGS_MAX]
            if other in files
        )
        return self._tracker.may_be_copy(number, originals, time.monotonic())

    def _age(self, item: tuple[int, LogFile]) -> tuple[int, bool, bool, str]:
        number, file = item
        return file.modified_ns, not self._ledger.entries[number].read.offset, not is_rotated(file.name), file.name

    def _read_file(self, entry: FileEntry, file: LogFile, *, is_settled: bool) -> Chunk:
        """Raises Replaced or OSError."""
        entries = ChainMap({chunk.entry.number: chunk.following for chunk in self._chunks}, self._ledger.entries)
        siblings = [number for number in self._keys.newest(entry.key)[:SIBLINGS_MAX] if number in entries]
        entry = self._twins.advanced(entry, siblings, self._tracker.files, entries)

        def read(start: FileEntry, rows_max: int | None) -> Chunk:
            return read_chunk(file, start, self.reader, rows_max or self._room(), is_settled=is_settled)

        chunk = self._repeats.without_repeats(entry, self._neighbours(entry, entries), read)
        entry = chunk.entry
        if self.clock_changes.is_needed:
            self.clock_changes.resolve(chunk, entry.pace if entry.pace.time_s else self._earlier_pace(entry, entries))
        return chunk

    def _neighbours(self, entry: FileEntry, entries: Mapping[int, FileEntry]) -> list[Neighbour]:
        """The files of its key that are closest in age, if their equal rows are the same reading."""
        numbers = self._keys.newest(ANY_KEY if "key" in self.address.options else entry.key)
        if not self._skips_repeats or entry.number not in numbers:
            return []
        files, rank = self._tracker.files, numbers.index(entry.number)
        closest = [*numbers[rank + 1 : rank + 1 + SIBLINGS_MAX], *numbers[max(0, rank - SIBLINGS_MAX) : rank]]
        return [Neighbour(files[number], entries[number]) for number in closest if number in files]

    def _earlier_pace(self, entry: FileEntry, entries: Mapping[int, FileEntry]) -> Pace:
        """That of the logger's previous file, since it may rotate within a repeated hour."""
        others = filter(None, map(entries.get, self._keys.newest(entry.key)))
        earlier = (other for other in others if other.pace.time_s and other.modified_s <= entry.modified_s)
        return max(((other.modified_s, other.pace) for other in islice(earlier, SIBLINGS_MAX)), default=(0, Pace()))[1]

    def _check_unfinished(self, entry: FileEntry, file: LogFile, now_s: float) -> None:
        is_new = entry.state & (State.UNREAD | State.REPORTED) == State.UNREAD and entry.number not in self._problems
        if is_new and self._settle_s == inf and self._tracker.unchanged_s(entry.number, now_s) >= UNFINISHED_S:
            self._report(
                f"{self.address.shown}: the last line of {escape_controls(file.name)} has been unfinished for "
                f"{span(UNFINISHED_S)}, and is not stored; if the logger omits the last line break, set `settle`"
            )
            self._ledger.put(entry.with_state(State.REPORTED))

    def _records(self, chunk: Chunk) -> Sequence[Record]:
        backlog = self._backlogs.get(chunk.entry.number, _Backlog())
        old = [row for row in chunk.rows if chunk.start + row.end <= backlog.size]
        if backlog.time_ms and len(old) >= BACKLOG_ROWS_MIN:
            text = "rows that were written while the stage did not run have the time of their file's last change"
            self.time_notices.add("backlog", f"{text}, which distorts windows; declare their `time` in `fields`")
        key = self._key_of(chunk.entry.number)
        records = [
            *self.records_of(chunk.file, old, backlog.time_ms or self._listed_ms, backlog.headers, key),
            *self.records_of(chunk.file, chunk.rows[len(old) :], self._listed_ms, (), key),
        ]
        return self.as_queued(records, self._waiting_since_s[chunk.entry.number])

    def records_of(
        self, file: LogFile, rows: Sequence[Row], time_ms: int, headers: Headers = (), key: str = ""
    ) -> list[Record]:
        """The records for rows of a file. Without a `key`, it raises like `Evidence.proved_key`."""
        key = key or self.address.options.get("key") or self._evidence.proved_key(file, rows) or ""
        encoded_key = key.encode(errors="replace")
        headers = ((FILE_HEADER, file.name.encode(errors="replace")), *headers)
        records = [Record(encoded_key, row.value, headers + row.headers, time_ms) for row in rows]
        for index, row in enumerate(rows):
            if row.fault:
                records[index] = malformed(records[index], ascii(file.name).strip("'") + f": {row.fault}")
        return records

    def _update_warning(self) -> None:
        warnings = [self._outage]
        entries = self._ledger.entries.values()
        if not (self._outage or self._tracker.files) and all(State.GONE in entry.state for entry in entries):
            warnings.append(f"no file matches {self.address.shown}")
        if self._problems:
            warnings.append(escape_controls(f"cannot read {first_few(sorted(self._problems.values()))}"))
        if self.reader.unmatched >= UNMATCHED_MAX:
            warnings.append(f"none of the last {UNMATCHED_MAX} lines matches `pattern`")
        self.warning = "; ".join(filter(None, warnings))
