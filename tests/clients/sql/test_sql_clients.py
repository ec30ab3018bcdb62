"""Unmodified PostgreSQL clients list the tables of the SQL endpoint, and return the rows of `hw query`."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from datetime import date, datetime
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg.rows import dict_row

from support.foreign_clients import (
    BUILD_S,
    FETCH_S,
    QUICK_JAVA,
    RUN_S,
    fetch_go_program,
    fetch_node_postgres,
    fetch_pgjdbc,
    fetch_python_package,
)
from support.sql_endpoint import COLUMNS, Endpoint, endpoint

pytestmark = pytest.mark.timeout(FETCH_S + BUILD_S + RUN_S)
PROGRAMS = Path(__file__).parent / "programs"
STATEMENTS = Path(__file__).parent / "statements"
OID_PARAMETER = re.compile(r"(?<!:):(schema|table)")
TYPES = ["timestamptz", "text", "float8", "int8", "bool", "text"]  # of `COLUMNS`
JDBC = Path("/usr/share/java/postgresql.jar")
PGX = "github.com/jackc/pgx/v5@v5.7.6"
SQL = f"select {COLUMNS} from history.readings where time >= $1 and key = $2 order by time"
SINCE, KEY = "2026-03-02T11:30:00+01:00", "tank-2"
CONSTANT_SQL = SQL.replace("$1", f"'{SINCE}'").replace("$2", f"'{KEY}'")
TABLES = {"history.readings", "public.readings", "reports.levels", "platform.signals", "platform.alarms"}


@pytest.fixture(scope="module")
def served() -> Iterator[Endpoint]:
    with endpoint() as running:
        yield running


@pytest.fixture(scope="module")
def expected(served: Endpoint) -> list[str]:
    rows = served.site.hw("query", CONSTANT_SQL, "--json").good().json["rows"]
    assert len(rows) == 30
    return [
        f"{datetime.fromisoformat(row['time']).timestamp():.0f}|{row['key']}|{row['level']}|{row['starts']}"
        f"|{str(row['running']).lower()}|{row['mode'] or ''}"
        for row in rows
    ]


def output(*command: object, **environment: str) -> list[str]:
    done = subprocess.run(
        [*map(str, command)], env=os.environ | environment, capture_output=True, encoding="utf-8", check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.splitlines()


def check(lines: list[str], expected: list[str]) -> None:
    assert TABLES.issubset(lines) and not {"public.logs", "public.events"}.intersection(lines)
    assert [line for line in lines if "|" in line] == expected


def test_psql(served: Endpoint, expected: list[str]) -> None:
    if not shutil.which("psql"):
        pytest.skip("psql is not installed")

    def psql(command: str) -> list[str]:
        return output("psql", served.url, "-XAt", "-c", command, PGCLIENTENCODING="UTF8")

    tables = [".".join(line.split("|")[:2]) for line in psql(r"\dt *.*")]
    rows = psql(f"select epoch(time)::bigint, key, level, starts, running::text, mode from ({CONSTANT_SQL})")
    check(tables + rows, expected)
    assert "level|double precision|||" in psql(r"\d history.readings")
    assert "public|readings|table|headworks" in psql(r"\d")
    assert "history|headworks" in psql(r"\dn") and psql(r"\l")


@pytest.mark.parametrize(
    ("client", "requirements"),
    [
        ("sqlalchemy", ["sqlalchemy==2.1.11", "pandas==3.1.2"]),
        ("odbc", ["pyodbc==5.5.0"]),
        ("adbc", ["adbc-driver-postgresql==1.13.0"]),
    ],
)
def test_python_clients(served: Endpoint, expected: list[str], client: str, requirements: list[str]) -> None:
    folders = [*map(fetch_python_package, requirements)]
    if None in folders or (client == "odbc" and not any(Path("/usr/lib").glob("*/odbc/psqlodbcw.so"))):
        pytest.skip("the client cannot be fetched here")
    command = (sys.executable, PROGRAMS / "rows.py", client, served.url, SQL, SINCE, KEY)
    check(output(*command, PYTHONPATH=os.pathsep.join(map(str, folders)), PYTHONUTF8="1"), expected)


@pytest.mark.parametrize("version", ["debian", pytest.param("latest", marks=pytest.mark.slow)])
def test_jdbc(served: Endpoint, expected: list[str], version: str) -> None:
    """DBeaver and Metabase use this driver."""
    driver = JDBC if version == "debian" else fetch_pgjdbc()
    if not (driver and driver.exists() and shutil.which("javac")):
        pytest.skip("the JDBC driver is not installed")
    java = (
        "java",
        *QUICK_JAVA,
        "-Dfile.encoding=UTF-8",
        "-Dstdout.encoding=UTF-8",
        "-cp",
        driver,
        PROGRAMS / "Rows.java",
    )
    sql = SQL.replace("$1", "?").replace("$2", "?")
    lines = output(*java, f"jdbc:postgresql://127.0.0.1:{served.port}/headworks", served.token, sql, SINCE, KEY)
    check(lines, expected)
    assert {"time timestamptz", "level float8", "result timestamptz false"}.issubset(lines)


@pytest.mark.slow
def test_node_postgres(served: Endpoint, expected: list[str]) -> None:
    if (folder := fetch_node_postgres()) is None:
        pytest.skip("node-postgres cannot be fetched here")
    command = ("node", PROGRAMS / "rows.js", served.url, SQL, SINCE, KEY)
    check(output(*command, NODE_PATH=str(folder / "node_modules")), expected)


def replayed(served: Endpoint, client: str) -> dict[str, list[dict[str, Any]]]:
    """The rows of each statement in the client's file, by the comment above it."""
    script = (STATEMENTS / f"{client}.sql").read_text()
    results = {}
    with served.connect(row_factory=dict_row, cursor_factory=psycopg.RawCursor) as connection:
        lookup = "select oid as table, relnamespace as schema from pg_class where oid = 'history.readings'::regclass"
        (oids,) = connection.execute(lookup).fetchall()
        for name, sql in re.findall(r"(?m)^-- ([a-z ]+)\n([^;]+);", script):
            parameters = [oids[kind] for kind in OID_PARAMETER.findall(sql)]
            results[name] = connection.execute(OID_PARAMETER.sub("$1", sql), parameters).fetchall()
    assert len(results) == script.count(";\n")
    return results


@pytest.mark.slow
def test_the_statements_of_dbeaver(served: Endpoint) -> None:
    results = replayed(served, "dbeaver")
    assert [row["datname"] for row in results["databases"]] == ["headworks"]
    assert {"history", "platform", "public", "reports"} <= {row["nspname"] for row in results["schemas"]}
    assert "readings" in [row["relname"] for row in results["tables"]]
    types = {row["oid"]: row for row in results["types"]}
    columns = {row["attname"]: types[row["atttypid"]] for row in results["columns"]}
    assert [*columns] == [*results["rows"][0]]
    assert [columns[name]["typname"] for name in COLUMNS.split(", ")] == TYPES
    assert "".join(columns[name]["typcategory"] for name in COLUMNS.split(", ")) == "DSNNBS"


@pytest.mark.slow
def test_the_statements_of_metabase(served: Endpoint) -> None:
    results = replayed(served, "metabase")
    assert TABLES.issubset(f"{row['schema']}.{row['name']}" for row in results["tables"])
    assert {(row["select"], row["update"], row["delete"]) for row in results["privileges"]} == {(True, False, False)}
    types = {row["name"]: row["database-type"] for row in results["columns"] if row["table-name"] == "readings"}
    assert [types[name] for name in COLUMNS.split(", ")] == TYPES
    assert results["question"] == [{"time": date(2026, 3, 2), "count": 240, "mean": 59.5}]


@pytest.mark.slow
@pytest.mark.parametrize("client", ["npgsql-4", "npgsql-10"])
def test_the_statements_of_npgsql(served: Endpoint, client: str) -> None:
    """Npgsql can only send the types that it finds, and needs an element before its array."""
    results = replayed(served, client)
    assert results["databases"] and "level" in [row["column_name"] for row in results["columns"]]
    rows = results["types"]
    names = [row["typname"] for row in rows]
    assert set(TYPES) < set(names) and names.index("text") < names.index("_text")
    array = rows[names.index("_text")]
    assert [array.get("type", array.get("typtype")), array.get("elemoid", array.get("elemtypoid"))] == ["a", 25]


def test_pgx(served: Endpoint, expected: list[str]) -> None:
    if (program := fetch_go_program(PGX, PROGRAMS / "rows.go")) is None:
        pytest.skip("pgx cannot be fetched here")
    check(output(program, served.url, SQL, SINCE, KEY), expected)
