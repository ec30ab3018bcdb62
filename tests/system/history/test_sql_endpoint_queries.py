"""The SQL endpoint's types, sessions, limits and faults, and the SQL that Grafana and Superset generate."""

import socket
import threading
from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

import psutil
import psycopg
import pytest
from psycopg import errors

from headworks.historian.endpoint import pool
from support.certificates import self_signed
from support.cli import site
from support.ports import free_port
from support.secret_commands import set_secret
from support.sql_endpoint import Endpoint, add_token, endpoint, is_listening
from support.waiting import wait_for

Connection = psycopg.Connection[Any]
ENDLESS = "select count(*) from range(1000000000000000)"
VALUES = [
    *(True, 7, -(2**40), 0.1, float("-inf"), Decimal("-0.00045"), Decimal("12345678.9"), "it's $1; -- \\ ü", None),
    *(date(1999, 12, 31), time(23, 1, 2, 500), datetime(2026, 3, 2, 1, 2, 3, 4), datetime(1980, 7, 1, tzinfo=UTC)),
    *(timedelta(days=-3, microseconds=5), UUID(int=5)),
]
# In the manner of Grafana's query builder, which uses a scalar function as a table.
IN_SEARCH_PATH = """quote_ident(table_schema) in (
    select case when trim(s[i]) = '"$user"' then user else trim(s[i]) end
    from generate_series(array_lower(string_to_array(current_setting('search_path'), ','), 1),
        array_upper(string_to_array(current_setting('search_path'), ','), 1)) as i,
      string_to_array(current_setting('search_path'), ',') s)"""


@pytest.fixture(scope="module")
def served() -> Iterator[Endpoint]:
    with endpoint() as running:
        yield running


@pytest.fixture
def connection(served: Endpoint) -> Iterator[Connection]:
    with served.connect() as opened:
        yield opened


def column(connection: Connection, sql: str, *parameters: object) -> list[Any]:
    return [row[0] for row in connection.execute(sql.encode(), parameters or None)]


@pytest.mark.parametrize("binary", [False, True])
@pytest.mark.parametrize("placeholder", ["%t", "%b"])
def test_values_survive_in_each_format(connection: Connection, placeholder: str, binary: bool) -> None:
    sql = f"select {', '.join([placeholder] * len(VALUES))}, [1, 2], 'b' = any({placeholder}), 3 = any({placeholder})"
    row = connection.execute(sql.encode(), [*VALUES, ['a"', "b"], [1, 2]], binary=binary).fetchone()
    assert row == (*VALUES, [1, 2], True, False)


def test_the_session_has_a_zone_and_a_search_path(served: Endpoint, connection: Connection) -> None:
    first = "select min(time)::text from history.readings"
    assert column(connection, first) == ["2026-03-02 10:00:00+01"]
    connection.execute("set time zone 'Asia/Tokyo'; set search_path = history")
    assert column(connection, first) == ["2026-03-02 18:00:00+09"] and str(connection.info.timezone) == "Asia/Tokyo"
    assert column(connection, "with readings as (from readings) select count(*) from readings") == [240]
    assert column(connection, "select count(public.readings.time) from public.readings") == [0]
    with served.connect(options="-c TimeZone=UTC") as other:
        assert column(other, "show time zone") == ["UTC"]


def test_grafanas_queries(connection: Connection) -> None:
    assert column(connection, "select current_setting('server_version_num')::int/100 as version") == [1500]
    assert not column(connection, "select extversion from pg_extension where extname = 'timescaledb'")
    visible = column(connection, f"select table_name from information_schema.tables where {IN_SEARCH_PATH}")
    assert sorted(visible) == ["mixed", "readings"]
    name = "parse_ident('history.readings')"
    where = f"array_length({name}, 1) = 2 and table_schema = ({name})[1] and table_name = ({name})[2]"
    assert "double precision" in column(connection, f"select data_type from information_schema.columns where {where}")
    rows = connection.execute(
        """select floor(extract(epoch from time)/3600)*3600 AS "time", key as metric, avg(level) from history.readings
        where time BETWEEN '2026-03-02T09:00:00Z' AND '2026-03-02T10:29:59.5Z' and key in ('tank-1')
        group by 1, 2 order by 1"""
    ).fetchall()
    assert rows == [(1772442000, "tank-1", 29.75), (1772445600, "tank-1", 74.75)]


@pytest.mark.parametrize(
    ("grain", "count"),
    [
        ("DATE_TRUNC('minute', time) + INTERVAL '5 seconds' * FLOOR(EXTRACT(SECOND FROM time) / 5)", 60),
        ("DATE_TRUNC('hour', time) + INTERVAL '15 minutes' * FLOOR(EXTRACT(MINUTE FROM time) / 15)", 4),
        ("DATE_TRUNC('quarter', time)", 1),
        ("date_bin('30 minutes', time, '2001-01-01')", 2),
    ],
)
def test_supersets_time_filter_and_grains(connection: Connection, grain: str, count: int) -> None:
    bounds = "time >= TO_DATE('2026-03-02', 'YYYY-MM-DD')"
    bounds += " AND time < TO_TIMESTAMP('2026-03-02 11:00:00.000000', 'YYYY-MM-DD HH24:MI:SS.US')"
    assert len(column(connection, f"SELECT {grain} FROM history.readings WHERE {bounds} GROUP BY {grain}")) == count


def test_reports_and_resampled_signals_take_parameters(connection: Connection) -> None:
    start = datetime(2026, 3, 2, 9, tzinfo=UTC)
    table = "resample('readings', [%s], every := '1h', method := 'max')"
    sql = f'select "tank-1.level" from {table} where time >= %s and time < %s'
    assert column(connection, sql, "tank-1.level", start, start + timedelta(hours=1)) == [59.25]
    assert column(connection, sql.replace("[%s]", "%s"), ["tank-1.level"], start, start + timedelta(hours=1)) == [59.25]
    assert 119.25 in column(connection, "select highest from reports.levels where time::date = %s", start.date())


def test_no_function_reveals_a_secret_in_a_reading(served: Endpoint, connection: Connection) -> None:
    served.site.hw("topic", "produce", "mixed", "--key", "a-new.secret", '{"note": "it is a-new.secret"}').good()
    revealing = "select upper(note) || reverse(key) from mixed where note is not null"
    assert column(connection, revealing) == ["IT IS A-NEW.SECRETterces.wen-a"]
    set_secret(served.site, "new", "a-new.secret")
    assert column(connection, revealing) == ["IT IS ‹REDACTED››detcader‹"]
    assert column(connection, "select count(*) from mixed where note like '%new%'") == [0]


def test_warnings_and_errors_are_redacted(served: Endpoint, connection: Connection) -> None:
    served.site.hw("topic", "produce", "mixed", '{"opensesame": 1}', '{"opensesame": "unavailable"}').good()
    notices = list[str]()
    connection.add_notice_handler(lambda notice: notices.append(str(notice.message_primary)))
    assert "‹redacted›" in [item.name for item in connection.execute("from mixed").description or ()]
    assert notices and notices[0].startswith("column `‹redacted›` of mixed has placeholders")
    with pytest.raises(psycopg.Error, match="‹redacted›") as raised:
        connection.execute("select opensesam from mixed")
    assert "opensesame" not in str(raised.value)


@pytest.mark.parametrize(
    "sql",
    [
        "from events",
        "from public.events",
        "from history.logs",
        "from resample('events', ['a.b'], since := '1h')",
        "from query_table('events')",
        "from read_text('FILE')",
        "from 'FILE'",
        'from client."FILE"',
        "from duckdb_settings()",
        "copy (select 1) to 'FILE'",
        "create table t as select 1",
        "insert into readings values (1)",
        "set enable_external_access = true",
        "attach 'FILE'",
    ],
)
def test_no_query_reads_a_file_or_an_internal_topic_or_writes(
    served: Endpoint, connection: Connection, sql: str
) -> None:
    (path := served.site.root / "private.csv").write_text("a\nhidden\n")
    with pytest.raises(psycopg.Error) as raised:
        connection.execute(sql.replace("FILE", str(path)).encode())
    assert "hidden" not in str(raised.value) and path.read_text() == "a\nhidden\n"
    assert column(connection, "select 1") == [1]


def test_cancellation_and_timeouts_kill_the_worker(served: Endpoint, connection: Connection) -> None:
    assert column(connection, "select 1") == [1]
    process = psutil.Process(served.site.pid("sql"))
    workers, has_ended = process.children(), threading.Event()
    assert all(worker.nice() > process.nice() for worker in workers)
    assert not any("duckdb" in part.path for part in process.memory_maps())

    def cancel() -> None:
        while not has_ended.wait(0.2):
            connection.cancel_safe()

    (thread := threading.Thread(target=cancel)).start()
    try:
        with pytest.raises(errors.QueryCanceled, match="cancelled"):
            connection.execute(ENDLESS)
    finally:
        has_ended.set()
        thread.join()
    wait_for(lambda: not all(worker.is_running() for worker in workers))
    connection.execute("set statement_timeout = '1s'")
    with pytest.raises(errors.QueryCanceled, match="within 1 second"):
        connection.execute(ENDLESS)
    assert wait_for(lambda: column(connection, "select 1")) == [1], "the start of a worker must not count"


def test_the_query_of_a_client_that_has_left_is_ended(served: Endpoint) -> None:
    process, leaving = psutil.Process(served.site.pid("sql")), served.connect()
    assert column(leaving, "select 1") == [1]
    workers = process.children()
    leaving.pgconn.send_query(ENDLESS.encode())
    leaving.close()
    wait_for(lambda: not all(worker.is_running() for worker in workers), timeout_s=pool.DEADLINE_S / 2)


def test_stalled_clients_hold_no_worker_and_no_archive(served: Endpoint, connection: Connection) -> None:
    stalled = [served.connect() for _ in range(3)]
    for client in stalled:
        client.pgconn.send_query(b"select repeat(key, 20000) from history.readings")
        wait_for(lambda client=client: client.pgconn.consume_input() or not client.pgconn.flush())
    assert column(connection, "select count(*) from history.readings") == [240]
    served.site.hw(
        "topic", "correct", "readings", "--from", "2026-03-02", "--set", "starts = starts + 1", "--yes"
    ).good()
    for client in stalled:
        client.close()
    with pytest.raises(errors.ProgramLimitExceeded, match="128 MiB"):
        connection.execute("select repeat('x', 50000) from range(3000)")


def test_tls_is_required_and_faults_are_conditions() -> None:
    with site() as here, socket.create_server(("127.0.0.1", port := free_port())) as other:
        here.write(f"sql: {{listen: '0.0.0.0:{port}'}}")
        assert "in plain text" in here.hw("validate", str(here.folder)).err
        (certificate := here.folder / "site.pem").write_text(self_signed("localhost", -1, 90))
        here.up(f"sql: {{listen: '127.0.0.1:{port}', tls: {{certificate: site.pem, key: site.pem}}}}")
        wait_for(lambda: f"the SQL endpoint cannot start: cannot listen on 127.0.0.1:{port}" in here.hw("status").out)
        other.close()
        url = f"postgresql://x:{add_token(here, 'ann')}@localhost:{port}/x?hostaddr=127.0.0.1&sslmode="
        verified = f"{url}verify-full&sslrootcert={certificate}"
        wait_for(lambda: is_listening(verified))
        assert here.hw("status").code == 0
        with pytest.raises(psycopg.OperationalError, match="without TLS"):
            psycopg.connect(f"{url}disable")

        certificate.write_text("damaged")
        assert "clients cannot connect to the SQL endpoint" in here.hw("status").out
        certificate.write_text(self_signed("localhost", -80, 2))
        assert is_listening(verified) and "the certificate of the SQL endpoint expires" in here.hw("status").out
        here.up("")
        wait_for(lambda: not is_listening(verified))
