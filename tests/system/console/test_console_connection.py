"""The console reports a lost connection, and a stalled browser affects no other."""

import os
import signal
from collections.abc import Iterator
from functools import partial

import pytest
from playwright.sync_api import Browser, Route, expect

from support.browser import Tab, browsing
from support.platform import Platform, running, service
from support.processes import with_environment


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        platform.apply(*[service(f"web-{number:02}", ["sleep", "1000"]) for number in range(40)])
        platform.until_found("main/web-39", "ready")
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        yield tab


def console_pid(platform: Platform) -> int:
    processes = with_environment("HEADWORKS_HOME", str(platform.home))
    return next(process.pid for process in processes if "headworks.console" in process.cmdline())


def test_a_lost_connection_is_shown_and_disables_buttons_until_it_recovers(tab: Tab, platform: Platform) -> None:
    tab.allow("Failed to load resource")
    tab.allow("WebSocket connection")
    tab.open("units?filter=web&show=services")
    expect(tab.page.get_by_role("row", name="web-00")).to_be_visible()
    tab.page.evaluate("scrollTo(0, 500)")
    tab.page.get_by_role("checkbox", name="Select main/web-20").check()
    restart = tab.page.get_by_role("group", name="Selected units").get_by_role("button", name="Restart", exact=True)
    expect(restart).to_be_enabled()
    pid = console_pid(platform)
    os.kill(pid, signal.SIGSTOP)  # it is silent, as when a cable is cut
    try:
        expect(tab.page.get_by_role("alert")).to_contain_text("The connection to the console is lost")
        assert tab.page.title().startswith("OFFLINE")
        expect(restart).to_be_disabled()
    finally:
        os.kill(pid, signal.SIGKILL)
    expect(tab.page.get_by_role("alert")).to_be_hidden()
    expect(restart).to_be_enabled()
    assert tab.page.evaluate("scrollY") == 500
    expect(tab.page.get_by_role("searchbox")).to_have_value("web")
    platform.ask("stop", "main/web-20")
    expect(tab.page.get_by_role("row", name="web-20")).to_contain_text("inactive")


@pytest.mark.slow
def test_a_double_click_stops_nothing_and_a_failure_shows_its_reason(tab: Tab, platform: Platform) -> None:
    tab.open("unit/main%2Fweb-01")
    tab.page.get_by_role("button", name="Stop", exact=True).dblclick()
    dialog = tab.page.get_by_role("dialog", name="Stop web-01")
    expect(dialog).to_contain_text("test on")
    dialog.get_by_role("button", name="Cancel").click()
    assert platform.instance("main/web-01")["found"] == "ready"
    platform.ask("hold", "main/web-01")
    expect(tab.page.get_by_role("button", name="Unhold", exact=True)).to_be_visible()


@pytest.mark.slow
def test_viewers_see_why_they_cannot_press_buttons(platform: Platform, browser: Browser) -> None:
    with browsing(platform, browser, role="viewer") as tab:
        tab.open("unit/main%2Fweb-02")
        button = tab.page.get_by_role("button", name="Restart", exact=True)
        expect(button).to_be_disabled()
        expect(button).to_have_attribute("title", "You have read-only access.")


def test_an_expired_session_asks_to_log_in_and_returns_to_the_same_page(tab: Tab, platform: Platform) -> None:
    tab.allow("401")
    tab.allow("WebSocket connection")
    tab.open("units?filter=web-07")
    tab.page.context.clear_cookies()
    tab.page.reload()
    dialog = tab.page.get_by_role("dialog", name="Log in")
    status, answer = platform.call("POST", "/v1/console/access", {"name": "alice"})
    assert status == 200
    dialog.get_by_label("Login link or token").fill(answer["secret"])
    dialog.get_by_role("button", name="Log in").click()
    expect(tab.page.locator("tbody tr:not(.gap)")).to_have_count(1)
    expect(tab.page.get_by_role("searchbox")).to_have_value("web-07")


def refuse(status: int, body: str, route: Route) -> None:
    route.fulfill(status=status, body=body)


@pytest.mark.slow
def test_each_failure_of_an_action_is_shown_in_its_dialog(tab: Tab, platform: Platform) -> None:
    responses = {
        403: ('{"message": "alice has read-only access", "code": "viewer"}', "alice has read-only access"),
        503: ('{"message": "edge-1 is unreachable", "code": "node_away"}', "edge-1 is unreachable"),
        504: ("Gateway Timeout", "No response yet"),
    }
    tab.open("unit/main%2Fweb-03")
    stop = tab.page.get_by_role("main").get_by_role("button", name="Stop", exact=True)
    stop.click()
    dialog = tab.page.get_by_role("dialog")
    for status, (body, text) in responses.items():
        tab.allow(str(status))
        tab.page.route("**/v1/requests", partial(refuse, status, body))
        dialog.get_by_role("button", name="Stop", exact=True).click()
        expect(dialog.get_by_role("alert")).to_contain_text(text)
    dialog.get_by_role("button", name="Cancel").click()
    notices = tab.page.get_by_role("log", name="Results of actions")
    expect(notices).to_contain_text("It is not known whether this took effect")
    expect(stop).to_have_attribute("data-result", "failed")
    tab.page.unroute("**/v1/requests")
    notices.get_by_role("button", name="Close").last.click()
    expect(tab.page.locator("[data-result]")).to_have_count(0)
    assert platform.instance("main/web-03")["found"] == "ready"
