"""Stores records compactly while they wait in the buffer of a window or an archive.

They are stored by column, and equal headers of adjacent records only once. The format never outlives a process.
"""

from collections.abc import Sequence
from itertools import chain, groupby, repeat

import msgspec

from headworks.streams.log.record_batch import Columns, Headers, Record
from headworks.streams.log.record_columns import RecordColumns

_Columns = tuple[list[bytes | None], list[bytes | None], list[tuple[Headers, int]], list[int], list[int]]
_decode = msgspec.msgpack.Decoder(_Columns).decode


def pack_records(records: Sequence[Record]) -> bytes:
    """Uncompressed."""
    keys, values, headers, times_ms, offsets = RecordColumns.of(records).columns
    header_runs = [(distinct, len(list(members))) for distinct, members in groupby(headers)]
    return msgspec.msgpack.encode((keys, values, header_runs, times_ms, offsets))


def unpack_records(data: bytes) -> RecordColumns:
    """The inverse of `pack_records`."""
    keys, values, header_runs, times_ms, offsets = _decode(data)
    headers = chain.from_iterable(repeat(distinct, count) for distinct, count in header_runs)
    return RecordColumns.from_columns(Columns(keys, values, list(headers), times_ms, offsets))
