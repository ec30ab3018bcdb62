"""Loaded and live signals as a viewer's download and in SQL, from files with decimals."""

import base64
import json
from datetime import datetime, timedelta
from urllib.parse import urlencode
from zoneinfo import ZoneInfo

import pyarrow as pa
import pyarrow.parquet as pq

from support.cli import site
from support.console import call
from support.ports import free_port
from support.secret_commands import set_secret

CONFIG = """
zone: Asia/Tokyo
console: 127.0.0.1:PORT
topics:
  readings: {retention: 2d}
stages:
  archive: {from: readings, to: "parquet:archive/?merge=daily&numbers=decimal"}
"""
SECRET = "correct-horse-battery"
FIRST = datetime.now(ZoneInfo("Asia/Tokyo")).replace(hour=12, minute=0, second=0, microsecond=0) - timedelta(days=5)


def readings():
    """The level is invalid for the second quarter of an hour, and the logger misses the last quarter."""
    yield "time,key,level,mode"
    for minute in (*range(45), 60):
        level = "unavailable" if 15 <= minute < 30 else f"{minute}.25"
        yield f"{FIRST + timedelta(minutes=minute):%F %R},tank,{level},{SECRET if minute < 15 else '=auto'}"


def test_the_url_and_the_query_return_the_same_table(tmp_path):
    (history := tmp_path / "history.csv").write_text("\n".join(readings()) + "\n")
    with site() as here:
        here.up(CONFIG.replace("PORT", str(port := free_port())))
        set_secret(here, "password", SECRET)
        here.hw("topic", "load", "readings", str(history), "--yes").good()
        (merged,) = here.root.rglob("archive+*.parquet")
        assert pq.read_schema(merged).field("level").type == pa.decimal128(15, 2)
        token = here.hw("access", "add", "excel", "--role", "viewer", "--token").good().out.strip()
        here.hw("console").good()

        def download(topic="readings", password=token, **parameters):
            signals = json.dumps([{"topic": topic, "key": "tank", "field": field} for field in ("level", "mode")])
            header = "Basic " + base64.b64encode(f"excel:{password}".encode()).decode()
            path = f"/api/v1/export.csv?{urlencode({'signals': signals, **parameters})}"
            return call(f"127.0.0.1:{port}", "GET", path, authorization=header)

        start, until = f"{FIRST:%F %R}", (FIRST + timedelta(minutes=45)).isoformat()
        lines = download(**{"from": start}, until=until, every="15m").text.lstrip("\ufeff").splitlines()
        assert lines[0] == "time (Asia/Tokyo),tank.level,tank.mode,coverage,uncertain" and lines[1].startswith(
            f"{start}:00,7.25,"
        )
        assert lines[2:] == [f"{FIRST:%F} 12:15:00,,'=auto,0,0", f"{FIRST:%F} 12:30:00,37.25,'=auto,1,0"]
        assert "redacted" in lines[1]
        table = "resample('readings', ['tank.level', 'tank.mode'], every := '15m')"
        formatted = "time at time zone 'Asia/Tokyo' as time, coverage::int as coverage, uncertain::int as uncertain"
        sql = f"select * replace ({formatted}) from {table}"
        result = here.hw("query", sql, "--from", FIRST.isoformat(), "--until", until, "--csv")
        assert result.good().out.splitlines() == ["time,tank.level,tank.mode,coverage,uncertain", *lines[1:]]
        selected = here.hw("query", f"from {table} where time = '{FIRST.isoformat()}'", "--csv")
        assert selected.good().out.splitlines()[1].split(",")[1] == "7.25"

        here.hw("topic", "produce", "readings", "--key", "tank", '{"level": 5.5, "mode": "off"}').good()
        assert download(**{"from": "1h"}).text.splitlines()[1].endswith(",5.5,off")
        assert download(**{"from": "2020-01-01"}, until="2020-01-02").status == 200
        misspelt = download(last="day", signals='[{"topic": "readings", "key": "tank", "field": "levl"}]')
        assert misspelt.status == 404 and "levl" in misspelt.text
        refused = download(password="wrong", last="day"), download("logs", last="day"), download("none", last="day")
        assert [answer.status for answer in (*refused, download())] == [401, 403, 404, 400]
