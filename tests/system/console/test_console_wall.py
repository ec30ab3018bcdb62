"""The wall display of a plant with 40 devices."""

import re
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, Route, expect

from support.bakery import Bakery, bakery
from support.browser import Tab, new_tab
from support.processes import with_environment
from support.waiting import wait_for

CLIPPED = """() => [...document.querySelectorAll("html, .dashboard, .panel, .tile, .tile b")]
  .filter((box) => box.scrollHeight > box.clientHeight + 3 || box.scrollWidth > box.clientWidth + 1)
  .map((box) => `${box.nodeName} ${box.textContent.slice(0, 40)}`)"""


@pytest.fixture(scope="module")
def plant() -> Iterator[Bakery]:
    with bakery() as plant:
        yield plant


@pytest.fixture
def wall(plant: Bakery, browser: Browser) -> Iterator[Tab]:
    tab = new_tab(browser, plant.login_link())
    try:
        tab.page.set_viewport_size({"width": 1920, "height": 1080})
        tab.open("dashboards/hall?wall=1")
        expect(tab.page.locator(".tile:not(.stale)")).to_have_count(40)
        yield tab
        assert not tab.errors()
    finally:
        plant.overrides.clear()
        plant.silent.clear()
        tab.page.context.close()


def tile(wall: Tab, key: str) -> Locator:
    return wall.page.locator(".tile").filter(has=wall.page.get_by_text(key, exact=True)).first


def assert_fits(wall: Tab) -> None:
    def fits() -> bool:
        assert wall.page.evaluate(CLIPPED) == []
        return True

    wait_for(fits, "the layout")


def test_three_lines_fit_one_screen_with_their_limits_and_alarms(wall: Tab) -> None:
    page = wall.page
    expect(page.locator(".panel").first.locator(".tile > a > span")).to_have_text([f"oven-{n}" for n in range(1, 11)])
    expect(tile(wall, "oven-14")).to_have_text(re.compile(r"oven-142\d\d\.\d °Chot"))
    expect(tile(wall, "belt-7")).to_contain_text("stopped")
    line, oven = page.get_by_role("figure").nth(0), page.get_by_role("figure").nth(1)
    expect(line.locator(".legend")).to_have_text(re.compile("^°Coven-11.*oven-20hot: 245unknown interval"))
    expect(page.locator(".panel").filter(has_text="cold: 160").locator("h2")).to_have_text(["Line 3"])
    expect(oven).to_contain_text("celsius (°C)setpoint (°C)power (kW) (right axis)")
    assert_fits(wall)
    wall.check_access()
    oven.get_by_role("link", name="oven-14 is too hot").last.click()
    expect(page.get_by_role("heading", level=1)).to_have_text("oven-14 is too hot")

    expect(page.locator("#nav").get_by_role("link")).to_have_count(5)
    page.get_by_role("button", name="More").click()
    expect(page.get_by_role("link", name="Topics")).to_be_visible()
    wall.open("topics/readings?chart=value.celsius,value.amps&key=oven-14")
    page.get_by_label("Layout").select_option("dual")
    expect(page.get_by_role("figure")).to_have_text([re.compile(r"oven-14 amps \(right axis\)")])


def test_a_tile_shows_all_digits_of_a_large_value(plant: Bakery, wall: Tab) -> None:
    plant.overrides["oven-1"] = {"amps": 228_450}
    wall.open("dashboards/details")
    value = tile(wall, "oven-1").locator("b")
    expect(value).to_have_text("91380.00 kW")
    assert value.evaluate("box => box.scrollWidth <= box.clientWidth")
    plant.overrides.clear()
    expect(value).not_to_have_text("91380.00 kW")


def test_a_small_screen_turns_pages_until_it_has_shown_every_tile(wall: Tab) -> None:
    page = wall.page
    wall.open("dashboards/details")
    expect(page.locator(".tile")).to_have_count(110)
    expect(tile(wall, "belt-7")).to_contain_text("off")
    expect(tile(wall, "oven-1")).to_contain_text(re.compile(r"\d\.\d\d kW"))
    page.set_viewport_size({"width": 800, "height": 480})
    page.get_by_role("link", name="Wall display").click()
    turn = page.get_by_title("Next page")
    expect(turn).to_contain_text("Page 2 of")
    page.get_by_role("button", name="Hold").click()
    links = []
    for _ in range(int(turn.inner_text().split()[-1])):
        assert_fits(wall)
        links += page.locator(".tile > a").evaluate_all("links => links.map((link) => link.href)")
        turn.click()
    assert len(links) == len(set(links)) == 110


@pytest.mark.parametrize("module", ["headworks.console", "headworks.system"])
def test_no_old_value_looks_current_after_a_stall(plant: Bakery, wall: Tab, module: str) -> None:
    wall.allow("Failed to load resource")
    wall.allow("WebSocket connection")
    plant.wait_for_interval("oven-2")
    processes = with_environment("HEADWORKS_HOME", str(plant.site.home))
    server = next(process for process in processes if module in process.cmdline())
    server.suspend()
    try:
        plant.overrides["oven-2"] = {"celsius": 280}
        expect(wall.page.locator(".tile.stale")).to_have_count(40)
        expect(tile(wall, "oven-2").locator("time")).to_have_text(re.compile(r"1[3-9] s|[2-5]\d s|min"))
    finally:
        server.resume()
    resumed_at = time.monotonic()
    current = """() => document.querySelector('.tile:not(.stale) [title^="oven-2:"]')?.title"""
    first = wall.page.wait_for_function(current).json_value()
    print(f"current {time.monotonic() - resumed_at:.2f} s after {module} resumed")
    assert first == "oven-2: 280"
    expect(tile(wall, "oven-2")).to_have_class("tile critical")


def test_lost_requests_mark_the_tiles_and_are_repeated_after_reconnecting(wall: Tab) -> None:
    page = wall.page
    lost: list[Route] = []
    is_losing = True
    page.route("**/v1/devices?*", lambda route: lost.append(route) if is_losing else route.continue_())
    expect(page.locator(".tile").filter(has_text="not updating")).to_have_count(40)
    expect(page.locator("#banner")).to_be_hidden()
    is_losing = False
    page.evaluate("['offline', 'online'].forEach((name) => dispatchEvent(new Event(name)))")
    expect(page.locator(".tile.stale")).to_have_count(0)  # sooner than the requests time out
    for route in lost:
        route.abort()


def test_tiles_show_the_state_of_their_devices(plant: Bakery, wall: Tab) -> None:
    plant.switch_off("oven-3")
    expect(wall.page.locator(".tile.stale")).to_have_text([re.compile("oven-3.*stale")])
    plant.broker.stop()
    try:
        expect(wall.page.locator(".tile.stale").filter(has_text="disconnected")).to_have_count(40)
        wall.open("dashboards/details")
        expect(tile(wall, "oven-1")).to_contain_text("kWdisconnected")
    finally:
        plant.broker.start()
