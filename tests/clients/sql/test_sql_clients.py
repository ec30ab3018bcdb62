"""Unmodified PostgreSQL clients list the tables of the SQL endpoint, and return the rows of `hw query`."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from support.foreign_clients import BUILD_S, FETCH_S, QUICK_JAVA, RUN_S, fetch_go_program, fetch_python_package
from support.sql_endpoint import COLUMNS, Endpoint, endpoint

pytestmark = pytest.mark.timeout(FETCH_S + BUILD_S + RUN_S)
PROGRAMS = Path(__file__).parent / "programs"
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


def test_jdbc(served: Endpoint, expected: list[str]) -> None:
    if not (JDBC.exists() and shutil.which("javac")):
        pytest.skip("the JDBC driver is not installed")
    java = (
        "java",
        *QUICK_JAVA,
        "-Dfile.encoding=UTF-8",
        "-Dstdout.encoding=UTF-8",
        "-cp",
        JDBC,
        PROGRAMS / "Rows.java",
    )
    sql = SQL.replace("$1", "?").replace("$2", "?")
    lines = output(*java, f"jdbc:postgresql://127.0.0.1:{served.port}/headworks", served.token, sql, SINCE, KEY)
    check(lines, expected)
    assert {"time timestamptz", "level float8"}.issubset(lines)


def test_pgx(served: Endpoint, expected: list[str]) -> None:
    if (program := fetch_go_program(PGX, PROGRAMS / "rows.go")) is None:
        pytest.skip("pgx cannot be fetched here")
    check(output(program, served.url, SQL, SINCE, KEY), expected)
