"""The rules of idempotence and transactions: duplicates, sequence gaps, zombie fencing and visibility."""

import json

import pytest

from headworks.errors import Refused
from headworks.streams.log.producer_state import EXPIRES_MS, TRANSACTIONAL, LogPosition, ProducerStates
from headworks.streams.log.record_batch import BatchHeader, read_header
from support.log_batches import NOW_MS, sent_by, values

PLACE = LogPosition(0, 0)


def header(
    sequence: int, count: int = 1, *, producer: tuple[int, int] = (7, 0), offset: int = 0, txn: bool = False
) -> BatchHeader:
    batch_header = read_header(sent_by(producer, sequence, values(*"x" * count), transactional=txn))
    assert batch_header is not None
    return batch_header._replace(base_offset=offset)


def refusal(producers: ProducerStates, wanted: BatchHeader) -> str:
    with pytest.raises(Refused) as caught:
        producers.check(wanted)
    return caught.value.code


def test_the_last_five_batches_are_recognised_and_older_ones_are_gaps() -> None:
    producers = ProducerStates()
    for sequence in range(0, 12, 2):
        assert producers.check(header(sequence, 2)) is None
        producers.add(header(sequence, 2, offset=100 + sequence), PLACE, NOW_MS)
    for sequence in range(2, 12, 2):
        again = producers.check(header(sequence, 2))
        assert again is not None and (again.first_offset, again.last_offset) == (100 + sequence, 101 + sequence)
    assert refusal(producers, header(0, 2)) == "out_of_order_sequence"
    assert refusal(producers, header(13)) == "out_of_order_sequence"
    assert refusal(producers, header(10, 3)) == "out_of_order_sequence"  # same start, other length: no duplicate


def test_unknown_and_expired_producers_may_start_at_any_sequence() -> None:
    producers = ProducerStates()
    assert producers.check(header(900)) is None
    producers.add(header(900), PLACE, NOW_MS)
    assert refusal(producers, header(5)) == "out_of_order_sequence"
    producers.forget(log_start=0, now_ms=NOW_MS + EXPIRES_MS + 1)
    assert producers.check(header(5)) is None


def test_a_new_epoch_starts_at_zero_and_fences_the_old_epoch() -> None:
    producers = ProducerStates()
    producers.add(header(0), PLACE, NOW_MS)
    assert refusal(producers, header(1, producer=(7, 1))) == "out_of_order_sequence"
    assert producers.check(header(0, producer=(7, 1))) is None
    producers.add(header(0, producer=(7, 1)), PLACE, NOW_MS)
    assert refusal(producers, header(1)) == "invalid_producer_epoch"


def test_sequence_numbers_wrap_around() -> None:
    producers = ProducerStates()
    producers.add(header(2**31 - 1), PLACE, NOW_MS)
    assert producers.check(header(0)) is None
    assert refusal(producers, header(1)) == "out_of_order_sequence"


def test_readers_stop_before_the_oldest_open_transaction_until_its_marker_is_safe() -> None:
    producers = ProducerStates()
    producers.add(header(0, offset=5, txn=True), LogPosition(0, 500), NOW_MS)
    producers.add(header(0, offset=6, producer=(8, 0), txn=True), LogPosition(0, 600), NOW_MS)
    assert refusal(producers, header(1)) == "invalid_txn_state"
    first = producers.unstable(7)
    assert first is not None and (first.first_offset, first.place) == (5, LogPosition(0, 500))
    producers.end(header(0, offset=7), commit=False, coordinator_epoch=0, now_ms=NOW_MS)
    for high_watermark, unstable in ((7, 5), (8, 6)):
        oldest = producers.unstable(high_watermark)
        assert oldest is not None and oldest.first_offset == unstable
    assert producers.aborted_in(0, 10) == [(7, 5)]
    assert producers.aborted_in(8, 10) == []
    assert producers.aborted_in(0, 5) == []


def test_markers_of_old_epochs_and_old_coordinators_are_refused() -> None:
    producers = ProducerStates()
    producers.add(header(0, producer=(7, 3), txn=True), PLACE, NOW_MS)
    with pytest.raises(Refused, match="epoch 3"):
        producers.check_end(7, 2, 0)
    producers.end(header(0, producer=(7, 3), offset=1), commit=True, coordinator_epoch=4, now_ms=NOW_MS)
    with pytest.raises(Refused, match="coordinator epoch 3"):
        producers.check_end(7, 3, 3)
    producers.check_end(7, 3, 4)


def test_a_snapshot_restores_all_producer_state() -> None:
    producers = ProducerStates()
    producers.add(header(0, offset=1), PLACE, NOW_MS)
    producers.add(header(0, offset=2, producer=(8, 1), txn=True), LogPosition(0, 99), NOW_MS)
    producers.add(header(0, offset=3, producer=(9, 0), txn=True), LogPosition(0, 199), NOW_MS)
    producers.end(header(0, offset=4, producer=(9, 0)), commit=False, coordinator_epoch=2, now_ms=NOW_MS)
    again = ProducerStates.decode(json.loads(json.dumps(producers.encode())))
    assert again.encode() == producers.encode()
    assert again.unstable(10) == producers.unstable(10)
    assert again.aborted_in(0, 10) == [(9, 3)]
    assert header(0, txn=True).attributes == TRANSACTIONAL
