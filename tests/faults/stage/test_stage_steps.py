"""Exactly-once delivery, with a stage stepped through the moments that a random kill or pause rarely hits."""

import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient

from headworks.errors import Conflict, Error, Unavailable
from headworks.model.stage.specs import StageSpec
from headworks.stage import delivery
from headworks.stage.delivery import Delivery
from headworks.stage.kafka.chain import ALL
from headworks.streams.client.connect import connect
from headworks.streams.kafka import producer
from headworks.streams.kafka.handles import OurProducer
from headworks.streams.log.record_batch import Record
from support.arrivals import KEYS, Reader, everything, in_parquet, in_sqlite, in_topic
from support.broker_server import Running, running
from support.kafka_line import Loss, kafka_line
from support.ports import own_folder
from support.stages import catch_up, produce, stages_by_hand, values
from support.waiting import TIMEOUT_S

Process = Callable[..., Delivery]
_numbers = itertools.count()


class Raw:
    """A new topic with numbered records, and the name for a topic that gets them."""

    def __init__(self, address: str) -> None:
        self.address, self.name, self.written = address, f"raw{next(_numbers)}", 0
        self.copy = f"{self.name}-copy"
        with connect(address) as client:
            client.create_topic(self.name, 2, {})

    def write(self, count: int = KEYS) -> None:
        numbers = range(self.written, self.written + count)
        produce(self.address, self.name, [{"n": n, "key": n % KEYS} for n in numbers])
        self.written += count

    def faults(self, read: Reader, first: int = 0) -> dict[str, int]:
        return everything(read).faults(range(first, self.written))


@pytest.fixture
def raw(broker: Running) -> Raw:
    return Raw(broker.address)


@pytest.fixture(scope="module")
def central() -> Iterator[Running]:
    with running(own_folder()) as server:
        yield server


@pytest.fixture
def process(broker: Running, monkeypatch: pytest.MonkeyPatch) -> Iterator[Process]:
    with stages_by_hand(broker.address, monkeypatch) as make:
        yield make


def forget(address: str) -> None:
    """Expire the offsets, as Kafka does for inactive groups."""
    admin = AdminClient({"bootstrap.servers": address})
    with connect(address) as client:
        for answer in admin.delete_consumer_groups(client.list_groups()).values():
            answer.result(TIMEOUT_S)


@pytest.mark.parametrize(("before", "after"), [(1, 1), (1, 2), (2, 1), (2, 2)])
def test_an_instance_fences_the_previous_owners_of_its_partitions(
    before: int, after: int, raw: Raw, process: Process
) -> None:
    old = catch_up(process(StageSpec(raw.name, (raw.copy,), instances=before), before))
    raw.write()
    spec = StageSpec(raw.name, (raw.copy,), instances=after)
    catch_up(process(spec, after))
    with pytest.raises(Conflict):
        old._step()
    catch_up(process(spec, 1))
    assert not raw.faults(in_topic(raw.address, raw.copy))


@pytest.mark.parametrize("kind", ["topic", "kafka", "sqlite"])
def test_records_and_position_commit_atomically(
    kind: str, raw: Raw, central: Running, process: Process, tmp_path: Path
) -> None:
    """The process dies between writing the records and their position."""
    target, read = {
        "topic": (raw.copy, in_topic(raw.address, raw.copy)),
        "kafka": (f"kafka://{central.address}/{raw.copy}", in_topic(central.address, raw.copy)),
        "sqlite": (f"sqlite:{tmp_path}/plant.db?table=copy", in_sqlite(tmp_path / "plant.db", "copy")),
    }[kind]
    spec = StageSpec(raw.name, (target,))
    old = catch_up(process(spec))
    raw.write()
    catch_up(old)
    raw.write()

    def die(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    if kind == "sqlite":
        old._target._database.execute = die
    else:
        old._target._writers[ALL]._has_one_phase = False  # with one request there is no such moment
        old._target._writers[ALL].commit = die
    with pytest.raises(KeyboardInterrupt):
        old._step()
    old._close()
    catch_up(process(spec))
    assert not raw.faults(read)


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("loses", ["request", "answer"])
def test_a_link_cut_during_a_commit_recovers_after_its_position_expired(
    loses: Loss, is_killed: bool, raw: Raw, central: Running, process: Process
) -> None:
    with kafka_line(central.address, hangs_up=True) as line:
        spec = StageSpec(raw.name, (f"kafka://{line.address}/{raw.copy}",))
        stage = catch_up(process(spec))
        raw.write()
        stage._step()
        raw.write()
        line.cut_at_commit(loses)
        with pytest.raises(Unavailable) as cut:
            stage._step()
        raw.write()
        if is_killed:
            stage = process(spec)
        stage._report(cut.value, 1)
        stage._close()
        assert stage.progress.waiting.records == 2 * KEYS
        forget(central.address)
        line.restore()
        catch_up(stage)
    assert not raw.faults(in_topic(central.address, raw.copy))


def test_a_link_that_starts_offline_delivers_records_since_its_start(
    raw: Raw, central: Running, process: Process
) -> None:
    with kafka_line(central.address, hangs_up=True) as line:
        spec, line.is_cut = StageSpec(raw.name, (f"kafka://{line.address}/{raw.copy}",), start="newest"), True
        raw.write()
        with pytest.raises(Error) as cut:
            (stage := process(spec))._open()
        stage._report(cut.value, 1)
        raw.write()
        line.restore()
        catch_up(process(spec))
    assert not raw.faults(in_topic(central.address, raw.copy), first=KEYS)


def test_a_hung_librdkafka_call_is_abandoned(central: Running, monkeypatch: pytest.MonkeyPatch) -> None:
    """`send_offsets_to_transaction` occasionally hangs after a broker is killed."""
    over = threading.Event()
    with connect(f"kafka://{central.address}") as client:
        writer = client.transactions("stuck")
        writer.append("stuck", [Record(b"", b"{}")])
        monkeypatch.setattr(OurProducer, "send_offsets_to_transaction", lambda *_: over.wait(TIMEOUT_S))
        monkeypatch.setattr(producer, "OFFSETS_S", 0.0)
        monkeypatch.setattr(producer, "OVERDUE_S", 0.1)
        for step in (lambda: writer.commit("stuck", {("stuck", 0): 1}), writer.abort):
            with pytest.raises(Unavailable, match="the request timed out"):
                step()
        over.set()


def test_records_that_retention_removes_are_counted_once(raw: Raw, process: Process) -> None:
    stage = catch_up(process(StageSpec(raw.name, (raw.copy,))))
    raw.write(30)
    with connect(raw.address) as client:
        client.delete_records([(raw.name, 0), (raw.name, 1)])
    raw.write(5)
    for failures in (1, 2):
        stage._report(Unavailable("the link is down"), failures)
        assert (stage.progress.lost, stage.progress.waiting.records) == (30, 5)
    assert catch_up(stage).progress.lost == 30


def test_an_idle_stage_keeps_its_position_alive(
    raw: Raw, central: Running, process: Process, monkeypatch: pytest.MonkeyPatch
) -> None:
    raw.write()
    stage = catch_up(process(StageSpec(raw.name, (f"kafka://{central.address}/{raw.copy}",))))
    forget(central.address)
    later = time.time() + 7200
    monkeypatch.setattr(time, "time", lambda: later)
    stage._step()
    with connect(central.address) as client:
        assert (
            sum(position.offset for group in client.list_groups() for position in client.committed(group).values())
            == KEYS
        )


def test_partitions_that_are_added_are_read(raw: Raw, process: Process, monkeypatch: pytest.MonkeyPatch) -> None:
    stage = catch_up(process(StageSpec(raw.name, (raw.copy,), start="newest")))
    with connect(raw.address) as client:
        client.add_partitions(raw.name, 4)
    raw.write()
    monkeypatch.setattr(delivery, "MEASURE_INTERVAL_S", 0.0)
    with pytest.raises(Unavailable, match=r"the partitions of .* have changed"):
        stage._step()
    catch_up(stage)
    assert not raw.faults(in_topic(raw.address, raw.copy))


def test_windows_are_rebuilt_from_their_records(raw: Raw, process: Process) -> None:
    """The closed window has a record that follows the first one of an open window."""
    spec = StageSpec(raw.name, (raw.copy,), "select sum(n) as n from records", window_s=1000.0, late_s=1000.0)
    with connect(raw.address) as client:
        for portion in (((1, 1100), (10, 2100), (2, 1200), (100, 3100)), ((20, 2200), (0, 9000))):
            client.producer().append(raw.name, [Record(b"", b'{"n": %d}' % n, (), at * 1000) for n, at in portion])
            catch_up(process(spec))
    assert sorted(row["n"] for row in values(raw.address, raw.copy)) == [3, 30, 100]


def test_an_instance_fences_a_writer_of_multi_partition_windows(raw: Raw, process: Process) -> None:
    with connect(raw.address) as client:
        client.add_partitions(raw.name, 3)
    query = "select key, max(n) as n from records group by key"
    old = catch_up(process(StageSpec(raw.name, (raw.copy,), query, window_s=1e6, instances=2), 1))  # 0 and 2
    raw.write()
    old._step()
    catch_up(process(StageSpec(raw.name, (raw.copy,), query, window_s=1e6, instances=3), 3))._flush()  # 2
    with pytest.raises(Conflict):
        old._flush()


# --- files


def test_a_stage_recovers_from_a_kill_before_its_first_file(raw: Raw, process: Process, tmp_path: Path) -> None:
    spec = StageSpec(raw.name, (f"parquet:{tmp_path}/",), start="newest")
    raw.write()
    (old := process(spec))._open()
    raw.write()
    old._step()
    old._close()
    catch_up(process(spec))
    assert not raw.faults(in_parquet(tmp_path), first=KEYS)


def test_a_stage_recovers_from_a_kill_between_a_reset_and_its_next_file(
    raw: Raw, process: Process, tmp_path: Path
) -> None:
    spec, read = StageSpec(raw.name, (f"parquet:{tmp_path}/",)), in_parquet(tmp_path)
    raw.write()
    (old := catch_up(process(spec)))._close()
    assert not raw.faults(read)
    with connect(raw.address) as client:
        client.commit_offsets(old._source._group, {(raw.name, 0): 0, (raw.name, 1): 0})
    (killed := process(spec))._open()
    killed._close()
    catch_up(process(spec))
    assert not raw.faults(read)


def test_a_stage_recovers_from_a_kill_while_a_file_has_two_names(raw: Raw, process: Process, tmp_path: Path) -> None:
    spec = StageSpec(raw.name, (f"parquet:{tmp_path}/",))
    raw.write()
    catch_up(process(spec))._close()
    (file,) = tmp_path.glob("*.parquet")
    os.link(file, tmp_path / f".{file.name.rpartition('-')[0]}.new")
    raw.write()
    catch_up(process(spec))
    assert not raw.faults(in_parquet(tmp_path))


def test_a_bad_record_does_not_discard_other_buffered_records(raw: Raw, process: Process, tmp_path: Path) -> None:
    program = ("awk", "/base64/ {exit 1} {print}")
    (stage := process(StageSpec(raw.name, (f"parquet:{tmp_path}/",), program=program)))._open()
    raw.write()
    stage._step()
    with connect(raw.address) as client:
        client.producer().append(raw.name, [Record(b"1", b"\xff\xfe")])
    raw.write()
    stage._step()
    stage._target.flush()
    assert stage.progress.dead == 1
    assert not raw.faults(in_parquet(tmp_path))
