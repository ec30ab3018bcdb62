"""The console of a platform with three real nodes, each in a home of its own, on the loopback."""

import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
from playwright.sync_api import Browser, Locator, expect

from headworks.host.boot_client_blocking import send_request
from support.browser import Tab, agree, browsing
from support.cli import Site
from support.nodes import frozen, joined
from support.platform import Platform
from support.terminal import Terminal
from support.waiting import wait_for

UNITS = """
alerts: {{after: 0s}}
services:
  api:
    command: [sh, -c, "echo hello from {0}, $API_TOKEN; until [ -e go ]; do sleep 0.2; done; echo Later; sleep 86400"]
    env: {{API_TOKEN: word-of-{0}}}
    ready: spawned
tasks:
  only-{0}: {{command: ["true"]}}
  greet: {{command: [sh, -c, "echo no table on {0} >&2; exit 3"], trigger: {{cron: 0 0 29 2 *}}}}
"""
Nodes = dict[str, Site]


@pytest.fixture(scope="module")
def nodes() -> Iterator[Nodes]:
    with joined(("main", "edge-1", "edge-2"), UNITS) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def tab(nodes: Nodes, browser: Browser) -> Iterator[Tab]:
    with browsing(Platform(nodes["main"].home), browser) as tab:
        yield tab


@contextmanager
def silent(node: Site) -> Iterator[None]:
    """Keep a node unresponsive for the whole test; its boot starts no other system process."""
    with ExitStack() as afterwards:
        afterwards.enter_context(frozen(node))
        send_request(node.home, "system", action="hold")
        afterwards.callback(send_request, node.home, "system", action="release")
        yield


def row_of(tab: Tab, name: str) -> Locator:
    return tab.page.locator(f'tr[data-key="main/{name}"]')


def menu_pages(tab: Tab) -> list[str]:
    links = tab.page.get_by_role("navigation", name="Pages").get_by_role("link").all()
    return [*(str(link.get_attribute("href")).removeprefix("#/") for link in links), "history", "silences", "values"]


def results(tab: Tab) -> Locator:
    return tab.page.get_by_role("log", name="Results of actions")


def test_the_overview_states_the_fault_tolerance(tab: Tab) -> None:
    tab.open("")
    expect(tab.page.get_by_text("The cluster does not survive the loss of a node.")).to_be_visible()
    expect(tab.page.get_by_text("only main has the cluster store")).to_be_visible()


def test_the_output_of_another_node_is_followed_searched_and_saved(nodes: Nodes, tab: Tab) -> None:
    tab.open("units")
    row_of(tab, "api@edge-1").get_by_role("link").click()
    log = tab.page.get_by_role("log", name="Output of api@edge-1")
    expect(log).to_contain_text("hello from edge-1, ‹redacted›")
    (nodes["edge-1"].folder / "go").touch()
    expect(log).to_contain_text("Later")
    expect(tab.page.get_by_role("cell", name="#1", exact=True)).to_be_visible()
    tab.picture("nodes-unit")

    def saved(query: str) -> str:
        return tab.page.request.get(f"{tab.url}download/main/api@edge-1{query}").text()

    assert saved("") == "hello from edge-1, ‹redacted›\nLater\n"
    assert (saved("?find=lATER"), saved("?find=word-of")) == ("Later\n", "")
    assert tab.page.request.get(f"{tab.url}api/v1/logs/main/api@edge-1?find=word-of").json()["lines"] == []
    tab.open("logs?find=hello")
    expect(tab.page.get_by_text("Searched 9 units: matches in 3")).to_be_visible()
    expect(tab.page.get_by_role("region", name="Matches in api@edge-2")).to_contain_text("hello from edge-2")
    tab.page.get_by_role("searchbox", name="Search all output").fill("word-of")
    expect(tab.page.get_by_text("Searched 9 units: no matches")).to_be_visible()


def test_one_request_acts_on_a_selection_of_all_nodes(nodes: Nodes, tab: Tab) -> None:
    tab.open("units?filter=api")
    expect(row_of(tab, "api@edge-2")).to_be_visible()
    tab.page.get_by_role("checkbox", name="Select all rows").check()
    tab.page.get_by_role("group", name="Selected units").get_by_role("button", name="Restart").click()
    command = agree(tab).split()  # rows are ordered by the state in which the page first saw them
    assert [*command[:2], *sorted(command[2:])] == ["hw", "restart", "api@edge-1", "api@edge-2", "api@main"]
    expect(results(tab)).to_contain_text("Restart 3 units: all 3 done")
    assert {node.units()["api"]["run"].partition("#")[2] for node in nodes.values()} == {"2"}
    tab.close_notices()
    tab.open("events?show=requests")
    expect(tab.page.get_by_role("row", name="restart api@edge-2")).to_contain_text("(console)")


@pytest.mark.slow
def test_schedules_of_all_nodes_are_shown_and_paused(nodes: Nodes, tab: Tab) -> None:
    tab.open("schedule")
    expect(tab.page.get_by_role("group", name="Runs of greet")).to_have_count(3)
    nodes["edge-1"].hw("pause", "--all").good()
    banner = tab.page.get_by_role("status").filter(has_text="All schedules are paused")
    expect(banner).to_contain_text("paused on edge-1")
    tab.picture("nodes-schedule")
    tab.page.get_by_role("button", name="Pause all").click()
    assert agree(tab) == "hw pause --all --node every"
    expect(banner).to_contain_text("paused by")
    assert Platform(nodes["edge-2"].home).get("/v1/pauses")["pauses"]
    banner.get_by_role("button", name="Resume all").click()
    agree(tab)
    expect(banner).to_have_count(0)


@pytest.mark.slow
def test_problems_and_health_of_another_node_are_shown(nodes: Nodes, tab: Tab) -> None:
    tab.open("overview")
    nodes["edge-1"].hw("run", "greet")
    expect(tab.page.get_by_role("region", name="Alerts", exact=True)).to_contain_text("no table on edge-1")
    alert = tab.page.get_by_role("article").filter(has_text="no table on edge-1")
    alert.get_by_role("button", name="Acknowledge").click()
    agree(tab)
    expect(alert).to_contain_text("acknowledged by")
    expect(tab.page.get_by_role("region", name="Alerts").get_by_role("article")).to_have_count(1)
    tab.close_notices()
    tab.page.get_by_role("link", name="1 with a problem").click()
    expect(tab.page.locator("tbody tr:not(.gap)")).to_have_text([re.compile("greet@edge-1")])
    tab.allow("404")
    tab.open("unit/main%2Fonly-edge-1")  # as after it has moved
    expect(tab.page.get_by_role("link", name="only-edge-1@edge-1")).to_be_visible()
    tab.open("health")
    tab.page.get_by_role("combobox", name="Node").select_option("edge-1")
    expect(tab.page.get_by_role("region", name="Units").get_by_role("link", name="greet@edge-1")).to_be_visible()
    expect(tab.page.get_by_text("hw why greet@edge-1")).to_be_visible()
    tab.picture("nodes-health")


@pytest.mark.slow
def test_an_unresponsive_node_becomes_unknown_and_the_others_stay_usable(nodes: Nodes, tab: Tab) -> None:
    tab.allow("503")
    tab.open("units")
    lost = row_of(tab, "api@edge-2")
    expect(lost).to_contain_text("ready")
    with silent(nodes["edge-2"]):
        began = time.monotonic()
        expect(lost).to_contain_text(re.compile(r"unknown.*last seen \d\d:\d\d"))
        print(f"unknown after {time.monotonic() - began:.1f} s")
        expect(lost.get_by_role("button")).to_have_attribute("title", "Node edge-2 is unreachable.")
        tab.page.get_by_role("checkbox", name="Select all rows").check()
        expect(tab.page.get_by_role("group", name="Selected units")).to_contain_text("9 selected (3 unknown)")
        tab.picture("nodes-units")
        row_of(tab, "api@edge-1").get_by_role("button", name="Restart").click()
        agree(tab)
        expect(results(tab)).to_contain_text("api@edge-1 restarted")
        tab.close_notices()
        tab.open("overview")
        expect(tab.page.get_by_role("heading", name="edge-2 is unreachable")).to_be_visible()
        tab.check_access()
        tab.picture("nodes-overview")
        assert "edge-2</b> <span>is unreachable" in tab.page.request.get(f"{tab.url}status").text()
        for page in menu_pages(tab):
            tab.open(page)
            expect(tab.page.locator("main:not([aria-busy]) h1")).not_to_have_text("Page unavailable")
            expect(tab.page.locator("#notes")).to_contain_text("edge-2 is unreachable")
        tab.open("silences")
        tab.page.get_by_role("button", name="Silence …").click()
        tab.page.get_by_role("dialog").get_by_role("textbox").first.fill("api")
        agree(tab)
        expect(tab.page.get_by_role("dialog")).to_contain_text("Not applied on unreachable nodes: edge-2")
        tab.open("unit/main%2Fapi%40edge-2")
        expect(tab.page.get_by_role("main")).to_contain_text("unknown, last seen")
    expect(tab.page.get_by_role("log", name="Output of api@edge-2")).to_contain_text("hello from edge-2")
    expect(tab.page.get_by_text("is unreachable")).to_have_count(0)


@pytest.mark.slow
def test_a_node_that_is_down_is_one_alert_and_a_problem_in_the_live_view(nodes: Nodes) -> None:
    def alerts() -> list[str]:
        return [alert["text"] for alert in Platform(nodes["main"].home).get("/v1/alerts")["alerts"]]

    with silent(nodes["edge-2"]):
        wait_for(lambda: alerts() == ["node edge-2 is down"], "the alert")
        view = Terminal(nodes["main"], "top")
        view.until_shown("cannot contact edge-2: the node is down; try hw node ls")
        view.type("q")
        assert view.ended() in (0, 130)
    wait_for(lambda: not alerts(), "the alert to be solved")
