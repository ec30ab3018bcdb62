"""The programs that a running 0.5.0 starts by name still run after an update in place."""

import json
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

from headworks.host import queries, smoke_tests


def run(module: str, *arguments: str, stdin: str) -> str:
    command = [sys.executable, "-m", module, *arguments]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, check=True).stdout


def test_the_sql_smoke_test_runs(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        database.executescript("create table orders as select 7 as id")
    request = {"address": f"sqlite:{tmp_path}/shop.db", "query": "select id from orders", "user": "", "timeout_s": 60}
    assert run("headworks.host.queries.database", stdin=json.dumps(request)).strip() == "7"


def test_the_jmx_client_is_on_its_former_class_path() -> None:
    former, current = (Path(package.__file__).with_name("JmxQuery.class") for package in (queries, smoke_tests))
    assert former.read_bytes() == current.read_bytes()


def test_the_chart_process_responds_to_a_request(tmp_path: Path) -> None:
    former, current = (
        run(module, str(tmp_path), "UTC", stdin="chart {}\n")
        for module in ("headworks.operations.charts", "headworks.historian.charts")
    )
    assert former == current and "cannot reach the platform" in former
