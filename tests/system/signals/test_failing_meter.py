"""The bad and null readings of a meter stay invalid through a window and a program, on a real platform."""

import json
import sys
import time
from contextlib import closing
from datetime import UTC, datetime
from http.client import HTTPConnection
from urllib.request import urlopen

from support.cli import site
from support.ports import free_port
from support.secret_commands import set_secret
from support.waiting import TIMEOUT_S, wait_for

PLATFORM = """
stages:
  meter:
    from: "webhook:/meter?token=${secret:hook}"
    listen: {http: "tcp://127.0.0.1:PORT"}
    fields: {key: id, time: at, quality: good=192}
    to: readings
  minutes: {from: readings, window: 1m, sql: "select key, avg(kw) as kw from records group by key", to: minutes}
  watts: {from: readings, command: [PYTHON, watts.py], to: watts}
"""
PROGRAM = """
import json, sys
for record in map(json.loads, sys.stdin):
    kw = record["value"]["kw"]
    print(json.dumps({"key": record["key"], "time": record["time"], "value": {"w": kw and kw * 1000}}))
"""


def test_derived_topics_skip_or_mark_the_invalid_readings() -> None:
    port, start_s = free_port(), int(time.time()) // 60 * 60 - 600
    readings = [(0, 7, 192), (15, 6553.5, 0), (30, None, 192), (45, 7, 192), (60, 7, 192), (180, 7, 192)]
    messages = [{"id": "m", "at": start_s + at, "kw": kw, "celsius": 20, "quality": code} for at, kw, code in readings]
    with site() as here:
        (here.folder / "watts.py").write_text(PROGRAM)
        set_secret(here, "hook", "s3cret-token").good()
        here.up(PLATFORM.replace("PORT", str(port)).replace("PYTHON", sys.executable))
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", "/meter", json.dumps(messages), {"Authorization": "Bearer s3cret-token"})
            assert connection.getresponse().status == 200

        def rows(sql: str) -> list[str]:
            return here.hw("query", sql, "--from", "1h", "--csv").out.splitlines()[1:]

        wait_for(lambda: len(rows("from minutes")) >= 2 and len(rows("from watts")) == 6, "the results")
        marked = "select kw, coalesce(headers like '%uncertain%', false) from minutes order by time limit 2"
        assert rows(marked) == ["7.0,true", "7.0,false"]
        minute = f"resample('watts', 'm.w', every := '1m', since := '{start_s}', until := '{start_s + 60}')"
        assert rows(f'select "m.w", coverage from {minute}') == ["7000.0,0.5"]


SAMPLED = """
stages:
  meter:
    from: webhook:/meter
    listen: {http: "tcp://127.0.0.1:PORT"}
    device_interval: 1s
    fields: {key: id, time: at}
    to: readings
  means: {from: readings, window: 10s, sql: "select key, avg(kw) as kw from records group by key", to: means}
  store: {from: means, to: "parquet:archive/?every=1s"}
"""


def test_a_silence_marks_its_window_live_and_recomputed() -> None:
    port = free_port()
    with site() as here:
        here.up(SAMPLED.replace("PORT", str(port)))
        start_s = int(time.time()) // 10 * 10 - 90
        messages = [{"id": "m", "at": start_s + at, "kw": 7} for at in range(41) if not 12 <= at < 18]
        wait_for(lambda: urlopen(f"http://127.0.0.1:{port}/meter", json.dumps(messages).encode(), TIMEOUT_S).read())

        def marks() -> list[str]:
            sql = "select coalesce(headers like '%uncertain%', false) from store order by time limit 3"
            return here.hw("query", sql, "--from", "1h", "--csv").out.splitlines()[1:]

        wait_for(lambda: len(marks()) == 3, "the results")
        assert marks() == ["false", "true", "false"]
        until = datetime.fromtimestamp(start_s + 30, UTC).isoformat()
        outcome = (
            here.hw("stage", "recompute", "means", "--from", "1h", "--until", until, "--yes", "--json").good().json
        )
        assert [target["rows_after"] for target in outcome["targets"]] == [3]
        assert marks() == ["false", "true", "false"]
