"""Data triggers on an external cluster behave the same with our broker and with Apache Kafka."""

import json
import time

import msgspec
import pytest

from headworks.core.scheduling.data_triggers import updated_input
from headworks.errors import Unavailable
from headworks.model.scheduling.trigger_input import TriggerInput, WatchedInput
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import TopicSpec
from headworks.model.state import Now
from headworks.streams.client import topics
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import START
from headworks.streams.log.record_batch import Record
from headworks.system.scheduling.streams_engine import StreamsEngine
from headworks.system.scheduling.topic_records import TopicWatch, reread
from support.waiting import TIMEOUT_S, wait_for


def test_a_trigger_sees_the_records_of_a_cluster(address: str, name: str) -> None:
    streams, trigger = StreamsEngine("", f"kafka://{address}"), Data(topic=name, where="value.hot")
    watch = TopicWatch(streams, "main/a", trigger)
    watched: WatchedInput | None = None

    def look() -> WatchedInput | None:
        nonlocal watched
        now = Now(time.monotonic(), time.time())
        event = watch.poll(watched, now)
        if event is not None:
            watched = updated_input(event, watched or WatchedInput(last_at=now.steady), now)
        return watched

    with connect(f"kafka://{address}", TIMEOUT_S) as cluster:
        assert topics.declare(cluster, [TopicSpec(name, 2)], embedded=False) == {}
        cluster.persist(lambda: cluster.offsets([(name, number) for number in range(2)], START))
        writer = cluster.producer()
        write = [Record(b"k", json.dumps({"n": number, "hot": number != 2}).encode()) for number in range(5)]
        writer.append(name, write, partition=0)
        wait_for(lambda: (state := look()) and len(state.places) == 3, "the trigger to begin at the end")
        writer.append(name, write, partition=0)
        writer.append(name, write[:1], partition=1)
        wait_for(lambda: (state := look()) and len(state.pending) == 5, "five records that match")
    assert watched is not None
    assert sorted((arrival.place, arrival.number) for arrival in watched.pending) == [
        ("0", 5), ("0", 6), ("0", 8), ("0", 9), ("1", 0),
    ]  # fmt: skip
    lines = [json.loads(line) for line in reread(streams, TriggerInput(name, watched.pending))]
    assert [line["value"]["n"] for line in lines] == [0, 1, 3, 4, 0]
    watched = msgspec.structs.replace(
        watched, places={**watched.places, "0": 100}
    )  # the next leader lacked the last ones
    wait_for(lambda: (state := look()) and state.places["0"] == 10, "the trigger to continue at the end")
    watch.close()


def test_a_trigger_sees_each_record_that_comes_later(address: str, name: str) -> None:
    """Records are seen again if the last poll was not persisted."""
    topic = StreamsEngine("", f"kafka://{address}").open(name, follow=True)
    with connect(f"kafka://{address}", TIMEOUT_S) as cluster:
        assert topics.declare(cluster, [TopicSpec(name, 1)], embedded=False) == {}
        writer = cluster.producer()
        wait_for(topic.id, "the topic")
        writer.append(name, [Record(b"k", b"0")], partition=0)
        offset, seen_records = 0, []

        def look() -> int:
            nonlocal offset
            assert topic.id()
            topic.expect({"0": offset})
            records, offset = topic.read("0", offset)
            seen_records.extend(record.value for record in records)
            return len(seen_records)

        for number in range(1, 5):
            wait_for(lambda number=number: look() == number, f"record {number}")  # type: ignore[misc]
            assert look() == number, "nothing comes twice"
            writer.append(name, [Record(b"k", b"%d" % number)], partition=0)
    assert seen_records == [b"0", b"1", b"2", b"3"]
    topic.expect({"0": 1})
    wait_for(lambda: topic.id() and topic.read("0", 1)[0], "the records once more")
    topic.close()


def test_records_from_before_the_first_connection_count_for_a_trigger(address: str, name: str) -> None:
    """While the cluster is unreachable, only the start of the outage is persisted."""
    now, trigger = Now(1.0, time.time()), Data(topic=name)
    away = TopicWatch(StreamsEngine("", "kafka://127.0.0.1:1"), "main/a", trigger)
    with connect(f"kafka://{address}", TIMEOUT_S) as cluster:
        assert topics.declare(cluster, [TopicSpec(name, 2)], embedded=False) == {}
        writer, applied_ms = cluster.producer(), int(now.wall * 1000)
        writer.append(name, [Record(b"k", b"before", (), applied_ms - 1)], partition=0)
        event = away.poll(None, now)
        assert event is not None
        watched = updated_input(event, WatchedInput(), now)
        with pytest.raises(Unavailable):
            away.poll(watched, Now(2.0, now.wall + 1))
        away.close()
        writer.append(name, [Record(b"k", b"1", (), applied_ms), Record(b"k", b"2", (), applied_ms + 5)], partition=0)
        far_ms = applied_ms + 1_800_000  # Kafka takes an hour
        writer.append(name, [Record(b"k", b"of a clock that is wrong", (), far_ms)], partition=1)
        watch = TopicWatch(StreamsEngine("", f"kafka://{address}"), "main/a", trigger)

        def look() -> int:
            nonlocal watched
            event = watch.poll(watched, Now(3.0, now.wall + 2))
            watched = watched if event is None else updated_input(event, watched, now)
            return len(watched.pending)

        wait_for(lambda: look() == 2, "both records")
        writer.append(name, [Record(b"k", b"3")], partition=1)
        wait_for(lambda: look() == 3, "the next one")
    assert [(arrival.place, arrival.number) for arrival in watched.pending] == [("0", 1), ("0", 2), ("1", 1)]
    assert len(watched.places) == 3, "two partitions, and which topic it is"
    watch.close()
