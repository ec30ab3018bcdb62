"""Change capture from replicated PostgreSQL continues on a new primary."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from support import conda
from support.machines import power_off
from support.ports import free_ports
from support.replicated_postgresql import (
    SLOW_S,
    SYNCHRONOUS,
    Cluster,
    apply,
    await_sync,
    on_member,
    primary,
    query,
    three_servers,
)
from support.waiting import wait_for

pytestmark = pytest.mark.timeout(3 * SLOW_S)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with three_servers(tmp_path) as nodes:
        yield nodes


@pytest.mark.slow
def test_change_capture_survives_a_switchover(cluster: Cluster) -> None:
    node, port = cluster["a"], free_ports(12)
    stage = "stages: {copy: {from: 'service:db?table=t&capture=changes', to: 'service:db?table=r&upsert=id'}}\n"
    apply(node, port, "nodes: [a, b, c]", units=stage)

    def change(sql: str, *ids: str) -> None:
        wait_for(lambda: query(node, f"SET ROLE app_main; {sql}", "app_main"), "a primary", timeout_s=120)
        wait_for(
            lambda: query(node, "SELECT id FROM r ORDER BY 1", "app_main") == list(ids), "the replica", timeout_s=120
        )

    change("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)", "1", "2", "3")
    node.hw("stop", "copy").good()
    time.sleep(6)  # Patroni drops unknown slots every two seconds
    node.hw("start", "copy").good()
    change("DELETE FROM t WHERE id = 1", "2", "3")
    assert "copied again" not in node.hw("logs", "copy").out
    (standby,) = query(node, SYNCHRONOUS, "postgres")
    node.hw("service", "exec", "db", "--", "patronictl", "switchover", "--force", "--candidate", standby).good()
    change("DELETE FROM t WHERE id = 2", "3")
    assert "failed over" in node.hw("logs", "copy").out


@pytest.mark.slow
def test_change_capture_continues_with_failover_slots(cluster: Cluster) -> None:
    conda.channel("postgresql=17")
    node = cluster["a"]
    stage = "stages: {copy: {from: 'service:db?table=t&capture=changes', to: 'service:db?table=r&upsert=id'}}\n"
    apply(node, free_ports(12), "version: 17, nodes: [a, b, c]", units=stage)
    query(node, "SET ROLE app_main; CREATE TABLE t (id serial PRIMARY KEY)", "app_main")

    def insert_and_compare() -> None:
        wait_for(lambda: query(node, "INSERT INTO t SELECT FROM generate_series(1, 9)", "app_main"), timeout_s=SLOW_S)
        is_equal = "SELECT count(*) = 0 FROM t FULL JOIN r USING (id) WHERE t IS NULL OR r IS NULL"
        wait_for(lambda: query(node, is_equal, "app_main") == ["t"], "the replica", timeout_s=SLOW_S)

    def await_slot_copies() -> None:
        copies = "SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary"
        standbys = cluster.keys() - {primary(node)}
        wait_for(
            lambda: all(on_member(node, name, copies) == ["1"] for name in standbys), "the slots", timeout_s=SLOW_S
        )

    insert_and_compare()
    await_slot_copies()
    node.hw("node", "drain", "a", timeout_s=SLOW_S).good()
    node.hw("node", "drain", "a", "--end").good()
    insert_and_compare()
    await_slot_copies()  # also on the former primary
    await_sync(node)
    power_off(cluster.pop(primary(node)))
    insert_and_compare()
    assert "copied again" not in node.hw("logs", "copy").out
