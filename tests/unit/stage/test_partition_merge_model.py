"""Seeded histories of writes, added partitions, partial fetches and restarts, against the order of each key."""

import random

import pytest

from headworks.model.stage.positions import Position
from headworks.stage.interface import Batch
from headworks.stage.kafka import partition_merge
from headworks.stage.kafka.partition_merge import PartitionMerge
from headworks.streams.log.record_batch import Record


class Topic:
    """A fetch returns a random part of the data. None stands for a transaction marker."""

    def __init__(self, rng):
        self.rng, self.logs, self.written = rng, [[]], []
        self.prefetches = rng.random() < 0.5

    def write(self, count, skew_ms=0):
        for _ in range(count):
            key = self.rng.randrange(6)
            log = self.logs[key % len(self.logs)]
            self.written.append(Record(b"%d" % key, b"", (), len(self.written) - key * skew_ms, len(log)))
            log += [self.written[-1], *[None] * self.rng.randrange(2)]

    def ends(self, positions):
        return {number: len(self.logs[number]) for number in positions}

    def read(self, positions, wait_s):
        for number, (offset, note) in positions.items():
            if entries := self.logs[number][offset : offset + self.rng.randrange(9)]:
                yield Batch(number, list(filter(None, entries)), (), Position(offset + len(entries), note))


def consume(merge, positions, output, batches_max=None):
    for batch in merge.read(0.0)[:batches_max]:
        assert list(batch.positions) == [(record.offset + 1, "id") for record in batch.records]
        output += batch.records
        positions[batch.partition] = batch.following


def drain(topic, merge, positions, output):
    for _ in range(1000):
        consume(merge, positions, output)
    assert positions == {number: (end, "id") for number, end in topic.ends(positions).items()}


def by_key(records):
    return sorted(records, key=lambda record: record.key)


@pytest.mark.parametrize("is_keyed", [False, True])
def test_every_record_is_returned_once_and_in_order(monkeypatch, is_keyed):
    monkeypatch.setattr(partition_merge, "BATCH_RECORDS_MAX", 4)
    for seed in range(10):
        rng = random.Random(seed)
        topic, positions, output = Topic(rng), {0: Position(0, "id")}, []
        for number in range(1, 5):
            topic.write(rng.randrange(40))
            topic.logs.append([])
            positions[number] = Position(0, "id")
            merge = PartitionMerge(topic, positions, by_key=is_keyed)
            for _ in range(rng.randrange(30)):
                topic.write(rng.randrange(6))
                consume(merge, positions, output)
            consume(merge, positions, output, rng.randrange(3))  # a crash between two commits
        drain(topic, PartitionMerge(topic, positions, by_key=is_keyed), positions, output)
        assert by_key(output) == by_key(topic.written) if is_keyed else output == topic.written


def test_older_partitions_come_first_despite_wrong_clocks():
    for seed in range(10):
        topic, output = Topic(random.Random(seed)), []
        topic.write(50, skew_ms=1000)
        topic.logs += [[], []]
        topic.write(50, skew_ms=1000)
        positions = dict.fromkeys(range(3), Position(0, "id"))
        merge = PartitionMerge(topic, positions, by_key=True)
        merge.finish_first([0])
        drain(topic, merge, positions, output)
        assert by_key(output) == by_key(topic.written)


def test_a_partition_that_is_ahead_is_not_read_into_memory(monkeypatch):
    monkeypatch.setattr(partition_merge, "BATCH_RECORDS_MAX", 4)
    monkeypatch.setattr(partition_merge, "READ_AHEAD_BYTES", 20 * partition_merge.RECORD_BYTES)
    topic = Topic(random.Random(0))
    topic.prefetches = True
    topic.write(500)
    topic.logs.append([])
    topic.write(500)
    merge = PartitionMerge(topic, dict.fromkeys(range(2), Position(0, "id")), by_key=True)
    for _ in range(50):
        merge.read(0.0)
    assert 10 < len(merge._held[1]) < 20


def test_the_lower_partition_wins_a_tie():
    topic, output = Topic(random.Random(0)), []
    topic.logs = [[Record(b"k", b"%d" % number, (), offset // 20, offset) for offset in range(60)] for number in (0, 1)]
    positions = dict.fromkeys(range(2), Position(0, "id"))
    drain(topic, PartitionMerge(topic, positions, by_key=True), positions, output)
    assert output == sorted(topic.logs[0] + topic.logs[1], key=lambda record: record.timestamp_ms)
