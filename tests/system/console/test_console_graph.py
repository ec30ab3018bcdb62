"""The graph page in a browser: units and the topics between them."""

import sys
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from support.browser import Tab, browsing
from support.platform import Platform, running_in_process, service

WRITER = (
    "from headworks.unit import topics; import time\nwhile True: topics.write('plc.raw', {'n': 1}); time.sleep(0.2)"
)
READER = "from headworks.unit import topics\nfor one in topics.read('plc.raw'): pass"


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running_in_process() as platform:
        platform.call("POST", "/v1/topics")  # starts the broker: no topic is declared
        platform.apply(
            service("poller", [sys.executable, "-c", WRITER]),
            service("recorder", [sys.executable, "-c", READER], depends_on={"main/poller": "ready"}),
            service("web", ["sleep", "1000"]),
        )
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        tab.open("graph")
        yield tab


def test_the_graph_shows_which_unit_writes_and_reads_a_topic(tab: Tab) -> None:
    page = tab.page
    expect(page.get_by_role("link", name="unit poller, ready")).to_be_visible()
    expect(page.get_by_role("link", name="topic plc.raw")).to_be_visible()
    page.get_by_text("Show as a list").click()
    for sentence in ("recorder depends on poller (ready)", "plc.raw is written by poller", "recorder reads plc.raw"):
        expect(page.get_by_role("listitem").filter(has_text=sentence)).to_have_count(1)
    expect(page.get_by_text("Not connected: web")).to_be_visible()
    tab.picture("graph")
    page.get_by_role("link", name="topic plc.raw").click()
    expect(page.get_by_role("heading", name="plc.raw")).to_be_visible()
