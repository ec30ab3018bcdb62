"""The console's pages for a real platform, in a browser."""

import io
import os
import re
import socket
import tarfile
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from support.browser import Tab, browsing
from support.platform import Platform, running_in_process, service
from support.waiting import wait_for

APP = b"app: shop\n"
BROKEN = ["sh", "-c", "echo the table is missing >&2; exit 3"]


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running_in_process() as platform:
        platform.apply(
            service("web", ["sleep", "1000"]),
            service("recorder", BROKEN),
            service("alarm", ["sleep", "1000"], depends_on={"main/recorder": "ready"}),
        )
        platform.until_found("main/web", "ready")
        platform.until_found("main/alarm", "waiting")
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        yield tab


def test_the_overview_lists_a_cause_before_its_dependents(tab: Tab) -> None:
    problems = tab.page.get_by_role("region", name="Alerts", exact=True)
    expect(problems.get_by_role("article")).to_have_count(1)
    article = problems.get_by_role("article").first
    expect(article.get_by_role("heading", name="recorder")).to_be_visible()
    expect(article).to_contain_text("the table is missing")
    expect(article.get_by_text("hw logs recorder --tail 50")).to_be_visible()
    expect(article.get_by_role("listitem")).to_contain_text("alarm")


def test_an_archive_that_waits_is_shown_with_the_command_that_starts_it(tab: Tab, platform: Platform) -> None:
    apps = platform.home / "modules"
    apps.mkdir(exist_ok=True)
    with tarfile.open(apps / "shop-1.0.tgz", "w:gz") as archive:
        about = tarfile.TarInfo("app.yaml")
        about.size = len(APP)
        archive.addfile(about, io.BytesIO(APP))
    tab.open("")
    waiting = tab.page.get_by_role("listitem").filter(has_text="shop-1.0.tgz can be started")
    expect(waiting).to_contain_text("hw app start shop")


def test_each_overview_counter_opens_the_counted_items(tab: Tab) -> None:
    facts = tab.page.locator(".facts a")
    expect(facts).to_have_count(4)
    for at in range(3):
        number = int(facts.nth(at).inner_text())
        facts.nth(at).click()
        expect(tab.page.locator("tbody tr:not(.gap)")).to_have_count(number)
        tab.page.go_back()
        tab.page.get_by_role("region", name="Alerts", exact=True).wait_for()


def test_units_update_without_a_reload(tab: Tab, platform: Platform) -> None:
    tab.open("units")
    row = tab.page.get_by_role("row", name="web")
    expect(row).to_contain_text("ready")
    platform.ask("stop", "main/web")
    expect(row).to_contain_text("inactive")
    platform.ask("start", "main/web")
    expect(row).to_contain_text("ready")


def test_a_restart_from_the_page_records_its_author(tab: Tab, platform: Platform) -> None:
    old = platform.instance("main/web")["run"]
    tab.open("unit/main%2Fweb")
    tab.page.get_by_role("button", name="Restart").click()
    dialog = tab.page.get_by_role("dialog", name="Restart web")
    expect(dialog.get_by_text("hw restart web")).to_be_visible()
    dialog.get_by_role("button", name="Restart", exact=True).click()
    expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("web restarted")
    platform.until_other_run("main/web", old)
    assert platform.get("/v1/requests")["requests"][-1]["by"].endswith(" (console)")


def test_a_filter_without_matches_can_be_undone(tab: Tab) -> None:
    tab.open("units")
    tab.page.reload()  # the first render has no units yet
    rows, search = tab.page.locator("tbody tr:not(.gap)"), tab.page.get_by_role("searchbox")
    expect(rows).to_have_count(3)
    search.fill("web")
    expect(rows).to_have_count(1)
    search.fill("nonsense")
    expect(tab.page.get_by_text("No matching units.")).to_be_visible()
    search.fill("rec")
    expect(rows).to_have_count(2)  # recorder, and alarm, which needs it
    tab.page.get_by_role("checkbox", name="Select all rows").check()
    expect(tab.page.get_by_role("group", name="Selected units")).to_contain_text("2 selected")


def test_events_and_requests_show_their_author(tab: Tab, platform: Platform) -> None:
    platform.ask("restart", "main/web")
    tab.open("events")
    expect(tab.page.get_by_role("row", name=re.compile("Requested")).first).to_contain_text("restart web, by")
    expect(tab.page.get_by_role("row", name=re.compile("Requested")).first).to_contain_text("request ")
    tab.page.get_by_role("button", name="Requests").click()
    expect(tab.page.get_by_role("row", name="restart web").first).to_contain_text("Done")


@pytest.mark.parametrize("width", [360, 900])
def test_no_page_is_wider_than_its_window(platform: Platform, browser: Browser, width: int) -> None:
    with browsing(platform, browser, width=width, theme="dark") as tab:
        for route in ("overview", "units", "unit/main%2Frecorder", "events", "events?show=requests"):
            tab.open(route)
            tab.page.locator("main h1").wait_for()
            expect(tab.page.locator("main .panel").first).to_be_visible()
            assert tab.page.evaluate("document.documentElement.scrollWidth <= innerWidth"), route


def test_many_problems_are_listed_compactly_with_a_diagnosis(tab: Tab, platform: Platform) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        taken = ["sh", "-c", f"echo 'listen tcp 127.0.0.1:{port}: bind: address already in use' >&2; exit 1"]
        platform.apply(service("web", taken), *[service(f"broken-{number}", BROKEN) for number in range(3)])
        problems = tab.page.get_by_role("region", name="Alerts").get_by_role("article")
        expect(problems).to_have_count(4)
        expect(problems.filter(has_text="web")).to_contain_text(f"port {port} is in use by process {os.getpid()}")
        expect(problems.filter(has_text="broken-1")).to_contain_text("the table is missing")
        tab.open("unit/main%2Fweb")
        expect(tab.page.get_by_role("definition").filter(has_text=f"port {port} is in use")).to_be_visible()


def test_a_hidden_tab_gets_no_rows_and_catches_up_when_it_is_seen(platform: Platform, browser: Browser) -> None:
    hide = """hidden => {
      Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }"""  # a headless browser never hides a page
    platform.apply(service("web", ["sleep", "1000"]))
    platform.until_found("main/web", "ready")
    with browsing(platform, browser) as tab:
        frames: list[str] = []
        tab.page.on("websocket", lambda line: line.on("framereceived", lambda text: frames.append(str(text))))
        tab.open("units?filter=web")
        tab.page.reload()
        row = tab.page.locator('tr[data-key="main/web"]')
        expect(row).to_contain_text("ready")
        tab.page.evaluate(hide, True)
        platform.ask("stop", "main/web")
        try:
            wait_for(lambda: tab.page.title() and "RunStopped" in "".join(frames), "the event")
            assert not [text for text in frames if '"type":"rows"' in text and '"found":"inactive"' in text]
            tab.page.evaluate(hide, False)
            expect(row).to_contain_text("inactive")
        finally:
            platform.ask("start", "main/web")
