"""A stage keeps its state and reads lookups through librdkafka, in the embedded broker and in Apache Kafka."""

from __future__ import annotations

import signal

from headworks.model.stages import StageSpec
from headworks.streams.client.connect import connect
from headworks.streams.client.topics import create
from headworks.streams.kafka.connection import ClusterConnection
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
