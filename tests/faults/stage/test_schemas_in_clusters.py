"""A stage enforces the schema of its target when the cluster does not."""

import pytest

from headworks.model.specs import TopicSchema, TopicSpec
from headworks.model.stage.positions import Position
from headworks.stage.interface import RefusedWrite
from headworks.stage.kafka.topic_target import TopicTarget, Way
from headworks.streams.client.connect import connect
from headworks.streams.kafka.connection import ClusterConnection
from headworks.streams.log.record_batch import Record
from support.broker_server import running
from support.ports import own_folder
from support.waiting import TIMEOUT_S


def test_only_the_invalid_records_are_rejected() -> None:
    spec = TopicSpec("typed", 1, schema=TopicSchema('{"type": "object", "required": ["n"]}', "1.0"))
    valid, invalid = Record(None, b'{"n": 1}'), Record(None, b"{}")
    with running(own_folder()) as server, connect(ClusterConnection((server.address,)), TIMEOUT_S) as client:
        client.create_topic("raw", 1, {})
        target = TopicTarget(client, "typed", "main.copy", Way(is_own=True), spec=spec)
        target.open("raw", [0])
        with pytest.raises(RefusedWrite) as refusal:
            target.write([valid, invalid], {0: Position(2, "note")})
        assert list(refusal.value.find_rejected([[valid], [invalid]])) == [1]
        target.write([valid], {0: Position(2, "note")})
        assert [record.value for batch in client.fetch({("typed", 0): 0}) for record in batch.records] == [valid.value]
