"""The last records of a node are found among those of others."""

import uuid

from headworks.model.cluster.origin import NODE_HEADER
from headworks.streams.client import last_records as search
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record


def record(node, key, time_ms):
    return Record(key, b"%d" % time_ms, ((NODE_HEADER, node),), time_ms)


def test_the_search_goes_back_from_a_time_and_is_bounded(broker, monkeypatch):
    topic = f"readings{uuid.uuid4().hex[:8]}"

    def found(*before_ms):
        records = search.last_records(client, topic, "north", {b"tank", b"well"}, *before_ms)
        return {key: int(item.value) for key, item in records.items()}

    with connect(broker.address) as client:
        client.create_topic(topic, 2, {"retention.ms": "-1"})
        producer = client.producer()
        producer.append(topic, [record(b"north", b"well", 1), record(b"north", b"well", 2)], 1)
        for first in range(10, 3010, 300):
            own = [record(b"north", b"tank", first)] * (first < 1000)
            producer.append(topic, own + [record(b"south", b"tank", first + n) for n in range(300)], 0)
        assert found() == found(1200) == found(10**12) == {b"tank": 910, b"well": 2}
        monkeypatch.setattr(search, "RECORDS_MAX", 400)
        assert (found(), found(1200)) == ({b"well": 2}, {b"tank": 910, b"well": 2})
