"""With many units, many tabs and large logs, a page fetches only what it shows, and tabs share requests."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psutil
import pytest
from playwright.sync_api import Browser, expect
from websockets.sync.client import ClientConnection, connect

from headworks.client import Client
from headworks.console import changes
from headworks.console.changes import Changes
from headworks.console.secret_filter import SecretFilter
from support.browser import Tab, browsing
from support.console import Console
from support.platform import Platform, running, service, task
from support.processes import with_environment
from support.waiting import TIMEOUT_S, wait_for, wait_for_async

UNITS, LINES = 150, 6000
LOUD = f"for number in range({LINES}): print('line', number)\nimport time; time.sleep(1000)"


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        units = [service(f"unit-{number:03}", ["sleep", "1000"]) for number in range(UNITS)]
        platform.apply(*units, service("loud", ["python3", "-uc", LOUD]), task("broken", ["false"]))
        platform.until_found("main/loud", "ready")
        assert platform.ask("run", "broken")["status"] == "failed"
        counts = {"ready": UNITS + 1, "failed": 1}
        wait_for(lambda: platform.get("/v1/platform")["counts"] == counts, "all to run")
        wait_for(lambda: platform.get("/v1/logs/main%2Floud?limit=1")["last"] == LINES, "all lines")
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        yield tab


def test_a_page_gets_only_the_rows_that_it_shows(platform: Platform, tab: Tab) -> None:
    received: list[str] = []
    tab.page.on("websocket", lambda socket: socket.on("framereceived", lambda frame: received.append(str(frame))))
    tab.open("units")
    tab.page.reload()
    table = tab.page.get_by_role("table", name="Units")
    expect(table).to_have_attribute("aria-rowcount", str(UNITS + 3))
    expect(tab.page.get_by_role("row", name="broken")).to_be_visible()  # problems come first
    assert not any("unit-140" in frame for frame in received)
    table.get_by_role("link", name="broken").focus()
    tab.page.keyboard.press("End")  # the focus goes to a row that the page does not have yet
    expect(table.get_by_role("link", name="unit-149")).to_be_focused()
    tab.page.keyboard.press("Home")
    expect(table.get_by_role("link", name="broken")).to_be_focused()


def test_a_page_loads_with_few_requests(tab: Tab) -> None:
    """Each request costs the browser milliseconds of CPU time, and a round trip if it is sequential."""
    asked: list[str] = []
    tab.page.on("request", lambda request: asked.append(request.url.removeprefix(tab.url)))
    tab.page.goto("about:blank")
    tab.open("overview")
    expect(tab.page.locator(".facts a").first).to_have_text(str(UNITS + 1))
    files = [url for url in asked if not url.startswith(("api/", "alerts?"))]
    assert [url.partition("?")[0] for url in files if ".svg" not in url] == ["", "console.css", "console.js"]
    assert "session" not in asked  # the page came with the response
    resources = {*asked} - {*files, "api/v1/records?sort=lag"}  # a live update or the lag check may already have run
    assert len(resources) <= 6, resources  # alerts, rules, events, next runs, apps and pauses


@pytest.mark.slow
def test_select_all_includes_matching_units_that_are_not_rendered(tab: Tab) -> None:
    tab.open("units?filter=unit-&sort=-name")
    first = tab.page.locator("tbody tr:not(.gap)").first
    expect(first).to_contain_text("unit-149")
    tab.page.get_by_role("checkbox", name="Select all rows").check()
    expect(tab.page.get_by_role("group", name="Selected units")).to_contain_text("150 selected")
    tab.page.get_by_role("checkbox", name="Select main/unit-149").uncheck()
    expect(tab.page.get_by_role("group", name="Selected units")).to_contain_text("149 selected")


@pytest.mark.slow
def test_each_counter_opens_exactly_the_counted_units(platform: Platform, tab: Tab) -> None:
    platform.ask("restart", "unit-003")
    counts = platform.get("/v1/units?limit=0")["counts"]
    assert (counts["all"], counts["ok"], counts["problems"]) == (UNITS + 2, UNITS + 1, 1)
    for at, kind in enumerate(("ok", "problems", "running", "restarted")):
        tab.open("overview")
        number = tab.page.locator(".facts a").nth(at)
        expect(number).to_have_text(str(counts[kind]))
        number.click()
        if counts[kind]:
            rows = str(counts[kind] + 1)
            expect(tab.page.get_by_role("table", name="Units")).to_have_attribute("aria-rowcount", rows)
        else:
            expect(tab.page.get_by_text("No matching units.")).to_be_visible()


@pytest.mark.slow
def test_a_filter_works_while_updates_are_paused(tab: Tab) -> None:
    tab.open("units")
    tab.page.get_by_role("button", name="Pause updates").click()
    tab.page.get_by_role("searchbox").fill("unit-07")
    expect(tab.page.locator("tbody tr:not(.gap)")).to_have_count(10)


@pytest.mark.slow
def test_home_and_end_lead_to_the_ends_of_a_log_and_few_rows_are_in_the_page(tab: Tab) -> None:
    tab.open("unit/main%2Floud")
    log = tab.page.get_by_role("log", name="Output of loud")
    expect(log.get_by_text(f"line {LINES - 1}", exact=True)).to_be_visible()
    log.press("Home")
    expect(log.get_by_text("line 0", exact=True)).to_be_visible()
    for line in range(500, 3001, 500):  # lines are added below, and leave the page above
        while not log.get_by_text(f"line {line}", exact=True).count():
            log.evaluate("box => { box.scrollTop = box.scrollHeight - box.clientHeight - 100; }")
            tab.page.wait_for_timeout(20)
        assert log.evaluate("box => box.childElementCount") < 2000
    expect(log.get_by_text("line 0", exact=True)).to_have_count(0)
    log.press("End")
    expect(log.get_by_text(f"line {LINES - 1}", exact=True)).to_be_visible()


def live(console: Console, cookie: str) -> ClientConnection:
    """A tab without a browser."""
    headers = {"Cookie": cookie, "Origin": f"http://{console.host}"}
    return connect(f"ws://{console.host}/live", additional_headers=headers, max_size=None)


@pytest.mark.slow
def test_many_tabs_need_no_more_connections_to_the_platform(platform: Platform) -> None:
    console = Console(platform)
    cookie = console.log_in()
    processes = with_environment("HEADWORKS_HOME", str(platform.home))
    process = next(candidate for candidate in processes if "headworks.console" in candidate.cmdline())

    def connections() -> int:
        return len(
            [candidate for candidate in process.net_connections("unix") if candidate.status != psutil.CONN_LISTEN]
        )

    with ExitStack() as stack:
        first = stack.enter_context(live(console, cookie))
        first.send('{"follow": "main/loud"}')
        assert "main/loud" in until(first, '"type":"output"')[0]  # it receives the end of the output
        alone = connections()
        tabs = [stack.enter_context(live(console, cookie)) for _ in range(19)]
        for tab in tabs:
            tab.send('{"follow": "main/loud", "rows": {"filter": "unit-00", "limit": 5, "turn": 1}}')
        for tab in tabs:
            rows, output = until(tab, '"type":"rows"', '"type":"output"')
            assert '"count":10' in rows
            assert f'"end":{LINES}' in output  # also those that are not the first to follow it
        wait_for(lambda: connections() <= alone, "calls to end")


def until(tab: ClientConnection, *texts: str) -> list[str]:
    """For each text the next message that has it."""
    matches, deadline = dict[str, str](), time.monotonic() + TIMEOUT_S
    while len(matches) < len(texts):
        message = str(tab.recv(deadline - time.monotonic()))
        matches = {text: message for text in texts if text in message} | matches
    return [matches[text] for text in texts]


@pytest.mark.slow
def test_the_platform_is_followed_only_while_there_is_a_tab(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(changes, "LINGER_S", 100.0)

    async def look() -> None:
        client = Client(platform.home)
        known = Changes(client, SecretFilter(client))
        known.start()
        await wait_for_async(_async(lambda: known.is_known), "the units")
        monkeypatch.setattr(changes, "LINGER_S", 0.5)
        known.start()
        await wait_for_async(
            _async(lambda: not known.is_known and len(asyncio.all_tasks()) == 1), "the end of all tasks"
        )

    with ThreadPoolExecutor(1) as other:  # Playwright has an event loop in this one
        other.submit(asyncio.run, look()).result()


def _async(condition: Callable[[], bool]) -> Callable[[], Awaitable[bool]]:
    async def look() -> bool:
        return condition()

    return look
