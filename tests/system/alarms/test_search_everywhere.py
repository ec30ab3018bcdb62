"""Every page takes the same search terms, and so do `hw` and silences."""

import re
import shlex
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import Locator, expect

from headworks.client import Client
from support.browser import Tab, agree, chromium, new_tab
from support.cli import Site, site
from support.modbus_fleet import modbus_fleet
from support.ports import free_port
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

CONFIGURATION = """
health: off
stages:
  pumps:
    from: "modbus://*/1?every=500ms&timeout=10s"
    hosts: "csv:pumps.csv"
    fields: {flow: holding 0 uint16}
    units: {flow: m³/h}
    to: readings
services:
  quiet: {command: [sh, -c, "echo 'Kühler (a+b) ready'; echo 'ValueError: no valve'; exec sleep 9999"]}
  loud: {command: [sh, -c, "while true; do seq 300; sleep 5; done"]}
tasks:
  nightly: {command: ["true"], trigger: {every: 1h}}
alerts:
  after: 0s
  rules:
    high-level: {topic: readings, when: flow > 0, message: "The tank of {key} is full"}
"""


@pytest.fixture(scope="module")
def plant() -> Iterator[Site]:
    """Two pumps are in alarm, and two are behind a gateway that refuses connections."""
    with modbus_fleet(2) as fleet, site() as here:
        closed = free_port()
        rows = [("pump-1", fleet.ports[0], 1, "Old town"), ("pump-10", fleet.ports[1], 1, "Harbour")]
        rows += [("pump-3", closed, 1, "Harbour"), ("pump-4", closed, 2, "Île verte")]
        lines = [f"{name},127.0.0.1,{port},{unit},{district}\n" for name, port, unit, district in rows]
        (here.folder / "pumps.csv").write_text("name,host,port,unit_id,district\n" + "".join(lines))
        here.up(CONFIGURATION)
        expected = {"rule:high-level:pump-1", "rule:high-level:pump-10", f"gateway:main/pumps:127.0.0.1:{closed}"}
        history = "/v1/alerts/history"
        wait_for(lambda: expected <= {item["about"] for item in Client(here.home).call("GET", history)["episodes"]})
        yield here


@pytest.fixture(scope="module")
def tab(plant: Site) -> Iterator[Tab]:
    """The browser starts after the devices, which cannot start within its event loop."""
    with chromium() as browser:
        tab = new_tab(browser, plant.hw("console").good().out.strip())
        yield tab
        assert not tab.errors()


def search(tab: Tab, place: str, field: str, terms: str) -> Locator:
    tab.open(place)
    tab.page.reload()  # or the previous page could receive the input
    tab.page.get_by_label(field, exact=True).fill(terms)
    return tab.page.get_by_role("main")


def copied_command(plant: Site, tab: Tab, ending: str) -> str:
    """The output of the command that the page offers."""
    line = tab.page.get_by_role("main").locator(".cmd code").first
    expect(line).to_contain_text(ending)
    return plant.hw(*shlex.split(line.inner_text())[1:]).good().out


def test_each_page_takes_the_same_terms(plant: Site, tab: Tab) -> None:
    for terms, keys in (("district=old town M3/h", ["pump-1"]), ("disconnected ile", ["pump-4"])):
        expect(search(tab, "devices", "Search devices", terms).locator(".device h2")).to_have_text(keys)
        assert plant.hw("values", "devices", "--search", terms, "-o", "name").good().out.split() == keys
    expect(search(tab, "trends", "Search signals", "m3/h district=Old town")).to_contain_text("pump-1.flow")
    expect(search(tab, "values", "Filter values", "PUMP-10 flow").locator("tbody label")).to_have_text(["pump-10.flow"])
    expect(
        search(tab, "overview?filter=x", "Filter alerts", "Tank district=Old town").get_by_role("article")
    ).to_have_count(1)
    listed = plant.hw("alert", "ls", "--search", "Tank district=Old town", "-o", "name").good()
    assert listed.out.split() == ["rule:high-level:pump-1"]

    for terms, count in (("TANK", 2), ("disconnected", 1), ("district=Harbour", 2), ("Pump-4", 1), ("ile verte", 1)):
        main = search(tab, "history", "Filter the history", terms)
        assert copied_command(plant, tab, terms).count(" open ") == count
        expect(main).to_contain_text(f"{count} episode")
    assert "affects pump-3, pump-4" in plant.hw("alert", "history", "Pump-4").good().out

    expect(search(tab, "units", "Filter units", "QUIET ready").get_by_role("row", name="loud")).to_have_count(0)
    expect(tab.page.get_by_role("row", name="quiet")).to_be_visible()
    assert plant.hw("ps", "--search", "QUIET ready", "-o", "name").good().out.split() == ["main/quiet"]
    expect(search(tab, "schedule?filter=none", "Filter units", "NIGHT")).to_contain_text("nightly")
    expect(search(tab, "events", "Filter events", "TANK pump-10").get_by_role("row", name="tank")).to_have_count(1)
    assert len(copied_command(plant, tab, "TANK").strip().splitlines()) == 1

    expect(search(tab, "logs", "Filter by unit name", "QUIET").locator(".line")).to_have_count(2)
    tab.page.get_by_label("Search all output").fill("KUHLER (a+b)")
    expect(tab.page.locator(".line code")).to_have_text(["Kühler (a+b) ready"])
    assert copied_command(plant, tab, "KUHLER") == "quiet | Kühler (a+b) ready\n"
    tab.page.get_by_label("Search all output").fill("")
    tab.page.get_by_label("Output filter").select_option("error")
    expect(tab.page.locator(".line code")).to_have_text(["ValueError: no valve"])
    assert copied_command(plant, tab, "--level error --filter") == "quiet | ValueError: no valve\n"


def test_a_silence_shows_what_it_covers(plant: Site, tab: Tab) -> None:
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    tab.open("silences")
    page.get_by_role("button", name="Silence …").click()
    terms = page.get_by_label("Device, rule, unit or label")
    for typed, shown in (
        ("  ", "Enter a device"),
        ("high-level", "2 open alerts.*1 rule: high-level"),
        ("district=harbour", "1 open alert: rule:high-level:pump-10.*2 devices: pump-10, pump-3"),
        ("Pump-1", "1 open alert: rule:high-level:pump-1It.*1 device: pump-1Alerts"),
    ):
        terms.fill(typed)
        expect(dialog).to_contain_text(re.compile(shown))
    tab.picture("silence-preview")
    agree(tab)
    expect(page.locator(".notice.good")).to_contain_text("Silenced pump-1 until")
    alerts = Client(plant.home).call("GET", "/v1/alerts?all=1")["alerts"]
    assert [alert["key"] for alert in alerts if alert["silence"]] == ["pump-1"]
    found = Client(plant.home).call("GET", "/v1/devices?search=high-level")["devices"]
    assert [device["key"] for device in found] == ["pump-1", "pump-10"]

    plant.hw("alert", "silence", "pump-1*", "--for", "1h").good()
    page.get_by_role("article").filter(has_text="pump-1*").get_by_role("button", name="End silence").click()
    expect(dialog).to_contain_text(re.compile("2 open alerts.*pump-10.*still covers:1 open alert: \\S+pump-1Its"))
    agree(tab)
    expect(dialog).to_have_count(0)

    start = (datetime.now(UTC) + timedelta(days=2)).strftime("%Y-%m-%dT%H:%M")
    page.get_by_role("button", name="Silence …").click()
    terms.fill("district=Harbour")
    dialog.get_by_text("Start later").click()
    dialog.get_by_label(re.compile("^Start")).fill(start)
    expect(dialog).to_contain_text("It starts at")
    agree(tab)
    expect(page.locator(".notice.good", has_text="Planned a silence")).to_contain_text(re.compile("from .* until"))

    page.get_by_role("button", name="Silence …").click()
    terms.fill("pump")
    expect(dialog).to_contain_text("Nothing matches")
    agree(tab)
    expect(dialog).to_contain_text("Saved the silence of pump, but it matches nothing")
    page.keyboard.press("Escape")

    assert "covers 1 rule: high-level" in plant.hw("alert", "silence", "High-Level", "--for", "1h").good().out
    expect(search(tab, "silences", "Search silences", "HIGH").get_by_role("article")).to_have_count(1)
    assert "ended the silence of rule:high-level:*" in plant.hw("alert", "unsilence", "high-level").good().out
    assert re.match(r"\S.* already ended this silence", plant.hw("alert", "unsilence", "high-level").good().out)
    assert "the pattern is empty" in plant.hw("alert", "silence", "  ", "--for", "1h").err
    audit = search(tab, "events?show=history", "Filter events", "SILENCE pump-1")
    expect(audit.get_by_role("list", name="Changes").get_by_role("listitem")).to_have_count(
        3
    )  # two silences, and the end of one
    audit = search(tab, "events?show=history", "Filter events", "silence harbour")
    expect(audit).to_contain_text(re.compile(r"alert silence district=Harbour.*from_at=20\S+Z duration_s=3600"))


def test_a_failed_poll_does_not_replace_the_last_value_of_an_alarm(tab: Tab) -> None:
    tab.open("silences")
    script = """async (last) => {
      const { currentValue } = await import(new URL("alerts.js", document.querySelector("script[type=module]").src));
      return currentValue({ field: "level", value: 3.5, at: 10 }, { last, unit: "m" }).querySelector("b").textContent;
    }"""
    assert [tab.page.evaluate(script, last).split()[0] for last in ([20, None], [20, 4.5])] == ["3.5", "4.5"]
