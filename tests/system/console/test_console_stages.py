"""The console shows stages and data triggers as readers of a topic, although they are not group members."""

import shlex
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from support.browser import Tab, new_tab
from support.cli import Site, site
from support.waiting import wait_for

UNITS = """
topics:
  raw: {}
stages:
  years: {from: raw, to: sums, window: 365d, sql: "select count(*) as readings from records"}
services:
  first: {command: [sleep, "86400"], ready: spawned}
  second: {command: [sleep, "86400"], ready: spawned, depends_on: {first: ready}}
  third: {command: [sleep, "86400"], ready: spawned, depends_on: {first: ready, second: ready}}
  fourth: {command: [sleep, "86400"], ready: spawned, depends_on: {first: ready, third: ready}}
  other: {command: [sleep, "86400"], ready: spawned, depends_on: {first: ready}}
tasks:
  load: {command: ["true"], trigger: {data: {topic: raw}}}
  bad: {command: ["false"]}
"""
GROUP = "main.years.to.sums"
# The boxes that any line of the graph runs through.
CROSSED = """() => [...document.querySelectorAll(".graph a")].filter((node) => {
  const { x, y, width, height } = node.querySelector("rect").getBBox();
  return [...document.querySelectorAll(".graph > path")].some((line) => Array.from({ length: 50 }, (_, at) =>
    line.getPointAtLength(line.getTotalLength() * at / 50)).some((one) =>
    one.x > x + 1 && one.x < x + width - 1 && one.y > y + 1 && one.y < y + height - 1));
}).map((node) => node.dataset.key)"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as test_site:
        test_site.up(UNITS)
        test_site.hw("stop", "years").good()
        test_site.hw("topic", "reset", GROUP, "raw", "--to", "earliest", "--yes").good()
        test_site.hw("start", "years").good()
        test_site.hw("topic", "produce", "raw", """{"name": "O'Neil"}""").good()
        yield test_site


@pytest.fixture(scope="module")
def tab(here: Site, browser: Browser) -> Iterator[Tab]:
    tab = new_tab(browser, here.hw("console").good().out.strip())
    tab.allow("503")  # a broker that is slow is asked again
    try:
        yield tab
        assert not tab.errors()
    finally:
        tab.page.context.close()


def shown_command(tab: Tab, begin: str) -> list[str]:
    """Return the arguments of the displayed `hw` command with this prefix."""
    return shlex.split(tab.page.locator(".cmd code").filter(has_text=begin).inner_text())[1:]


def test_a_running_stage_is_healthy_and_its_offsets_cannot_be_reset(here: Site, tab: Tab) -> None:
    tab.open("topics/raw")
    stage = tab.page.get_by_role("listitem").filter(has_text=GROUP)
    expect(stage).to_contain_text("Stop its consumers to reset offsets: hw stop years")
    expect(stage).to_contain_text("1 record behind")
    expect(stage.locator(".bad, .warn")).to_have_count(0)
    refused = here.hw("topic", "reset", GROUP, "raw", "--to", "latest", "--yes")
    assert refused.code != 0 and "its stage is running" in refused.err and "hw stop years" in refused.err
    here.hw("stop", "years").good()
    tab.page.reload()
    expect(stage).to_contain_text("1 record behind, not running")
    expect(stage.get_by_role("button", name="Reset offsets")).to_be_enabled()


def test_the_graph_has_rates_and_no_line_behind_a_box(tab: Tab) -> None:
    tab.open("graph")
    expect(tab.page.get_by_role("link", name="topic raw")).to_contain_text("/s, 1 behind")
    assert tab.page.locator(".graph > path").count() >= 9
    assert tab.page.evaluate(CROSSED) == []


def test_the_command_shown_for_a_list_returns_the_same_items(here: Site, tab: Tab) -> None:
    tab.open("topics/raw")
    tab.page.get_by_role("searchbox", name="Filter by expression").fill('value.name == "O\'Neil"')
    assert "O'Neil" in here.hw(*shown_command(tab, "--where")).good().out
    here.hw("run", "bad")
    tab.open("events?show=problems")
    words = shown_command(tab, "hw events --kind")

    def kinds() -> set[str]:
        return {event["kind"] for event in here.hw(*words, "--json").good().json["events"]}

    wait_for(lambda: kinds() >= {"RunFailed", "RequestFailed"}, "two kinds of problems")
    assert "RunStarted" not in kinds()
