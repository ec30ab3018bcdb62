"""Two operators handle a flood of 200 alarms, during which further ones arrive."""

import csv
import json
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Browser, expect

from headworks.client import Client
from headworks.errors import Conflict
from headworks.operations.topics.connection import connected
from headworks.streams.log.record_batch import Record
from support.browser import agree, new_tab
from support.cli import Site, site
from support.waiting import wait_for

CONFIGURATION = """
topics: {readings: {}}
alerts: {after: 0s, rules: {hot: {topic: readings, when: celsius > 90}}}
"""
FLOOD = [f"pump-{number}" for number in range(200)]


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as here:
        here.up(CONFIGURATION)
        client = Client(here.home)
        wait_for(lambda: all(rule["evaluating"] for rule in client.call("GET", "/v1/thresholds")["rules"]), "the rule")
        yield here


def send(here: Site, keys: list[str], celsius: int) -> None:
    value = json.dumps({"celsius": celsius}).encode()
    with connected(Client(here.home)) as (cluster, _):
        cluster.producer().append("readings", [Record(key.encode(), value) for key in keys])


def alarms(here: Site, part: str = "alerts") -> dict[str, Any]:
    listed = Client(here.home).call("GET", "/v1/alerts?all=1").get(part, [])
    return {alert["key"]: alert for alert in listed if alert["rule"] and alert["episode"]}


def raise_alarm(here: Site, key: str) -> dict[str, Any]:
    send(here, [key], 95)
    return wait_for(lambda: alarms(here).get(key), f"the alarm of {key}")


def end_alarm(here: Site, key: str) -> None:
    send(here, [key], 20)
    wait_for(lambda: key in alarms(here, "ended"), f"the end of the alarm of {key}")


def test_acknowledgements_name_their_episode_and_keep_everyone(here: Site) -> None:
    client, path = Client(here.home), "/v1/alerts/rule:hot:tank"
    old = raise_alarm(here, "tank")["episode"]
    end_alarm(here, "tank")
    assert f"hw alert ack {old}" in here.hw("alert", "ls").good().out
    new = raise_alarm(here, "tank")["episode"]
    assert "has occurred again" in here.hw("alert", "ack", old, "--note", "old").good().out
    assert alarms(here)["tank"]["taken_by"] == ""

    client.call("POST", path, {"by": "ann", "episode": new, "note": "valve"})
    second = client.call("POST", path, {"by": "bob", "episode": new})
    assert (second["taken_by"], second["warning"]) == ("ann", "ann has acknowledged rule:hot:tank first")
    with pytest.raises(Conflict, match="not open with this episode"):
        client.call("POST", path, {"by": "cat", "episode": old, "release": True})
    assert client.call("POST", path, {"by": "cat", "episode": new, "release": True})["taken_by"] == ""
    here.hw("alert", "silence", "tank", "--for", "1h").good()

    def actions() -> list[dict[str, Any]]:
        return list(client.call("GET", f"/v1/episodes/{new}")["episode"]["actions"])

    wait_for(lambda: actions()[-1]["kind"] == "silenced", "the record of the silence")
    assert [(action["by"], action["kind"]) for action in actions()[:-1]] == [
        ("ann", "acknowledged"), ("bob", "acknowledged"), ("cat", "withdrawn"),
    ]  # fmt: skip
    assert "acknowledgement withdrawn by cat" in here.hw("alert", "show", new).good().out
    rows = csv.DictReader(here.hw("alert", "history", "tank", "--csv").good().out.splitlines())
    assert {row["episode"]: row["acknowledged_by"] for row in rows}[new] == "ann | bob"

    assert "warning" not in here.hw("alert", "retire", "tank").good().out
    wait_for(lambda: "tank" not in alarms(here), "the retirement")
    assert "tank was already retired by" in here.hw("alert", "retire", "tank").good().out


def test_a_flood_is_acknowledged_without_the_alarms_that_arrive_meanwhile(here: Site, browser: Browser) -> None:
    here.hw("console").good()
    send(here, FLOOD, 95)
    wait_for(lambda: alarms(here).keys() >= set(FLOOD), "the flood")
    link = Client(here.home).call("POST", "/v1/console/access", {"role": "operator"})["url"]
    tab = new_tab(browser, link, width=360)
    page = tab.page
    tab.open("overview?filter=pump-")
    page.get_by_role("button", name="Acknowledge all").click()
    listed = page.get_by_role("list", name="Alerts to acknowledge").get_by_role("listitem")
    expect(listed).to_have_count(200)
    expect(page.get_by_role("dialog")).to_contain_text("200 alerts will be acknowledged")
    expect(page.locator("dialog button.first")).to_be_in_viewport()
    tab.picture("acknowledge-flood", full=False)

    raise_alarm(here, "pump-late")
    end_alarm(here, "pump-7")
    raise_alarm(here, "pump-7")
    expect(listed).to_have_count(200)
    agree(tab)
    expect(page.get_by_role("dialog")).to_contain_text("Acknowledged 200 alerts")
    expect(page.get_by_role("list", name="Remarks")).to_contain_text("rule:hot:pump-7 has occurred again")
    page.get_by_role("dialog").get_by_role("button", name="Close").click()
    pumps = {key: alert for key, alert in alarms(here).items() if key.startswith("pump-")}
    assert len(pumps) == 201
    assert {key for key, alert in pumps.items() if not alert["taken_by"]} == {"pump-late", "pump-7"}

    page.get_by_role("button", name="New 2", exact=True).click()
    rows = page.get_by_role("region", name="Alerts", exact=True).get_by_role("article")
    expect(rows).to_have_count(2)
    rows.filter(has_text="pump-late").get_by_role("button", name="Acknowledge").click()
    assert agree(tab) == f"hw alert ack {pumps['pump-late']['episode']}"
    expect(rows).to_have_count(1)
    assert not tab.errors()
    page.context.close()
