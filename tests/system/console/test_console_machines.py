"""The console shows the inventory of each node, and charts the usage of units."""

import os
import re
import time
from collections.abc import Iterator

import msgspec
import pytest
from playwright.sync_api import Browser, Route, expect

from headworks.client import Client
from headworks.host.output.files import directory_of
from headworks.model.state import Now
from headworks.system.unit_data.unit_reports import FILE_NAME, Reports, read, resources
from support.browser import Tab, new_tab
from support.cli import Site
from support.nodes import joined
from support.waiting import wait_for

LINE, DARK_LINE, LIMIT = (0x1B, 0x5A, 0x9E), (0x86, 0xB8, 0xF2), (0xB4, 0x2A, 0x20)
COUNT_PIXELS = """(canvas, [r, g, b]) => canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height).data
  .filter((red, at, data) => at % 4 === 0 && red === r && data[at + 1] === g && data[at + 2] === b).length"""


@pytest.fixture(scope="module")
def nodes() -> Iterator[dict[str, Site]]:
    with joined(["first", "edge"], "services:\n  web:\n    command: [sleep, 1d]\n") as sites:
        yield sites


@pytest.fixture
def tab(nodes: dict[str, Site], browser: Browser) -> Iterator[Tab]:
    tab = new_tab(browser, nodes["first"].hw("console", "--viewer").good().out.strip())
    yield tab
    tab.page.unroute_all(behavior="ignoreErrors")
    tab.page.context.close()
    assert not tab.errors()


def check_layout(tab: Tab, name: str) -> None:
    for width in (1400, 360):
        tab.page.set_viewport_size({"width": width, "height": 900})
        tab.check_access()
        tab.picture(f"{name}-{width}")


def test_each_node_has_an_inventory(tab: Tab) -> None:
    tab.page.get_by_role("button", name="More").click()
    tab.page.get_by_role("link", name="Machines", exact=True).click()
    expect(tab.page.locator("main")).to_contain_text(os.uname().release)
    tab.page.get_by_role("combobox", name="Node").select_option("edge")
    expect(tab.page.locator("main")).to_contain_text(re.compile(r"hw node show edge.*limits\.memory"))
    expect(tab.page.get_by_role("table", name="Fleet")).to_contain_text(re.compile(r"edge\s*up\s*now"))
    check_layout(tab, "machines")


@pytest.mark.slow
def test_usage_is_charted_against_the_limits(nodes: dict[str, Site], tab: Tab) -> None:
    file = directory_of(nodes["edge"].home, "main/web") / FILE_NAME
    present, start = wait_for(lambda: read(file).reports, "the spawn report"), time.time() - 3000
    earlier = [
        resources("main/web#0", n * 7 % 40, (50 + n) * 10**6, Now(wall=start + 60 * n, steady=0)) for n in range(40)
    ]
    file.write_bytes(msgspec.json.encode(Reports(reports=[*earlier, *present])))
    samples = Client(nodes["first"].home).call("GET", "/v1/usage/web@edge")["samples"]
    assert [sample["rss_bytes"] for sample in samples[39:41]] == [89 * 10**6, None], "a gap follows the earlier run"

    tab.open("unit/main%2Fweb%40edge")
    memory = tab.page.get_by_role("figure", name="Memory")

    def pixels(colour: tuple[int, ...]) -> int:
        return int(memory.locator("canvas").evaluate(COUNT_PIXELS, list(colour)))

    expect(memory.get_by_role("img")).to_have_accessible_name("Memory over time, peak 89 MB")
    expect(memory).to_contain_text(re.compile(r"\d [kM]B$"))
    wait_for(lambda: pixels(LINE) > 100, "the line")
    assert not pixels(LIMIT)

    def add_limits(route: Route) -> None:  # real limits need cgroup v2; see tests/vm/test_machines.py
        route.fulfill(json=route.fetch().json() | {"limits": {"memory_bytes": 10**8, "cpus": 0.5}})

    tab.page.route("**/v1/usage/**", add_limits)
    expect(memory).to_contain_text("limit 100 MB")
    expect(tab.page.get_by_role("figure", name="CPU")).to_contain_text("limit 50 %")
    wait_for(lambda: pixels(LIMIT) > 50, "the limit")
    check_layout(tab, "usage")
    memory.get_by_role("img").hover()
    expect(memory).to_contain_text(" MB at ")
    tab.page.locator("#more").click()  # at the width of a phone, the button is in this menu
    tab.page.get_by_role("button", name="Use dark colours").click()
    wait_for(lambda: pixels(DARK_LINE) > 100, "the line in the dark theme")
