"""PostgreSQL with `nodes:`, on three nodes with a hosted store."""

import os
import shutil
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from headworks.client import Client
from headworks.operations.services.replicated import health, wait
from support.debian_programs import unpacked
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
    on_member,
    primary,
    query,
    start_writer,
    three_servers,
)
from support.waiting import wait_for

pytestmark = pytest.mark.timeout(3 * SLOW_S)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with three_servers(tmp_path) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def _deployed_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with three_servers(tmp_path_factory.mktemp("programs")) as nodes:
        keys = "nodes: [a, b, c], settings: {wal_keep_size: 16MB, min_wal_size: 32MB}"
        apply(nodes["a"], free_ports(12), keys, ", max_slot_wal_keep_size: 32MB")
        yield nodes


@pytest.fixture
def shared_cluster(_deployed_cluster: Cluster) -> Cluster:
    """Three members that are in sync and keep little WAL. Any of them may be the primary."""
    await_sync(_deployed_cluster["a"])
    return _deployed_cluster


@pytest.mark.slow
def test_a_service_converted_to_replication_keeps_its_data_and_passwords(cluster: Cluster) -> None:
    (a, b, c), port = cluster.values(), free_ports(24)
    apply(b, port, "extensions: [citext]")
    log, secrets = start_writer(b), [b.home / f"secrets/db.{name}.password" for name in ("admin", "shop.writer")]
    await_rows(log)
    passwords = [path.read_text() for path in secrets]
    apply(b, port, "extensions: [citext], nodes: [a, b, c]")
    check_rows(a, log)
    assert [path.read_text() for path in secrets] == passwords
    assert "nothing to change" in b.hw("apply", str(b.folder)).good().out
    assert "Sync Standby" in c.hw("service", "exec", "db", "patronictl", "list").good().out

    a.hw("service", "clone", "db", "shop", "copy").good()
    assert query(c, "SELECT count(*) > 0 FROM orders", "app_copy") == ["t"]

    assert primary(a) == "b"
    keys = "nodes: [a, b, c], settings: {timezone: Europe/Berlin}"
    stage = "topics: {ids: {}}\nstages: {save: {from: ids, to: 'service:db?table=ids'}}\n"
    apply(b, port, keys, ", max_connections: 120", stage)
    assert primary(a) != "b"
    assert query(a, "SELECT current_setting('timezone'), current_setting('max_connections')") == ["Europe/Berlin|120"]
    assert query(a, "SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)::int") == ["3"]  # one switchover
    query(a, "CREATE TABLE ids (id int); ALTER TABLE ids OWNER TO app_main", "app_main")
    b.hw("topic", "produce", "ids", '{"id": 7}').good()
    wait_for(lambda: query(a, "TABLE ids", "app_main") == ["7"], "the stage's row")

    a.hw("store", "host", "--rebuild", timeout_s=SLOW_S).good()
    wait(Client(a.home), "db")
    check_rows(a, log)

    first = cluster[primary(a)]
    for node in cluster.values():
        power_off(node)
    survivor, other = (node for node in cluster.values() if node is not first)
    for node in (survivor, other):
        node.hw("up", "-d").good()
    check_rows(survivor, log)

    wait_for(lambda: len(health(Client(survivor.home), "db").synced) == 2)
    standby = next(node for name, node in cluster.items() if node is not first and name != primary(survivor))
    acknowledged = log.read_text().split()
    report = standby.hw("backup", str(standby.root / "backup.tar"), "--json", timeout_s=SLOW_S).good().json
    assert "main/db" in report["snapshots"]
    for node in (survivor, other):
        power_off(node)
    shutil.rmtree(standby.home)
    standby.hw("restore", str(standby.root / "backup.tar"), timeout_s=SLOW_S).good()
    standby.hw("up", "-d")
    wait_for(lambda: "a restored member may lack commits" in standby.hw("logs", "db").out)
    standby.hw("store", "recover", "--yes", timeout_s=SLOW_S).good()
    standby.hw("service", "recover", "db", "--yes", timeout_s=SLOW_S).good()
    assert set(acknowledged) <= set(query(standby, "TABLE orders"))
    query(standby, "INSERT INTO orders DEFAULT VALUES")


@pytest.mark.slow
def test_the_pool_follows_the_primary(cluster: Cluster) -> None:
    node, package = cluster["a"], unpacked("pgbouncer", "libc-ares2")
    for file in (package / "usr/sbin/pgbouncer", *package.glob("usr/lib/*/libcares.so.2")):
        shutil.copy(file, node.root)
    env = (
        f"env: {{PATH: '{node.root}:{Path(sys.executable).parent}:{os.environ['PATH']}', LD_LIBRARY_PATH: {node.root}}}"
    )
    apply(node, free_ports(12), f"nodes: [a, b, c], {env}", ", pgbouncer: true, pool_mode: transaction")
    log = start_writer(node)
    await_rows(log)
    node.hw("secret", "rotate", "db.admin.password", timeout_s=SLOW_S).good()
    wait(Client(node.home), "db")
    leader = primary(node)
    node.hw(
        "service", "exec", "db", "--", "patronictl", "switchover", "--force", "--candidate", query(node, SYNCHRONOUS)[0]
    ).good()
    wait_for(lambda: primary(node) != leader)
    check_rows(node, log)


@pytest.mark.slow
def test_a_primary_without_a_standby_acknowledges_no_commit(cluster: Cluster) -> None:
    apply(cluster["a"], free_ports(12), "nodes: [a, c]")
    leader = primary(cluster["a"])
    node = cluster[leader]
    query(node, "CREATE TABLE kept (id int)", "postgres")

    def count_warnings() -> int:
        return node.hw("logs", "db", "--tail", "10000").good().out.count("No active replication connections")

    warnings = count_warnings()
    power_off(cluster.pop("c" if leader == "a" else "a"))
    wait_for(lambda: count_warnings() > warnings, "Patroni to miss the standby", timeout_s=SLOW_S)
    end_waiting = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    with ThreadPoolExecutor() as pool:
        insert = pool.submit(
            node.hw, "service", "exec", "db", "--", "psql", "-c", "INSERT INTO kept VALUES (1)", "postgres"
        )
        wait_for(
            lambda: not query(node, end_waiting, "postgres") and insert.done(), "the end of psql", timeout_s=SLOW_S
        )
    assert insert.result().code != 0 and "synchronous replication" in insert.result().err


@pytest.mark.slow
def test_the_primary_outlives_the_quorum_of_the_store(cluster: Cluster) -> None:
    node = cluster["a"]
    apply(node, free_ports(12), "nodes: [a, b, c]", ", keep_slots: barman")
    on_member(node, "c", "SELECT pg_create_physical_replication_slot(unnest('{barman,other}'::name[]))")
    cluster["c"].hw("restart", "db", timeout_s=SLOW_S).good()  # Patroni lists the slots when it starts
    await_sync(node)
    slots = "SELECT slot_name FROM pg_replication_slots WHERE slot_name IN ('barman', 'other')"
    wait_for(lambda: on_member(node, "c", slots) == ["barman"], "the removal of the unknown slot")
    started = query(node, "SELECT pg_postmaster_start_time()", "postgres")
    for name in "bc":
        cluster[name].hw("stop", "store-1", "--force", timeout_s=SLOW_S).good()
    time.sleep(45)  # twice the lifetime of the leader lock
    query(node, "CREATE TABLE kept AS SELECT 1", "postgres")
    assert query(node, "SELECT pg_postmaster_start_time()", "postgres") == started


@pytest.mark.slow
def test_a_standby_without_its_wal_is_copied_again(shared_cluster: Cluster) -> None:
    node = shared_cluster["a"]
    standby = next(name for name in "cb" if name != primary(node))
    shared_cluster[standby].hw("stop", "db", timeout_s=SLOW_S).good()
    query(node, "CREATE TABLE kept (id int)", "postgres")
    for number in range(8):
        query(node, f"INSERT INTO kept VALUES ({number}); SELECT pg_switch_wal()", "postgres")
    query(node, "CHECKPOINT", "postgres")
    shared_cluster[standby].hw("start", "db", timeout_s=SLOW_S).good()
    await_sync(node)
    assert "has already been removed" in shared_cluster[standby].hw("logs", "db", "-n", "1000").out
    assert on_member(node, standby, "SELECT count(*) FROM kept") == ["8"]


@pytest.mark.slow
def test_a_hung_postmaster_is_replaced(shared_cluster: Cluster) -> None:
    log = start_writer(shared_cluster["b"])
    await_rows(log)
    node = shared_cluster[primary(shared_cluster["b"])]
    postmaster = psutil.Process(int(query(node, "SELECT split_part(pg_read_file('postmaster.pid'), E'\\n', 1)")[0]))
    postmaster.suspend()
    wait_for(lambda: not postmaster.is_running(), "the end of the postmaster", timeout_s=SLOW_S)
    await_sync(node)
    check_rows(node, log)
