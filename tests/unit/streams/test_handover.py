"""A reader gets from shared memory exactly the records that it would have unpacked, or nothing."""

import os
import sys

import pytest

from headworks.records import frames
from headworks.streams.client import handover as module
from headworks.streams.client import records as client_records
from headworks.streams.client.handover import RECORDS_MIN, Handover
from headworks.streams.client.interface import StoredBatch
from headworks.streams.log.record_batch import Record, read_header, seal, unpack

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has workers")


@pytest.fixture
def writer(tmp_path, monkeypatch):
    ends = Handover(), Handover()
    for end, user in zip(ends, (client_records, frames), strict=True):
        end.open(tmp_path)
        monkeypatch.setattr(user, "handover", end)
    return ends[0]


def written(number=0, *, offset=0, count=RECORDS_MIN, attributes=0):
    headers = (("unit", b"bar"), ("empty", None))
    records = [Record(b"k%d" % n, b'{"n": %d}' % number, headers, 1000 + n // 50) for n in range(count)]
    data = seal(client_records.Producer(None, "gzip")._packed(frames.Frame(records)), offset, attributes=attributes)
    return StoredBatch("t", 0, read_header(data), data, True)


def is_handed_over(batch):
    return frames.handover.columns_of(batch.header, batch.data) is not None


def test_handed_over_and_unpacked_batches_form_the_same_frame(writer):
    batches = [written(1, offset=7), written(2, offset=300, count=40), written(3, offset=400)]
    aborted = written(4, offset=700)._replace(counts=False)
    assert list(map(is_handed_over, batches)) == [True, False, True]
    assert list(frames.Frame.decoded([*batches, aborted])) == [item for batch in batches for item in unpack(batch.data)]


def test_the_times_of_the_broker_take_precedence(writer):
    batch = written(attributes=0x08)
    assert {record.timestamp_ms for record in frames.Frame.decoded([batch])} == {batch.header.max_timestamp_ms}


def test_an_overwritten_batch_is_unpacked_and_the_buffer_does_not_grow(writer, monkeypatch):
    monkeypatch.setattr(module, "RING_BYTES", 30_000)
    batches = [written(number) for number in range(20)]
    assert not is_handed_over(batches[0]) and is_handed_over(batches[-1])
    assert all(list(frames.Frame.decoded([batch])) == unpack(batch.data) for batch in batches)
    assert os.fstat(writer._ring).st_size <= 30_000


def test_the_announcement_of_a_writer_that_has_ended_is_removed(writer, tmp_path):
    batch = written()
    os.close(writer._ring)
    assert not is_handed_over(batch) and not list(tmp_path.iterdir())
