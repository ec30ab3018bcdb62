"""Tables of data that the units of an app share, and the changes to them. Pure.

A table is a ring buffer of records, `{id, sent_time, sent_by, data}`, where the data is arbitrary bytes. A table with
*headers* accepts only a JSON object with exactly those keys, or an array of the same length. Headers are versioned, and
each record stores the version that it was written under. A run can lock a record temporarily, which protects it from
eviction and from replacement by other runs.

Changes are computed here (`append`, `replace`, …), journaled by `shared_data_files.py`, and applied by `fold`, both
live and on replay. Each change contains the table's complete head and the oldest journal offset that is still needed,
so replay can start there.
"""

import re
from collections import deque
from collections.abc import Callable
from typing import Any

import msgspec

from headworks.errors import Conflict, NotFound, Refused

DATA_BYTES_MAX = 1 << 20
RING_BYTES_MAX = 64 << 20
RECORDS_MAX = 10_000
HEADERS_MAX = 64
HEADER_BYTES_MAX = 100
LOCKS_MAX = 100
LOCK_S_MAX = 3600.0
KEYS_KEPT = 1000
KEYS_REPLAYED = 100  # records whose keys are replayed after a restart, to detect duplicates
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}", re.ASCII)


class Lock(msgspec.Struct, frozen=True):
    """A run's lock on a record. `until` is wall-clock time."""

    run: str
    until: float


class Head(msgspec.Struct, frozen=True, omit_defaults=True):
    """A table's metadata."""

    headers: tuple[str, ...] = ()
    headers_version: int = 0
    max_records: int = 1000
    next_id: int = 1
    last_update: float = 0.0
    last_update_by: str = ""
    locks: dict[int, Lock] = {}


class TableChange(msgspec.Struct, frozen=True, omit_defaults=True):
    """A journal entry. The record's data, if any, is stored next to it. With `id` 0, only the head changes."""

    head: Head
    id: int = 0
    sent_time: float = 0.0
    sent_by: str = ""
    headers_version: int = 0
    key: str = ""  # the sender's idempotency key
    gone: tuple[int, ...] = ()  # records that this change evicts
    since: int = 0  # the oldest offset that replay needs


class Item(msgspec.Struct, frozen=True):
    """A record in the ring. Its data is in the journal at `offset`; `place` counts the bytes written before it."""

    id: int
    sent_time: float
    sent_by: str
    headers_version: int
    key: str
    offset: int
    size: int
    place: int


class SharedTable:
    """The current state of a table. Only `fold` changes it."""

    def __init__(self) -> None:
        self.head = Head()
        self.items: dict[int, Item] = {}  # in the order of their ids
        self.order: dict[int, None] = {}  # ids in the order of the journal
        self.size = 0  # bytes of all records
        self.written = 0  # journal bytes replayed or written so far
        self.keys: dict[str, int] = {}
        self._old_keys: deque[str] = deque()
        self._offsets: deque[int] = deque(maxlen=KEYS_REPLAYED)

    @property
    def since(self) -> int:
        """The oldest offset that replay needs."""
        oldest = [self.items[next(iter(self.order))].offset] if self.order else []
        return min(oldest + list(self._offsets)[:1], default=0)

    def fold(self, change: TableChange, size: int, offset: int) -> None:
        """Apply a change. `size` is the length of the record's data in bytes."""
        self.head = change.head
        for gone in change.gone:
            self._remove(gone)
        if not change.id:
            return
        new = Item(
            change.id, change.sent_time, change.sent_by, change.headers_version, change.key, offset, size, self.written
        )
        old = self.items.get(new.id)
        self.items[new.id] = new
        self.order.pop(new.id, None)
        self.order[new.id] = None
        self.size += size - (old.size if old is not None else 0)
        self.written += size + 200
        self._offsets.append(offset)
        if change.key and change.key not in self.keys:
            self.keys[change.key] = change.id
            self._old_keys.append(change.key)
            if len(self._old_keys) > KEYS_KEPT:
                del self.keys[self._old_keys.popleft()]

    def _remove(self, id: int) -> None:
        item = self.items.pop(id, None)
        if item is not None:
            del self.order[id]
            self.size -= item.size


class Writer(msgspec.Struct, frozen=True):
    """The author and time of a change. `lives` tests whether a run is still active."""

    name: str  # the instance
    run: str
    now: float
    lives: Callable[[str], bool]


def check_name(name: str) -> str:
    """Return the table name, or raise Refused if it is invalid."""
    if not _NAME.fullmatch(name):
        raise Refused(f"cannot use {name!r} as a shared data name", hint="use 1 to 64 letters, digits, `.`, `-` or `_`")
    return name


def define(
    table: SharedTable, headers: list[str], max_records: int | None, expect: int | None, writer: Writer
) -> TableChange:
    """Change the headers, the ring's capacity, or both."""
    head = table.head
    if expect is not None and expect != head.headers_version:
        raise Conflict(
            f"cannot change the headers: the current version is {head.headers_version}",
            hint="read the headers again and retry",
            code="headers_version",
            headers_version=head.headers_version,
        )
    if len(headers) > HEADERS_MAX or len(set(headers)) < len(headers):
        raise Refused(f"cannot use these headers: expected at most {HEADERS_MAX} unique names")
    if not all(0 < len(name.encode()) <= HEADER_BYTES_MAX for name in headers):
        raise Refused(f"cannot use these headers: each must be 1 to {HEADER_BYTES_MAX} bytes long")
    length = head.max_records if max_records is None else max_records
    if not 1 <= length <= RECORDS_MAX:
        raise Refused(f"cannot keep {length} records", hint=f"use a length from 1 to {RECORDS_MAX}")
    changed = tuple(headers) != head.headers
    new = msgspec.structs.replace(
        _touched(head, writer),
        headers=tuple(headers),
        headers_version=head.headers_version + changed,
        max_records=length,
    )
    gone = _records_to_evict(table, new, len(table.items), table.size)
    return TableChange(new, gone=gone, since=table.since)


def append(table: SharedTable, data: bytes, key: str, writer: Writer) -> TableChange:
    """Append a record to the ring."""
    _check(table.head, data)
    head = msgspec.structs.replace(_touched(table.head, writer), next_id=table.head.next_id + 1)
    gone = _records_to_evict(table, head, len(table.items) + 1, table.size + len(data))
    return TableChange(head, table.head.next_id, writer.now, writer.name, head.headers_version, key, gone, table.since)


def replace(table: SharedTable, id: int, data: bytes, writer: Writer) -> TableChange:
    """Replace the data of an existing record."""
    _check(table.head, data)
    _mine(table, id, writer)
    head, key = _touched(table.head, writer), table.items[id].key
    return TableChange(head, id, writer.now, writer.name, head.headers_version, key, since=table.since)


def refresh(table: SharedTable, bytes_max: int) -> TableChange | None:
    """Rewrite the journal's oldest live record if more than `bytes_max` follow it, so that old segments can expire."""
    if not table.order:
        return None
    item = table.items[next(iter(table.order))]
    if table.written - item.place <= bytes_max:
        return None
    return TableChange(
        table.head, item.id, item.sent_time, item.sent_by, item.headers_version, item.key, since=table.since
    )  # fmt: skip


def lock(table: SharedTable, id: int, for_s: float, writer: Writer) -> TableChange:
    """Lock a record against replacement by other runs. Locking it again resets the expiry."""
    _mine(table, id, writer)
    if not 0 < for_s <= LOCK_S_MAX:
        raise Refused(f"cannot lock for {for_s:g} s", hint=f"use a positive duration of at most {LOCK_S_MAX:g} s")
    locks = {**_locks(table.head, writer), id: Lock(writer.run, writer.now + for_s)}
    if len(locks) > LOCKS_MAX:
        raise Conflict(f"cannot lock more than {LOCKS_MAX} records at once", code="locks")
    return TableChange(msgspec.structs.replace(table.head, locks=locks), since=table.since)


def unlock(table: SharedTable, id: int, writer: Writer) -> TableChange:
    """Release a record's lock, if it has one."""
    _mine(table, id, writer)
    locks = {other: lock for other, lock in _locks(table.head, writer).items() if other != id}
    return TableChange(msgspec.structs.replace(table.head, locks=locks), since=table.since)


def _locks(head: Head, writer: Writer) -> dict[int, Lock]:
    """Return the unexpired locks of active runs."""
    return {id: lock for id, lock in head.locks.items() if lock.until > writer.now and writer.lives(lock.run)}


def _touched(head: Head, writer: Writer) -> Head:
    """The head after a change by this writer."""
    return msgspec.structs.replace(head, last_update=writer.now, last_update_by=writer.name, locks=_locks(head, writer))


def _records_to_evict(table: SharedTable, head: Head, count: int, size: int) -> tuple[int, ...]:
    """Return the oldest unlocked records that must be evicted for the rest to fit."""
    evicted = []
    for item in table.items.values():
        if count <= head.max_records and size <= RING_BYTES_MAX:
            break
        if item.id not in head.locks:
            evicted.append(item.id)
            count, size = count - 1, size - item.size
    if count > head.max_records or size > RING_BYTES_MAX:
        raise Conflict("cannot evict a record: all records are locked", hint="try again later", code="locked")
    return tuple(evicted)


def _mine(table: SharedTable, id: int, writer: Writer) -> None:
    if id not in table.items:
        raise NotFound(f"cannot find record {id}: it was evicted or never existed", code="no_such_record")
    lock = _locks(table.head, writer).get(id)
    if lock is not None and lock.run != writer.run:
        raise Conflict(
            f"cannot modify record {id}: it is locked by {lock.run}",
            hint="try again later",
            code="locked",
            run=lock.run,
            until=lock.until,
        )


def _check(head: Head, data: bytes) -> None:
    if len(data) > DATA_BYTES_MAX:
        raise Refused(f"cannot accept a record larger than {DATA_BYTES_MAX >> 20} MiB", code="too_large")
    if not head.headers:
        return
    try:
        decoded: Any = msgspec.json.decode(data)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        decoded = None
    if isinstance(decoded, dict) and decoded.keys() == set(head.headers):
        return
    if isinstance(decoded, list) and len(decoded) == len(head.headers):
        return
    raise Refused(
        "cannot accept the record: it does not match the headers",
        hint=f"send a JSON object with {', '.join(head.headers)}, or an array in that order",
        code="headers",
        headers=list(head.headers),
    )
