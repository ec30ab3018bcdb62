"""The batch codec round-trips records and detects corruption."""

import gzip
import struct
from random import Random

import google_crc32c
import pytest

from headworks.errors import Corrupt, Refused
from headworks.streams.log.record_batch import (
    HEADER_SIZE,
    PackedRecords,
    Record,
    fault,
    pack,
    pack_alike,
    pack_at,
    read_header,
    seal,
    unpack,
)

RECORDS = [
    Record(b"key", b"value", (("name", b"x"), ("none", None)), 1_700_000_000_000),
    Record(None, None, (), 1_699_999_999_000),
    Record(b"", b"y" * 20_000, (), 1_700_000_000_500),
]


def test_records_round_trip_with_their_offsets() -> None:
    assert unpack(seal(pack(RECORDS), 41)) == [record._replace(offset=41 + n) for n, record in enumerate(RECORDS)]


def test_the_header_describes_the_batch() -> None:
    batch = seal(pack(RECORDS), 41)
    header = read_header(batch)
    assert header is not None
    assert (header.base_offset, header.last_offset, header.records, header.size) == (41, 43, 3, len(batch))
    assert (header.base_timestamp_ms, header.max_timestamp_ms) == (1_700_000_000_000, 1_700_000_000_500)
    assert fault(header, batch) == ""


def test_the_offset_lies_outside_the_checksum() -> None:
    first, other = seal(pack(RECORDS), 0), seal(pack(RECORDS), 2**40)
    assert first[8:] == other[8:]


def test_bulk_packing_matches_packing_single_records() -> None:
    like, last = Record(b"k", None, (("stream", b"stderr"),), 5), Record(b"k", b"end", (("read", b"1"),), 5)
    values = [b"", b"a", b"b" * 70, b"c" * 20_000]
    each = [like._replace(value=value) for value in values]
    assert pack_alike(values, like, last) == pack([*each, last])


def test_gzip_batches_are_decoded() -> None:
    plain = seal(pack(RECORDS), 7)
    body = gzip.compress(plain[HEADER_SIZE:])
    after = struct.pack(">h", 1) + plain[23:HEADER_SIZE] + body
    crc = struct.pack(">I", google_crc32c.value(after))
    packed = plain[:8] + struct.pack(">i", 9 + len(after)) + plain[12:17] + crc + after
    header = read_header(packed)
    assert header is not None and fault(header, packed) == ""
    assert unpack(packed) == unpack(plain)


def test_unknown_compressions_are_refused() -> None:
    batch = bytearray(seal(pack(RECORDS), 0))
    batch[22] = 5
    with pytest.raises(Refused, match="codec 5"):
        unpack(bytes(batch))


def test_an_empty_batch_is_refused() -> None:
    with pytest.raises(Refused):
        pack([])


@pytest.mark.parametrize("cut", [0, 1, 5, 100])
def test_truncated_records_are_corrupt(cut: int) -> None:
    batch = seal(pack(RECORDS), 0)
    with pytest.raises(Corrupt):
        unpack(batch[: HEADER_SIZE + cut])


def test_an_unterminated_varint_is_corrupt() -> None:
    with pytest.raises(Corrupt, match="unterminated varint"):
        unpack(seal(pack(RECORDS), 0)[:HEADER_SIZE] + b"\xff" * 100)


def test_undecodable_header_names_round_trip() -> None:
    name = b"gr\xf6\xdfe".decode("utf-8", "surrogateescape")
    data = seal(pack([Record(b"k", b"v", ((name, b"1"),), 1000)]), 0)
    assert b"gr\xf6\xdfe" in data
    assert unpack(data)[0].headers == ((name, b"1"),)


def test_a_large_batch_is_packed_like_single_records() -> None:
    chance = Random(0)
    for _ in range(200):
        headers = chance.choice([(), (("a", b"1"), ("b", None))])
        records = [
            Record(b"k" * chance.choice((1, 70)), b"v" * chance.choice((1, 64, 9000)), headers, time_ms, offset)
            for offset, time_ms in enumerate(chance.choices((10**12, 10**12 - 70, 10**12 + 10**5, 1), k=70))
        ]
        odd = chance.choice(
            [{}, {"key": None}, {"key": b""}, {"value": None}, {"value": b""}, {"headers": (("c", b""),)}]
        )
        index = chance.randrange(len(records))
        records[index] = records[index]._replace(**odd)
        base_ms, max_ms = records[0].timestamp_ms, max(record.timestamp_ms for record in records)
        assert pack(records) == PackedRecords(pack_at(records, 0, base_ms), len(records), base_ms, max_ms)
