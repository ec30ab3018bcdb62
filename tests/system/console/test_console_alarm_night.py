"""An engineer reconstructs a night on a plant of 40 devices on three lines, without a shell."""

import csv
import json
import math
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager

from playwright.sync_api import Browser, expect

from headworks.client import Client
from headworks.operations.topics.connection import connected
from headworks.streams.log.record_batch import Record
from support.browser import agree, new_tab
from support.cli import Site, site
from support.receivers import http_server
from support.waiting import wait_for

CONFIGURATION = """
version: 2
platform: bakery
topics: {readings: {device_labels: line}}
alerts:
  after: 0s
  to: CHAT/
  rules:
    overheat: {topic: readings, when: celsius > high, severity: critical}
    cold: {topic: readings, when: celsius < 150, labels: line!=3, message: "{key} has cooled to {celsius:.0f} °C"}
"""
NIGHT_MINUTES = 660
# For each oven: the age of a deviation in minutes, its width and its height.
DEVIATIONS = {
    3: [(540, 30, -50), (200, 14, -48)],
    5: [(300, 20, -60)],  # on line 3, which the rule ignores
    7: [(22, 12, 96)],
    10: [(26, 8, 58), (410, 10, 70)],
    13: [(age, 3, 60) for age in range(250, 385, 15)],
    22: [(31, 9, -52)],
    30: [(120, 25, 64)],
}
EPISODES = 16
NOTE = "=<b>damper stuck</b>"


def reading(oven: int, age: int) -> bytes:
    deviation = sum(height * math.exp(-(((age - at) / width) ** 2)) for at, width, height in DEVIATIONS.get(oven, ()))
    celsius = 184 + 1.5 * math.sin((age - 22) * 0.9) + deviation
    return json.dumps({"celsius": round(celsius, 1), "high": 220 + 5 * (oven % 3), "line": oven % 3 + 1}).encode()


@contextmanager
def bakery() -> Iterator[Site]:
    """The readings of the night arrive as one backlog."""
    with http_server() as chat, site() as here:
        (here.folder / "platform.yaml").write_text(CONFIGURATION.replace("CHAT", chat.url))
        here.hw("up", str(here.folder), "--wait").good()
        client, now = Client(here.home), int(time.time())
        wait_for(lambda: all(rule["evaluating"] for rule in client.call("GET", "/v1/thresholds")["rules"]), "the rules")
        with connected(client) as (cluster, _):
            for oven in range(1, 41):
                ages = range(NIGHT_MINUTES, -1, -1 if oven in DEVIATIONS else -60)
                records = [Record(b"oven-%d" % oven, reading(oven, age), (), (now - 60 * age) * 1000) for age in ages]
                cluster.producer().append("readings", records)
        here.hw("console").good()
        wait_for(lambda: len(client.call("GET", "/v1/alerts")["ended"]) == 6, "the end of all alarms")
        yield here


def test_an_engineer_reconstructs_the_night(browser: Browser) -> None:
    with bakery() as here:
        tab = new_tab(browser, Client(here.home).call("POST", "/v1/console/access", {"role": "operator"})["url"])
        page, main = tab.page, tab.page.get_by_role("main")
        tab.open("overview")
        ended = page.get_by_role("region", name="Ended alarms").get_by_role("article")
        expect(ended.filter(has_text="oven-13")).to_contain_text("9 times")
        ended.get_by_role("link", name="oven-7: celsius is 232.6, above 225").click()
        expect(main).to_contain_text(re.compile("line 2.*Duration22 min.*Peak280.5limit 225"))
        expect(page.get_by_role("img", name=re.compile("1 series.* to 280"))).to_be_visible()
        expect(page.get_by_role("figure")).to_contain_text("limit: 225")
        expect(page.get_by_role("figure").get_by_role("link", name="oven-7")).to_be_visible()
        expect(page.get_by_role("list", name="Occurrences")).to_contain_text("oven-22 has cooled")
        page.get_by_role("button", name="Add note").click()
        page.get_by_role("dialog").get_by_role("textbox", name="Note").fill(NOTE)
        agree(tab)
        timeline = page.get_by_role("list", name="Timeline")
        expect(timeline).to_contain_text(re.compile(f"Began.*Peak of 280.*Back to normal.*Sent to .*{NOTE}"))
        page.get_by_role("button", name="Acknowledge").click()
        agree(tab)
        expect(timeline).to_contain_text("Acknowledged by")
        tab.close_notices()
        tab.check_access()

        tab.open("alerts/rule%3Aoverheat%3Aoven-30")  # the link in a notification
        expect(page.get_by_role("heading", level=1)).to_contain_text("oven-30: celsius is")
        main.get_by_role("link", name="History", exact=True).click()
        expect(main).to_contain_text(f"{EPISODES} episodes in the last 24 h")
        expect(page.get_by_role("list", name="Most frequent")).to_contain_text(
            re.compile("^overheat on oven-139 times")
        )
        page.get_by_role("searchbox").fill("line=2")
        page.get_by_role("button", name="Between …").click()
        page.get_by_label("From (").fill(time.strftime("%Y-%m-%dT%H:%M", time.gmtime(time.time() - 3 * 3600)))
        expect(main).to_contain_text(re.compile(r"(?<!\d)3 episodes from"))
        tab.check_access()
        with page.expect_download() as download:
            page.get_by_role("button", name="Download CSV").click()
        rows = list(csv.DictReader(download.value.path().read_text(encoding="utf-8-sig").splitlines()))
        (row,) = [row for row in rows if row["device"] == "oven-7"]
        assert (len(rows), row["seconds"], row["peak"]) == (3, "1320", "280.5") and row["notes"].endswith(NOTE)

        tab.open("overview")
        expect(ended).to_have_count(5)
        page.get_by_role("button", name="Acknowledge these").click()
        agree(tab)
        expect(ended).to_have_count(0)
        assert not tab.errors()
        page.context.close()
