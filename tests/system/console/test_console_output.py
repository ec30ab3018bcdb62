"""Searching and following a unit's output in the browser. The view stays still while the user reads."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, expect

from support.browser import Tab, browsing
from support.platform import Platform, running_in_process, service

LINES = 6000
PUMP = f"""
import os, sys, time
for number in range({LINES}):
    print(f"line {{number}}", flush=number % 1000 == 999)
print("\\x1b[31mred\\x1b[0m \\x1b[?1h\\x1b]0;title\\x07<img src=x onerror=alert(1)>", flush=True)
print("the pump is dry", file=sys.stderr, flush=True)
while not os.path.exists("more"):
    time.sleep(0.02)
number = 0
while True:
    print("new", number := number + 1, flush=True)
    time.sleep(0.05)
"""


@pytest.fixture
def platform() -> Iterator[Platform]:
    with running_in_process() as platform:
        failing = service("broken", ["sh", "-c", "echo last words; exit 3"])
        platform.apply(service("pump", ["python3", "-c", PUMP], directory=str(platform.home)), failing)
        platform.until_found("main/pump", "ready")
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        yield tab


def first_visible(log: Locator) -> str:
    """The line at the upper edge."""
    return str(
        log.evaluate("""box => [...box.querySelectorAll(".line")].find(
            line => line.getBoundingClientRect().top >= box.getBoundingClientRect().top).dataset.offset""")
    )


def test_output_is_searched_followed_and_never_moves_while_it_is_read(
    tab: Tab, platform: Platform, browser: Browser
) -> None:
    tab.open("unit/main%2Fpump")
    log = tab.page.get_by_role("log", name="Output of pump")
    expect(log.get_by_text("the pump is dry")).to_be_visible()
    expect(log.locator("span.c1")).to_have_text("red")  # the colour; other control codes and HTML are only text
    expect(log.get_by_text("red <img src=x onerror=alert(1)>")).to_be_visible()

    tab.page.get_by_role("searchbox").fill("LINE 77")
    expect(log.locator(".line")).to_have_count(11)  # 77 and 770 to 779, far from the end
    expect(log.locator("mark").first).to_have_text("line 77")
    log.locator(".line", has_text="line 775").get_by_role("button").click()  # context around a match
    expect(log.locator(".line.is")).to_contain_text("line 775")
    expect(log.get_by_text("line 774", exact=True)).to_be_visible()
    link = tab.page.url

    position = first_visible(log)
    (platform.home / "more").touch()
    newer = tab.page.get_by_role("button", name="newer lines")
    expect(newer).to_be_visible()
    count = newer.inner_text()
    expect(newer).not_to_have_text(count)  # more lines have come …
    assert first_visible(log) == position  # … and nothing has moved
    assert log.locator(".line").count() <= 1500

    newer.click()
    expect(log.locator(".line").last).to_contain_text("new")
    seen = log.locator(".line").last.inner_text()
    expect(log.locator(".line").last).not_to_have_text(seen)
    with browsing(platform, browser) as colleague:
        colleague.open(link.partition("#/")[2])
        same = colleague.page.get_by_role("log", name="Output of pump").locator(".line.is")
        expect(same).to_contain_text("line 775")
        expect(same).to_be_in_viewport()
    log.evaluate("box => { box.scrollTop -= 300; }")
    expect(tab.page.get_by_role("button", name="Follow")).to_have_attribute("aria-pressed", "false")
    top = "box => box.getBoundingClientRect().top + scrollY"
    before = log.evaluate(top)
    platform.ask("stop", "main/pump")  # the reasons above the output get other lines
    expect(tab.page.get_by_role("definition").filter(has_text="desired state: down")).to_contain_text("inactive")
    assert log.evaluate(top) == pytest.approx(before, abs=1)


@pytest.mark.slow
def test_the_log_jumps_to_a_given_time(tab: Tab) -> None:
    tab.open("unit/main%2Fpump")
    log = tab.page.get_by_role("log", name="Output of pump")
    expect(log.get_by_text("the pump is dry")).to_be_visible()
    tab.page.get_by_label("Go to").fill("2020-01-01T00:00")
    expect(log.get_by_text("line 0", exact=True)).to_be_visible()
    expect(tab.page.get_by_role("button", name="Follow")).to_have_attribute("aria-pressed", "false")


@pytest.mark.slow
def test_earlier_runs_keep_their_output_and_results(tab: Tab) -> None:
    tab.open("unit/main%2Fbroken")
    log = tab.page.get_by_role("log", name="Output of broken")
    expect(log.locator(".run", has_text="status 3").first).to_be_visible()
    expect(log.get_by_text("last words").nth(1)).to_be_visible()
    expect(tab.page.get_by_text("sh -c 'echo last words; exit 3'")).to_be_visible()  # its settings


@pytest.mark.slow
def test_the_chosen_time_zone_is_remembered_and_applies_to_downloads(tab: Tab) -> None:
    tab.open("unit/main%2Fpump?kind=stderr")
    tab.page.get_by_role("button", name="choose the time zone").click()
    tab.page.get_by_role("combobox", name="Show times in").select_option("Asia/Seoul")
    tab.page.get_by_role("button", name="Apply", exact=True).click()
    expect(tab.page.locator("#clock")).to_contain_text("KST")  # in the page that was loaded again
    line = tab.page.get_by_role("log", name="Output of pump").locator(".line")
    expect(line).to_have_count(1)
    with tab.page.expect_download() as download:
        tab.page.get_by_role("link", name="With timestamps").click()
    match = re.fullmatch(r"[\d-]{10}T([\d:]{8})\.\d{3}\+09:00 the pump is dry\n", download.value.path().read_text())
    assert match
    expect(line).to_contain_text(match[1])
    asked = "fetch('session').then((answer) => answer.json()).then((me) => me.zone)"
    tab.page.evaluate("document.cookie = 'zone=No/Where'")
    assert tab.page.evaluate(asked) == "UTC"


def test_output_can_be_filtered_to_errors_and_downloaded(tab: Tab) -> None:
    tab.open("unit/main%2Fpump")
    log = tab.page.get_by_role("log", name="Output of pump")
    tab.page.get_by_role("combobox", name="Output filter").select_option("stderr")
    expect(log.locator(".line")).to_have_count(1)
    expect(tab.page.get_by_text("hw logs pump --stderr")).to_be_visible()
    with tab.page.expect_download() as download:
        tab.page.get_by_role("link", name="Download").click()
    assert download.value.path().read_text() == "the pump is dry\n"
    tab.page.get_by_role("combobox", name="Output filter").select_option("")
    expect(log.get_by_text("the pump is dry")).to_be_visible()
    with tab.page.expect_download() as download:
        tab.page.get_by_role("link", name="Download").click()
    assert download.value.path().read_text().startswith("line 0\nline 1\n")
    assert download.value.path().read_text().count("\n") == LINES + 2


@pytest.mark.slow
def test_both_streams_are_in_order_and_levels_leave_out_other_lines(browser: Browser) -> None:
    turns = 'for n in 1 2 3; do echo "INFO $n"; echo "WARNING $n" >&2; done; echo ERROR 4; exec sleep 1000'
    with running_in_process() as platform:
        platform.apply(service("both", ["sh", "-c", turns]))
        with browsing(platform, browser) as tab:
            tab.open("unit/main%2Fboth")
            lines, warnings = tab.page.locator(".log .line code"), [f"stderr: WARNING {n}" for n in (1, 2, 3)]
            both = [f"{word} {n}" for n in (1, 2, 3) for word in ("INFO", "stderr: WARNING")]  # screen reader text
            expect(lines).to_have_text([*both, "ERROR 4"])
            for kind, left in {"stderr": warnings, "warning": [*warnings, "ERROR 4"], "error": ["ERROR 4"]}.items():
                tab.page.get_by_role("combobox", name="Output filter").select_option(kind)
                expect(lines).to_have_text(left)
