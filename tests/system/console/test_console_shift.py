"""An operator runs a busy plant from a phone, without a shell."""

import csv
import json
import re
import shlex
from collections.abc import Iterator
from urllib.parse import quote

import pytest
from playwright.sync_api import Browser, expect

from support.browser import Tab, agree, new_tab
from support.waiting import wait_for
from support.waterworks import Waterworks, waterworks

DEVICE = '=<img src=x onerror="alert(1)">/kessel [ü]'  # markup, a formula, a path and a glob
RAISING = ("AlertRaised", "AlertRepeated")
NORMAL = {"celsius": 70, "bar": 4, "flow": 100.5, "kw": 20}


@pytest.fixture(scope="module")
def plant() -> Iterator[Waterworks]:
    with waterworks() as plant:
        yield plant


@pytest.fixture
def phone(plant: Waterworks, browser: Browser) -> Iterator[Tab]:
    tab = new_tab(browser, plant.login_link(), width=360)
    try:
        yield tab
        assert not tab.errors()
    finally:
        tab.page.context.close()


def notified_links(plant: Waterworks, device: str) -> list[str]:
    """The link to the device's alarm, once for each notification that raises it."""
    link = re.compile(rf"http://[\d.:]+/#/alerts/{re.escape(quote(f'rule:hot:{quote(device)}', safe=''))}")
    items = [item for post in list(plant.receiver.posts) for item in post.body["items"]]
    return [match[0] for item in items if item["kind"] in RAISING and (match := link.search(json.dumps(item)))]


def counts_all_alerts(plant: Waterworks, phone: Tab) -> bool:
    """Whether the badge, the tab title and the icon agree with the platform."""
    total, page = plant.get("/v1/alerts?all=1")["counts"]["total"], phone.page
    return (
        page.locator("#nav .count.bad").inner_text() == str(total)
        and page.title().startswith(f"({total}) ")
        and quote(f">{total}<") in str(page.locator("#icon").get_attribute("href"))
    )


def downloaded_csv(phone: Tab) -> list[dict[str, str]]:
    with phone.page.expect_download() as download:
        phone.page.get_by_role("button", name="Download CSV").click()
    return list(csv.DictReader(download.value.path().read_text(encoding="utf-8-sig").splitlines()))


def test_an_operator_handles_devices_and_alarms_on_a_phone(plant: Waterworks, phone: Tab) -> None:
    page, main = phone.page, phone.page.get_by_role("main")
    plant.publish({DEVICE: NORMAL})
    page.get_by_role("link", name="Devices", exact=True).click()
    page.get_by_role("searchbox", name="Search devices").fill("KESSEL")
    expect(main.get_by_role("article")).to_have_text([re.compile(f"{re.escape(DEVICE)}good.*70 °C")])
    stale = page.get_by_role("group", name="States").get_by_role("button", name="stale")
    stale.click()
    expect(main).to_contain_text("No matching devices.")
    stale.click()
    expect(main.get_by_role("article")).to_have_count(1)
    phone.check_access()

    plant.publish({DEVICE: NORMAL | {"celsius": 97}})
    (link,) = wait_for(lambda: notified_links(plant, DEVICE), "the notification")
    wait_for(lambda: counts_all_alerts(plant, phone), "the badge on the device page")
    page.goto(f"data:text/html,{quote(f'<a href={link}>alarm</a>')}")  # another site, so the link sends no cookie
    page.get_by_role("link").tap()  # the first tap
    expect(page.get_by_role("heading", level=1)).to_have_text(f"{DEVICE} is overheating")
    expect(page.get_by_role("img", name="1 series from 70 to 97")).to_be_visible()
    expect(main).to_contain_text("hot: 90")
    acknowledge = page.get_by_role("button", name="Acknowledge", exact=True)
    expect(acknowledge).to_be_in_viewport()
    phone.check_access()
    acknowledge.tap()  # the second
    agree(phone)
    expect(main).to_contain_text("acknowledged by")
    phone.close_notices()

    phone.open("topics/readings?chart=value.celsius&key=*kessel*")
    rows = downloaded_csv(phone)
    assert [(row["series"], row["value"]) for row in rows] == [(f"'{DEVICE}", "70"), (f"'{DEVICE}", "97")]
    page.go_back()

    page.get_by_role("button", name="Silence …").click()
    page.get_by_label("Duration").fill("3")
    page.get_by_label("Unit of time").select_option("seconds")
    notifications = len(notified_links(plant, DEVICE))
    agree(phone)
    expect(page.locator(".notice.good")).to_contain_text(f"Silenced hot on {DEVICE} until")  # only this alert
    wait_for(lambda: len(notified_links(plant, DEVICE)) > notifications, "the notification after the silence")
    assert plant.get("/v1/silences")["silences"] == []
    expect(acknowledge).to_be_visible()


def test_an_alarm_is_listed_until_its_device_is_retired(plant: Waterworks, phone: Tab) -> None:
    page, main = phone.page, phone.page.get_by_role("main")
    plant.publish({DEVICE: NORMAL | {"celsius": 99}})
    alarm = main.get_by_role("article").filter(has_text=DEVICE)
    expect(alarm).to_contain_text("99 °C")
    expect(alarm.get_by_role("img", name="to 99")).to_be_visible()
    assert re.fullmatch("(critical)+(warning)+info", "".join(main.locator(".meta .state").all_inner_texts()))
    alarm.get_by_role("button", name="Silence …").click()
    page.get_by_label("Note (visible").fill("<b>new bearing</b>")
    agree(phone)
    expect(main.get_by_role("article").last).to_contain_text(re.compile("silenced until .*: <b>new bearing</b>"))
    phone.close_notices()
    expect(page.locator("img")).to_have_count(0)
    phone.check_access()

    assert plant.get("/v1/devices?search=kessel")["total"] == 1
    alarm.get_by_role("link", name="is overheating").click()
    page.get_by_role("button", name="Retire …").click()
    agree(phone)
    expect(page.get_by_role("list", name="Timeline")).to_contain_text("Ended, because the device was retired")
    assert plant.get("/v1/devices?search=kessel")["total"] == 0
    phone.open("history")
    expect(page.get_by_role("list", name="Most frequent")).to_contain_text(DEVICE)
    expect(main.get_by_role("listitem").filter(has_text=f"{DEVICE} is overheating")).to_contain_text("lasted")
    phone.check_access()


def test_dashboards_show_values_alarms_and_thresholds(phone: Tab) -> None:
    page = phone.page
    phone.open("dashboards/pumps?wall=1")
    expect(page.locator(".tile.critical")).to_have_text(re.compile(r"pump-39[\d.]+ °Chot"))
    expect(page.get_by_role("figure").last).to_contain_text("pump-6pressure: 2.5")
    expect(page.locator("#nav")).to_be_hidden()
    phone.check_access()
    phone.open("dashboards/energy")  # the output of a query, which is not a device
    page.get_by_role("link", name=re.compile(r"pump-1 [\d.]+ m³.kWh")).click()
    expect(page.get_by_role("img", name="1 series")).to_be_visible()


def test_pipelines_show_their_conditions_and_redrive_dead_letters(plant: Waterworks, phone: Tab) -> None:
    page, main = phone.page, phone.page.get_by_role("main")
    page.get_by_role("button", name="More").click()
    page.get_by_role("link", name="Graph").click()
    expect(page.locator(".graph .source")).to_contain_text("mqtt")
    expect(page.locator(".graph .target.trouble")).to_contain_text("energy")
    expect(page.get_by_role("link", name="unit billing, blocked")).to_have_class("unit trouble")
    phone.open("units?show=problems")
    expect(page.get_by_role("row", name="billing")).to_contain_text("blocked")
    phone.open("unit/main%2Fenrich")
    expect(main).to_contain_text(re.compile(r"sourcereadingsSQLselect round.*targetsefficiency.*Received1,\d{3}"))
    expect(page.get_by_role("list", name="Recent input")).to_contain_text("celsius")
    expect(page.get_by_role("list", name="Recent output")).to_contain_text("m3_per_kwh")
    phone.check_access()

    phone.open("unit/main%2Fstore")
    expect(main).to_contain_text(re.compile("Inspect dead letters.*Recent inputefficiency[0-9]"))
    page.get_by_role("button", name="Sample").click()  # its target is a table
    expect(main.locator(".halves pre")).to_contain_text('{"m3_per_kwh":')
    phone.close_notices()
    page.get_by_role("link", name="Inspect dead letters (1)").click()
    expect(main.get_by_role("article").first).to_contain_text("ERR 17: checksum")
    page.get_by_role("button", name="Redrive").click()
    assert agree(phone) == "hw topic redrive efficiency"
    expect(page.locator(".notice.good")).to_contain_text("sent back to efficiency")
    assert plant.get("/v1/dead-letters/efficiency")["first_pending"]["0"] > 0


@pytest.mark.slow
def test_silences_can_be_scheduled_and_alarms_acknowledged_in_bulk(plant: Waterworks, phone: Tab) -> None:
    page = phone.page
    for silence in plant.get("/v1/silences")["silences"]:
        plant.site.hw("alert", "unsilence", silence["id"]).good()
    phone.open("silences")
    expect(page.get_by_text("No silences.")).to_be_visible()
    page.get_by_role("button", name="Silence …").click()
    page.get_by_label("Device, rule, unit or label").fill("pump-*")
    page.get_by_text("Start later").click()
    page.get_by_label("Start").fill(page.evaluate("new Date(Date.now() + 2e8).toISOString().slice(0, 16)"))
    plant.site.hw(*shlex.split(agree(phone))[1:]).good()  # the equivalent command adds a second one
    expect(page.get_by_role("article")).to_contain_text(["pump-*planned"] * 2)
    first, second = plant.get("/v1/silences")["silences"]
    assert (first["from_at"], first["until_at"]) == (second["from_at"], second["until_at"])
    end = page.get_by_role("button", name="End silence")
    plant.site.hw(*shlex.split(str(end.last.get_attribute("data-action")))[1:]).good()
    end.first.click()
    agree(phone)
    expect(page.get_by_text("No silences.")).to_be_visible()

    phone.open("overview?filter=pump-")
    page.get_by_role("button", name="Acknowledge all").click()
    agree(phone)
    unacknowledge = page.get_by_role("button", name="Unacknowledge", exact=True)
    expect(unacknowledge).to_have_count(3)
    unacknowledge.first.click()
    assert agree(phone).endswith(" --release")
    expect(unacknowledge).to_have_count(2)
    assert plant.get("/v1/alerts?all=1")["counts"]["unacknowledged"] > 0


def test_a_stopped_rule_is_reported(plant: Waterworks, phone: Tab) -> None:
    plant.site.hw("stop", "alert-pressure").good()
    try:
        for address in ("dashboards/pumps", "overview"):
            phone.open(address)
            expect(phone.page.get_by_role("main")).to_contain_text("Rule pressure is not running")
    finally:
        plant.site.hw("start", "alert-pressure").good()
