"""A link drains its backlog even when transferring a batch takes longer than the timeout of a record."""

import pytest

from headworks.streams.client.connect import connect
from headworks.streams.kafka.producer import ClusterProducer
from headworks.streams.log.record_batch import Record
from support.broker_server import Running
from support.kafka_line import kafka_line
from support.stages import consume


def test_a_batch_may_take_longer_than_a_record(broker: Running, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ClusterProducer, "_patience_ms", lambda _: 4000)
    records = [Record(b"%d" % number, bytes(600)) for number in range(1000)]
    with kafka_line(broker.address) as line, connect(f"kafka://{line.address}") as client:
        client.create_topic("slow", 1, {})
        writer, line.bytes_per_s = client.transactions("slow"), 100_000
        assert writer.append("slow", records) == {0: 0}
        writer.commit("slow", {("slow", 0): 1})
    assert [record.key for _, record in consume(broker.address, "slow")] == [record.key for record in records]
