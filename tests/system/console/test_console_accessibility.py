"""Every page is accessible at three widths and in both themes."""

import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from headworks.model.scheduling.triggers import Cron, Every
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.accessibility import axe_core, barriers
from support.browser import THEMES, WIDTHS, browsing
from support.platform import Platform, running, service, task

PLACES = (
    "overview", "units", "unit/main%2Frecorder", "unit/main%2Fnightly", "logs", "logs?find=table", "schedule", "topics",
    "topics/plc.raw", "groups", "graph", "apps", "apps/main", "events", "events?show=requests", "health",
    "services", "devices", "dashboards", "silences", "values",
)  # fmt: skip
USUAL = {(360, "dark")}  # the others are slow; most console tests use 1400 and light
BROKEN = ["sh", "-c", "echo reading; echo the table is missing >&2; exit 3"]


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        _, about = platform.call("POST", "/v1/topics")
        with connect(about["bootstrap"]) as client:
            client.create_topic("plc.raw", 2, {})
            now_ms = int(time.time() * 1000)
            records = [Record(b"pump-1", b'{"celsius": %d}' % number, timestamp_ms=now_ms) for number in range(80)]
            client.producer().append("plc.raw", records)
            client.commit_offsets("recorder", {("plc.raw", 0): 0, ("plc.raw", 1): 0})
        platform.apply(
            service("web", ["sh", "-c", "echo hello; exec sleep 1000"], description="Answers browsers"),
            service("recorder", BROKEN),
            service("alarm", ["sleep", "1000"], depends_on={"main/recorder": "ready"}),
            task("often", ["true"], triggers=(Every(1.0),)),
            task("busy", ["sleep", "1000"], triggers=(Every(1.0),)),
            task("nightly", ["true"], triggers=(Cron("0 3 * * *"),)),
        )
        platform.until_found("main/web", "ready")
        platform.until_found("main/alarm", "waiting")
        status, _ = platform.call("POST", "/v1/requests", {"verb": "pause", "args": {"everything": True}})
        assert status == 202
        yield platform


@pytest.mark.parametrize(
    ("width", "theme"),
    [
        pytest.param(width, theme, marks=() if (width, theme) in USUAL else pytest.mark.slow)
        for width in WIDTHS
        for theme in THEMES
    ],
)
def test_no_page_has_accessibility_violations(platform: Platform, browser: Browser, width: int, theme: str) -> None:
    violations: list[str] = []
    with browsing(platform, browser, width=width, theme=theme) as tab:
        tab.page.add_init_script(path=axe_core())
        for route in PLACES:
            tab.open(route)
            tab.page.reload()
            tab.page.locator("main .panel").first.wait_for()
            expect(tab.page.get_by_text("Loading …")).to_have_count(0)
            tab.picture(f"{route.replace('/', '-').replace('?', '-')}-{width}-{theme}")
            violations += [f"{route}: {barrier}" for barrier in barriers(tab.page)]
            if tab.page.evaluate("document.documentElement.scrollWidth > innerWidth"):
                violations.append(f"{route}: it is wider than the window")
    assert not violations, "\n".join(violations)


# Each state with its shape; and what can have the focus but did not get it.
STATES = """() => [...document.querySelectorAll(".state")].map(
  (one) => [one.classList[1], one.textContent.trim(), one.querySelector("path").getAttribute("d")])"""
NOTE_FOCUS = """() => addEventListener("focusin", ({ target }) => {
  const style = getComputedStyle(target.closest(".graph a")?.querySelector(".box") ?? target);
  target.reached = !target.matches(":focus-visible") || style.outlineStyle !== "none" || style.strokeWidth === "2.5px";
})"""
CONTROLS = """() => [...document.querySelectorAll("a[href], button, input, select, summary, [tabindex='0']")]
  .filter((one) => one.checkVisibility() && !one.disabled && one.tabIndex >= 0)"""


@pytest.mark.slow
def test_the_keyboard_reaches_all_controls_and_no_state_needs_its_colour(platform: Platform, browser: Browser) -> None:
    shapes: dict[str, str] = {}
    with browsing(platform, browser) as tab:
        for route in PLACES:
            tab.open(route)
            tab.page.reload()
            tab.page.locator("main .panel").first.wait_for()
            expect(tab.page.get_by_text("Loading …")).to_have_count(0)
            tab.page.get_by_role("button", name="Pause updates").click()  # so that the controls stay the same
            for kind, word, shape in tab.page.evaluate(STATES):
                assert word and shapes.setdefault(shape, kind) == kind, route
            tab.page.evaluate(NOTE_FOCUS)
            controls = tab.page.evaluate_handle(CONTROLS)
            missed = "all => all.filter((one) => one.isConnected && !one.reached).map((one) => one.outerHTML)"
            for presses in range(2000):  # a long table draws more rows as the focus advances
                if presses % 20 == 0 and not controls.evaluate(missed):
                    break
                tab.page.keyboard.press("Tab")
            assert controls.evaluate(missed) == [], route
    assert {"fine", "held", "trouble"} <= set(shapes.values())
