"""The tables of the schema `platform`: the signals, their current values, the episodes of alerts, and writes.

Their columns are fixed, and the platform has redacted their secrets.
"""

import json
import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

import pyarrow as pa

from headworks.client import Client
from headworks.core.alarms.episode_log import EPISODES_MAX
from headworks.errors import NotFound
from headworks.foundation.http_client import with_query
from headworks.historian.queries.scan import Scan
from headworks.history.files.parquet_columns import TIME
from headworks.model.signals.writes import value_text
from headworks.names import EVERY
from headworks.nodes import identity
from headworks.roles import is_internal_topic
from headworks.signals.catalog import type_of
lazy from headworks.historian.search.jobs import SignalSearch

SCHEMA = "platform"
DEVICES_MAX, WRITES_MAX = 200_000, 100_000
TIME_S_MAX = 1e11  # another node may report any time
_TEXT, _NUMBER, _FLAG = pa.string(), pa.float64(), pa.bool_()
_SIGNAL = {"topic": _TEXT, "key": _TEXT, "field": _TEXT, "node": _TEXT}
_Row = dict[str, Any]
_Warn = Callable[[str], None]


def _current_values(client: Client, scan: Scan, warn: _Warn) -> Iterator[_Row]:
    """A value that is no longer valid must not look current in a gauge, so it is only in `last_value`."""
    for signal, _, reading in _live_readings(client, scan, warn):
        value, is_valid = reading["value"], reading["state"] == "good"
        yield signal | {
            "time": _time_ms(reading["at"]),
            "value": _number(value) if is_valid else None,
            "text": value if is_valid and isinstance(value, str) else None,
            "last_value": value if isinstance(value, str | None) else json.dumps(value),
            "unit": reading["unit"] or None,
            "state": reading["state"],
            "quality": reading["quality"],
        }


def _signals(client: Client, scan: Scan, warn: _Warn) -> Iterator[_Row]:
    live = set[tuple[str, str, str]]()
    for signal, device, reading in _live_readings(client, scan, warn):
        live.update((topic, device["key"], reading["field"]) for topic in (device["topic"], device["shared_topic"]))
        yield signal | {
            "type": "unknown" if reading["quality"] == "bad" else type_of(reading["value"]),
            "unit": reading["unit"] or None,
            "kind": device["kind"],
            "interval_s": device["interval_s"] or None,
            "is_live": True,
        }
    for item in SignalSearch(client.home).archived(warn):
        if (item.topic, item.key, item.field) not in live and not is_internal_topic(item.topic):
            names = {"topic": item.topic, "key": item.key, "field": item.field, "node": item.node or None}
            details = {"type": item.type, "unit": item.unit or None, "labels": json.dumps(item.labels)}
            yield names | details | {"kind": "unknown", "is_live": False}


def _live_readings(client: Client, scan: Scan, warn: _Warn) -> Iterator[tuple[_Row, _Row, _Row]]:
    """The columns that name each signal, its device, and its reading.

    A query cannot read another node's own topic, so such a signal has the shared topic with its history.
    """
    here = identity.load(client.home)
    keys = scan.keys if all(scan.keys) else ()
    topic = scan.topics[0] if len(scan.topics) == 1 and here is None else None  # the filter ignores shared topics
    query = {"key": keys, "topic": topic, "limit": DEVICES_MAX, "redacted": 1, "order": "natural", "node": EVERY}
    response = client.call("GET", with_query("/v1/devices", query))
    _warn_of_nodes(response, warn)
    if response["omitted"] or response["total"] > len(response["devices"]):
        warn("some devices are missing, because there are too many")
    for device in response["devices"]:
        is_remote = here is not None and device["node"] not in ("", here.name)
        topic = device["shared_topic"] if is_remote and device["shared_topic"] else device["topic"]
        names = {"topic": topic, "key": device["key"], "node": device["node"] or None}
        names["labels"] = json.dumps(device["labels"])
        for reading in device["readings"]:
            if reading["field"] not in device["labels"]:
                yield names | {"field": reading["field"]}, device, reading


def _alarms(client: Client, scan: Scan, warn: _Warn) -> Iterator[_Row]:
    """The episodes that were open in the period, oldest first."""
    since_s, until_s = _seconds(scan.period)
    response = client.call("GET", "/v1/alerts/history", since=since_s, until=until_s, limit=EPISODES_MAX, redacted=1)
    _warn_of_nodes(response, warn)
    if response["more"]:
        warn("some episodes of this period are no longer stored")
    for episode in reversed(response["episodes"]):
        began_at, ended_at = episode["since_at"], episode["resolved_at"]
        yield {
            "time": _time_ms(began_at),
            "ended": _time_ms(ended_at),
            "seconds": None if ended_at is None else round(ended_at - began_at, 3),
            "severity": episode["severity"],
            "rule": episode.get("rule") or None,
            "key": episode.get("key") or None,
            "node": episode.get("node") or None,
            "labels": json.dumps(episode.get("labels", {})),
            "text": episode.get("headline") or episode["text"],
            "threshold": _number(episode.get("limit")),
            "peak": _number(episode.get("peak")),
            "outcome": episode.get("outcome") or None,
            "silenced": episode["silenced"],
            "acknowledged_by": " | ".join(episode["acknowledged_by"]) or None,
            "acknowledged": _time_ms(episode["acknowledged_at"]),
            "alert": episode["about"],
            "episode": episode.get("id") or None,
        }


def _writes(client: Client, scan: Scan, warn: _Warn) -> Iterator[_Row]:
    """The writes to devices in the period, oldest first."""
    since_s, until_s = _seconds(scan.period)
    response = client.call("GET", "/v1/writes", since=since_s, until=until_s, limit=WRITES_MAX, node=EVERY)
    _warn_of_nodes(response, warn)
    if len(response["writes"]) == WRITES_MAX:
        warn("the oldest writes of this period are missing, because there are too many")
    for write in response["writes"]:
        value = write["value"]
        is_refused_flag = isinstance(value, bool) and write["outcome"] == "refused"  # its field may take only numbers
        yield {name: write[name] or None for name in ("field", "node", "unit", "outcome", "reason", "note")} | {
            "time": _time_ms(write["at"]),
            "key": write["device"],
            "value": None if is_refused_flag else _number(value),
            "text": value_text(value) if isinstance(value, str | bool) else None,
            "value_before": _number(write["before"]),
            "value_after": _number(write["after"]),
            "author": write["by"],
        }


def _seconds(period: range) -> list[float]:
    return [min(max(0.0, time_ms / 1000), TIME_S_MAX) for time_ms in (period.start, period.stop)]


def _warn_of_nodes(response: Mapping[str, Any], warn: _Warn) -> None:
    for item in response.get("unreachable", ()):
        warn(f"node {item['node']} is unreachable, so its rows may be missing or outdated")


def _number(value: object) -> float | None:
    """Booleans are 0 and 1."""
    try:
        return float(value) if isinstance(value, int | float) else None
    except OverflowError:
        return math.nan


def _time_ms(at: float | None) -> int | None:
    return round(at * 1000) if at is not None and 0 <= at < TIME_S_MAX else None


class _Table(NamedTuple):
    columns: dict[str, pa.DataType]
    rows: Callable[[Client, Scan, _Warn], Iterable[_Row]]


TABLES = {
    "signals": _Table(
        _SIGNAL
        | {"type": _TEXT, "unit": _TEXT, "kind": _TEXT, "interval_s": _NUMBER}
        | {"labels": _TEXT, "is_live": _FLAG},
        _signals,
    ),
    "current_values": _Table(
        _SIGNAL
        | {"time": TIME, "value": _NUMBER, "text": _TEXT, "last_value": _TEXT, "unit": _TEXT}
        | {"state": _TEXT, "quality": _TEXT, "labels": _TEXT},
        _current_values,
    ),
    "alarms": _Table(
        {"time": TIME, "ended": TIME, "seconds": _NUMBER, "severity": _TEXT, "rule": _TEXT, "key": _TEXT, "node": _TEXT}
        | {"labels": _TEXT, "text": _TEXT, "threshold": _NUMBER, "peak": _NUMBER, "outcome": _TEXT, "silenced": _FLAG}
        | {"acknowledged_by": _TEXT, "acknowledged": TIME, "alert": _TEXT, "episode": _TEXT},
        _alarms,
    ),
    "writes": _Table(
        {"time": TIME, "key": _TEXT, "field": _TEXT, "node": _TEXT, "value": _NUMBER, "text": _TEXT, "unit": _TEXT}
        | {"value_before": _NUMBER, "value_after": _NUMBER, "outcome": _TEXT, "reason": _TEXT}
        | {"author": _TEXT, "note": _TEXT},
        _writes,
    ),
}


def read_table(client: Client, name: str, scan: Scan) -> tuple[pa.Table, list[str]]:
    """A table and its warnings. It may have more rows than the scan needs."""
    if name not in TABLES:
        raise NotFound(f"cannot find the table {SCHEMA}.{name}", hint=f"its tables are {', '.join(TABLES)}")
    table, warnings = TABLES[name], list[str]()
    rows = list(table.rows(client, scan, warnings.append))
    return pa.Table.from_pylist(rows, pa.schema(table.columns)), warnings


def columns_of(name: str) -> list[tuple[str, str]]:
    """The name and DuckDB type of each column of a table."""
    types = {_TEXT: "VARCHAR", _NUMBER: "DOUBLE", _FLAG: "BOOLEAN", TIME: "TIMESTAMP WITH TIME ZONE"}
    return [(column, types[kind]) for column, kind in TABLES[name].columns.items()]
