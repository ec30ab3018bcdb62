"""The search for signals, and the limits that it reports."""

import asyncio
from collections.abc import Iterable
from functools import partial
from pathlib import Path

import msgspec
import pytest

from headworks.errors import Refused
from headworks.foundation.redact import MARK, Redactor
from headworks.model.alarms.thresholds import LimitField, RuleThresholds, Threshold
from headworks.model.signals.catalog import FoundSignals, Limit, SignalDetails, SignalQuery, SignalRef, parse_query
from headworks.signals import catalog
from headworks.signals.catalog import joined_signals, search_among
from headworks.signals.live import LiveSignals, live_signal
from headworks.signals.table import DeviceTable
from headworks.stage.signals.feed import DeviceFeed
from headworks.streams.log.record_batch import Record
from support.config import loaded_from

PLATFORM = """
platform: p
topics: {readings: {device_labels: [line]}}
stages: {in: {from: 'mqtt://hub/#', to: readings}}
"""
DEVICES = {
    "oven-10": {"celsius": 250, "kw": 9, "line": 21},
    "oven-3": {"kwh": 5, "kw": 7, "celsius": 200, "max": 240, "line": 2},
    "coven-3": {"kw": 1},
    "ns=2;s=Belt": {"running": True, "drive": {"mode": "auto"}, "quality": "good"},
    "pump-hunter2secret": {"bar": 1},
}
RULES = [
    RuleThresholds("main/alert-hot", "readings", "oven-*", "", [], [Threshold("Celsius", 280)], True),
    RuleThresholds("shop/alert-own", "readings", "", "", [], [], True, [LimitField("celsius", "max")], ("line=2",)),
    RuleThresholds("main/alert-other", "elsewhere", "", "", [], [Threshold("celsius", 1)], True),
]
REDACTOR = Redactor(["hunter2secret"])
describe = partial(live_signal, rules=RULES)


@pytest.fixture
def table(tmp_path: Path) -> DeviceTable:
    feed, table = DeviceFeed("readings", "mqtt", {"celsius": "°C"}), DeviceTable(tmp_path, lambda _: "")
    table.configure(loaded_from(tmp_path, PLATFORM).spec)
    feed.add([Record(key.encode(), msgspec.json.encode(value), (), 1000) for key, value in DEVICES.items()])
    table.update("main/in", feed.update_after(0))
    return table


def search(table: DeviceTable, text: str, limit: int = 50) -> FoundSignals:
    async def complete() -> FoundSignals:
        live = LiveSignals(table)
        while (found := await live.search(text, limit, "", REDACTOR, describe)).pending:
            pass
        return found

    return asyncio.run(complete())


def names(signals: Iterable[SignalDetails]) -> list[str]:
    return [f"{signal.key}.{signal.field}" for signal in signals]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("CELSIUS", ["oven-3.celsius", "oven-10.celsius"]),
        ("°c", ["oven-3.celsius", "oven-10.celsius"]),
        ("oven-3.kw", ["oven-3.kw", "coven-3.kw", "oven-3.kwh"]),
        ("line=2 kw", ["oven-3.kw", "oven-3.kwh"]),
        ("ns=2", ["ns=2;s=Belt.drive.mode", "ns=2;s=Belt.running"]),
        ("pump", [f"pump-{MARK}.bar"]),
        ("pump-hunter", []),
        ("oven bar", []),
    ],
)
def test_every_word_must_match(table: DeviceTable, text: str, expected: list[str]) -> None:
    assert names(search(table, text).signals) == expected
    assert names(search_among(search(table, "").signals, SignalQuery(text)).signals) == expected


def test_the_exact_name_is_within_any_limit(table: DeviceTable) -> None:
    found = search(table, "oven-3.kw", limit=1)
    assert (names(found.signals), found.total) == (["oven-3.kw"], 3)


def test_signals_have_their_types_units_labels_and_limits(table: DeviceTable) -> None:
    own, other = search(table, "celsius").signals
    assert (own.type, own.unit, own.labels, own.value, own.origin) == ("number", "°C", {"line": "2"}, 200, "live")
    assert own.limits == (Limit("hot", 280), Limit("shop/own", 240))
    assert other.limits == (Limit("hot", 280),)
    assert [signal.type for signal in search(table, "belt").signals] == ["text", "boolean"]


def test_a_lookup_does_not_confirm_a_secret(table: DeviceTable) -> None:
    refs = [SignalRef("readings", key, "kw") for key in ("coven-3", "pump-hunter2secret")]
    assert names(LiveSignals(table).look_up(refs, REDACTOR, describe)) == ["coven-3.kw"]


def test_a_full_catalog_warns(table: DeviceTable, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catalog, "SIGNALS_MAX", 3)
    assert "are searched" in search(table, "").warning


def test_a_live_signal_replaces_its_archived_copy() -> None:
    live = SignalDetails("t", "a-10", "x", origin="live", at=1.0)
    archived = [SignalDetails("t", key, "x", type="number", origin="archive") for key in ("a-2", "a-10")]
    found = joined_signals([FoundSignals([live], 1), FoundSignals(archived, 2, pending=True)], SignalQuery())
    assert [(item.key, item.origin, item.type) for item in found.signals] == [
        ("a-2", "archive", "number"),
        ("a-10", "live", "number"),
    ]
    assert (found.total, found.pending) == (2, True)


@pytest.mark.parametrize(
    "parameters",
    [("x" * 201, None, None), ("", "-1", None), ("", None, "[{}]"), ("", None, "["), ("", None, "[" * 100_000)],
    ids=["long", "limit", "incomplete", "syntax", "deep"],
)
def test_invalid_queries_are_refused(parameters: tuple[str, str | None, str | None]) -> None:
    with pytest.raises(Refused):
        parse_query(*parameters)
