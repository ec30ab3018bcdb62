"""Encoding and decoding of Kafka record batches (magic 2). Pure.

A batch is a header of 61 bytes and its records, all numbers big-endian:

    base offset 8 · length 4 (of what follows) · leader epoch 4 · magic 1 · CRC32C 4 (of what follows) · attributes 2
    · last offset delta 4 · base timestamp 8 · max timestamp 8 · producer id 8 · producer epoch 2 · base sequence 4 ·
    count 4

The CRC excludes the base offset and leader epoch, so a writer can assign a finished batch its offset without touching
the rest. A record is `length · attributes 1 · timestamp delta · offset delta · key · value · headers`. Its numbers are
zigzag varints, and a length of -1 means null. All codecs are supported.

A batch is built in two steps, so that the slow one needs no lock: `pack` encodes records into a body, and `seal` adds
the header and offset. Read next: `index.py`, which locates batches in a file, and `journal.py`.
"""

import struct
import zlib
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from itertools import repeat
from operator import itemgetter
from typing import Any, NamedTuple

import google_crc32c
lazy import cramjam

from headworks.errors import Corrupt, Refused

HEADER_SIZE = 61
CRC_FROM = 21  # the CRC covers everything from the attributes on
BATCH_BYTES_MAX = 128 * 1024 * 1024
RECORDS_BYTES_MAX = 256 * 1024 * 1024  # of one batch after decompression
SEARCHED_RECORDS_MIN = 8  # for each match; with fewer, decoding all records is faster
COLUMNAR_RECORDS_MIN = 32  # fewer are packed faster one by one
_HEADER = struct.Struct(">qiibIhiqqqhii")
_HEADER_PREFIX = struct.Struct(">qiibIhi")
_AFTER_CRC = struct.Struct(">hiqqqhii")
_BEFORE_CRC = struct.Struct(">qiibI")
_LENGTH_FROM = 12  # the length counts what follows it
_CODEC = 0x07
_LOG_APPEND_TIME = 0x08
NO_TEXT = "surrogateescape"  # round-trips the header names of clients that do not use UTF-8

Headers = tuple[tuple[str, bytes | None], ...]
Buffer = bytes | bytearray | memoryview


class Record(NamedTuple):
    """One record. The journal assigns `offset`, and ignores the caller's value on append."""

    key: bytes | None = None
    value: bytes | None = None
    headers: Headers = ()
    timestamp_ms: int = 0
    offset: int = -1


class Columns(NamedTuple):
    """The fields of several records; see `record_columns.py`."""

    keys: list[bytes | None]
    values: list[bytes | None]
    headers: list[Headers]
    timestamps_ms: list[int]
    offsets: list[int]


def header_text(record: Record, name: str) -> str:
    """The last header of this name as text; empty when there is none."""
    return next(
        (value.decode("utf-8", "replace") for key, value in reversed(record.headers) if key == name and value), ""
    )


Fields = tuple[bytes | None, bytes | None, Headers, int, int]  # the fields of a `Record`
_new_record: Callable[[Fields], Record] = partial(tuple.__new__, Record)  # twice as fast as `Record(…)`


class BatchHeader(NamedTuple):
    """A batch header, with its fields in wire order."""

    base_offset: int
    length: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp_ms: int
    max_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    records: int

    @property
    def size(self) -> int:
        """The size of the whole batch in bytes."""
        return self.length + _LENGTH_FROM

    @property
    def last_offset(self) -> int:
        return self.base_offset + self.last_offset_delta

    @property
    def codec(self) -> int:
        return self.attributes & _CODEC

    @property
    def has_log_append_time(self) -> bool:
        """Whether `max_timestamp_ms` replaces the timestamps of its records."""
        return bool(self.attributes & _LOG_APPEND_TIME)


class PackedRecords(NamedTuple):
    """The encoded records of a batch that has no offset yet."""

    body: bytes
    records: int
    base_timestamp_ms: int
    max_timestamp_ms: int
    codec: int = 0


# --- writing --------------------------------------------------------------------------------------------------------


def _varint_slow(number: int) -> bytes:
    rest = (number << 1) ^ (number >> 63)
    out = bytearray()
    while rest > 0x7F:
        out.append(rest & 0x7F | 0x80)
        rest >>= 7
    out.append(rest)
    return bytes(out)


class _Varints(dict[int, bytes]):
    """Caches one- and two-byte varints, which are nearly all of them."""

    def __missing__(self, number: int) -> bytes:
        encoded = _varint_slow(number)
        if len(encoded) <= 2:
            self[number] = encoded
        return encoded


_VARINTS = _Varints()


def varint(number: int) -> bytes:
    """A signed number of at most 64 bits as a zigzag varint."""
    return _VARINTS[number]


def _field(data: bytes | None) -> bytes:
    return b"\x01" if data is None else varint(len(data)) + data


def _headers(headers: Headers) -> bytes:
    if not headers:
        return b"\x00"
    return varint(len(headers)) + b"".join(
        [_field(name.encode("utf-8", NO_TEXT)) + _field(value) for name, value in headers]
    )


def pack(records: Sequence[Record]) -> PackedRecords:
    """The body of one batch that holds these records."""
    if not records:
        raise Refused("cannot write an empty batch")
    if len(records) >= COLUMNAR_RECORDS_MIN:
        keys, values, all_headers, times_ms = (list(map(itemgetter(field), records)) for field in range(4))
        if packed := pack_columns(keys, values, all_headers, times_ms):
            return packed
    base_ms = max_ms = records[0].timestamp_ms
    parts: list[bytes] = []
    numbers, join = _VARINTS, b"".join
    previous: Headers = ()
    encoded_headers = _headers(previous)
    for delta, (key, value, headers, at_ms, _) in enumerate(records):
        max_ms = max(max_ms, at_ms)
        if headers != previous:  # adjacent records usually have the same headers
            previous, encoded_headers = headers, _headers(headers)
        record = join((
            b"\x00", numbers[at_ms - base_ms], numbers[delta],
            b"\x01" if key is None else numbers[len(key)], key or b"",
            b"\x01" if value is None else numbers[len(value)], value or b"",
            encoded_headers,
        ))  # fmt: skip
        parts.append(numbers[len(record)])
        parts.append(record)
    return PackedRecords(b"".join(parts), len(records), base_ms, max_ms)


def pack_columns(
    keys: Sequence[Any], values: Sequence[Any], headers: Sequence[Headers], times_ms: Sequence[int]
) -> PackedRecords | None:
    """`pack` without a Python statement per record. None unless all have a key, a value and the same headers."""
    count, base_ms, number = len(keys), times_ms[0], _VARINTS.__getitem__
    if not (all(keys) and all(values)) or headers.count(headers[0]) < count:
        return None
    starts = {at_ms: b"\x00" + number(at_ms - base_ms) for at_ms in set(times_ms)}
    fields = zip(
        map(starts.__getitem__, times_ms), map(number, range(count)),
        map(number, map(len, keys)), keys, map(number, map(len, values)), values, repeat(_headers(headers[0])),
    )  # fmt: skip
    parts = [b""] * (2 * count)
    parts[1::2] = encoded = list(map(b"".join, fields))
    parts[::2] = map(number, map(len, encoded))
    return PackedRecords(b"".join(parts), count, base_ms, max(starts))


def pack_at(records: Sequence[Record], base_offset: int, base_ms: int) -> bytes:
    """Encode the body of a rewritten batch, preserving the records' offsets and timestamps."""
    parts: list[bytes] = []
    for key, value, headers, at_ms, offset in records:
        start = (b"\x00", varint(at_ms - base_ms), varint(offset - base_offset))
        record = b"".join((*start, _field(key), _field(value), _headers(headers)))
        parts += (varint(len(record)), record)
    return b"".join(parts)


def pack_alike(values: Sequence[bytes], template: Record, last: Record) -> PackedRecords:
    """Encode a batch whose records, except the last, differ only in value. Twice as fast as `pack`.

    Key, headers and timestamp come from `template`. `last` follows the values and must have the same timestamp.
    """
    start = b"\x00\x00"  # attributes, and a timestamp delta of 0
    key = _field(template.key)
    end = _headers(template.headers)
    fixed = len(start) + len(key) + len(end)
    numbers = _VARINTS
    parts: list[bytes] = []
    for delta, value in enumerate(values):
        size = len(value)
        length, offset_delta = numbers[size], numbers[delta]
        parts += (numbers[fixed + len(offset_delta) + len(length) + size], start, offset_delta, key, length, value, end)
    count = len(values)
    final = b"".join((start, varint(count), _field(last.key), _field(last.value), _headers(last.headers)))
    parts += (varint(len(final)), final)
    return PackedRecords(b"".join(parts), count + 1, template.timestamp_ms, template.timestamp_ms)


def seal(
    packed: PackedRecords, base_offset: int, producer: tuple[int, int, int] = (-1, -1, -1), attributes: int = 0
) -> bytes:
    """Build the complete batch, starting at `base_offset`. `producer` is (id, epoch, sequence)."""
    attributes |= packed.codec
    after = _AFTER_CRC.pack(
        attributes, packed.records - 1, packed.base_timestamp_ms, packed.max_timestamp_ms, *producer, packed.records
    )
    crc = google_crc32c.extend(google_crc32c.value(after), packed.body)
    length = HEADER_SIZE - _LENGTH_FROM + len(packed.body)
    return b"".join((_BEFORE_CRC.pack(base_offset, length, 0, 2, crc), after, packed.body))


def repacked(header: BatchHeader, records: Sequence[Record]) -> bytes:
    """A producer's batch with other records in place of its own, which have the same offsets and timestamps."""
    body = pack_at(records, header.base_offset, header.base_timestamp_ms)
    if len(body) > BATCH_BYTES_MAX - HEADER_SIZE:
        raise _too_large(BATCH_BYTES_MAX)
    packed = PackedRecords(body, len(records), header.base_timestamp_ms, header.max_timestamp_ms)
    producer = header.producer_id, header.producer_epoch, header.base_sequence
    codec = CODECS.get(header.attributes & _CODEC, "none")
    return seal(compressed(packed, codec), header.base_offset, producer, header.attributes & ~_CODEC)


# --- reading --------------------------------------------------------------------------------------------------------


def read_header(buffer: Buffer, position: int = 0) -> BatchHeader | None:
    """Parse the header at `position`, or return None if it is incomplete. The batch may still be truncated."""
    if len(buffer) - position < HEADER_SIZE:
        return None
    return BatchHeader._make(_HEADER.unpack_from(buffer, position))


def fault(header: BatchHeader, batch: Buffer) -> str:
    """Describe how the complete `batch` is corrupt, or return an empty string if it is valid."""
    if header.magic != 2:
        return f"magic byte {header.magic} instead of 2"
    if header.length < HEADER_SIZE - _LENGTH_FROM or len(batch) != header.size:
        return f"an invalid length of {header.length} bytes"
    crc = google_crc32c.value(batch[CRC_FROM:])
    return "" if crc == header.crc else f"CRC32C {crc:#010x} instead of {header.crc:#010x}"


def valid_bytes(data: bytes, following: int, end_offset: int) -> tuple[int, int]:
    """Return the length of the valid prefix of `data`, and the offset after it. Every fetch runs through here.

    The CRC does not cover offsets, but they must increase from `following` and stay below `end_offset`. Where they
    decrease, the preceding batch may be the corrupt one, so it is excluded too.
    """
    at, size, view = 0, len(data), memoryview(data)
    before = at, following
    while size - at >= HEADER_SIZE:
        base, length, epoch, magic, crc, _, delta = _HEADER_PREFIX.unpack_from(data, at)
        if base < following:
            return before
        end = at + _LENGTH_FROM + length
        if (
            (magic, epoch) != (2, 0)
            or not at + HEADER_SIZE <= end <= size
            or base + delta >= end_offset
            or google_crc32c.value(view[at + CRC_FROM : end]) != crc
        ):
            break
        before = at, following
        at, following = end, base + delta + 1
    return at, following


def unpack(batch: Buffer) -> list[Record]:
    """Decode the records of a complete batch. The caller checks its CRC with `fault`."""
    return unpack_into(_new_record, batch)


def unpack_into[T](make: Callable[[Fields], T], batch: Buffer) -> list[T]:
    """Like `unpack`, but build each result by calling `make` on the record's fields. `make` should be fast."""
    return list(map(make, zip(*unpack_columns([batch]), strict=True)))


def unpack_columns(batches: Iterable[Buffer]) -> Columns:
    """Like `unpack`, for several batches at once."""
    columns = Columns([], [], [], [], [])
    for batch in batches:
        header = read_header(batch)
        if header is None:
            raise Corrupt("cannot read a record batch shorter than its header")
        body = _inflate(header, bytes(batch[HEADER_SIZE:]))
        try:
            _decode_into(columns, header, body)
        except (IndexError, UnicodeDecodeError) as error:
            raise Corrupt(f"cannot read the records of the batch at offset {header.base_offset}: {error}") from error
    return columns


def unpack_alike(batch: Buffer) -> tuple[list[bytes], Record] | None:
    """Decode a batch from `pack_alike` into its values and its last record, several times as fast as `unpack`.

    Returns None if the other records differ in more than their values, have headers, or are long.
    """
    header = read_header(batch)
    if header is None or header.records < 3 or header.attributes & _LOG_APPEND_TIME:
        return None
    body = _inflate(header, bytes(batch[HEADER_SIZE:]))
    try:
        _, at = _number(body, 0)
        _, first = _number(body, at + 2)
        _, end = _bytes(body, first)
        key, values, at = body[first:end], list[bytes](), 0
        for number in range(header.records - 1):
            size, start = body[at], at + 1
            if size > 0x7F:
                size, start = size & 0x7F | body[start] << 7, at + 2
            key_start, end = start + (3 if number < 64 else 4), start + (size >> 1) - 1  # `end`: the headers
            begin = key_start + len(key)
            if size > 0x3FFF or number > 0x1FFF or body[key_start:begin] != key or body[start + 1] or body[end]:
                return None
            values.append(body[begin + (1 if end - begin < 65 else 2) : end])
            at = end + 1
        (last,) = _records(header._replace(records=1), body[at:])
    except IndexError, UnicodeDecodeError:
        return None  # `unpack` reports the error
    return (values, last) if last.offset == header.base_offset + len(values) else None


def first_key(batch: Buffer) -> bytes | None:
    """The key of the first record, without unpacking the others."""
    header = read_header(batch)
    assert header is not None
    body = _inflate(header, bytes(batch[HEADER_SIZE:]))
    _, at = _number(body, 0)
    _, at = _number(body, at + 1)
    _, at = _number(body, at)
    return _bytes(body, at)[0]


def search_keys(batch: Buffer, keys: Sequence[bytes]) -> list[Record]:
    """At least the records with these keys, found by searching the bytes instead of decoding every record.

    For charts only: a binary value that embeds a whole encoded record with such a key would be taken for a record.
    """
    header = read_header(batch)
    if header is None or header.records < SEARCHED_RECORDS_MIN:
        return unpack(batch)
    body, spans = _inflate(header, bytes(batch[HEADER_SIZE:])), set[tuple[int, int]]()
    matches_left = header.records // SEARCHED_RECORDS_MIN
    for field in map(_field, keys):
        at = -1
        while (at := body.find(field, at + 1)) >= 0:
            if (matches_left := matches_left - 1) < 0:
                return unpack(batch)
            with suppress(IndexError):
                spans.add(_record_around(body, at))
    selected = b"".join(body[start:end] for start, end in sorted(spans))
    try:
        return _records(header._replace(records=len(spans)), selected)
    except IndexError:
        return unpack(batch)


def _record_around(body: bytes, key_at: int) -> tuple[int, int]:
    """The bounds of the record whose key field starts at `key_at`. Raises IndexError if there is no such record."""
    start = key_at - 1
    for _ in ("offset delta", "timestamp delta"):
        start -= 1
        while body[start] & 0x80:
            start -= 1
    if start < 1 or body[start]:
        raise IndexError("no attributes precede the key")
    _, value_at = _bytes(body, key_at)
    _, headers_at = _bytes(body, value_at)
    _, end = _read_headers(body, headers_at)
    if not body.endswith(length := varint(end - start), 0, start):
        raise IndexError("no length precedes the record")
    return start - len(length), end


def _inflate(header: BatchHeader, body: bytes) -> bytes:
    codec = header.attributes & _CODEC
    return decompress(codec, body, RECORDS_BYTES_MAX) if codec else body


def _number(body: bytes, at: int) -> tuple[int, int]:
    """The varint at `at` and the position after it."""
    byte = body[at]
    if byte < 0x80:
        return (byte >> 1) ^ -(byte & 1), at + 1
    raw, shift = byte & 0x7F, 7
    while True:
        at += 1
        byte = body[at]
        raw |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (raw >> 1) ^ -(raw & 1), at + 1
        shift += 7
        if shift > 63:
            raise IndexError(f"unterminated varint at byte {at}")


def _bytes(body: bytes, at: int) -> tuple[bytes | None, int]:
    """The length-prefixed field at `at`, and the position after it."""
    size, at = _number(body, at)
    if size < 0:
        return None, at
    end = at + size
    if end > len(body):
        raise IndexError(f"a field ends at byte {end} of {len(body)}")
    return body[at:end], end


# The parts of a varint that is not negative, by byte; None if the byte cannot be that part.
_ONLY_BYTE = [None if byte & 0x81 else byte >> 1 for byte in range(256)]
_FIRST_BYTE = [(byte >> 1) - 64 if byte & 0x81 == 0x80 else None for byte in range(256)]
_SECOND_AND_LAST_BYTE = [None if byte & 0x80 else byte * 64 for byte in range(256)]


def _records(header: BatchHeader, body: bytes) -> list[Record]:
    columns = Columns([], [], [], [], [])
    _decode_into(columns, header, body)
    return list(map(_new_record, zip(*columns, strict=True)))


def _decode_into(columns: Columns, header: BatchHeader, body: bytes) -> None:
    """Append all records. This is the hottest loop, so the usual varints are decoded inline, and repeats are shared."""
    keys, values, all_headers, times_ms, offsets = columns
    base_offset, base_ms, end = header.base_offset, header.base_timestamp_ms, len(body)
    only, first, second = _ONLY_BYTE, _FIRST_BYTE, _SECOND_AND_LAST_BYTE
    at, encoded_headers, previous_delta, time_ms = 0, b"\x00", 0, base_ms
    headers: Headers = ()
    for _ in range(header.records):
        if (size := only[byte := body[at]]) is not None:
            start = at + 1
        elif (low := first[byte]) is not None and (high := second[body[at + 1]]) is not None:
            size, start = low + high, at + 2
        else:
            size, start = _number(body, at)
        if (at_delta := only[byte := body[start + 1]]) is not None:
            at = start + 2
        elif (low := first[byte]) is not None and (high := second[body[start + 2]]) is not None:
            at_delta, at = low + high, start + 3
        elif low is not None and (top := body[start + 3]) < 0x80:  # three bytes: over eight seconds
            at_delta, at = low + (body[start + 2] - 128) * 64 + top * 8192, start + 4
        else:
            at_delta, at = _number(body, start + 1)
        if at_delta != previous_delta:
            previous_delta, time_ms = at_delta, base_ms + at_delta
        if (delta := only[byte := body[at]]) is not None:
            at += 1
        elif (low := first[byte]) is not None and (high := second[body[at + 1]]) is not None:
            delta, at = low + high, at + 2
        else:
            delta, at = _number(body, at)
        length, at = _number(body, at) if (length := only[body[at]]) is None else (length, at + 1)
        keys.append(None if length < 0 else body[at : (at := at + length)])
        if (length := only[byte := body[at]]) is not None:
            at += 1
        elif (low := first[byte]) is not None and (high := second[body[at + 1]]) is not None:
            length, at = low + high, at + 2
        else:
            length, at = _number(body, at)
        values.append(None if length < 0 else body[at : (at := at + length)])
        if (rest := body[at : (stop := start + size)]) == encoded_headers:
            at = stop
        else:
            encoded_headers, (headers, at) = rest, _read_headers(body, at)
        if at != stop or at > end:
            raise IndexError(f"a record ends at byte {at} instead of {stop}")
        all_headers.append(headers)
        times_ms.append(time_ms)
        offsets.append(base_offset + delta)
    if at != end:
        raise IndexError(f"{end - at} extra bytes after the last record")
    if header.attributes & _LOG_APPEND_TIME and header.records > 0:
        times_ms[-header.records :] = [header.max_timestamp_ms] * header.records


def _read_headers(body: bytes, at: int) -> tuple[Headers, int]:
    count, at = _number(body, at)
    headers: list[tuple[str, bytes | None]] = []
    for _ in range(count):
        name, at = _bytes(body, at)
        value, at = _bytes(body, at)
        headers.append(((name or b"").decode("utf-8", NO_TEXT), value))
    return tuple(headers), at


# --- compressed batches -----------------------------------------------------------------------------------------------

# Java producers wrap snappy in "xerial" framing (a 16-byte header, then length-prefixed blocks); others send it raw.
# `cramjam` handles all codecs but gzip, and is imported on first use.
CODECS = {1: "gzip", 2: "snappy", 3: "lz4", 4: "zstd"}
GZIP, SNAPPY, LZ4, ZSTD = CODECS
_XERIAL = b"\x82SNAPPY\x00"
GZIP_LEVEL = 4  # higher levels cost much more CPU time and save few bytes
LARGE_BYTES, LARGE_GZIP_LEVEL = 256 * 1024, 2  # nearly twice as fast, for a tenth more bytes


def compressed(packed: PackedRecords, name: str) -> PackedRecords:
    """The records compressed with a codec, or unchanged if that saves nothing or the name is `none`."""
    if name == "none":
        return packed
    codec = next(number for number, codec_name in CODECS.items() if codec_name == name)
    body = _compress(codec, packed.body)
    return packed._replace(body=body, codec=codec) if len(body) < len(packed.body) else packed


def _compress(codec: int, body: bytes) -> bytes:
    if codec == GZIP:
        return zlib.compress(body, GZIP_LEVEL if len(body) < LARGE_BYTES else LARGE_GZIP_LEVEL, wbits=31)
    if codec == LZ4:
        stream = cramjam.lz4.Compressor(block_linked=False)  # Java clients reject linked blocks
        stream.compress(body)
        return bytes(stream.finish())
    return bytes(cramjam.snappy.compress_raw(body) if codec == SNAPPY else cramjam.zstd.compress(body))


def decompress(codec: int, body: bytes, size_bytes_max: int) -> bytes:
    """Decompress a body. Raise `Refused` if it is too large or the codec is missing, `Corrupt` if it is invalid."""
    if codec == GZIP:
        plain = _gunzip(body, size_bytes_max)
    elif codec in CODECS:
        plain = _decompress_with_cramjam(codec, body, size_bytes_max)
    else:
        raise Refused(
            f"cannot read a batch compressed with codec {codec}", hint="use gzip, snappy, lz4 or zstd", code="codec"
        )
    return plain


def _gunzip(body: bytes, size_bytes_max: int) -> bytes:
    try:
        stream = zlib.decompressobj(wbits=31)
        plain = stream.decompress(body, size_bytes_max + 1)
    except zlib.error as error:
        raise Corrupt(f"cannot decompress a batch: {error}") from error
    if len(plain) > size_bytes_max:
        raise _too_large(size_bytes_max)
    if not stream.eof:
        raise Corrupt("cannot decompress a batch: it is truncated")
    return plain


def _decompress_with_cramjam(codec: int, body: bytes, size_bytes_max: int) -> bytes:
    try:
        import_module("cramjam")
    except ImportError:
        raise Refused(
            f"cannot read a batch compressed with {CODECS[codec]}", hint="install the package cramjam", code="codec"
        ) from None
    try:
        if codec == SNAPPY:
            return _snappy(cramjam.snappy, body, size_bytes_max)
        library = cramjam.lz4 if codec == LZ4 else cramjam.zstd
        return bytes(library.decompress(body, max_output_size=size_bytes_max))
    except cramjam.OutputLimitExceededError:
        raise _too_large(size_bytes_max) from None
    except cramjam.DecompressionError as error:
        raise Corrupt(f"cannot decompress a batch: {error}") from error


def _snappy(library: Any, body: bytes, size_bytes_max: int) -> bytes:
    if not body.startswith(_XERIAL):
        return bytes(library.decompress_raw(body, max_output_size=size_bytes_max))
    plain, at = bytearray(), 16
    while at < len(body):
        end = at + 4 + int.from_bytes(body[at : at + 4], "big")
        plain += library.decompress_raw(body[at + 4 : end], max_output_size=size_bytes_max - len(plain))
        at = end
    return bytes(plain)


def _too_large(size_bytes_max: int) -> Refused:
    return Refused(f"cannot read a batch of more than {size_bytes_max} bytes", code="too_large")
