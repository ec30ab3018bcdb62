"""Runs PostgreSQL on three nodes with a hosted store, and checks the rows of an app that writes to it."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks.client import Client
from headworks.config.recipes.definitions import read_definitions
from headworks.operations.services.replicated import health
from support import postgresql
from support.cli import Site
from support.etcd import program
from support.machines import machines, power_off
from support.nginx import wrapper_in
from support.ports import free_ports
from support.recipes import QUICK, deploy
from support.waiting import wait_for

SLOW_S = 400
SYNCHRONOUS = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'"
Cluster = dict[str, Site]
WRITERS, ROWS_PER_CONNECTION = 2, 5  # connecting costs far more CPU time than an insert
# Appends the number of each acknowledged row to a file.
WRITER = """\
{psql} -Xqw "$DATABASE_URL" -c "CREATE TABLE IF NOT EXISTS orders (id serial)" || exit
while true; do
    for _ in {rows}; do
        sleep {pause_s}
        echo "INSERT INTO orders DEFAULT VALUES RETURNING id;"
    done | {psql} -XAqtw -v ON_ERROR_STOP=1 "$DATABASE_URL" >>{log}
done
"""


@contextmanager
def three_servers(directory: Path) -> Iterator[Cluster]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{wrapper_in(directory)}:{Path(program('etcd')).parent}")
        with machines(*"abc") as nodes:
            try:
                for node in nodes:
                    node.root.chmod(0o711)
                nodes[0].hw("store", "host", *"abc", "--port", str(free_ports(18)), timeout_s=SLOW_S).good()
                yield dict(zip("abc", nodes, strict=True))
            finally:
                for node in nodes:
                    power_off(node)


def apply(node: Site, port: int, keys: str, variables: str = "", units: str = "") -> None:
    variables = f"port: {port}, shared_buffers: 16MB{variables}"
    if "nodes" in keys:
        variables += f", api_port: {port}, pool_port: {port}, leader_ttl: 20"  # test machines stall
    node.write(f"services:\n  db: {{use: postgresql, {keys}, vars: {{{variables}}}}}\n{units}")
    result = node.hw("apply", str(node.folder), timeout_s=SLOW_S)
    assert result.code == 0, result.err + node.hw("logs", "db", "--node", "every").out


def query(node: Site, sql: str, database: str = "app_shop") -> list[str]:
    return node.hw("service", "exec", "db", "--", "psql", "-XAtc", sql, database).good().out.split()


def primary(node: Site) -> str:
    (port,) = query(node, "SHOW port", "postgres")
    return next(item.node for item in read_definitions(node.home)["db"].members if item.ports["port"] == int(port))


def on_member(node: Site, name: str, sql: str) -> list[str]:
    """Query one member through its own port."""
    port = next(item.ports["port"] for item in read_definitions(node.home)["db"].members if item.node == name)
    return query(node, sql, f"dbname=postgres port={port} target_session_attrs=any")


def await_sync(node: Site) -> None:
    wait_for(lambda: len(health(Client(node.home), "db").synced) == 3, "all members", timeout_s=SLOW_S)


def start_writer(node: Site, pause_ms: int = 100) -> Path:
    script, log = node.root / "writer.sh", node.root / "acknowledged"
    psql = postgresql.program("psql")  # Debian's wrapper on the PATH would start Perl each time
    rows = " ".join(map(str, range(ROWS_PER_CONNECTION)))
    script.write_text(WRITER.format(psql=psql, rows=rows, pause_s=pause_ms / 1000, log=log))
    log.touch()
    unit = f"command: [sh, {script}], ready: spawned, bind: [db], node: any, instances: {WRITERS}, {QUICK}"
    deploy(node, "shop", f"services: {{writer: {{{unit}}}}}").good()
    return log


def await_rows(log: Path) -> None:
    """Wait for more rows than the open connections can write, which proves that new connections work too."""
    count = len(log.read_text().split()) + WRITERS * ROWS_PER_CONNECTION
    wait_for(lambda: len(log.read_text().split()) > count, "further writes", timeout_s=SLOW_S)


def check_rows(node: Site, log: Path) -> None:
    await_rows(log)
    acknowledged = log.read_text().split()
    assert len(set(acknowledged)) == len(acknowledged)
    assert set(acknowledged) <= set(query(node, "TABLE orders"))
