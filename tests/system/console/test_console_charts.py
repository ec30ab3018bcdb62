"""Charts of topics and live values, in a browser."""

import json
import math
import re
import time
from collections.abc import Iterator
from itertools import product
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode, urljoin
from urllib.request import urlopen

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
topics: {raw: {partitions: 2}, imported: {}, busy: {}, odd: {}, source: {}, minutes: {}, day: {}, private: {}}
env: {PASSWORD: correct-horse-battery}
stages:
  history: {from: day, to: "parquet:history?every=1s"}
  average: {from: source, to: minutes, window: 1m, sql: select avg(level) as level from records}
"""
START_S = int(time.time()) // 60 * 60 - 3600
SECOND_SERIES_AT = """(figure, fraction) => {
  const canvas = figure.querySelector("canvas"), area = figure.querySelector(".plot .over");
  const left = area.offsetLeft + fraction * area.offsetWidth;
  const { data } = canvas.getContext("2d").getImageData(left, 0, 6, canvas.height);
  return data.some((red, at) => at % 4 === 0 && red === 0xc2 && data[at + 1] === 0x5e && data[at + 2] === 0);
}"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as here:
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


def expect_chart(tab: Tab, summary: str | re.Pattern[str]) -> Locator:
    figure = tab.page.get_by_role("figure")
    expect(figure.get_by_role("img").first).to_have_accessible_name(summary)
    expect(figure.locator("canvas").first).to_be_visible()
    return figure


def test_a_field_is_charted_per_key_with_gaps_hover_and_zoom(here: Site, tab: Tab) -> None:
    seconds = [*range(100), *range(140, 300)]
    produce(here, "raw", [("boiler", n, {"celsius": None if 200 <= n < 220 else 40 + n // 50}) for n in seconds])
    produce(here, "raw", [("<b>roof</b>", n + 0.5, {"celsius": round(9 * math.sin(n / 20), 1)}) for n in range(300)])
    tab.open("topics/raw")
    tab.page.get_by_role("combobox", name="Field").select_option(label="celsius")
    figure = expect_chart(tab, "2 series from -9 to 45")
    expect(figure).to_contain_text("<b>roof</b>")
    drawn = {0.2: True, 0.4: True, 0.6: True, 0.7: False, 0.9: True}  # of an unknown kind, so a value is held
    wait_for(lambda: {at: figure.evaluate(SECOND_SERIES_AT, at) for at in drawn} == drawn, "a line with a gap")
    tab.picture("chart-light", full=False)
    tab.page.get_by_role("button", name="Use dark colours").click()
    tab.picture("chart-dark", full=False)
    tab.page.get_by_role("button", name="Use light colours").click()

    box = figure.locator(".plot .over").bounding_box()
    assert box
    tab.page.mouse.move(box["x"] + 0.25 * box["width"], box["y"] + 50)
    expect(figure).to_contain_text("boiler41")
    visible = tab.page.locator(".chart .in .tools span")
    whole = visible.inner_text()
    tab.page.mouse.down()
    tab.page.mouse.move(box["x"] + 0.7 * box["width"], box["y"] + 50, steps=3)
    expect(figure).to_contain_text("boilerinvalid")
    tab.page.mouse.up()
    expect(visible).not_to_have_text(whole)
    zoomed = visible.inner_text()
    produce(here, "raw", [("boiler", 301, {"celsius": 50})])
    tab.page.reload()
    expect(visible).to_have_text(zoomed)
    tab.page.set_viewport_size({"width": 360, "height": 1100})
    tab.check_access()
    tab.picture("chart-narrow", full=False)
    tab.page.set_viewport_size({"width": 1400, "height": 900})
    tab.page.get_by_role("button", name="Reset").click()
    expect_chart(tab, "2 series from -9 to 50")
    produce(here, "raw", [("<b>roof</b>", 301, {"celsius": -10})])
    expect_chart(tab, "2 series from -10 to 50")

    tab.page.get_by_role("searchbox", name="Filter by key").fill("boiler")
    expect_chart(tab, "1 series from 40 to 50")
    tab.page.reload()
    expect_chart(tab, "1 series from 40 to 50")


def test_imported_rows_are_charted_against_a_time_field(here: Site, tab: Tab) -> None:
    rows = [f"{day:02}.03.2024 08:00;00{sensor};{day * sensor},5" for day in range(31, 0, -1) for sensor in range(9)]
    file = here.root / "logger.csv"
    file.write_text("\n".join(["measured;sensor;celsius", *rows]))
    here.hw("topic", "produce", "imported", "--csv", str(file), "--string", "measured").good()
    tab.open("topics/imported?chart=value.celsius")
    tab.page.get_by_role("combobox", name="Time axis").select_option(label="measured")
    expect_chart(tab, "1 series from 0.5 to 248.5")
    tab.page.get_by_role("combobox", name="Series").select_option(label="sensor")
    expect_chart(tab, "9 series from 0.5 to 248.5")
    expect(tab.page.locator("main")).to_contain_text("Fri 1 Mar 2024, 00:00 – Sun 31 Mar 2024, 00:00 CET")
    tab.picture("chart-csv", full=False)


def test_window_results_are_charted(here: Site, tab: Tab) -> None:
    produce(here, "source", [("tank", at, {"level": at}) for at in (0, 30, 60, 90, 120, 150)])
    produce(here, "source", [("tank", time.time() - START_S, {"level": None})])
    tab.open("topics/minutes?chart=value.level")
    expect_chart(tab, "1 series from 15 to 135")


def test_charts_handle_time_formats_and_unusable_records(here: Site, tab: Tab) -> None:
    same = ["2024-01-01T00:00:00Z", "2023-12-31T20:30-03:30", "2024/01/01 09:00", 1704067200, 1704067200000]
    invalid = ["2024-02-31", "01/02/2024", "9999-01-01", "1970-01-01T00:00:07", None, 1e300]
    values = [{"time": at, "tank": {"full": True}} for at in [*same, *invalid]]
    produce(here, "odd", [("k", 0, value) for value in [*values, "x" * 5000, [], None]])
    tab.open("topics/odd?chart=value.tank.full")
    expect_chart(tab, "1 series from 1 to 1")
    expect(tab.page.locator("main")).to_contain_text("Mon 1 Jan 2024, 00:59:30 – 01:00:30")
    expect(tab.page.locator("main")).to_contain_text("Skipped 9 records")
    tab.page.get_by_role("combobox", name="Field", exact=True).select_option(label="time")
    tab.page.get_by_role("combobox", name="Time axis").select_option("timestamp")
    expect_chart(tab, "1 series from 1704067200 to 1.000e+300")
    tab.page.get_by_role("combobox", name="Start at").select_option(label="Last minute")
    expect(tab.page.get_by_role("region", name="Chart")).to_contain_text("0 points.")


def day_of_readings() -> list[tuple[str, float, object]]:
    """Twelve sensors every 30 seconds, with one spike and one dip."""
    rows = list[tuple[str, float, object]]()
    for step, sensor in product(range(2880), range(12)):
        celsius = round(15 + 3 * sensor + 3 * math.sin(step / 458 + sensor / 3) + math.sin(step**2 + sensor) / 4, 1)
        value = {"celsius": {(701, 10): 97, (2000, 3): -5}.get((step, sensor), celsius), "pump": {"bar": 2 + sensor}}
        rows.append((f"sensor-{sensor:02}", 30 * step - 86_400, value))
    return rows


def chart(tab: Tab, **request: object) -> Any:
    url, parameters = urljoin(tab.page.url, "chart"), {"request": json.dumps(request)}
    while "pending" in (response := tab.page.request.get(f"{url}?{urlencode(parameters)}").json()):
        pass
    return response


@pytest.mark.slow
def test_a_day_keeps_its_spikes_in_the_topic_the_archive_and_a_link(here: Site, tab: Tab) -> None:
    produce(here, "day", day_of_readings())
    whole, main = re.compile(r"12 series from -5 to 97"), tab.page.locator("main")
    tab.open("topics/day?chart=value.celsius")
    figure = expect_chart(tab, whole)
    expect(main).to_contain_text(re.compile(r"34,560 points.* every 1 min"))
    tab.picture("chart-day", full=False)
    main.get_by_role("button", name="Zoom in").click()
    expect_chart(tab, re.compile(r"12 series from -5 to 5"))
    figure.get_by_role("button", name="Show sensor-02").click()
    tab.page.get_by_role("combobox", name="Field 2").select_option(label="pump.bar")
    expect(figure.get_by_role("img").last).to_have_accessible_name(re.compile(r"from 2 to 13"))
    shown = main.locator(".chart .in .tools span").inner_text()
    tab.page.get_by_role("link", name="Link to this view").click()
    tab.page.reload()
    expect(main.locator(".chart .in .tools span")).to_have_text(shown)
    expect(figure.get_by_role("button", name="Show sensor-02 celsius", pressed=False)).to_be_visible()
    tab.picture("chart-fields", full=False)

    selection = {"fields": ["value.celsius", "value.pump.bar"], "key": "sensor-1*"}
    wait_for(lambda: chart(tab, archive="history", selection=selection)["count"] == 4 * 2880, "the archive")
    part = {"selection": selection, "since": START_S - 7200, "until": START_S - 3600}
    assert chart(tab, topic="day", selection=selection, until=START_S - 3600)["count"] == 4 * 2760
    assert chart(tab, topic="day", selection=selection)["count"] == 4 * 2880  # not from a partly cached chunk
    assert chart(tab, topic="day", **part)["count"] == 4 * 120
    assert chart(tab, topic="day", **part)["series"] == chart(tab, archive="history", **part)["series"]
    tab.open("archives")
    tab.page.get_by_role("link", name="history").click()
    tab.page.get_by_role("combobox", name="Field").select_option(label="celsius")
    expect_chart(tab, whole)
    tab.check_access()
    tab.picture("chart-archive", full=False)
    tab.open("archives/history?chart=value.celsius&zoom=1000000000,1000000060")
    expect(main).to_contain_text("0 points.")
    main.get_by_role("button", name="Reset").click()
    expect_chart(tab, whole)
    next(here.root.rglob("*.parquet")).write_bytes(b"damaged")
    assert "cannot read" in chart(tab, archive="history", selection=selection)["message"]


def test_omitted_series_are_reported(here: Site, tab: Tab) -> None:
    produce(here, "busy", [(f"k{n:02}", n, n) for n in range(70)])
    tab.open("topics/busy?chart=value")
    expect_chart(tab, "64 series from 0 to 63")
    expect(tab.page.locator("main")).to_contain_text("Showing only the first 64 series")


def test_bad_requests_are_refused_and_secrets_stay_hidden(here: Site, tab: Tab) -> None:
    tab.open("topics")
    requests: list[dict[str, object]] = [
        {"topic": "missing"}, {"archive": "average"}, {"topic": "raw", "zoom": [2, 1]}, {"topic": "raw", "since": 1e99},
        {"topic": "x" * 9000}, {"topic": "raw", "selection": {"fields": ["value"] * 9}},
    ]  # fmt: skip
    for request in requests:
        assert re.match(r"cannot (?!.*process failed)", chart(tab, **request)["message"])
    produce(here, "private", [(secret := "correct-horse-battery", 0, {"n": 1})])
    response = chart(tab, topic="private", selection={"fields": ["value.n"]})
    assert (response["count"], secret in str(response)) == (1, False)
    assert chart(tab, topic="private", selection={"fields": ["value.n"], "key": f"{secret[:8]}*"})["count"] == 0
    with pytest.raises(HTTPError, match="401") as denied:
        urlopen(urljoin(tab.page.url, "chart?request={}"))
    denied.value.close()


def test_a_live_value_is_charted(here: Site, tab: Tab) -> None:
    client = Client(here.home)
    client.call("PUT", "/v1/values", {"plc.level": 1.5, "pump 2": True, "plc.mode": "<i>auto</i>"})
    tab.open("topics")
    tab.page.get_by_role("link", name="Live values").click()
    tab.page.get_by_role("checkbox", name="Chart plc.level").check()
    figure = expect_chart(tab, "1 series from 1.5 to 1.5")
    client.call("PUT", "/v1/values", {"plc.level": {"value": 99, "quality": "bad"}})

    def latest_readout() -> str:
        figure.press("Escape")
        figure.press("ArrowLeft")
        return figure.inner_text()

    wait_for(lambda: "no data" in latest_readout(), "the bad value")
    tab.page.get_by_role("searchbox").fill("mod")
    expect(tab.page.locator("tbody tr")).to_have_count(1)
    expect(tab.page.locator("tbody")).to_contain_text("<i>auto</i>")
    client.call("PUT", "/v1/values", {"plc.level": 2})
    expect_chart(tab, "1 series from 1.5 to 2")
    tab.page.get_by_role("searchbox").fill("")
    tab.page.get_by_role("checkbox", name="Chart pump 2").check()
    tab.page.reload()
    expect_chart(tab, "2 series from 1 to 2")
    tab.page.set_viewport_size({"width": 360, "height": 1100})
    tab.check_access()
    tab.picture("chart-values")
