"""Links to a central Kafka cluster: outages of several days, and bandwidth usage."""

import itertools
import json
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from headworks.model.stage.specs import StageSpec
from headworks.streams.client.connect import connect
from headworks.streams.client.group_offsets import readers
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol.fetch import Fetch
from headworks.streams.protocol.groups import DescribeGroups, FindCoordinator, OffsetFetch
from headworks.streams.protocol.produce import Produce
from headworks.streams.protocol.records import ListOffsets
from headworks.streams.protocol.topics import Metadata
from headworks.streams.protocol.transactions import (
    AddOffsetsToTxn,
    AddPartitionsToTxn,
    EndTxn,
    InitProducerId,
    TxnOffsetCommit,
)
from support.apache import FIRST_S, apache, why_not
from support.arrivals import KEYS, in_topic, watching
from support.broker_server import Running, running
from support.channel_kills import kill_channels
from support.fake_time import FakeClock
from support.kafka_line import kafka_line
from support.ports import own_folder
from support.sizes import size, slow_except
from support.stages import catch_up, produce, running_stage, stages_by_hand, values
from support.waiting import TIMEOUT_S, wait_for

HOUR_S, DAY_S = 3600, 86400
PER_HOUR = size("LINK_RECORDS_PER_HOUR", 3600, gate=360)
OFTEN = """
offsets.retention.check.interval.ms=1000
transaction.remove.expired.transaction.cleanup.interval.ms=1000
transaction.abort.timed.out.transaction.cleanup.interval.ms=1000
producer.id.expiration.check.interval.ms=1000
log.retention.check.interval.ms=1000
"""
FORGETFUL = "offsets.retention.minutes=1440\ntransactional.id.expiration.ms=86400000\n"  # instead of a week
LOSSES = ("request", "answer")


@contextmanager
def broker_with(clock: FakeClock) -> Iterator[Running]:
    broker = Running(own_folder(), env=clock.environment)
    broker.start()
    try:
        yield broker
    finally:
        broker.end(signal.SIGKILL)


def write_hour(address: str, clock: FakeClock, hour: int) -> None:
    """Records at equal intervals of the hour that has just ended."""
    first_ms = int(clock.now() - HOUR_S) * 1000
    step_ms = HOUR_S * 1000 // PER_HOUR
    numbers = range(hour * PER_HOUR, (hour + 1) * PER_HOUR)
    records = [Record(b"%d" % (n % KEYS), b'{"n": %d}' % n, (), first_ms + n % PER_HOUR * step_ms) for n in numbers]
    with connect(address) as client:
        wait_for(lambda: client.producer().append("raw", records), "a broker whose clock has followed")


@pytest.mark.timeout(FIRST_S)
@pytest.mark.parametrize("forgets", slow_except([False, True], True))
def test_a_link_recovers_from_a_72_hour_outage(forgets: bool, tmp_path: Path) -> None:
    """Two links are cut during a commit, one before Kafka receives it and one after. All clocks advance.

    With `forgets`, Kafka keeps offsets and transactional ids for only a day, and the edge loses power on the second
    day.
    """
    if why_not():
        pytest.skip(why_not())
    clock = FakeClock(tmp_path / "clock")
    with ExitStack() as stack:
        central = stack.enter_context(apache(OFTEN + FORGETFUL * forgets, clock.environment))
        edge, kafka = stack.enter_context(broker_with(clock)), stack.enter_context(connect(central))
        with connect(edge.address) as client:
            client.create_topic("raw", 3, {})
        lines = {loss: stack.enter_context(kafka_line(central)) for loss in LOSSES}
        specs = {loss: StageSpec("raw", (f"kafka://{lines[loss].address}/{loss}",)) for loss in LOSSES}
        stages = [
            stack.enter_context(running_stage(tmp_path, edge.address, specs[loss], loss, **clock.python_environment))
            for loss in LOSSES
        ]
        stack.callback(
            lambda: print(
                [item.process for item in stages], stages[0].log(), {loss: item.count for loss, item in seen.items()}
            )
        )
        with watching({loss: in_topic(central, loss) for loss in LOSSES}) as seen:
            write_hour(edge.address, clock, 0)
            wait_for(lambda: all(item.count >= PER_HOUR for item in seen.values()), "an hour", timeout_s=3 * TIMEOUT_S)
            wait_for(lambda: all(kafka.committed(group) for group in readers(kafka)), "the positions")
            groups = [group for group in readers(kafka) if not group.endswith(".claim")]
            for loss, line in lines.items():
                line.cut_at_commit(loss)
            write_hour(edge.address, clock, 1)
            wait_for(lambda: all(line.is_cut for line in lines.values()), "the cuts")
            wait_for(lambda: seen["answer"].count > PER_HOUR, "the commit whose answer is lost")
            for hour in range(2, 74):
                clock.advance(HOUR_S)
                write_hour(edge.address, clock, hour)
                if forgets and hour == 38:
                    for stage in stages:
                        stage.end(signal.SIGKILL)
                        stage.start()
                    edge.kill()
            wait_for(lambda: all(f"{loss}: cannot" in stages[0].log() for loss in LOSSES), "messages about the links")
            wait_for(lambda: sum(bool(kafka.committed(group)) for group in groups) == 2 * (not forgets))
            assert seen["request"].count == PER_HOUR
            for line in lines.values():
                line.restore()
            wait_for(lambda: all(item.count >= 74 * PER_HOUR for item in seen.values()), "all", timeout_s=5 * TIMEOUT_S)
            assert [stage.end() for stage in stages] == [0, 0]
    assert [item.faults(range(74 * PER_HOUR)) for item in seen.values()] == [{}, {}], stages[0].log()


@pytest.mark.slow
@pytest.mark.timeout(3 * HOUR_S)
def test_links_survive_kills_of_stages_broker_system_and_nodes() -> None:
    if why_not():
        pytest.skip(why_not())
    result = kill_channels(size("CHAIN_KILLS", 24), say=print)
    assert result.faults == {location: {} for location in result.faults}
    assert result.hit.total() > 0.9 * result.kills.total() and result.aborted.total()


@pytest.mark.slow
@pytest.mark.timeout(HOUR_S)
def test_links_in_both_directions_tolerate_lost_requests(broker: Running, tmp_path: Path) -> None:
    """Each round kills both stages, and a connection ends at the first or second request of one kind after that."""
    with ExitStack() as stack:
        central = stack.enter_context(running(own_folder()))
        up, down = (stack.enter_context(kafka_line(central.address)) for _ in range(2))
        for address, topic in ((broker.address, "sent"), (central.address, "central"), (broker.address, "back")):
            with connect(address) as client:
                client.create_topic(topic, 3, {})
        specs = {
            "up": StageSpec("sent", (f"kafka://{up.address}/central",)),
            "down": StageSpec(f"kafka://{down.address}/central", ("back",)),
        }
        stages = [stack.enter_context(running_stage(tmp_path, broker.address, specs[name], name)) for name in specs]
        stack.callback(lambda: print(stages[0].log()))
        both = (Metadata, FindCoordinator, DescribeGroups, OffsetFetch)
        writing = (InitProducerId, AddPartitionsToTxn, Produce, AddOffsetsToTxn, TxnOffsetCommit, EndTxn)
        faults = [(up, kind) for kind in (*both, *writing)] + [(down, kind) for kind in (*both, ListOffsets, Fetch)]
        sent = list[int]()

        def send() -> None:
            sent.extend(range(len(sent), len(sent) + KEYS))
            produce(broker.address, "sent", [{"n": n, "key": n % KEYS} for n in sent[-KEYS:]])

        def wait_for_all(topic: str) -> None:
            wait_for(lambda: seen[topic].count >= len(sent), f"all records in {topic} in spite of {kind.name}")

        readers = {"central": in_topic(central.address, "central"), "back": in_topic(broker.address, "back")}
        with watching(readers) as seen:
            for (line, kind), after in itertools.product(faults, (0, 1)):
                assert [stage.end(signal.SIGKILL) for stage in stages] == [-signal.SIGKILL] * 2
                send()
                line.fail(kind, after=after)
                for stage, topic in zip(stages, seen, strict=True):  # so that each starts with a backlog
                    stage.start()
                    wait_for_all(topic)
                assert after or line.failing is None
    assert seen["back"].faults(sent) == {}


def test_the_embedded_broker_keeps_a_stage_position_for_weeks_of_downtime(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = FakeClock(tmp_path / "clock")
    clock.environment["FAKETIME_DONT_FAKE_MONOTONIC"] = "0"  # for the grace period after the broker starts
    with broker_with(clock) as broker, stages_by_hand(broker.address, monkeypatch) as process:
        with connect(broker.address) as client:
            for topic in ("raw", "copy"):
                client.create_topic(topic, 1, {"retention.ms": "-1"})
            client.commit_offsets("ordinary", {("raw", 0): 0})
            produce(broker.address, "raw", [{"n": 1}])
            catch_up(process(StageSpec("raw", ("copy",))))
            broker.end(signal.SIGKILL)
            clock.advance(420 * DAY_S)
            broker.start()
            assert client.persist(lambda: client.committed("ordinary")), "consumers have time to reconnect"
            clock.advance(DAY_S)
            wait_for(lambda: not client.committed("ordinary"), "the end of a group that is not used")
        catch_up(process(StageSpec("raw", ("copy",))))
        assert values(broker.address, "copy") == [{"n": 1}]


@pytest.mark.slow
def test_a_window_cuts_the_bytes_on_the_wire_and_survives_a_kill(broker: Running, tmp_path: Path) -> None:
    """Ten sensors, each with a reading a second; the window sends their means of each minute."""
    query = "select key, avg(celsius) as celsius, max(celsius) as highest, count(*) as n from records group by key"

    def write(seconds: range) -> None:
        readings = [(sensor, at) for at in seconds for sensor in range(10)]
        texts = [json.dumps({"celsius": sensor + at % 60 / 10}).encode() for sensor, at in readings]
        records = [
            Record(b"oven-%d" % item, text, (), at * 1000) for (item, at), text in zip(readings, texts, strict=True)
        ]
        with connect(broker.address) as client:
            client.producer().append("ovens", records)

    with running(own_folder()) as central, kafka_line(central.address) as all_, kafka_line(central.address) as means:
        first = 1_700_000_040  # a full minute
        write(range(first, first + 1830))  # it ends in the middle of a window
        plain = StageSpec("ovens", (f"kafka://{all_.address}/readings?compression=none",))
        windowed = StageSpec("ovens", (f"kafka://{means.address}/means?compression=none",), query, window_s=60.0)
        with running_stage(tmp_path, broker.address, plain), running_stage(tmp_path, broker.address, windowed) as stage:
            wait_for(lambda: len(values(central.address, "means")) >= 300, "half an hour")
            stage.end(signal.SIGKILL)
            write(range(first + 1830, first + 3601))
            stage.start()
            wait_for(lambda: len(values(central.address, "means")) >= 600, "an hour")
            wait_for(lambda: len(values(central.address, "readings")) == 36_010, "all readings")
        delivered = [(round(item["celsius"], 2), item["n"]) for item in values(central.address, "means")]
    assert delivered == [(round(sensor + 2.95, 2), 60) for _ in range(60) for sensor in range(10)]
    print(f"bytes on the wire: {all_.bytes:,} for all readings, {means.bytes:,} with the window")
    assert all_.bytes >= 10 * means.bytes
