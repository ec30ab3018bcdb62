"""Steps a stage through topics that are incompatible, are recreated, or reject records."""

import os
import uuid
from collections.abc import Callable, Iterator

import pytest

from headworks.errors import Conflict, Unavailable
from headworks.model.stage.specs import StageSpec
from headworks.stage.delivery import Delivery
from headworks.stage.kafka.chain import ALL
from headworks.stage.windowing import window_delivery
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record
from support.broker_server import Running, running
from support.ports import own_folder
from support.stages import catch_up, consume, stages_by_hand, values

Process = Callable[..., Delivery]


@pytest.fixture(scope="module")
def central() -> Iterator[Running]:
    with running(own_folder()) as server:
        yield server


@pytest.fixture
def client(broker: Running) -> Iterator[KafkaClient]:
    with connect(broker.address) as server:
        yield server


@pytest.fixture
def raw(client: KafkaClient) -> str:
    name = f"raw-{uuid.uuid4().hex[:8]}"
    client.create_topic(name, 1, {})
    return name


@pytest.fixture
def process(broker: Running, monkeypatch: pytest.MonkeyPatch) -> Iterator[Process]:
    with stages_by_hand(broker.address, monkeypatch) as make:
        yield make


def records(*numbers: int) -> list[Record]:
    return [Record(b"", b"%d" % number) for number in numbers]


def test_a_target_in_another_cluster_needs_as_many_partitions_as_the_source(
    raw: str, client: KafkaClient, central: Running, process: Process
) -> None:
    client.add_partitions(raw, 3)
    client.producer().append(raw, records(1), 2)
    stage = process(StageSpec(raw, (f"kafka://{central.address}/{raw}",)))
    with connect(central.address) as other:
        other.create_topic(raw, 2, {})
        with pytest.raises(Conflict, match="it has 2 partitions, but the source topic has 3") as refused:
            stage._open()
        assert f"increase {raw} to 3 partitions" in refused.value.hint
        stage._close()
        other.add_partitions(raw, 3)
    catch_up(stage)
    assert values(central.address, raw) == [1]


def test_a_target_in_the_same_cluster_may_have_fewer_partitions(
    raw: str, client: KafkaClient, broker: Running, process: Process
) -> None:
    client.add_partitions(raw, 3)
    client.producer().append(raw, records(1), 2)
    client.create_topic(f"{raw}-copy", 1, {})
    catch_up(process(StageSpec(raw, (f"{raw}-copy",))))
    assert values(broker.address, f"{raw}-copy") == [1]


def test_a_recreated_source_is_read_from_the_beginning(
    raw: str, client: KafkaClient, central: Running, process: Process
) -> None:
    spec = StageSpec(raw, (f"kafka://{central.address}/{raw}",))
    client.producer().append(raw, records(1, 2))
    catch_up(process(spec))._close()
    client.delete_topic(raw)
    client.create_topic(raw, 1, {})
    client.producer().append(raw, records(3, 4, 5))
    catch_up(process(spec))
    assert values(central.address, raw) == [1, 2, 3, 4, 5]


def test_a_receipt_is_ignored_in_a_recreated_target(
    raw: str, client: KafkaClient, central: Running, process: Process
) -> None:
    """The stage dies before its commit. The new topic has another record at the offset of the receipt."""

    def die(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    spec = StageSpec(raw, (f"kafka://{central.address}/{raw}",))
    old = catch_up(process(spec))
    client.producer().append(raw, records(1))
    old._target._writers[ALL].commit = die
    with pytest.raises(KeyboardInterrupt):
        old._step()
    old._close()
    with connect(central.address) as other:
        other.delete_topic(raw)
        other.create_topic(raw, 1, {})
        other.producer().append(raw, records(7, 8))
    catch_up(process(spec))
    assert values(central.address, raw) == [7, 8, 1]


def test_a_record_is_dead_lettered_once_when_its_batch_is_retried(
    raw: str, client: KafkaClient, broker: Running, process: Process
) -> None:
    """The query fails on the first record, and the target refuses the second."""
    texts = [b'{"n": "{"}', b'{"n": 2, "more": "%s"}' % os.urandom(3000).hex().encode(), b'{"n": 3}']
    client.create_topic(f"{raw}-copy", 1, {"max.message.bytes": "2000"})
    client.producer().append(raw, [Record(b"", text) for text in texts])
    stage = catch_up(process(StageSpec(raw, (f"{raw}-copy",), "select n, more from records where json(n)")))
    assert values(broker.address, f"{raw}-copy") == [{"n": 3}]
    assert stage.progress.dead == len(consume(broker.address, f"{raw}.dlq")) == 2


def test_a_stage_paused_after_a_rejection_does_not_duplicate_its_successors_writes(
    raw: str, client: KafkaClient, broker: Running, process: Process
) -> None:
    spec = StageSpec(raw, (f"{raw}-copy",))
    client.create_topic(f"{raw}-copy", 1, {"max.message.bytes": "2000"})
    old = catch_up(process(spec))
    client.producer().append(raw, [*records(1), Record(b"", os.urandom(3000))])

    def pause() -> None:
        del old._target.close
        old._target.close()
        catch_up(process(spec))

    old._target.close = pause
    with pytest.raises(Conflict, match="wrote to the target concurrently"):
        old._step()
    assert values(broker.address, f"{raw}-copy") == [1]


def test_a_problem_clears_after_the_next_step_even_without_records(raw: str, process: Process) -> None:
    stage = process(StageSpec(raw, (f"{raw}-copy",)))
    stage._report(Unavailable("the link is down"), 1)
    assert stage.progress.problem == "the link is down"
    catch_up(stage)._step()
    assert not stage.progress.problem


def test_only_records_of_open_windows_count_for_the_limit(
    raw: str, client: KafkaClient, process: Process, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(window_delivery, "RECORDS_MAX", 2)
    stage = catch_up(process(StageSpec(raw, (f"{raw}-copy",), "select count(*) as n from records", window_s=1000.0)))
    for window in range(1, 5):
        client.producer().append(raw, [Record(b"", b"{}", (), window * 2_000_000)])
        stage._step()
    assert stage.progress.delivered == 3
    client.producer().append(raw, [Record(b"", b"{}", (), 8_000_000)] * 2)
    with pytest.raises(Conflict, match="more than 2 records"):
        stage._step()
