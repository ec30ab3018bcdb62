"""A stage loses no rows when databases lose their last commits, are slow, or hide their writers."""

import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import psycopg
import pytest

from headworks.connectors.postgresql.runtime.database import PostgresqlDatabase
from headworks.errors import Conflict
from headworks.model.stage.positions import Position
from headworks.stage.databases.tables import TableTarget
from headworks.streams.log.record_batch import Record
from support.listed_source import ListedSource, deliver
from support.postgresql import Server, postgresql
from support.routes import source_at, target_at
from support.waiting import wait_for


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with postgresql() as started:
        yield started


def write(target: TableTarget, number: int) -> None:
    target.write([Record(b"k", b'{"n": %d}' % number)], {0: Position(number + 1)})


def test_a_commit_that_the_database_has_lost_is_not_skipped(server: Server) -> None:
    """Behind PgBouncer the connection of a stage outlives a crash or a failover."""
    with closing(target_at(server.url("lost") + "?table=t", "g")) as target:
        target.open("", [0])
        write(target, 0)
        write(target, 1)
        server.ask("delete from t where n = 1; update headworks_positions set position = 1", "lost")
        with pytest.raises(Conflict):
            write(target, 2)
        assert target.open("", [0]) == {0: Position(1)}


def test_batches_shrink_after_a_slow_write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.stage.delivery.SLOW_S", 0.0)
    target, sizes = target_at(f"sqlite:{tmp_path}/a.db?table=t"), list[int]()
    monkeypatch.setattr(target, "write", lambda records, _: sizes.append(len(records)))
    deliver(ListedSource([{}] * 32, at_once=16), target)
    assert sizes == [0, 16, 4, *[1] * 12]


def test_a_connection_that_awaits_a_response_is_probed(server: Server) -> None:
    with closing(PostgresqlDatabase(server.url("postgres"))) as database:
        database.connect()
        with socket.fromfd(database._open.fileno(), socket.AF_INET, socket.SOCK_STREAM) as end:
            assert end.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) < 30


def late_row_is_found(primary: Server, read_from: Server, database: str, table: str) -> bool:
    """Row 1 is committed after 300 others, each of which follows a gap."""
    url, at, delivered = primary.url(database), {0: Position(0)}, list[int]()
    primary.ask("create table t (id bigserial, n int); alter sequence t_id_seq increment 2", database)
    primary.ask("create view v as select * from t", database)
    source = source_at(f"{read_from.url(database)}?table={table}&by=id")

    def read(count: int) -> None:
        wait_for(lambda: read_from.ask("select count(*) from t", database) == str(count), "the rows")
        source.open()
        for _ in range(10):
            for batch in source.read(at, 0.0):
                delivered.extend(record.offset for record in batch.records)
                at[0] = batch.following

    with closing(source), psycopg.connect(url) as slow:
        slow.execute("select nextval('t_id_seq')" if database == "nextval" else "insert into t (n) values (0)")
        primary.ask("insert into t (n) select generate_series(1, 300)", database)
        read(300)
        if database == "nextval":
            slow.execute("insert into t values (1, 0)")
        slow.commit()
        read(301)
    return sorted(delivered) == list(range(1, 602, 2))


@pytest.mark.parametrize(("database", "table"), [("plain", "t"), ("viewed", "v"), ("nextval", "t")])
def test_a_late_row_is_found_without_a_lock_on_the_source(server: Server, database: str, table: str) -> None:
    assert late_row_is_found(server, server, database, table)


def test_a_late_row_is_found_on_a_standby(server: Server) -> None:
    server.url("copied")
    with postgresql(primary=server) as standby:
        assert late_row_is_found(server, standby, "copied", "t")
