"""Each reader of a feed gets every record once and in order, or loses its subscription."""

from random import Random
from typing import NamedTuple

import pytest

from headworks.stage.tick import feed
from headworks.stage.tick.feed import Feed
from headworks.streams.log.record_batch import Record

TOPIC, BATCH = "readings", 5


class Stored(NamedTuple):
    topic: str
    partition: int
    records: list[Record]
    following: int


def fetch(shared, end, batches_max=4):
    """A stored batch may begin before the requested offset."""
    offsets = shared.wanted()
    response = [
        Stored(topic, partition, [Record(offset=n) for n in range(start, start + BATCH)], start + BATCH)
        for (topic, partition), offset in offsets.items()
        for start in range(offset - offset % BATCH, end, BATCH)[:batches_max]
    ]
    return offsets, shared.distribute(offsets, response)


@pytest.fixture
def shared(monkeypatch):
    monkeypatch.setattr(feed, "FRAME_OFFSETS_MAX", 10)
    monkeypatch.setattr(feed, "LAG_OFFSETS_MAX", 60)
    return Feed(lambda: None)


@pytest.mark.parametrize("seed", range(10))
def test_readers_at_any_pace_get_each_record_once(shared, seed):
    chance, end = Random(seed), 300
    starts = [chance.randrange(100) for _ in range(5)]
    seen = [{0: list(range(start)), 1: []} for start in starts]
    subscriptions = [None] * len(starts)
    while any(len(offsets) < end for reader in seen for offsets in reader.values()):
        index = chance.randrange(len(seen))
        positions = {partition: len(offsets) for partition, offsets in seen[index].items()}
        if subscriptions[index] is None or not subscriptions[index].covers(positions):
            subscriptions[index] = shared.subscribe(TOPIC, positions)
        fetch(shared, end)
        for batch in subscriptions[index].take({n: positions[n] for n in chance.choice([(0, 1), (0,), (1,)])}, 0.0):
            seen[index][batch.partition] += [
                record.offset for record in batch.records if record.offset >= positions[batch.partition]
            ]
        if chance.random() < 0.1:
            shared.drop_stragglers()
    assert seen == [{0: list(range(end)), 1: list(range(end))}] * len(starts)


def test_a_reader_that_does_not_read_holds_a_bounded_number_of_frames(shared):
    stuck, quick = (shared.subscribe(TOPIC, {0: 0}) for _ in range(2))
    for offset in range(0, 200, 10):
        assert stuck.is_ending == (offset > 60)
        fetch(shared, 200)
        assert quick.take({0: offset}, 0.0)[0].following == offset + 10
        shared.drop_stragglers()
    assert not (stuck.has_frames or stuck.covers({0: 0}) or stuck.has_failed)


def test_nothing_is_fetched_until_a_reader_has_room_and_that_wakes_the_tick(shared):
    subscription, wakes = shared.subscribe(TOPIC, {0: 0}), []
    shared.wake = lambda: wakes.append(1)
    fetch(shared, 100)
    assert shared.wanted() == {} and subscription.has_backlog
    subscription.take({0: 0}, 0.0)
    assert (shared.wanted(), wakes) == ({}, [])
    subscription.take({0: 10}, 0.0)
    assert (shared.wanted(), wakes) == ({(TOPIC, 0): 20}, [1])
