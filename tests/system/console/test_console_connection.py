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
from support.waiting import wait_for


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
        expect(button).to_have_attribute("title", "You have read-only access. Log in as an operator to make changes.")


def test_an_expired_session_asks_to_log_in_and_returns_to_the_same_page(tab: Tab, platform: Platform) -> None:
    tab.allow("401")
    tab.allow("WebSocket connection")
    tab.open("units?filter=web-07")
    tab.page.context.clear_cookies()
    tab.page.reload()
    dialog = tab.page.get_by_role("dialog", name="Log in")
    status, answer = platform.call("POST", "/v1/console/access", {"name": "alice"})
    assert status == 200
    dialog.get_by_label("Or enter a token").fill(answer["secret"])
    dialog.get_by_role("button", name="Log in").click()
    expect(tab.page.locator("tbody tr:not(.gap)")).to_have_count(1)
    expect(tab.page.get_by_role("searchbox")).to_have_value("web-07")


def refuse(status: int, body: str, route: Route) -> None:
    route.fulfill(status=status, body=body)


@pytest.mark.slow
def test_each_failure_of_an_action_has_its_reason_at_the_button(tab: Tab, platform: Platform) -> None:
    answers = {
        403: "cannot make changes: alice has read-only access",
        409: "cannot do this: it was changed meanwhile",
        500: "The console returned HTTP status 500",
        504: "The console returned HTTP status 504",
    }
    words = {403: "not allowed", 409: "conflict", 500: "server error", 504: "timed out"}
    stop = tab.page.get_by_role("main").get_by_role("button", name="Stop", exact=True)
    tab.open("unit/main%2Fweb-03")
    notices = tab.page.get_by_role("log", name="Results of actions")
    for status, says in answers.items():
        tab.allow(str(status))
        body = "Internal Server Error" if status >= 500 else f'{{"message": "{says}", "hint": ""}}'
        tab.page.route("**/v1/requests", partial(refuse, status, body))
        tab.page.get_by_role("button", name="Stop", exact=True).click()
        tab.page.get_by_role("dialog").get_by_role("button", name="Stop", exact=True).click()
        expect(notices).to_contain_text(says)
        expect(stop).to_have_attribute("data-result", words[status])
        tab.page.unroute("**/v1/requests")
    notices.get_by_role("button", name="Close").last.click()
    expect(tab.page.locator("[data-result]")).to_have_count(0)
    expect(tab.page.get_by_role("definition").filter(has_text="ready for")).to_be_visible()
    assert platform.instance("main/web-03")["found"] == "ready"


@pytest.mark.slow
def test_a_button_shows_a_timeout_and_then_the_completion(tab: Tab) -> None:
    tab.open("unit/main%2Fweb-04")
    tab.page.evaluate("""() => {
        const real = fetch;
        window.late = true;
        window.words = [];
        window.fetch = (path, options) => real(path, late && path.endsWith("v1/requests")
            ? { ...options, signal: AbortSignal.abort(new DOMException("", "TimeoutError")) } : options);
        new MutationObserver((changes) => changes.forEach(({ target }) => {
            words.push(target.dataset.result);
            if (target.dataset.result === "timed out …") late = false;
        })).observe(document.body, { subtree: true, attributeFilter: ["data-result"] });
    }""")
    tab.page.get_by_role("button", name="Restart", exact=True).click()
    tab.page.get_by_role("dialog").get_by_role("button", name="Restart", exact=True).click()
    wait_for(lambda: "done" in tab.page.evaluate("words"), "the result at the button")  # it is there only for a while
    assert "timed out …" in tab.page.evaluate("words")
