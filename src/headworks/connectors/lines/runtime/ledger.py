"""How far each file has been read. This is the stage's position, so it is committed with the records.

The note of a position has only 4 KiB. So it holds the entries that have changed since a *checkpoint*, and names that
checkpoint by its digest. A checkpoint is a *base* with all entries, and a chain of *additions* with later changes, so
its cost follows the changes. A new base replaces the one before the last, which no committed position needs any more.

Read next: `tracker.py`.
"""

import re
import struct
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterable, Mapping
from enum import IntEnum, IntFlag
from typing import Any, NamedTuple, Protocol

from headworks.connectors.lines.runtime.listing import BIRTH_BYTES, DIGEST_BYTES, FILES_MAX, UNKNOWN_BIRTH, short_digest
from headworks.connectors.lines.runtime.naming import KEY_DIGEST_BYTES

NOTE_ENTRIES_MAX = 35
BATCH_FILES_MAX = 16  # whose entries one batch can add to the note
ADDITION_ENTRIES_MAX = 500
BASE_SLOTS = 2  # the additions are in the slots after them
NAME_BYTES = 20
NO_KEY = bytes(KEY_DIGEST_BYTES)
_FIELDS = f"<I6s6s{NAME_BYTES}sQ6sQ6sIBI4B{BIRTH_BYTES}s"
_ENTRY = struct.Struct(f"{_FIELDS}{KEY_DIGEST_BYTES}s")  # a multiple of 3 bytes, for Base64
_ENTRY_UP_TO_0_6 = struct.Struct(f"{_FIELDS}x")
_VERSION = "2."  # precedes entries that have a key
_NOTE = re.compile(r"files=1&at=(\d+)&base=(\d+)\.([0-9a-f]*)(?:&of=(\w*))?&changed=([\w.-]*)", re.ASCII)


class State(IntFlag):
    """The flags of an entry."""

    UNREAD = 1  # the file had bytes after the offset
    TORN = 2  # the offset is within a line
    GONE = 4  # the file has vanished, but may return
    REPORTED = 8  # its unfinished last line
    OLD_KEY = 16  # its logger has had its key since a release that took any likely digits for a date
    STATED_KEY = 32  # by `{key}`, so it ends with that
    CONTESTED = 64  # another file shows that the dates in its name may be serial numbers
    OF_KEY = OLD_KEY | STATED_KEY


class Mark(NamedTuple):
    """An offset, with a digest of the file's first bytes and of those before the offset."""

    offset: int = 0
    digest: bytes = bytes(DIGEST_BYTES)


class Pass(IntEnum):
    """Of a local time through the hour that is repeated when the clocks go back."""

    ONLY = 0
    FIRST = 1
    SECOND = 2


class Pace(NamedTuple):
    """The latest time in a file, for `clock_changes.py`. `rows` have it, and `rows_before` the previous one."""

    time_s: int = 0
    current: int = Pass.ONLY
    step_minutes: int = 0
    rows: int = 0
    rows_before: int = 0


class FileEntry(NamedTuple):
    """A file. `read` is the end of the last row that was read, and `first` that of its first record.

    Before the first read, `first` marks the lines that the file is known to have had.
    """

    number: int
    inode: bytes
    name_digest: bytes = b""
    name_end: bytes = b""  # for messages
    first: Mark = Mark()
    read: Mark = Mark()
    modified_s: int = 0
    state: State = State(0)
    pace: Pace = Pace()
    birth: bytes = UNKNOWN_BIRTH
    key: bytes = NO_KEY  # a digest

    @property
    def name(self) -> str:
        """The end of the file's name."""
        return "…" * (len(self.name_end) == NAME_BYTES) + self.name_end.decode(errors="ignore")

    def with_state(self, flag: State, *, is_set: bool = True) -> FileEntry:
        """A copy with one flag changed."""
        return self._replace(state=self.state | flag if is_set else self.state & ~flag)


class Checkpoints(Protocol):
    """Durable storage for numbered strings."""

    def load(self) -> Mapping[int, str]:
        """By slot. Raises Unavailable."""

    def store(self, slot: int, text: str) -> None:
        """Raises Unavailable."""


class Ledger:
    """`entries` is read-only for callers. `at_ms` is the time of the last change.

    `pattern` is a digest of the pattern that has selected the files, or empty if that is unknown.

    If the checkpoint of a note is missing, the ledger `is_damaged`, and uses the one that is left.
    """

    def __init__(self, checkpoints: Checkpoints, note: str = "") -> None:
        self._checkpoints = checkpoints
        self.entries = dict[int, FileEntry]()
        self._changed = dict[int, FileEntry]()
        self.at_ms = self._generation = 0
        self._digest = self.pattern = ""
        self._additions = self._added_entries = 0
        self.is_damaged = False
        match = _NOTE.fullmatch(note)
        self.is_new = match is None
        self.has_older_format = match is not None and match[4] is None
        if match is not None:
            self.at_ms, self._generation, self._digest = int(match[1]), int(match[2]), match[3]
            self.pattern = match[4] or ""
            if self._generation:
                self._load_checkpoint()
            for entry in _unpacked(match[5]):
                self.put(entry)
        self._last_number = max(self.entries, default=0)

    def _load_checkpoint(self) -> None:
        slots = self._checkpoints.load()
        texts, digest = _chain(slots, self._generation, self._digest)
        self.is_damaged = digest != self._digest
        if self.is_damaged:
            texts = max(_chain(slots, self._generation + 1, self._digest)[0], texts, key=len)
        parts = list(map(_unpacked, texts))
        self.entries = {entry.number: entry for part in parts for entry in part}
        self._additions = len(parts) - 1
        self._added_entries = sum(map(len, parts[1:]))

    def new_entry(self, inode: bytes) -> FileEntry:
        """An entry that `put` has yet to add."""
        self._last_number += 1
        return FileEntry(self._last_number, inode)

    def put(self, entry: FileEntry) -> None:
        """Add or replace an entry."""
        if self.entries.get(entry.number) != entry:
            self.entries[entry.number] = self._changed[entry.number] = entry

    def make_room(self) -> None:
        """Write a checkpoint if the next batch might overflow the note. Call it only when all notes are committed."""
        if len(self._changed) + BATCH_FILES_MAX <= NOTE_ENTRIES_MAX and not self.is_damaged:
            return
        room = min(ADDITION_ENTRIES_MAX, len(self.entries) - self._added_entries)
        if self._generation and len(self._changed) <= room and not self.is_damaged:
            self._store_addition()
        else:
            self._store_base()
        self._changed = {}

    def _store_addition(self) -> None:
        text = self._digest + _packed(self._changed.values())
        self._checkpoints.store(BASE_SLOTS + self._additions, text)
        self._digest = _digest_of(text)
        self._additions += 1
        self._added_entries += len(self._changed)

    def _store_base(self) -> None:
        """The longest-vanished files are forgotten beyond `FILES_MAX`."""
        useful = [entry for entry in self.entries.values() if entry.read.offset or State.GONE not in entry.state]
        kept = sorted(useful, key=lambda entry: (State.GONE in entry.state, -entry.modified_s))
        present = sum(State.GONE not in entry.state for entry in kept)
        kept = kept[: max(present, FILES_MAX)]
        text = _packed(kept)
        self._checkpoints.store((self._generation + 1) % BASE_SLOTS, text)
        self._generation += 1
        self._digest = _digest_of(text)
        self.entries = {entry.number: entry for entry in kept}
        self._additions = self._added_entries = 0
        self.is_damaged = False

    def note(self, advanced: Mapping[int, FileEntry] = {}) -> str:
        """The note for the current entries, of which a batch has `advanced` some."""
        changed = _packed({**self._changed, **advanced}.values())
        return f"files=1&at={self.at_ms}&base={self._generation}.{self._digest}&of={self.pattern}&changed={changed}"


def _digest_of(text: str) -> str:
    return short_digest(text.encode()).hex()


def _chain(slots: Mapping[int, str], generation: int, last_digest: str) -> tuple[list[str], str]:
    """A base with its additions up to a digest, and the digest reached. Each addition begins with the one before."""
    if not (base := slots.get(generation % BASE_SLOTS)):
        return [], _digest_of("")
    texts, digest = [base], _digest_of(base)
    while digest != last_digest and (addition := slots.get(BASE_SLOTS + len(texts) - 1, "")).startswith(digest):
        texts.append(addition.removeprefix(digest))
        digest = _digest_of(addition)
    return texts, digest


def _packed(entries: Iterable[FileEntry]) -> str:
    parts = (
        _ENTRY.pack(*entry[:4], *entry.first, *entry.read, entry.modified_s, entry.state, *entry.pace, *entry[-2:])
        for entry in entries
    )
    return _VERSION + urlsafe_b64encode(b"".join(parts)).decode()


def _unpacked(text: str) -> list[FileEntry]:
    if text.startswith(_VERSION):
        return [_entry_of(*fields) for fields in _ENTRY.iter_unpack(urlsafe_b64decode(text.removeprefix(_VERSION)))]
    entries = (_entry_of(*fields, NO_KEY) for fields in _ENTRY_UP_TO_0_6.iter_unpack(urlsafe_b64decode(text)))
    return [entry.with_state(State.OLD_KEY, is_set=bool(entry.read.offset)) for entry in entries]


def _entry_of(number: int, inode: bytes, name: bytes, name_end: bytes, *rest: Any) -> FileEntry:
    first, read, (modified_s, state), pace = Mark(*rest[:2]), Mark(*rest[2:4]), rest[4:6], Pace(*rest[6:-2])
    return FileEntry(
        number, inode, name, name_end.rstrip(b"\0"), first, read, modified_s, State(state), pace, *rest[-2:]
    )
