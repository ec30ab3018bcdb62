"""The input and output formats of `hw values`."""

from typing import Any

import pytest

from headworks.cli.commands.values import reading, render_values, sparkline, view
from headworks.cli.text import Display, scalar

NOW = 1_000_000.0
LOOK = Display(NOW)


def one(name: str, value: Any, quality: str = "good", age_s: float = 2.0) -> dict[str, Any]:
    return {"name": name, "value": value, "at": NOW - age_s, "quality": quality, "by": "main/plc", "seq": 1}


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("7", 7), ("1.62", 1.62), ("-3e2", -300.0), ("true", True), ("null", None), ("on", "on"), ("", ""),
        ('"7"', "7"), ("[1]", "[1]"), ("NaN", "NaN"), ("1e999", "1e999"), ("007", "007"), ("a b", "a b"),
    ],
)  # fmt: skip
def test_typed_values_are_parsed_as_numbers_literals_or_strings(typed: str, meant: Any) -> None:
    assert scalar(typed) == meant and type(scalar(typed)) is type(meant)
    assert reading(typed) == meant and type(reading(typed)) is type(meant)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        (".5", 0.5), ("-.5", -0.5), ("+5", 5), ("5.", 5), ("+1.50", 1.5), ("True", True), ("False", False),
        ("1,5", "1,5"), (".", "."), ("+007", "+007"), ("1.2.3", "1.2.3"), ("+", "+"),
    ],
)  # fmt: skip
def test_readings_accept_common_number_formats(typed: str, meant: Any) -> None:
    assert reading(typed) == meant and type(reading(typed)) is type(meant)


def test_values_are_listed_in_human_readable_form() -> None:
    shown = view(
        {"values": [one("plc.level", 1.62), one("plc.pump", True, "bad"), one("recipe", "Stout\x1b[2J")]}, LOOK
    )
    assert shown == [
        "NAME       VALUE  QUALITY  AGE  BY",
        "plc.level  1.62   good     2 s  main/plc",
        "plc.pump   true   bad      2 s  main/plc",
        "recipe     Stout  good     2 s  main/plc",
    ]
    assert view({"values": []}, LOOK) == ["no values; `hw values devices` lists the readings of devices"]


def test_the_curve_shows_the_last_minute() -> None:
    assert sparkline([], NOW) == " " * 20
    assert sparkline([(NOW, 5.0)], NOW) == " " * 19 + "▁"
    rising = [(NOW - 60 + 3 * step, float(step)) for step in range(1, 21)]
    assert sparkline(rising, NOW) == "▁▁▂▂▂▃▃▄▄▄▅▅▅▆▆▇▇▇██"
    assert sparkline([(NOW - 500, 1.0), (NOW - 29, 2.0)], NOW) == "▁" * 10 + "█" * 10


def test_the_view_has_a_line_for_each_name() -> None:
    lines = render_values([one("b", 2), one("a", 1, "uncertain")], {"b": [(NOW, 2.0)]}, LOOK)
    assert lines[0].split() == ["NAME", "VALUE", "LAST", "MINUTE", "QUALITY", "AGE"]
    assert [line.split()[0] for line in lines[1:]] == ["a", "b"]
    assert render_values([], {}, LOOK) == ["no values yet"]
