"""Parses the messages of PostgreSQL's logical replication: version 1 of `pgoutput`, with values as text. Pure.

In this version the server sends only committed transactions, each in one piece and in commit order.
"""

import struct
from typing import NamedTuple

from headworks.errors import Conflict

Values = list[bytes | None]
EPOCH_MS = 946_684_800_000  # the server counts from the year 2000
_BODY = 26  # after the header of XLogData and the type of the message
_TEXT, _NULL, _UNCHANGED, _NEW, _OLD, _KEY = b"tnuNOK"
_DATA, _KEEPALIVE, _BEGIN, _COMMIT, _RELATION, _INSERT, _UPDATE, _DELETE, _TRUNCATE = b"wkBCRIUDT"
_IGNORED = b"OY"  # the origin of a transaction, and the name of a type
_uint32 = struct.Struct(">I").unpack_from
_lsn_and_time = struct.Struct(">Qq").unpack_from


class Keepalive(NamedTuple):
    """The server has decoded the WAL up to `lsn`."""

    lsn: int
    wants_reply: bool


class Begin(NamedTuple):
    """`lsn` is the start of the commit record. A stream that starts there includes the transaction."""

    lsn: int
    time_ms: int


class Commit(NamedTuple):
    """`lsn` is the end of the commit record."""

    lsn: int


class Relation(NamedTuple):
    """The name and type OID of each column in the following changes."""

    oid: int
    columns: tuple[tuple[str, int], ...]


class Change(NamedTuple):
    """A row before and after a change."""

    relation: int
    old: Values | None
    new: Values | None


class Truncate(NamedTuple):
    """The OIDs of the relations that one statement has emptied."""

    relations: frozenset[int]


class PartialChange(NamedTuple):
    """An update or delete without the complete old row, because the replica identity was not FULL."""


Message = Keepalive | Begin | Commit | Relation | Change | Truncate | PartialChange


def parse(data: bytes) -> Message | None:
    """Parse the contents of a CopyData message; None if they are irrelevant. Raises Conflict."""
    try:
        if data[0] == _DATA:
            return _change(data, kind) if (kind := data[_BODY - 1]) in b"IUD" else _control(data, kind)
        if data[0] != _KEEPALIVE:
            raise ValueError(f"unknown type {data[0]}")
        return Keepalive(*struct.unpack(">xQ8x?", data))
    except (IndexError, ValueError, struct.error) as error:
        raise Conflict(f"cannot parse a replication message: {error}") from error


def status_update(received: int, flushed: int, now_ms: int) -> bytes:
    """A standby status update. The server may discard the WAL before `flushed`, and ignores a value of 0."""
    return struct.pack(">cQQQq?", b"r", received, flushed, flushed, (now_ms - EPOCH_MS) * 1000, False)


def _control(data: bytes, kind: int) -> Message | None:
    if kind == _BEGIN:
        lsn, time_us = _lsn_and_time(data, _BODY)
        return Begin(lsn, time_us // 1000 + EPOCH_MS)
    if kind == _COMMIT:
        return Commit(_lsn_and_time(data, _BODY + 9)[0])  # after the flags and the start of the record
    if kind == _RELATION:
        return _relation(data)
    if kind == _TRUNCATE:
        count = _uint32(data, _BODY)[0]
        return Truncate(frozenset(struct.unpack_from(f">{count}I", data, _BODY + 5)))  # after the options
    if kind not in _IGNORED:
        raise ValueError(f"unknown type {kind}")
    return None


def _relation(data: bytes) -> Relation:
    offset = data.index(0, data.index(0, _BODY + 4) + 1) + 2  # after the schema, the name and the replica identity
    (count,), columns = struct.unpack_from(">H", data, offset), []
    offset += 2
    for _ in range(count):
        end = data.index(0, offset + 1)
        columns.append((data[offset + 1 : end].decode(), struct.unpack_from(">I4x", data, end + 1)[0]))
        offset = end + 9
    return Relation(_uint32(data, _BODY)[0], tuple(columns))


def _change(data: bytes, kind: int) -> Change | PartialChange:
    offset, old, new = _BODY + 4, None, None
    if kind != _INSERT:
        if data[offset] in (_KEY, _NEW):
            return PartialChange()
        old, offset = _values(data, offset, _OLD, None)
    if kind != _DELETE:
        new, offset = _values(data, offset, _NEW, old)
    if offset != len(data):
        raise ValueError("wrong length")
    return Change(_uint32(data, _BODY)[0], old, new)


def _values(data: bytes, offset: int, tag: int, old: Values | None) -> tuple[Values, int]:
    """A tuple and the offset after it. The server omits unchanged TOAST values, so they come from the old row."""
    count = data[offset + 1] << 8 | data[offset + 2]
    if data[offset] != tag or (old is not None and len(old) != count):
        raise ValueError("unexpected tuple")
    values: Values = []
    offset += 3
    for index in range(count):
        kind = data[offset]
        if kind == _TEXT:
            start = offset + 5
            offset = start + _uint32(data, offset + 1)[0]
            values.append(data[start:offset])
            continue
        if kind == _NULL:
            values.append(None)
        elif kind == _UNCHANGED and old is not None:
            values.append(old[index])
        else:
            raise ValueError(f"unexpected kind of value {kind}")
        offset += 1
    return values, offset
