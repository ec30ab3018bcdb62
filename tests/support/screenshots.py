"""Regenerates the screenshots in docs/images: `PYTHONPATH=tests .venv/bin/python -m support.screenshots`.

Runs the plant of `tests/support/waterworks.py` for about a minute. Needs Chromium.
"""

import json
import shutil
import time
from base64 import b64encode
from pathlib import Path

from playwright.sync_api import Page

from headworks.client import Client
from support import station
from support.bakery import bakery
from support.browser import chromium, new_tab
from support.cli import site
from support.line_stop import FAILED_AT, HOUR_S, line_stop
from support.ports import free_port
from support.waiting import wait_for
from support.waterworks import Waterworks, pump_readings, waterworks

IMAGES = Path(__file__).resolve().parents[2] / "docs/images"
SETTLE_MS = 3000
PHONE_PAGES = {"overview": ".spark", "alerts/rule:hot:pump-3": "canvas", "devices": ".device"}


def capture(plant: Waterworks, page: Page, route: str, selector: str, size: tuple[int, int]) -> bytes:
    """A screenshot of a page once it shows `selector`, without this machine's host name."""
    plant.publish(pump_readings())
    page.set_viewport_size({"width": size[0], "height": size[1]})
    page.goto(f"{page.url.partition('#')[0]}#/{route}")
    page.locator(selector).first.wait_for()
    page.wait_for_timeout(SETTLE_MS)
    page.locator("#host").evaluate("host => host.replaceChildren()")
    page.locator("#platform").evaluate("name => name.replaceChildren('waterworks')")
    return page.screenshot()


def side_by_side(page: Page, phones: list[bytes]) -> bytes:
    """Combine the screenshots of three phones."""
    style = "width: 390px; border: 2px solid #7f8a95; border-radius: 16px"
    images = "".join(f'<img style="{style}" src="data:image/png;base64,{b64encode(png).decode()}">' for png in phones)
    page.goto("about:blank")
    page.set_viewport_size({"width": 1260, "height": 864})
    page.set_content(f'<div style="display: flex; justify-content: space-between">{images}</div>')
    return page.screenshot(omit_background=True)


def bakery_images() -> dict[str, bytes]:
    """The wall display and the device list of `tests/support/bakery.py`, with two alarms and a silent oven."""
    with bakery(history_step_s=2) as plant, chromium() as browser:  # a sparser history would be overdue
        tab = new_tab(browser, plant.login_link(), theme="dark")
        tab.page.set_viewport_size({"width": 1920, "height": 1080})
        tab.open("dashboards/hall?wall=1")
        plant.switch_off("oven-8")
        tab.page.locator(".tile.stale").wait_for()
        tab.page.wait_for_timeout(SETTLE_MS)
        wall = tab.page.screenshot()

        plant.overrides["oven-7"] = {"celsius": None, "quality": "bad"}
        tab = new_tab(browser, plant.login_link())
        tab.open("devices")
        tab.page.locator(".device").first.wait_for()
        tab.page.wait_for_timeout(3 * SETTLE_MS)
        tab.page.locator("#host").evaluate("host => host.replaceChildren()")
        tab.page.locator("#platform").evaluate("name => name.replaceChildren('bakery')")
        return {"console-dashboard": wall, "console-devices": tab.page.screenshot()}


def trends_image() -> bytes:
    """The stop of `tests/support/line_stop.py`, with its cause and the week before."""
    with line_stop(step_s=60) as here, chromium() as browser:
        access = Client(here.home).call("POST", "/v1/console/access", {"role": "operator", "name": "anna"})
        tab = new_tab(browser, f"{access['url']}#/login/{access['secret']}")
        page = tab.page
        page.set_viewport_size({"width": 1440, "height": 1000})
        signals = ("oven-3:celsius", "fan-3:rpm", "belt-3:running", "oven-3:mode")
        period = f"from={FAILED_AT - 6 * HOUR_S}&until={FAILED_AT + 6 * HOUR_S}"
        note = {"since": FAILED_AT, "devices": [{"topic": "readings", "key": "fan-3"}], "text": "Fan belt torn"}
        page.evaluate("note => fetch('api/v1/notes', {method: 'POST', body: JSON.stringify(note)})", note)
        tab.open(f"trends?signals={','.join(f'readings:{name}' for name in signals)}&{period}&overlay=week")
        page.locator(".note-mark").wait_for(state="attached")
        page.locator("#host").evaluate("host => host.replaceChildren()")
        return page.screenshot()


def station_image() -> bytes:
    """The README's picture: the downpour of `examples/station`."""
    with site() as here, chromium() as browser:
        shutil.copytree(station.FOLDER, here.folder, dirs_exist_ok=True)
        file = here.folder / "platform.yaml"
        file.write_text(file.read_text().replace("plc_port: 15502", f"plc_port: {free_port()}"))
        here.hw("up", str(here.folder), "--wait").good()
        wait_for(lambda: json.loads(here.hw("topic", "history", "readings", "--json").out)["changes"], "the history")
        access = Client(here.home).call("POST", "/v1/console/access", {"role": "operator", "name": "anna"})
        tab = new_tab(browser, f"{access['url']}#/login/{access['secret']}")
        tab.page.set_viewport_size({"width": 1520, "height": 830})
        signals = ",".join(f"readings:pump-3:{field}" for field in ("level", "flow", "running"))
        now = int(time.time())
        pump = {"topic": "readings", "key": "pump-3"}
        note = {"since": now - 15 * HOUR_S, "devices": [pump], "text": "Downpour"}
        tab.page.evaluate("note => fetch('api/v1/notes', {method: 'POST', body: JSON.stringify(note)})", note)
        tab.open(f"trends?signals={signals}&from={now - 20 * HOUR_S}&until={now - 8 * HOUR_S}")
        tab.page.locator(".note-mark").wait_for(state="attached")
        tab.page.wait_for_timeout(SETTLE_MS)
        tab.page.locator("#host").evaluate("host => host.replaceChildren()")
        return tab.page.screenshot()


def main() -> None:
    """Start the plant, capture its pages, and stop it."""
    with waterworks() as plant, chromium() as browser:
        page = browser.new_page(device_scale_factor=1.25)
        page.goto(plant.login_link())
        page.locator("main h1").wait_for()
        images = {"console-graph": capture(plant, page, "graph", ".target.trouble", (1440, 660))}
        phones = [capture(plant, page, route, selector, (390, 844)) for route, selector in PHONE_PAGES.items()]
        images["console"] = capture(plant, page, "overview", ".spark", (1360, 660))
        images["console-phone"] = side_by_side(page, phones)
    images |= bakery_images() | {"console-trends": trends_image(), "station-trend": station_image()}
    for name, png in images.items():
        (IMAGES / f"{name}.png").write_bytes(png)
        print(f"Wrote docs/images/{name}.png")


if __name__ == "__main__":
    main()
