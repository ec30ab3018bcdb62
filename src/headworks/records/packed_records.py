"""Stores records compactly while they wait: for a window, an archive, a sort or the next stage of a recomputation.

They are stored by column, with equal headers of adjacent records only once, and compressed. The format never outlives
the command or process that wrote it.
"""

import struct
from collections.abc import Iterator, Sequence
from itertools import chain, groupby, repeat

import cramjam
import msgspec

from headworks.native.files import read_at
from headworks.streams.log.record_batch import Columns, Headers, Record
from headworks.streams.log.record_columns import RecordColumns

_LZ4, _ZSTD = b"l", b"z"  # the first byte of packed records
_LENGTHS = struct.Struct("<QQ")  # of a block's label and records
_Columns = tuple[list[bytes | None], list[bytes | None], list[tuple[Headers, int]], list[int], list[int]]
_decode = msgspec.msgpack.Decoder(_Columns).decode


def pack_records(records: Sequence[Record], *, is_dense: bool = False) -> bytes:
    """Dense records take about half the space, and their compression several times as long."""
    keys, values, headers, times_ms, offsets = RecordColumns.of(records).columns
    header_runs = [(distinct, len(list(members))) for distinct, members in groupby(headers)]
    plain = msgspec.msgpack.encode((keys, values, header_runs, times_ms, offsets))
    if is_dense:
        return _ZSTD + bytes(cramjam.zstd.compress(plain, level=1))
    return _LZ4 + bytes(cramjam.lz4.compress_block(plain))


def unpack_records(data: bytes) -> RecordColumns:
    """The inverse of `pack_records`."""
    decompress = cramjam.zstd.decompress if data.startswith(_ZSTD) else cramjam.lz4.decompress_block
    keys, values, header_runs, times_ms, offsets = _decode(bytes(decompress(data[1:])))
    headers = chain.from_iterable(repeat(distinct, count) for distinct, count in header_runs)
    return RecordColumns.from_columns(Columns(keys, values, list(headers), times_ms, offsets))


def append_block(fd: int, label: Sequence[int | str], records: Sequence[Record]) -> None:
    """Append records to a temporary file, with a label for the reader. Raises OSError."""
    packed_label = msgspec.msgpack.encode(label)
    packed = pack_records(records)
    with open(fd, "ab", closefd=False) as file:
        file.write(_LENGTHS.pack(len(packed_label), len(packed)) + packed_label + packed)


def read_blocks[Label](fd: int, label_type: type[Label]) -> Iterator[tuple[Label, RecordColumns]]:
    """The blocks of a file in order. Several processes may read through one descriptor."""
    offset = 0
    while header := read_at(fd, _LENGTHS.size, offset):
        label_bytes, records_bytes = _LENGTHS.unpack(header)
        data = read_at(fd, label_bytes + records_bytes, offset + len(header))
        offset += len(header) + len(data)
        yield msgspec.msgpack.decode(data[:label_bytes], type=label_type), unpack_records(data[label_bytes:])
