"""A unit's outbox while the platform is unavailable: it is bounded, keeps the newest state, and reports losses."""

import json
import re
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest

from headworks.unit import outbox
from headworks.unit.outbox import Outbox, ReadingColumns, Report, reading
from headworks.values import types


def said(box: Outbox) -> list[dict[str, Any]]:
    """All messages, decoded as by the platform."""
    messages = []
    while not box.is_empty:
        taken = box.take()
        assert max(map(len, taken)) <= outbox.MESSAGE_BYTES_MAX
        messages += [json.loads(message) for message in taken]
    return messages


def readings(messages: list[dict[str, Any]]) -> list[list[Any]]:
    return [reading[:2] for message in messages if message["type"] == "values" for reading in message["values"]]


def test_the_latest_state_wins_and_is_resent_to_a_new_listener() -> None:
    box = Outbox()
    box.state("status", text="one")
    box.state("ready")
    box.state("status", text="two")
    assert said(box) == [{"type": "ready"}, {"type": "status", "text": "two"}]
    assert said(box) == []
    box.begin()
    assert {message["type"] for message in said(box)} == {"ready", "status"}


def test_a_new_listener_receives_the_latest_reading_of_each_name_once() -> None:
    box = Outbox()
    for number in range(10):
        box.value((f"n{number % 3}", number, 1.0, "good"))
    box.begin()  # the first listener gets everything
    assert [value for _, value in readings(said(box))] == list(range(10))
    for number in range(90, 100):  # superseded by the next one
        box.value(("n0", number, 2.0, "good"))
    box.begin()
    messages = said(box)
    assert sorted(readings(messages)) == [["n0", 99], ["n1", 7], ["n2", 8]]
    assert {"type": "dropped", "count": 9} in messages


def test_a_slow_listener_loses_nothing_until_the_backlog_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox, "VALUES_MAX", 1000)
    monkeypatch.setattr(outbox, "BACKLOG_BYTES_MAX", 200_000)
    box = Outbox()
    box.begin()
    for count, is_all in ((5000, True), (20_000, False)):
        for number in range(count):
            box.value(("n", number, 1.0, "good"))
        assert (box.lost == 0) == is_all and box.waiting == count - box.lost
        assert [value for _, value in readings(said(box))] == list(range(box.lost, count))
    before = box.lost
    for number in range(5000):
        box.value(("n", number, 1.0, "good"))
    box.end()
    assert (box.waiting, box.lost - before) == (1000, 4000)


def test_a_program_logs_dropped_messages(tmp_path: Path) -> None:
    program = "from headworks import unit\nfor n in range(100_250): unit.value('n', n)"
    env = {"HEADWORKS_SOCKET": str(tmp_path / "away"), "HEADWORKS_TOKEN": "any"}
    output = subprocess.run([sys.executable, "-c", program], env=env, capture_output=True, text=True, check=True).stderr
    counts = re.findall("^dropped ([\\d,]+) readings and reports", output, re.MULTILINE)
    assert sum(int(count.replace(",", "")) for count in counts) == 100_250 and counts[-1] == "100,000", output


def test_a_full_outbox_drops_and_counts_its_oldest_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox, "VALUES_MAX", 100)
    monkeypatch.setattr(outbox, "REPORTS_MAX", 3)
    box = Outbox()
    for number in range(250):
        box.value(("n", number, 1.0, "good"))
    for number in range(5):
        box.report(Report(str(number), b""))
    messages = said(box)
    assert box.lost == 152 and {"type": "dropped", "count": 152} in messages
    assert [value for _, value in readings(messages)] == list(range(150, 250))
    assert [report.id for report in box.reports] == ["2", "3", "4"]
    box.confirmed("1")  # sent long ago
    box.confirmed("2")
    assert [report.id for report in box.reports] == ["3", "4"]


def test_long_strings_and_unusual_numbers_fit_into_messages() -> None:
    box = Outbox()
    for number in range(300):
        box.value((f"n{number}", "é" * 2000, 1.0, "good"))
    box.value(reading("nan", float("nan"), 1.0, "good"))
    messages = said(box)
    assert len(readings(messages)) == 301
    assert messages[-1]["values"][-1] == ["nan", None, 1.0, "bad"]


@pytest.mark.parametrize("names_max", [5, 100])
def test_a_batch_of_readings_is_queued_like_single_ones(monkeypatch: pytest.MonkeyPatch, names_max: int) -> None:
    for name, limit in {"VALUES_MAX": 20, "NAMES_MAX": names_max, "COLUMN_SIZE": 4, "MESSAGE_BYTES_MAX": 120}.items():
        monkeypatch.setattr(outbox, name, limit)

    def received(box: Outbox) -> list[Any]:
        items = list[Any]()
        for message in said(box):
            kinds.add(message["type"])
            if message["type"] == "columns":
                items += map(list, zip(*msgspec.convert(message, types.ReadingColumns).fields(), strict=False))
            else:
                items += message.get("values", [message])
        return items

    chance, singly, batched, kinds = Random(names_max), Outbox(), Outbox(), set[str]()
    for step in range(2000):
        names = chance.choices("abcdefgh", k=chance.choice([1, 3, 7, 7, 25]))
        batch = [reading(name, chance.choice([step, None]), step + (name == "a"), "good") for name in names]
        if is_batched := chance.random() < 0.9:
            batched.values(ReadingColumns._make(map(list, zip(*batch, strict=True))))
        for item in batch:
            for box in [singly] if is_batched else [singly, batched]:
                box.value(item)
        assert (batched.waiting, batched.lost) == (singly.waiting, singly.lost)
        if (event := chance.random()) < 0.6:
            assert received(batched) == received(singly)
        elif event < 0.7:
            for box in (singly, batched):
                box.end() if event < 0.63 else box.begin()
        elif event < 0.9:
            batched.may_send_columns = True
    assert kinds == {"columns", "values", "dropped"}
