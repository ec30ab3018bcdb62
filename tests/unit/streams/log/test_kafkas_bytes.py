"""Byte-level compatibility with data from Apache Kafka 4.1, whose tools and clients must be able to read the log."""

import pytest

from headworks.streams.log.consumer_offsets import (
    CommittedOffset,
    group_partition,
    key_of,
    read_committed_offset,
    value_of,
)
from headworks.streams.log.partitioner import murmur2
from headworks.streams.log.record_batch import read_header
from headworks.streams.log.transaction_marker import end_marker, read_end_marker
from headworks.streams.log.validation import set_offset

AT_MS = 1_700_000_000_000
START = "0000000000000005000000420000000002"
MIDDLE = "0030000000000000018bcfe568000000018bcfe56800000000000000004d0003ffffffff00000001200000000800000"
MARKERS = {
    False: f"{START}b514b295{MIDDLE}0000c00000000000900",
    True: f"{START}412a64dd{MIDDLE}0010c00000000000900",
}
KEY = "0001000762696c6c696e6700066f726465727300000001"
VALUE = "00030000000000000007ffffffff00046e6f74650000018bcfe56800"


@pytest.mark.parametrize("commit", [False, True])
def test_transaction_markers_match_kafka(commit: bool) -> None:
    ours = memoryview(bytearray(end_marker((77, 3), commit=commit, coordinator_epoch=9, now_ms=AT_MS)))
    header = read_header(ours)
    assert header is not None
    set_offset(ours, 0, header, 5, -1)
    assert ours.hex() == MARKERS[commit]
    assert read_end_marker(ours) == (commit, 9)


def test_group_offset_records_match_kafka() -> None:
    position = CommittedOffset("billing", "orders", 1, 7, "note", AT_MS)
    assert key_of("billing", "orders", 1).hex() == KEY
    assert value_of(position).hex() == VALUE
    assert read_committed_offset(bytes.fromhex(KEY), bytes.fromhex(VALUE)) == position


def test_partition_hashes_match_kafka() -> None:
    assert murmur2(b"orders-17") == -773254341 & 0xFFFFFFFF
    assert group_partition("billing", 50) == 109829509 % 50
    assert group_partition("grüße-group-42-long", 50) == 623795303 % 50
