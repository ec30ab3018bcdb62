"""Rules share their fetches from a real broker, and each still gets every record once."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from random import Random

import pytest

from headworks.errors import Error
from headworks.stage.alarms import topic_feed
from headworks.stage.alarms.topic_feed import Screen, TopicFeed
from headworks.stage.kafka import fetch_buffer
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import running
from support.waiting import TIMEOUT_S, wait_for


@pytest.fixture
def topic(tmp_path, monkeypatch):
    """A feed, and a function that appends records to a partition."""
    monkeypatch.setattr(topic_feed, "PAUSE_S_MAX", 0.01)
    monkeypatch.setattr(topic_feed, "PATIENCE_S", 0.05)
    monkeypatch.setattr(topic_feed, "READS_KEPT_MAX", 2)
    monkeypatch.setattr(topic_feed, "FETCH_S_MAX", 0.05)
    with running(tmp_path) as broker, connect(broker.address, TIMEOUT_S) as client:
        client.create_topic("readings", 2, {})
        producer, feed = client.producer(), TopicFeed("readings", lambda: connect(broker.address, TIMEOUT_S))
        yield feed, lambda count, partition=0: producer.append("readings", [Record(b"k", b"{}")] * count, partition)
        for reader in range(8):
            feed.leave(reader)


def test_a_reader_that_falls_behind_delays_nobody_and_rejoins(topic):
    feed, append = topic

    def read(reader, offset):
        return wait_for(lambda: feed.read(reader, {0: offset}, 0.1))[0][0]

    append(10)
    assert read(0, 0) is read(1, 0)
    for offset in range(10, 60, 10):
        append(10)
        assert read(0, offset)[0].offset == offset
    assert [record.offset for record in read(1, 10)] == list(range(10, 60))
    append(10)
    records = read(1, 60)
    assert read(0, 60) is records
    assert feed.decoded(records[:5]) is feed.decoded(records[:5])


def test_an_error_reaches_each_reader(topic):
    feed, _ = topic
    for reader in (0, 1, 0):
        with pytest.raises(Error):
            feed.read(reader, {0: 99}, TIMEOUT_S)


def test_concurrent_readers_get_each_record_once(topic):
    feed, append = topic
    total = 12_000

    def read_all(reader):
        random, start = Random(reader), reader * 777
        offsets, seen = {0: start, 1: 0}, {0: [], 1: []}
        while min(offsets.values()) < total:
            requested = {partition: offsets[partition] for partition in random.choice([(0, 1), (0, 1), (0,), (1,)])}
            for partition, (records, following) in feed.read(reader, requested, 0.01).items():
                seen[partition] += [record.offset for record in records]
                offsets[partition] = following
            if random.random() < 0.05:
                feed.leave(reader)
        return seen == {0: list(range(start, total)), 1: list(range(total))}

    append(total // 2)
    with ThreadPoolExecutor(8) as pool:
        results = pool.map(read_all, range(8))
        for _ in range(total // 100):
            append(50)
            append(100, 1)
        assert all(results)


def test_each_record_is_either_skipped_or_returned_without_waiting_for_a_timeout(topic):
    feed, append = topic
    total = 1000

    def read_all(reader):
        random, seen, offset = Random(reader), [], 0

        def skip(batch, _):
            time.sleep(random.choice([0, 0, 0.002]))
            if random.random() < 0.05:
                raise ZeroDivisionError
            if batch[-1].offset == total - 1 or random.random() < 0.1 * reader:
                return False
            seen.extend(record.offset for record in batch)
            return True

        while offset < total:
            screen = Screen(skip, lambda: False) if reader < 7 else None
            fetched = feed.read(reader, {0: offset}, random.choice([0.003, TIMEOUT_S]), screen)
            records, offset = fetched.get(0, ([], offset))
            seen += [record.offset for record in records]
            assert len(seen) == offset
        feed.leave(reader)
        return seen == list(range(total))

    began_at = time.monotonic()
    with ThreadPoolExecutor(8) as pool:
        results = pool.map(read_all, range(8))
        for _ in range(total // 5):
            append(5)
            time.sleep(0.002)
        assert all(results)
    assert time.monotonic() - began_at < TIMEOUT_S


def test_a_stop_ends_the_wait_with_the_skipped_position(topic):
    feed, append = topic
    stops, skipped = [threading.Event() for _ in range(3)], []

    def skip(batch, _):
        skipped.extend(batch)
        return True

    with ThreadPoolExecutor(3) as pool:
        reads = [pool.submit(feed.read, n, {0: 0}, 2 * TIMEOUT_S, Screen(skip, stops[n].is_set)) for n in range(3)]
        append(10)
        wait_for(lambda: len(skipped) == 30)
        for reader in (1, 0, 2):
            assert not reads[reader].done()
            stops[reader].set()
            assert reads[reader].result(TIMEOUT_S) == {0: ([], 10)}


def test_a_reader_that_has_caught_up_never_waits_for_a_slower_one(topic, monkeypatch):
    feed, append = topic
    append(10)
    wait_for(lambda: feed.read(1, {0: 0}, 0.1))
    append(10)
    assert not feed.read(0, {0: 20}, 0.0)
    monkeypatch.setattr(topic_feed, "PATIENCE_S", 2 * TIMEOUT_S)
    monkeypatch.setattr(fetch_buffer, "FULL_BYTES", 1)
    for offset in (20, 30):
        append(10)
        wait_for(partial(feed.read, 0, {0: offset}, 0.1))


def test_a_reader_that_has_fallen_behind_does_not_wait_for_a_replay(topic, monkeypatch):
    feed, append = topic
    append(10)
    wait_for(lambda: feed.read(2, {0: 0}, 0.1))  # it stays at the offset 10
    append(10)
    assert not (feed.read(0, {0: 20}, 0.0) or feed.read(1, {0: 20}, 0.0))
    for offset in range(20, 60, 10):
        append(10)
        wait_for(partial(feed.read, 0, {0: offset}, 0.1))
    monkeypatch.setattr(topic_feed, "PATIENCE_S", 2 * TIMEOUT_S)
    monkeypatch.setattr(fetch_buffer, "FULL_BYTES", 1)
    for offset, following in ((20, 70), (70, 80)):
        append(10)
        assert wait_for(partial(feed.read, 1, {0: offset}, 0.1))[0][1] == following


def test_records_are_kept_for_a_rule_that_is_busy_but_not_without_limit(topic, monkeypatch):
    feed, append = topic
    for name, value in (("READS_KEPT_MAX", 64), ("RECORDS_MAX", 10), ("NEEDED_RECORDS_MAX", 50)):
        monkeypatch.setattr(topic_feed, name, value)

    def read(reader, offset):
        return wait_for(lambda: feed.read(reader, {0: offset}, 0.1))[0][0]

    def read_ahead(offsets):
        return [append(10) and read("quick", offset) for offset in offsets]

    assert read_ahead([0])[0] is read("busy", 0)
    assert read_ahead(range(10, 50, 10))[0] is read("busy", 10)
    assert read_ahead(range(50, 110, 10))[0] is not read("busy", 50)
