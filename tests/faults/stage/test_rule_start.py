"""A new rule begins with the records that have arrived recently, whatever their timestamps."""

import time
import uuid

import msgspec

from headworks.stage.alarms.rule_delivery import offsets_of_arrival
from headworks.stage.signals.device_time import stamp
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record


def test_a_new_rule_reads_the_recent_records_of_a_slow_clock(broker):
    topic, now_ms = f"raw{uuid.uuid4().hex[:8]}", int(time.time() * 1000)
    with connect(broker.address) as client:
        client.create_topic(topic, 2, {})
        for age_ms in (900_000, 200_000, 0):
            time_ms, _ = stamp(fields := {}, now_ms - age_ms - 600_000, now_ms - age_ms)
            client.producer().append(topic, [Record(b"pump", msgspec.json.encode(fields), (), time_ms)], 0)
        assert offsets_of_arrival(client, topic, now_ms - 300_000) == {(topic, 0): 1, (topic, 1): 0}
        assert offsets_of_arrival(client, topic, now_ms + 1) == {(topic, 0): 3, (topic, 1): 0}
