"""The Trends page, in a browser."""

import csv
import re
from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from urllib.parse import parse_qs

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from headworks.client import Client
from support.browser import Tab, new_tab
from support.cli import Site
from support.line_stop import FAILED_AT, HOUR_S, INVALID, STOP_DAY, STOPPED_AT, ZONE, line_readings, line_stop

NOTE = "=<b>fan belt torn</b>"
SIGNALS = "signals=readings:oven-3:celsius,readings:belt-3:running,readings:oven-3:mode"


@pytest.fixture(scope="module")
def plant() -> Iterator[Site]:
    with line_stop() as here:
        yield here


def log_in(plant: Site, browser: Browser, role: str, width: int = 1400) -> Tab:
    link = Client(plant.home).call("POST", "/v1/console/access", {"role": role})["url"]
    return new_tab(browser, link, width=width)


def range_of(page: Page) -> tuple[float, float]:
    query = parse_qs(page.url.partition("?")[2])
    return float(query["from"][0]), float(query["until"][0])


def position(page: Page, at: float) -> tuple[float, float]:
    """Where a time is on the screen, in the first lane."""
    box, (start, end) = page.locator(".lane .over").first.bounding_box(), range_of(page)
    assert box
    return box["x"] + box["width"] * (at - start) / (end - start), box["y"] + box["height"] / 2


def read_at(page: Page, at: float) -> Locator:
    page.mouse.move(*position(page, at))
    return page.locator(".readout li")


def go_to(page: Page, start: float, end: float) -> None:
    page.get_by_title("Go to a time").click()
    for label, at in (("From", start), ("Until", end)):
        page.get_by_role("dialog").get_by_label(label).fill(f"{datetime.fromtimestamp(at, ZONE):%Y-%m-%dT%H:%M}")
    page.get_by_role("button", name="Show", exact=True).click()
    expect(page.locator("[aria-busy], dialog")).to_have_count(0)


def test_an_engineer_explains_why_a_line_stopped(plant: Site, browser: Browser) -> None:
    tab = log_in(plant, browser, "operator")
    page, figure = tab.page, tab.page.get_by_role("figure")
    page.get_by_role("link", name="Trends").click()
    search = page.get_by_role("searchbox", name="Search signals")
    search.fill("line=3 °C")
    page.get_by_role("checkbox", name="oven-3.celsius").check()
    tab.check_access()
    for name in ("belt-3.running", "fan-3.rpm"):
        search.fill(name)
        search.press("Enter")
        expect(figure).to_contain_text(name)

    go_to(page, STOP_DAY.timestamp() + 6 * HOUR_S, STOP_DAY.timestamp() + 18 * HOUR_S)
    expect(figure).to_contain_text("°Coven-3.celsiushot: 245 (current limit)")
    expect(figure.get_by_role("link", name="oven-3 is too hot")).to_be_visible()
    expect(read_at(page, INVALID.start + 900).first).to_have_text("oven-3.celsiusinvalid")
    expect(page.get_by_role("row", name="oven-3.celsius")).to_contain_text("95.8 %")
    expect(page.get_by_role("row", name="belt-3.running")).to_contain_text("on 10 h 50 min · off 1 h 10 min")
    page.get_by_label("Compare with").select_option("week")
    expect(read_at(page, STOPPED_AT + 900)).to_contain_text(["°Cbefore: 20", "offbefore: on", "0 1/minbefore: 14"])

    page.mouse.click(*position(page, FAILED_AT + 300))
    page.get_by_role("button", name="Add note").click()
    page.get_by_role("textbox", name="Note").fill(NOTE)
    tab.check_access()
    page.get_by_role("dialog").get_by_role("button", name="Save").click()
    expect(figure).to_contain_text(f"{NOTE} · ")
    tab.check_access()

    go_to(page, FAILED_AT, FAILED_AT + HOUR_S)
    page.get_by_role("button", name="Export").click()
    page.get_by_label("Interval").select_option("5m")
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    heading, *rows = csv.reader(download.value.path().read_text(encoding="utf-8-sig").splitlines())
    assert heading[:4] == [f"time ({ZONE})", "oven-3.celsius (°C)", "belt-3.running", "fan-3.rpm (1/min)"]
    assert heading[4:] == ["coverage", "uncertain"]
    truth = [line_readings(3, at) for at in range(FAILED_AT, FAILED_AT + HOUR_S, 300)]
    assert [float(row[1]) for row in rows] == pytest.approx([line["oven-3"]["celsius"] for line in truth])
    assert [float(row[2]) for row in rows] == [1] * 6 + [0] * 6

    page.get_by_role("button", name="Save", exact=True).click()
    page.get_by_label("Name").fill("Stop of <i>line 3</i>")
    page.get_by_label("Name").press("Enter")
    expect(page.get_by_role("heading", level=1)).to_have_text("Stop of <i>line 3</i>")
    saved_url = page.url
    tab.open("trends")
    page.get_by_role("link", name="Stop of <i>line 3</i>").click()
    expect(page.get_by_role("list", name="Notes and alarms")).to_contain_text(NOTE)
    assert page.url == saved_url
    assert not tab.errors()
    page.context.close()


@pytest.mark.slow
def test_a_view_is_replaced_deleted_and_applied_as_a_dashboard(plant: Site, browser: Browser) -> None:
    tab = log_in(plant, browser, "operator")
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    tab.allow("409")
    tab.open(f"trends?{SIGNALS}&last=604800&overlay=day")
    for is_new in (True, False):
        page.get_by_role("button", name="Save", exact=True).click()
        page.get_by_label("Name").fill("Line ${3}")
        dialog.get_by_role("button", name="Save").click()
        if not is_new:
            expect(dialog.get_by_role("alert")).to_contain_text("Save again to replace it")
            dialog.get_by_role("button", name="Save").click()
        expect(dialog).to_have_count(0)
    page.get_by_role("button", name="Open").click()
    page.get_by_role("button", name="Delete Line ${3}").click()
    page.get_by_role("dialog", name="Delete the view").get_by_role("button", name="Delete").click()
    expect(page.get_by_role("link", name="Line ${3}")).to_have_count(0)
    dialog.get_by_role("button", name="Close").click()

    page.get_by_role("button", name="Add note").click()
    page.get_by_role("textbox", name="Note").fill("new recipe")
    dialog.get_by_role("button", name="Save").click()
    page.get_by_role("button", name="Share").click()
    with (plant.folder / "platform.yaml").open("a") as file:
        file.write(dialog.locator("pre").inner_text())
    plant.hw("apply", str(plant.folder)).good()
    tab.open("dashboards")
    expect(page.get_by_role("heading", level=1)).to_have_text("Line ${3}")
    expect(page.locator(".lane")).to_contain_text(["previous day", "belt-3 running", "oven-3 mode"])
    expect(page.get_by_role("figure")).to_contain_text("new recipe")
    page.get_by_label("Period").select_option(label="Last 30 d")
    expect(page.get_by_role("link", name="Open in Trends")).to_have_attribute("href", re.compile("last=2592000"))
    page.get_by_role("link", name="Open in Trends").click()
    page.get_by_role("listitem").filter(has_text="new recipe").get_by_role("button", name="Delete").click()
    dialog.get_by_role("button", name="Delete").click()
    expect(page.get_by_role("figure")).not_to_contain_text("new recipe")
    assert not tab.errors()
    page.context.close()


@pytest.mark.slow
@pytest.mark.slow
@pytest.mark.parametrize("width", [320, 390])
def test_time_labels_stay_apart_on_a_phone(plant: Site, browser: Browser, width: int) -> None:
    tab = log_in(plant, browser, "viewer", width=width)
    with tab.page.context:
        end = STOP_DAY.timestamp() + 12 * HOUR_S
        for length_s in (4, 60, 4 * HOUR_S, 96 * HOUR_S):
            tab.page.goto("about:blank")
            tab.open(f"trends?{SIGNALS}&from={end - length_s:.0f}&until={end:.0f}")
            labels = tab.page.locator(".time-axis span")
            expect(labels.nth(1)).to_be_visible()
            boxes = labels.evaluate_all("spans => spans.map(span => span.getBoundingClientRect())")
            assert min(after["left"] - before["right"] for before, after in pairwise(boxes)) >= 6, length_s


def test_a_viewer_navigates_by_touch_and_keyboard_on_a_phone(plant: Site, browser: Browser) -> None:
    tab = log_in(plant, browser, "viewer", width=360)
    page, figure = tab.page, tab.page.get_by_role("figure")
    tab.open(f"trends?{SIGNALS}&from={FAILED_AT}&until={FAILED_AT + 2 * HOUR_S}")
    expect(figure.get_by_role("img", name="States of oven-3.mode")).to_be_in_viewport(ratio=1)
    expect(figure.locator(".state-key").first).to_be_visible()
    assert (box := figure.bounding_box()) and box["height"] > 0.6 * 740
    expect(page.get_by_role("button", name=re.compile("^(Add note|Save|Edit|Delete)$"))).to_have_count(0)
    page.touchscreen.tap(*position(page, STOPPED_AT + 600))
    expect(page.locator(".readout")).to_contain_text("belt-3.runningoffoven-3.modefault")
    readout, lanes = (page.locator(name).bounding_box() for name in (".readout", ".lanes"))
    assert readout and lanes and readout["y"] >= lanes["y"] + lanes["height"]
    tab.check_access()

    session = page.context.new_cdp_session(page)

    def swipe(*fingers: tuple[float, float]) -> float:
        """Move each finger from one time to another, and return the new length of the range."""
        before = page.url
        starts, ends = ([position(page, finger[side]) for finger in fingers] for side in (0, 1))
        for kind, points in (("touchStart", starts), ("touchMove", ends), ("touchEnd", [])):
            touches = [{"x": x, "y": y, "id": number} for number, (x, y) in enumerate(points)]
            session.send("Input.dispatchTouchEvent", {"type": kind, "touchPoints": touches})
        page.wait_for_url(lambda url: url != before)
        return range_of(page)[1] - range_of(page)[0]

    assert swipe((FAILED_AT + 1800, FAILED_AT + 5400)) == 2 * HOUR_S
    assert range_of(page)[0] == pytest.approx(FAILED_AT - HOUR_S, abs=60)
    assert swipe((FAILED_AT - 900, FAILED_AT - 1800), (FAILED_AT + 900, FAILED_AT + 1800)) == pytest.approx(3600, 0.05)
    start, end = range_of(page)
    figure.press("Shift+ArrowRight")
    page.wait_for_url(lambda _: range_of(page)[0] == pytest.approx(start + (end - start) / 4, abs=1))
    page.get_by_role("button", name="Live").click()
    expect(page).to_have_url(re.compile(r"last=3\d\d\d$"))
    assert not tab.errors()
    page.context.close()
