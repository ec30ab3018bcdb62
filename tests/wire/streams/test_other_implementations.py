"""Our record batches against kafka-python's, byte by byte, and bytes that must never change."""

import struct
from pathlib import Path

import pytest
from kafka.record.default_records import DefaultRecordBatch, DefaultRecordBatchBuilder
from kafka.record.memory_records import MemoryRecords

from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.record_batch import Record, fault, pack, read_header, seal, unpack
from headworks.streams.log.segment import base_offsets, path_of

RECORDS = [
    Record(b"pump-1", b'{"value": 81.5}', (("hw-version", b"3"), ("empty", None)), 1_700_000_000_000),
    Record(None, b"x" * 9000, (), 1_700_000_000_007),
    Record(b"gone", None, (), 1_700_000_000_003),
]
GOLDEN = (
    "00000000000000050000004a0000000002e828fa950000000000010000000000000064000000000000006effffffffffffffffffffffff"
    "ffff00000002180000000261046f6e02026801160014020262000202780261"
)


def other(records: list[Record], compression: int = 0) -> bytes:
    """The batch that kafka-python makes of the same records."""
    builder = DefaultRecordBatchBuilder(
        magic=2,
        compression_type=compression,
        is_transactional=0,
        producer_id=-1,
        producer_epoch=-1,
        base_sequence=-1,
        batch_size=10**9,
    )
    for delta, record in enumerate(records):
        assert builder.append(delta, record.timestamp_ms, record.key, record.value, list(record.headers))
    return bytes(builder.build())


def test_our_bytes_are_kafka_pythons_bytes() -> None:
    assert seal(pack(RECORDS), 0) == other(RECORDS)


def test_kafka_python_reads_our_batch() -> None:
    batch = DefaultRecordBatch(seal(pack(RECORDS), 100))
    assert batch.validate_crc()
    actual = [Record(r.key, r.value, tuple(r.headers), r.timestamp, r.offset) for r in batch]
    assert actual == [record._replace(offset=100 + n) for n, record in enumerate(RECORDS)]


@pytest.mark.parametrize("compression", [0, 1])
def test_we_read_kafka_pythons_batch(compression: int) -> None:
    batch = other(RECORDS, compression)
    header = read_header(batch)
    assert header is not None and fault(header, batch) == "" and header.attributes & 7 == compression
    assert unpack(batch) == [record._replace(offset=n) for n, record in enumerate(RECORDS)]


def test_a_batch_matches_the_golden_bytes() -> None:
    records = [Record(b"a", b"on", (("h", None),), 100), Record(b"b", b"", (("x", b"a"),), 110)]
    assert seal(pack(records), 5).hex() == GOLDEN


def test_kafka_python_reads_a_whole_segment_and_the_indexes_point_into_it(tmp_path: Path) -> None:
    with Journal.open(tmp_path, Keep(segment_bytes_max=100_000)) as journal:
        for number in range(300):
            journal.append([Record(b"%d" % number, b"v" * 500, (), 1000 + number)], durable=False)
    first, second = base_offsets(tmp_path)[:2]
    data = path_of(tmp_path, first).read_bytes()
    reader, seen = MemoryRecords(data), []
    while reader.has_next():
        batch = reader.next_batch()
        assert batch.validate_crc()
        seen += [(record.offset, record.key) for record in batch]
    assert seen == [(number, b"%d" % number) for number in range(second)]
    entries = list(struct.iter_unpack(">ii", path_of(tmp_path, first, ".index").read_bytes()))
    assert len(entries) > 10
    for offset, position in entries:  # as Apache's dump tool checks them
        assert next(iter(DefaultRecordBatch(data[position:]))).offset == offset
    times = list(struct.iter_unpack(">qi", path_of(tmp_path, first, ".timeindex").read_bytes()))
    assert times[-1] == (1000 + second - 1, second - 1)
    assert all(at_ms == 1000 + offset for at_ms, offset in times)
