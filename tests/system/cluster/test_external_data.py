"""With topics and values on external servers, which data survives the permanent loss of a machine."""

import shutil

import pytest

from support.apache import FIRST_S, why_not
from support.cli import SLEEPER, Site
from support.kafka_cluster import kafka_cluster
from support.machines import machines, power_off
from support.node_topics import WRITER, deploy_counter, given, is_reading, lines, values
from support.redis import PASSWORD, redis_server
from support.waiting import wait_for

pytestmark = pytest.mark.slow

GAUGE = """
services:
  gauge:
    command: [python, -c, "from headworks import unit; unit.value('{0}', {1}); unit.flush(); unit.ready(); import time; time.sleep(86400)"]
    ready: {{notify: 60s}}
"""  # noqa: E501
WRITES = "services: {writer: {command: [python, writer.py, numbers], ready: spawned}}"


@pytest.mark.timeout(2 * FIRST_S)
def test_the_cluster_survives_the_permanent_loss_of_a_node_and_a_kafka_broker() -> None:
    if why_not():
        pytest.skip(why_not())
    with kafka_cluster() as cluster, machines("first", "north", "south") as nodes:
        first, engines = nodes[0], f"engines: {{streams: 'kafka://{cluster.plain}'}}\n"
        for machine in nodes:
            machine.up(engines + SLEEPER)
        file = deploy_counter(first, "[north, south]", "{partitions: 3, replicas: 3}")
        wait_for(lambda: is_reading(first, "trigger.count/counter"), "the trigger")
        (first.folder / "writer.py").write_text(WRITER)
        first.up(engines + WRITES)
        acknowledged = first.folder / "acknowledged"
        wait_for(lambda: len(given(file)) > 50, "the first runs")
        first.hw(
            "hold", "count/counter"
        ).good()  # a run that dies with its node has an unknown end, and is not repeated
        (lost,) = [candidate for candidate in nodes if lines(file)[0].startswith(f"{candidate.home} ")]
        wait_for(lambda: lost.units()["counter"]["pid"] is None, "the end of the last run")
        cluster.kill(2)
        shutil.rmtree(cluster.folder / "2" / "data")
        power_off(lost)
        before = len(lines(acknowledged))
        (left,) = [candidate for candidate in nodes[1:] if candidate is not lost]
        wait_for(lambda: "moved to this node" in left.hw("why", "count/counter").out, "the task to move with its hold")
        left.hw("unhold", "count/counter").good()
        wait_for(lambda: len(lines(acknowledged)) > before + 50, "records afterwards", timeout_s=120)
        (first.folder / "enough").touch()
        wait_for((first.folder / "done").exists, "the last record")
        written = lines(acknowledged)
        assert sorted(values(left, "numbers"), key=int) == written
        wait_for(lambda: len(given(file)) >= len(written), "the runs on the other node")
        assert sorted(given(file), key=int) == written and lines(file)[-1].startswith(f"{left.home} ")


def reading(machine: Site, name: str) -> str:
    return machine.hw("values", "get", name).good().out.strip()


def test_two_nodes_share_values_through_redis_also_when_one_is_lost() -> None:
    with redis_server() as redis, machines("first", "edge") as (first, edge):
        for machine, name, value in ((first, "hall.level", 1.5), (edge, "pump.level", 2.5)):
            (machine.folder / "redis").write_text(PASSWORD)
            (machine.folder / "redis").chmod(0o600)
            engines = f"engines: {{values: '{redis.url.replace(PASSWORD, '${file:redis}')}'}}"
            machine.up(engines + GAUGE.format(name, value))
        wait_for(lambda: (reading(edge, "hall.level"), reading(first, "pump.level")) == ("1.5", "2.5"), "both readings")
        power_off(first)
        assert reading(edge, "hall.level") == "1.5"
