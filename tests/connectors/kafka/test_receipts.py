"""A link whose position has expired in the target continues from its receipt, with or without read access."""

import uuid

import pytest

from headworks.model.stage.specs import StageSpec
from headworks.streams.client.connect import connect
from headworks.streams.client.errors import check
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.groups import DeleteGroups
from support.broker_server import running
from support.stages import catch_up, produce, stages_by_hand, values


@pytest.fixture(scope="module")
def central(tmp_path_factory):
    with running(tmp_path_factory.mktemp("central")) as server:
        yield server


@pytest.mark.parametrize("may_read", [True, False])
def test_an_unverifiable_delivery_is_repeated_and_reported(broker, central, monkeypatch, may_read):
    def deny(*_):
        check(error_codes.TOPIC_AUTHORIZATION_FAILED, "read")

    def link():
        delivery = process(StageSpec(topic, (f"kafka://{central.address}/{topic}",)))
        delivery._target._route = delivery._target._route._replace(report=incidents.append)
        return delivery

    topic, incidents = f"raw{uuid.uuid4().hex[:8]}", []
    with connect(broker.address) as client:
        client.create_topic(topic, 1, {})
    with stages_by_hand(broker.address, monkeypatch) as process:
        monkeypatch.setattr("headworks.stage.kafka.topics.TopicSource.keep", lambda *_: None)  # as before a power cut
        first = link()
        for numbers in ([1], [2, 3]):
            produce(broker.address, topic, [{"n": number} for number in numbers])
            catch_up(first)
        first._close()
        with connect(central.address) as client:
            client.ask(DeleteGroups, DeleteGroups.Request(groups=[first._target._key]))
        produce(broker.address, topic, [{"n": 4}])
        second = link()
        if not may_read:
            monkeypatch.setattr(second._target.client, "fetch", deny)
        for _ in range(2):
            catch_up(second)
    delivered = [value["n"] for value in values(central.address, topic)]
    if may_read:
        assert (delivered, incidents) == ([1, 2, 3, 4], [])
    else:
        assert delivered == [1, 2, 3, 2, 3, 4]
        assert len(incidents) == 1 and incidents[0].endswith("so up to 2 records may arrive twice")
