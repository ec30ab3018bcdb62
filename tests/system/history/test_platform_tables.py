"""The signals, current values and alarms as tables, and the list of all tables."""

import json
from types import SimpleNamespace

from headworks.client import Client
from headworks.historian.queries.listing import table_columns, table_names
from headworks.historian.queries.platform_tables import read_table
from headworks.historian.queries.scan import Scan
from headworks.nodes import identity
from headworks.operations.platform_zone import PlatformZone
from support.cli import site
from support.secret_commands import set_secret
from support.waiting import wait_for

CONFIG = """
topics:
  readings: {retention: 2d, device_labels: [line]}
stages:
  logger: {from: "file:LOG?key=oven", to: readings}
  archive: {from: readings, to: "parquet:archive/?merge=daily"}
alerts:
  rules:
    hot: {topic: readings, when: celsius > 250}
reports:
  heat: {topic: readings, measures: {mean: {mean: celsius}}}
"""
SECRET = "correct-horse-battery"


def test_the_platform_has_tables_of_its_own(tmp_path):
    log, history = tmp_path / "oven.jsonl", tmp_path / "old.csv"
    history.write_text("time,key,level\n2026-01-05 10:00,tank,4\n")

    def write(**fields):
        with log.open("a") as file:
            print(json.dumps({"line": 2, "on": True, "mode": SECRET} | fields), file=file)

    def rows(sql):
        return [tuple(row.values()) for row in here.hw("query", sql, "--json").good().json["rows"]]

    with site() as here:
        here.up(CONFIG.replace("LOG", str(log)))
        set_secret(here, "password", SECRET)
        here.hw("topic", "load", "readings", str(history), "--yes").good()
        write(celsius=260)
        alarms = "select rule, key, threshold, peak, labels->>'line', ended from platform.alarms where rule = 'hot'"
        assert wait_for(lambda: rows(alarms)) == [("hot", "oven", 250.0, 260.0, "2", None)]
        current = "select field, value, text like '%redacted%', state from platform.current_values order by 1"
        assert wait_for(lambda: rows(current)) == [
            ("celsius", 260.0, None, "good"),
            ("mode", None, True, "good"),
            ("on", 1.0, None, "good"),
        ]
        assert rows("select key, field, type, is_live from platform.signals order by all") == [
            ("oven", "celsius", "number", True),
            ("oven", "mode", "text", True),
            ("oven", "on", "boolean", True),
            ("tank", "level", "number", False),
        ]
        write(celsius=999, quality="bad")
        invalid = "select value, last_value from platform.current_values where field = 'celsius' and state = 'bad'"
        assert wait_for(lambda: rows(invalid)) == [(None, "999")]

        client = Client(here.home)
        assert rows("select count(*) from platform.current_values where key = 'oven' and topic = 'readings'") == [(3,)]
        for others in (Scan(keys=("tank",)), Scan(topics=("raw",))):
            assert not read_table(client, "current_values", others)[0].num_rows
        columns = {name: dict(table_columns(client, name, PlatformZone(), tmp_path)) for name in table_names(client)}
        assert [".".join(name) for name in columns] == [
            *("history.readings", "reports.heat", "platform.signals", "platform.current_values", "platform.alarms"),
            *("platform.writes", ".alerts.hot", ".readings"),
        ]
        assert {"level", "celsius", "quality"} < columns["history", "readings"].keys()
        assert columns["reports", "heat"]["mean"] == "DOUBLE"
        described = rows("select column_name, column_type from (describe platform.alarms)")
        assert list(columns["platform", "alarms"].items()) == described


def test_a_signal_of_another_node_has_the_topic_of_its_history(tmp_path):
    reading = {"field": "level", "value": 1, "at": 0, "unit": "", "state": "good", "quality": "good"}
    devices = [
        {"topic": "buffer", "shared_topic": shared, "key": "tank", "node": node, "labels": {}, "readings": [reading]}
        for node, shared in (("hub", "readings"), ("north", "readings"), ("south", ""))
    ]
    client = SimpleNamespace(home=tmp_path, call=lambda *_, **__: {"devices": devices, "total": 3, "omitted": 0})
    identity.save(tmp_path, identity.Identity("hub", "plant", "hub:7443", ":7443", "hub", "hub:7443", "1"))
    table, _ = read_table(client, "current_values", Scan())
    assert table["topic"].to_pylist() == ["buffer", "readings", "buffer"]
