"""The contracts of sources that cannot be replayed and of targets that store no position, with real servers.

Pollers and webhooks, which no server feeds by itself, have their own test files.
"""

import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from headworks.errors import Unavailable
from headworks.model.stage.specs import StageSpec
from headworks.stage.delivery import Delivery
from headworks.streams.client.connect import connect
from support.broker_server import running
from support.mosquitto import mosquitto
from support.opcua import add_variable, opcua_server
from support.ports import free_port, own_folder
from support.stages import produce, stages_by_hand, values
from support.waiting import wait_for

Create = Callable[[StageSpec], Delivery]


class Feed(NamedTuple):
    """A stage, and a function that makes its source emit `{"value": NUMBER, …}`."""

    spec: StageSpec
    send: Callable[[int], object]


@pytest.fixture(scope="module")
def broker() -> Iterator[str]:
    with running(own_folder()) as server:
        yield server.address


@pytest.fixture
def create(broker: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Create]:
    with stages_by_hand(broker, monkeypatch) as create:
        yield create


@pytest.fixture
def topic() -> str:
    return f"t{uuid.uuid4().hex[:8]}"


@pytest.fixture(params=["mqtt", "opc.tcp"])
def feed(request: pytest.FixtureRequest, topic: str, tmp_path: Path) -> Iterator[Feed]:
    """The first record has the value 0."""
    targets = (f"{topic}?every=0s",)
    if request.param == "mqtt":
        with mosquitto(tmp_path) as hub:
            hub.publish("a", [b'{"value":0}'], retain=True)
            yield Feed(StageSpec(f"{hub.url}/a", targets), lambda number: hub.publish("a", [b'{"value":%d}' % number]))
    else:
        with opcua_server(port := free_port()) as server:
            variable: Any = add_variable(server.nodes.objects, "ns=2;s=A", "A", 0)
            spec = StageSpec(f"opc.tcp://127.0.0.1:{port}?every=50ms", targets, fields=(("a", "ns=2;s=A"),))
            yield Feed(spec, variable.write_value)


def deliver(delivery: Delivery, count: int) -> None:
    wait_for(lambda: (delivery._step(), delivery.progress.delivered >= count)[1], f"{count} records")


def test_a_live_source_loses_and_repeats_nothing_when_writes_fail(
    broker: str, topic: str, create: Create, feed: Feed
) -> None:
    delivery = create(feed.spec)
    delivery._open()
    deliver(delivery, 1)
    for number, is_committed in ((1, False), (3, True)):
        feed.send(number)
        batches = wait_for(lambda: delivery._source.read(delivery._positions, 0.1))
        assert delivery._source.backlog(delivery._positions).records == 1
        if is_committed:
            delivery._write(batches)
        delivery._close(will_retry=True)
        feed.send(number + 1)
        delivery._open()
        deliver(delivery, number + 2)
    assert [record["value"] for record in values(broker, topic)] == [0, 1, 2, 3, 4]
    assert delivery._target.written[0].offset == 5
    delivery._close()


def test_a_target_without_a_position_advances_only_past_accepted_records(
    broker: str, topic: str, create: Create, tmp_path: Path
) -> None:
    with connect(broker) as client:
        client.create_topic(topic, 1, {})
    with mosquitto(tmp_path) as hub, hub.subscribed("a") as received:
        first = create(spec := StageSpec(topic, (f"{hub.url}/a?payload=n",)))
        first._open()
        produce(broker, topic, [{"n": 1}, {"n": 2}])
        deliver(first, 2)
        hub.stop()
        produce(broker, topic, [{"n": 3}])
        with pytest.raises(Unavailable):
            while not first._step():
                pass
        first._close()
        hub.start()
        second = create(spec)
        second._open()
        assert second._target.written[0].offset == 2
        deliver(second, 1)
        wait_for(lambda: list(dict.fromkeys(payload for _, payload in received)) == [b"1", b"2", b"3"])
