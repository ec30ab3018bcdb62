"""The schedule page, in a browser."""

import re
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from headworks.host.boot_client_blocking import send_request
from headworks.model.scheduling.triggers import Cron, Every
from support.browser import Tab, browsing
from support.platform import Platform, running, service, task
from support.processes import alive
from support.waiting import wait_for

AWAY_S = 36.0


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        platform.apply(
            service("web", ["sleep", "1000"]),
            task("often", ["true"], triggers=(Every(1.0),)),
            task("broken", ["sh", "-c", "echo no table >&2; exit 3"], triggers=(Every(2.0),)),
            task("busy", ["sleep", "1000"], triggers=(Every(1.0),)),
            task("yearly", ["true"], triggers=(Cron(f"0 0 1 {(time.gmtime().tm_mon + 5) % 12 + 1} *"),)),
        )
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        tab.open("schedule")
        yield tab


def test_runs_and_their_results_are_on_one_time_axis(tab: Tab) -> None:
    runs = {
        name: tab.page.get_by_role("group", name=f"Runs of {name}") for name in ("often", "broken", "busy", "yearly")
    }
    expect(tab.page.get_by_role("group", name="Runs of web")).to_have_count(0)
    expect(runs["often"].locator(".mark.done").first).to_be_attached()
    expect(runs["broken"].locator(".mark.failed").first).to_be_attached()
    expect(runs["busy"].locator(".mark.running")).to_have_count(1)
    expect(runs["busy"].locator(".mark.skipped").first).to_be_attached()
    expect(runs["yearly"].locator(".mark")).to_have_count(0)
    tab.picture("schedule")


def test_skipped_runs_are_listed_with_their_reason(tab: Tab) -> None:
    missed = tab.page.locator("section.panel", has=tab.page.get_by_role("heading", name="Failed and skipped runs"))
    expect(missed.get_by_role("row", name="broken").first).to_contain_text("status 3")
    expect(missed.get_by_role("row", name="busy").first).to_contain_text("still running")


@pytest.mark.slow
def test_runs_missed_during_downtime_are_listed(platform: Platform, tab: Tab) -> None:
    """A run counts as missed only after 30 seconds, so this test is slow."""
    tab.allow("503")
    tab.allow("WebSocket")
    platform.ask("run", "often")
    pid = platform.system_pid()
    send_request(platform.home, "system", action="stop")
    wait_for(lambda: not alive(pid), "the system process to end")
    began = time.monotonic()
    wait_for(lambda: time.monotonic() - began > AWAY_S, "times to be missed")
    send_request(platform.home, "system", action="release")
    missed = tab.page.locator("section.panel", has=tab.page.get_by_role("heading", name="Failed and skipped runs"))
    row = missed.get_by_role("row", name="often").filter(has_text="missed while Headworks was down (missed: latest)")
    expect(row).to_contain_text(re.compile(r"did not run \d+ times"))  # times that were less late have another reason


def test_the_runs_of_a_unit_are_keyboard_accessible(tab: Tab) -> None:
    runs = tab.page.get_by_role("group", name="Runs of broken")
    runs.locator(".mark").first.focus()
    announcement = tab.page.get_by_role("status").filter(has_text="broken")
    expect(announcement).to_contain_text("broken failed")
    tab.page.keyboard.press("End")
    expect(announcement).to_contain_text("scheduled for")


def test_a_filter_and_the_range_stay_after_a_reload(tab: Tab) -> None:
    tab.page.get_by_role("searchbox", name="Filter units").fill("oft")
    expect(tab.page.get_by_role("group", name="Runs of")).to_have_count(1)
    tab.page.get_by_role("button", name="± 12 h").click()
    tab.page.reload()
    expect(tab.page.get_by_role("button", name="± 12 h")).to_have_attribute("aria-pressed", "true")
    expect(tab.page.get_by_role("group", name="Runs of")).to_have_count(1)
    expect(tab.page.get_by_role("searchbox", name="Filter units")).to_have_value("oft")
