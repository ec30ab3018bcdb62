"""Actions in the console, and how they appear to other users."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from headworks.model.scheduling.triggers import Every
from support.browser import Tab, agree, browsing
from support.console import hourly_later
from support.platform import Platform, running_in_process, service, task

PUMP = "echo valve $1 opened; exec sleep 1000"


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running_in_process() as platform:
        platform.apply(
            *[service(f"pump-{number}", ["sh", "-c", PUMP, "pump", str(number)]) for number in range(3)],
            task("hourly", ["true"], triggers=(hourly_later(),)),
            task("often", ["true"], triggers=(Every(1.0),)),
            task("import", ["test", "-e", "data"], directory=str(platform.home)),
        )  # fmt: skip
        for number in range(3):
            platform.until_found(f"main/pump-{number}", "ready")
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        yield tab


def test_one_switch_pauses_all_schedules_and_all_pages_show_the_reason(
    platform: Platform, browser: Browser, tab: Tab
) -> None:
    with browsing(platform, browser, role="viewer") as other:
        tab.open("schedule")
        tab.page.get_by_role("button", name="Pause all").click()
        dialog = tab.page.get_by_role("dialog", name="Pause all schedules")
        dialog.get_by_label("Reason").fill("new disks")
        expect(dialog.get_by_text("hw pause --all --reason 'new disks'")).to_be_visible()
        dialog.get_by_role("button", name="Pause", exact=True).click()
        banner = other.page.get_by_role("status").filter(has_text="All schedules are paused")
        expect(banner).to_contain_text("(console)")
        expect(banner).to_contain_text("new disks")
        expect(banner.get_by_role("button", name="Resume all")).to_be_disabled()
        assert platform.ask("run", "main/hourly")["status"] == "done"  # people can still start it
        other.open("unit/main%2Fhourly")
        expect(other.page.get_by_role("definition").filter(has_text=re.compile(r"paused by .* since"))).to_be_visible()
        tab.page.get_by_role("status").get_by_role("button", name="Resume all").click()
        tab.page.get_by_role("dialog").get_by_role("button", name="Resume", exact=True).click()
        expect(banner).to_have_count(0)
    assert platform.get("/v1/pauses")["pauses"] == []


def test_an_action_on_all_filtered_units_has_one_result_for_each(platform: Platform, tab: Tab) -> None:
    tab.open("units?filter=pump")
    tab.page.get_by_role("checkbox", name="Select all rows").check()
    tab.page.get_by_role("group", name="Selected units").get_by_role("button", name="Restart", exact=True).click()
    platform.ask("hold", "main/pump-1")  # by another user, while the dialog is open
    tab.allow("409")
    agree(tab)
    expect(tab.page.get_by_role("dialog").get_by_role("alert")).to_contain_text("has acted first, with `hold pump-1`")
    agree(tab)
    results = tab.page.get_by_role("log", name="Results of actions")
    expect(results).to_contain_text("Restart 3 units: 2 done, 1 failed")
    expect(results.get_by_role("listitem")).to_have_count(3)
    expect(results.get_by_role("listitem").first).to_contain_text("is held")
    expect(results.get_by_role("button", name="Try again")).to_be_enabled()
    platform.ask("unhold", "main/pump-1")


@pytest.mark.slow
def test_a_selection_offers_only_applicable_actions(platform: Platform, tab: Tab) -> None:
    tab.open("units?filter=pump")
    tab.page.get_by_role("checkbox", name="Select all rows").check()
    bulk = tab.page.get_by_role("group", name="Selected units")
    expect(bulk.get_by_role("button", name="Unhold")).to_have_attribute("title", "No selected unit is held.")
    tab.page.get_by_role("searchbox").fill("pump-0")  # the others stay chosen, outside of the page
    expect(tab.page.get_by_role("link", name="pump-1")).to_have_count(0)
    platform.ask("hold", "main/pump-1")
    expect(bulk).to_contain_text("3 selected (1 held)")
    bulk.get_by_role("button", name="Restart 2").click()
    assert agree(tab) == "hw restart pump-0 pump-2"
    expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("all 2 done")
    platform.ask("hold", "main/pump-0", "main/pump-2")
    for verb in ("Start", "Restart"):
        expect(bulk.get_by_role("button", name=verb, exact=True)).to_be_disabled()
    bulk.get_by_role("button", name="Unhold", exact=True).click()
    agree(tab)
    expect(bulk.get_by_role("button", name="Restart", exact=True)).to_be_enabled()


@pytest.mark.slow
def test_the_title_counts_problems(platform: Platform, tab: Tab) -> None:
    expect(tab.page).to_have_title(re.compile(r"^Overview"))
    assert platform.ask("run", "main/import")["status"] == "failed"
    expect(tab.page).to_have_title(re.compile(r"^\(1\) Overview"))
    expect(tab.page.locator("#icon")).to_have_attribute("href", re.compile("%3E1%3C"))
    (platform.home / "data").touch()
    assert platform.ask("run", "main/import")["status"] == "done"
    expect(tab.page).to_have_title(re.compile(r"^Overview"))
    expect(tab.page.locator("#icon")).to_have_attribute("href", "icon.svg")


@pytest.mark.slow
def test_live_updates_can_be_paused(platform: Platform, tab: Tab) -> None:
    tab.open("units?filter=pump-2")
    row = tab.page.get_by_role("row", name="pump-2")
    expect(row).to_contain_text("ready")
    tab.page.get_by_role("button", name="Pause updates").click()
    expect(tab.page.get_by_role("status").filter(has_text="Live updates are paused")).to_be_visible()
    sent: list[str] = []
    tab.page.on("request", lambda request: sent.append(request.url))
    platform.ask("stop", "main/pump-2")
    expect(row).to_contain_text("ready")
    assert sent == []
    tab.page.get_by_role("button", name="Resume", exact=True).click()
    expect(row).to_contain_text("inactive")
    platform.ask("start", "main/pump-2")


@pytest.mark.slow
def test_a_global_output_search_links_to_the_matching_line(tab: Tab) -> None:
    tab.open("logs")
    expect(tab.page.get_by_text("valve 0 opened").first).to_be_visible()
    tab.page.get_by_role("searchbox", name="Search all output").fill("VALVE 2")
    hits = tab.page.get_by_role("region", name="Matches in pump-2")
    expect(hits).to_contain_text("valve 2 opened")
    expect(tab.page.get_by_role("region", name="Matches in")).to_have_count(1)
    hits.get_by_role("link", name="Show this line in the output of pump-2").first.click()
    expect(tab.page.get_by_role("log", name="Output of pump-2").locator(".line.is")).to_contain_text("valve 2 opened")


@pytest.mark.slow
def test_backfill_runs_are_listed_before_they_start(platform: Platform, tab: Tab) -> None:
    tab.open("unit/main%2Fhourly")
    tab.page.get_by_role("button", name="Backfill").click()
    dialog = tab.page.get_by_role("dialog", name="Backfill hourly")
    expect(dialog.get_by_text("24 runs:")).to_be_visible()
    times = dialog.get_by_role("list", name="Times").get_by_role("listitem")
    expect(times).to_have_count(24)
    dialog.get_by_role("button", name="Run", exact=True).click()
    expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("24 runs succeeded")


@pytest.mark.slow
def test_keyboard_shortcuts_are_explained(tab: Tab) -> None:
    tab.page.keyboard.press("?")
    expect(tab.page.get_by_role("dialog", name="Keyboard")).to_contain_text("Filter or search")
    tab.page.keyboard.press("Escape")
    expect(tab.page.get_by_role("dialog")).to_have_count(0)


def test_on_a_phone_a_failed_unit_is_found_read_and_started(platform: Platform, browser: Browser) -> None:
    (platform.home / "data").unlink(missing_ok=True)
    assert platform.ask("run", "main/import")["status"] == "failed"
    with browsing(platform, browser, width=360) as tab:
        tab.page.get_by_role("region", name="Alerts", exact=True).get_by_role("link", name="import").tap()
        expect(tab.page.get_by_role("log", name="Output of import")).to_be_visible()
        (platform.home / "data").touch()
        tab.page.get_by_role("button", name="Run", exact=True).tap()
        tab.page.get_by_role("dialog").get_by_role("button", name="Run", exact=True).tap()
        expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("import finished")


@pytest.mark.slow
def test_stopping_the_https_relay_warns_of_a_lockout(browser: Browser) -> None:
    with running_in_process() as platform, browsing(platform, browser) as tab:
        platform.apply(service("console-https", ["sleep", "1000"]))
        tab.open("unit/main%2Fconsole-https")
        tab.page.get_by_role("button", name="Stop", exact=True).click()
        expect(tab.page.get_by_role("dialog")).to_contain_text("HTTPS address offline for everyone")


@pytest.mark.slow
def test_an_action_needs_no_pointer_and_returns_the_focus(platform: Platform, tab: Tab) -> None:
    tab.open("unit/main%2Fhourly")
    run = tab.page.get_by_role("main").get_by_role("button", name="Run", exact=True)
    run.focus()
    tab.page.keyboard.press("Enter")
    expect(tab.page.get_by_role("dialog").get_by_role("button", name="Run", exact=True)).to_be_focused()
    tab.page.keyboard.press("Enter")
    expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("hourly finished")
    expect(run).to_be_focused()
