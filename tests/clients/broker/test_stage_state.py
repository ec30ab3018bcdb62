"""A stage keeps its state and reads lookups through librdkafka, in the embedded broker and in Apache Kafka."""

import signal
import time

from headworks.model.stage.specs import StageSpec
from headworks.streams.client.connect import connect
from headworks.streams.client.topics import create
from headworks.streams.kafka.connection import ClusterConnection
from headworks.streams.log.record_batch import Record
from support.stages import produce, running_stage, values
from support.waiting import TIMEOUT_S, wait_for


def test_state_survives_kills(address, tmp_path):
    cluster = ClusterConnection((address,))
    with connect(cluster, TIMEOUT_S) as client:
        create(client, "state-in", 2, {})
        create(client, "state-factors", 1, {"cleanup.policy": "compact"})
    produce(cluster, "state-factors", [{"key": "a", "factor": 10}])
    sql = "select n * factor + coalesce(last_output.sum, 0) as sum from records join factors using (key)"
    spec = StageSpec("state-in", ("state-out",), sql, lookups={"factors": "state-factors"})
    with running_stage(tmp_path, address, spec, **cluster.environment()) as stage:
        for n in (1, 2, 3):
            produce(cluster, "state-in", [{"key": "a", "n": n}])
            wait_for(lambda n=n: len(values(cluster, "state-out")) >= n, "the result")
            stage.end(signal.SIGKILL)
            stage.start()
    assert values(cluster, "state-out") == [{"sum": 10}, {"sum": 30}, {"sum": 60}]
    assert "may be wrong" not in stage.log()


def test_keys_keep_their_order_across_partitions(address, tmp_path):
    cluster = ClusterConnection((address,))
    start_ms = int(time.time() * 1000) - 9000
    records = [Record(b"a", b'{"n":%d}' % n, (), start_ms + n) for n in range(9000)]
    with connect(cluster, TIMEOUT_S) as client:
        create(client, "moved-in", 3, {})
        for partition, start in enumerate((3000, 6000, 0)):
            client.producer().append("moved-in", records[start : start + 3000], partition)
    sql = "select n from records where n != coalesce(previous.n, -1) + 1 or n = 8999"
    with running_stage(tmp_path, address, StageSpec("moved-in", ("moved-out",), sql), **cluster.environment()):
        assert wait_for(lambda: values(cluster, "moved-out"), "the result") == [{"n": 8999}]
