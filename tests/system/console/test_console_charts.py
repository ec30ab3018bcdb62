"""Charts of topics and live values, in a browser."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, expect

from headworks.client import Client
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.browser import Tab, new_tab
from support.cli import Site, site
from support.waiting import wait_for

PLATFORM = """
zone: Asia/Tokyo
console: {zone: Europe/Berlin}
topics: {raw: {partitions: 2}, imported: {}, busy: {}, odd: {}, source: {}, minutes: {}}
stages:
  average: {from: source, to: minutes, window: 1m, sql: select avg(level) as level from records}
"""
START_S = int(time.time()) // 60 * 60 - 3600
SECOND_SERIES_AT = """(figure, fraction) => {
  const canvas = figure.querySelector("canvas"), area = figure.querySelector(".u-over");
  const left = area.offsetLeft + fraction * area.offsetWidth;
  const { data } = canvas.getContext("2d").getImageData(left, 0, 6, canvas.height);
  return data.some((red, at) => at % 4 === 0 && red === 0xc2 && data[at + 1] === 0x5e && data[at + 2] === 0);
}"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as here:
        here.up(PLATFORM)
        yield here


@pytest.fixture
def tab(here: Site, browser: Browser) -> Iterator[Tab]:
    tab = new_tab(browser, here.hw("console", "--viewer").good().out.strip())
    yield tab
    tab.page.context.close()
    assert not tab.errors()


def produce(here: Site, topic: str, rows: list[tuple[str, float, object]]) -> None:
    """Write rows of key, seconds after START_S, and value."""
    records = [
        Record(key.encode(), json.dumps(value).encode(), timestamp_ms=int(1000 * (START_S + at)))
        for key, at, value in rows
    ]
    with connect(Client(here.home).call("POST", "/v1/topics")["bootstrap"]) as client:
        client.producer().append(topic, records)


def expect_chart(tab: Tab, summary: str) -> Locator:
    figure = tab.page.get_by_role("figure")
    expect(figure.get_by_role("img")).to_have_accessible_name(summary)
    expect(figure.locator("canvas")).to_be_visible()
    return figure


def test_a_field_is_charted_per_key_with_gaps_hover_and_zoom(here: Site, tab: Tab) -> None:
    seconds = [*range(100), *range(140, 300)]
    produce(here, "raw", [("boiler", n, {"celsius": None if 200 <= n < 220 else 40 + n // 50}) for n in seconds])
    produce(here, "raw", [("<b>roof</b>", n + 0.5, {"celsius": round(9 * math.sin(n / 20), 1)}) for n in range(300)])
    tab.open("topics/raw")
    tab.page.get_by_role("combobox", name="Field").select_option(label="celsius")
    figure = expect_chart(tab, "2 series, 540 values from -9 to 45")
    expect(figure).to_contain_text("<b>roof</b>")
    drawn = {0.2: True, 0.36: False, 0.44: False, 0.6: True, 0.7: False, 0.9: True}
    wait_for(lambda: {at: figure.evaluate(SECOND_SERIES_AT, at) for at in drawn} == drawn, "a line with two gaps")
    tab.picture("chart-light", full=False)
    tab.page.get_by_role("button", name="Use dark colours").click()
    tab.picture("chart-dark", full=False)
    tab.page.get_by_role("button", name="Use light colours").click()

    box = figure.locator(".u-over").bounding_box()
    assert box
    tab.page.mouse.move(box["x"] + 0.25 * box["width"], box["y"] + 50)
    expect(figure).to_contain_text("boiler41")
    visible = figure.locator(".tools span")
    whole = visible.inner_text()
    tab.page.mouse.down()
    tab.page.mouse.move(box["x"] + 0.4 * box["width"], box["y"] + 50, steps=3)
    expect(figure).to_contain_text("boilerno data")
    tab.page.mouse.up()
    expect(visible).not_to_have_text(whole)
    zoomed = visible.inner_text()
    produce(here, "raw", [("boiler", 301, {"celsius": 50})])
    expect_chart(tab, "2 series, 541 values from -9 to 50")
    expect(visible).to_have_text(zoomed)
    tab.page.set_viewport_size({"width": 360, "height": 1100})
    tab.check_access()
    tab.picture("chart-narrow", full=False)
    tab.page.set_viewport_size({"width": 1400, "height": 900})
    figure.get_by_role("button", name="Reset").click()

    tab.page.get_by_role("searchbox", name="Filter by key").fill("boiler")
    expect_chart(tab, "1 series, 241 values from 40 to 50")
    tab.page.reload()
    expect_chart(tab, "1 series, 241 values from 40 to 50")


def test_imported_rows_are_charted_against_a_time_field(here: Site, tab: Tab) -> None:
    rows = [f"{day:02}.03.2024 08:00;00{sensor};{day * sensor},5" for day in range(31, 0, -1) for sensor in range(9)]
    file = here.root / "logger.csv"
    file.write_text("\n".join(["measured;sensor;celsius", *rows]))
    here.hw("topic", "produce", "imported", "--csv", str(file)).good()
    tab.open("topics/imported?chart=value.celsius")
    tab.page.get_by_role("combobox", name="Time axis").select_option(label="measured")
    expect(tab.page.locator("main")).to_contain_text("248 records are hidden by later ones")
    tab.page.get_by_role("combobox", name="Series").select_option(label="sensor")
    figure = expect_chart(tab, "8 series, 248 values from 0.5 to 217.5")
    expect(figure).to_contain_text("2024-03-01 00:00:00 to 2024-03-31 00:00:00 CET")
    expect(tab.page.locator("main")).to_contain_text("Showing 8 of 9 series")
    tab.picture("chart-csv", full=False)


def test_window_results_are_charted(here: Site, tab: Tab) -> None:
    produce(here, "source", [("tank", at, {"level": at}) for at in (0, 30, 60, 90, 120, 150)])
    produce(here, "source", [("tank", time.time() - START_S, {"level": None})])
    tab.open("topics/minutes?chart=value.level")
    expect_chart(tab, "1 series, 3 values from 15 to 135")


def test_time_formats_and_unusable_records(here: Site, tab: Tab) -> None:
    same = ["2024-01-01T00:00:00Z", "2023-12-31T20:30-03:30", "2024/01/01 09:00", 1704067200, 1704067200000]
    invalid = ["2024-02-31", "01/02/2024", "9999-01-01", "1970-01-01T00:00:07", None, 1e300]
    values = [{"time": at, "tank": {"full": True}} for at in [*same, *invalid]]
    produce(here, "odd", [("k", 0, value) for value in [*values, "x" * 5000, [], None]])
    tab.open("topics/odd?chart=value.tank.full")
    expect(expect_chart(tab, "1 series, 1 value from 1 to 1")).to_contain_text("2024-01-01 01:00:00")
    expect(tab.page.locator("main")).to_contain_text("Skipped 9 records")
    tab.page.get_by_role("combobox", name="Field").select_option(label="time")
    tab.page.get_by_role("combobox", name="Time axis").select_option("timestamp")
    expect_chart(tab, "1 series, 1 value from 1.000e+300 to 1.000e+300")
    tab.page.get_by_role("combobox", name="Start at").select_option(label="Last minute")
    expect(tab.page.get_by_role("region", name="Chart")).to_contain_text("0 records.")


def test_only_the_newest_records_are_kept(here: Site, tab: Tab) -> None:
    tab.open("topics/busy?chart=value")
    for first, end in ((0, 5100), (5100, 5800), (5800, 12000)):
        produce(here, "busy", [("k", n / 10, n) for n in range(first, end)])
        expect_chart(tab, f"1 series, 5,000 values from {end - 5000} to {end - 1}")
    expect(tab.page.locator("main")).to_contain_text("Limited to the newest 5,000 records")


def test_a_live_value_is_charted(here: Site, tab: Tab) -> None:
    client = Client(here.home)
    client.call("PUT", "/v1/values", {"plc.level": 1.5, "pump 2": True, "plc.mode": "<i>auto</i>"})
    tab.open("topics")
    tab.page.get_by_role("link", name="Live values").click()
    tab.page.get_by_role("checkbox", name="Chart plc.level").check()
    figure = expect_chart(tab, "1 series, 1 value from 1.5 to 1.5")
    client.call("PUT", "/v1/values", {"plc.level": {"value": 99, "quality": "bad"}})
    expect(figure).to_contain_text("no data")
    tab.page.get_by_role("searchbox").fill("mod")
    expect(tab.page.locator("tbody tr")).to_have_count(1)
    expect(tab.page.locator("tbody")).to_contain_text("<i>auto</i>")
    client.call("PUT", "/v1/values", {"plc.level": 2})
    expect_chart(tab, "1 series, 2 values from 1.5 to 2")
    tab.page.get_by_role("searchbox").fill("")
    tab.page.get_by_role("checkbox", name="Chart pump 2").check()
    tab.page.reload()
    expect_chart(tab, "2 series, 2 values from 1 to 2")
    tab.page.set_viewport_size({"width": 360, "height": 1100})
    tab.check_access()
    tab.picture("chart-values")
