"""Normal operation looks normal in the console: log colours and order, names, schedules and problem cards."""

import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from headworks.model.scheduling.triggers import Cron
from headworks.model.specs import Restart
from support.browser import Tab, browsing
from support.platform import Platform, running_in_process, service, task

LOGS = "exec >&2; seq 80; sleep 1.2; echo INFO no error; echo '[ERROR] no disk'; exec sleep 1000"
LONG_NAME = "managementcommand"


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    in_six_months = Cron(f"0 3 1 {(time.gmtime().tm_mon + 5) % 12 + 1} *")
    with running_in_process() as platform:
        platform.apply(
            service("web", ["sh", "-c", LOGS]),
            service(LONG_NAME, ["false"], restart=Restart("never")),
            *(task(name, ["true"], triggers=(in_six_months,)) for name in ("backup", "report")),
        )
        platform.until_found(f"main/{LONG_NAME}", "failed")
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        yield tab


@pytest.mark.parametrize("page", ["unit/main%2Fweb", "logs"])
def test_logs_are_chronological_and_only_errors_are_red(tab: Tab, page: str) -> None:
    tab.open(page)
    lines = tab.page.locator(".line code")
    expect(lines).to_have_text([f"stderr: {text}" for text in (*range(1, 81), "INFO no error", "[ERROR] no disk")])
    expect(tab.page.locator(".line.err code")).to_have_text(["stderr: [ERROR] no disk"])
    expect(lines.last).to_be_in_viewport()


def test_upcoming_runs_include_those_beyond_the_displayed_range(tab: Tab) -> None:
    tab.open("schedule")
    expect(tab.page.get_by_role("heading", level=1)).to_have_text("Schedule")
    panel = tab.page.locator("section.panel", has=tab.page.get_by_role("heading", name="Upcoming runs"))
    expect(panel.get_by_role("link")).to_have_text(["backup", "report"])
    tab.page.get_by_role("searchbox").fill("rep")
    expect(panel.get_by_role("link")).to_have_text(["report"])


def test_an_action_is_separate_from_the_suggested_command(tab: Tab) -> None:
    problem = tab.page.get_by_role("region", name="Alerts", exact=True)
    expect(problem.locator("dd:has(.cmd)")).to_have_count(1)
    expect(problem.locator("dd:not(:has(.cmd))").get_by_role("button", name="Restart")).to_be_visible()


def test_a_long_name_is_not_broken(tab: Tab) -> None:
    tab.open("health")
    name = tab.page.get_by_role("region", name="Units").get_by_role("link", name=LONG_NAME)
    assert name.evaluate("link => link.getClientRects().length") == 1
