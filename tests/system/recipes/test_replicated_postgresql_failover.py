"""Replicated PostgreSQL is recovered from a standby, grows to three members, and then loses its primary."""

import os
import signal
import time
from collections.abc import Iterator

import pytest

from support.cli import Site
from support.machines import power_off
from support.ports import free_ports
from support.replicated_postgresql import (
    SLOW_S,
    SYNCHRONOUS,
    Cluster,
    apply,
    await_rows,
    await_sync,
    check_rows,
    primary,
    query,
    start_writer,
    three_servers,
)
from support.sizes import size
from support.waiting import wait_for

pytestmark = [pytest.mark.ordered, pytest.mark.timeout(3 * SLOW_S)]
SWITCHOVERS = size("SWITCHOVERS", 1, gate=0)
PAUSE_MS = size("WRITER_PAUSE_MS", 100, gate=500)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with three_servers(tmp_path_factory.mktemp("programs")) as nodes:
        yield nodes


def outrun_standbys(node: Site) -> None:
    """Write WAL that no standby receives, as a bulk load does, and wait until Patroni has recorded the lag."""
    for pid in query(node, "SELECT pid FROM pg_stat_replication"):
        os.kill(int(pid), signal.SIGSTOP)
    query(node, "BEGIN; CREATE TABLE bulk AS SELECT generate_series(1, 200000); ROLLBACK")

    def lags_mb() -> list[object]:
        members = node.hw("service", "exec", "db", "--", "patronictl", "list", "-f", "json").good().json
        return [member.get("Receive Lag", member.get("Lag in MB")) for member in members if member["Role"] != "Leader"]

    wait_for(lambda: all(isinstance(lag, int) and lag > 1 for lag in lags_mb()), "the lag")


def test_a_recovered_standby_gets_new_members(cluster: Cluster) -> None:
    node, port = cluster["c"], free_ports(24)
    apply(node, port, "nodes: [a, c]")
    query(node, "CREATE TABLE kept AS SELECT 1", "postgres")
    node.hw("stop", "db@a", "db@c", "--force", timeout_s=SLOW_S).good()
    node.hw("service", "recover", "db", "c", "--yes", timeout_s=SLOW_S).good()
    query(node, "INSERT INTO kept VALUES (2)", "postgres")
    apply(node, port, "nodes: [a, b, c]")
    query(node, "INSERT INTO kept VALUES (3)", "postgres")
    assert query(cluster["a"], "TABLE kept", "postgres") == ["1", "2", "3"]


def test_acknowledged_rows_survive_the_loss_of_the_primary(cluster: Cluster) -> None:
    await_sync(cluster["b"])
    log = start_writer(cluster["b"], PAUSE_MS)
    await_rows(log)
    assert len(query(cluster["c"], SYNCHRONOUS)) == 1
    for _ in range(SWITCHOVERS):
        drained = primary(cluster["b"])
        assert "moved the leader of db" in cluster["b"].hw("node", "drain", drained, timeout_s=SLOW_S).good().err
        assert primary(cluster["b"]) != drained
        cluster["b"].hw("node", "drain", drained, "--end").good()
        await_sync(cluster["b"])
        check_rows(cluster["b"], log)
    outrun_standbys(cluster["b"])
    power_off(cluster.pop(primary(cluster["b"])))
    lost_at, survivor = time.monotonic(), next(iter(cluster.values()))
    await_rows(log)
    print(f"writes paused for {time.monotonic() - lost_at:.1f} s")
    check_rows(survivor, log)
