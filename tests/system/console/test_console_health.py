"""The health page for the machine and the platform, in a browser."""

import os
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Route, expect

from headworks.model.specs import HealthSettings, PlatformSpec
from headworks.system.health.survey import EVERY_S
from support.browser import Tab, browsing
from support.disks import fill, mounted
from support.platform import Platform, running, service

SOON_S = EVERY_S / 2  # measured on request, not by the periodic survey
SLOW_MS = 1000


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        platform.apply(service("web", ["sleep", "1000"]))
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        tab.open("health")
        yield tab


def test_a_failing_unit_changes_the_state_of_its_group(tab: Tab, platform: Platform) -> None:
    units = tab.page.get_by_role("region", name="Units")
    expect(units.locator("header")).to_contain_text("ok")
    platform.apply(service("web", ["sleep", "1000"]), service("broken", ["sh", "-c", "exit 3"]))
    expect(units.locator("header")).to_contain_text("degraded")
    expect(units).to_contain_text("status 3")
    expect(units.get_by_text("hw why broken")).to_be_visible()
    units.get_by_role("link", name="broken").click()
    expect(tab.page.get_by_role("log", name="Output of broken")).to_be_visible()


def test_the_disk_of_the_platform_is_shown_with_its_free_space(tab: Tab, platform: Platform) -> None:
    disks = tab.page.get_by_role("region", name="Disks")
    expect(disks.get_by_text("GB free").first).to_be_visible()


def answer_slowly(route: Route) -> None:
    route.request.frame.page.wait_for_timeout(SLOW_MS)
    route.continue_()


@pytest.mark.alone
@pytest.mark.parametrize("slow_answers", [0, pytest.param(2, marks=pytest.mark.slow)])
def test_a_full_disk_is_on_its_row_before_the_next_survey(
    tab: Tab, platform: Platform, tmp_path: Path, slow_answers: int
) -> None:
    with mounted(tmp_path / "disk", "size=10m"):
        settings = HealthSettings(folders=(str(tmp_path / "disk"),))
        web = service("web", ["sleep", "1000"])
        spec = PlatformSpec("test", {web.full_name: web}, root=str(platform.home), health=settings)
        assert platform.call("PUT", "/v1/config", {"spec": spec})[0] == 200
        row = tab.page.locator(f'[data-key="storage:{tmp_path / "disk"}:space"]')
        expect(row).to_contain_text("ok")
        if slow_answers:  # as on a busy machine: they must not delay the next poll
            tab.page.route("**/v1/health", answer_slowly, times=slow_answers + 1)
        for _ in range(slow_answers):
            tab.page.wait_for_event("response", lambda response: response.url.endswith("/v1/health"))
        fill(tmp_path / "disk" / "filler")
        begun = time.monotonic()
        tab.page.wait_for_function("row => row.textContent.includes('100 % full')", arg=row.element_handle())
        assert time.monotonic() - begun < SOON_S
        tab.open("overview")
        expect(tab.page.get_by_role("region", name="Alerts")).to_contain_text("100 % full")


def test_a_selected_past_minute_is_part_of_the_url(tab: Tab) -> None:
    tab.allow("404")  # the platform is younger than that
    choose = tab.page.get_by_role("slider", name="Time in the last 24 hours")
    choose.focus()
    tab.page.keyboard.press("ArrowLeft")
    expect(tab.page.get_by_text("hw health --at")).to_be_visible()
    assert "at=" in tab.page.url
    expect(tab.page.get_by_text("cannot find a health report for that time")).to_be_visible()
    tab.page.keyboard.press("End")
    expect(tab.page.get_by_text(re.compile("hw health$"))).to_be_visible()


@pytest.mark.alone
def test_high_cpu_usage_is_shown_within_five_seconds(tab: Tab) -> None:
    row = tab.page.locator('[data-key="compute:cpu"]')
    expect(row).to_contain_text("CPU")
    busy = [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in os.sched_getaffinity(0)]
    try:
        begun = time.monotonic()
        tab.page.wait_for_function("row => row.textContent.includes('degraded')", arg=row.element_handle())
        assert time.monotonic() - begun < SOON_S
        expect(row).to_contain_text("a problem if sustained for 15 min")
        tab.open("overview")
        expect(tab.page.get_by_role("heading", name="Recent events")).to_be_visible()
        expect(tab.page.get_by_role("main")).not_to_contain_text("CPU")
    finally:
        for process in busy:
            process.kill()
            process.wait()
