"""The topic and record pages, in a browser."""

import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer
from playwright.sync_api import Browser, Route, expect

from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.browser import Tab, browsing
from support.platform import Platform, running, service
from support.waiting import wait_for

EXACT = b'{"id": 9007199254740993, "celsius": 1.0, "text": "<img src=x onerror=alert(1)>"}'
MANY = 80_000
NOW_MS = int(time.time() * 1000)


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        _, about = platform.call("POST", "/v1/topics")
        with connect(about["bootstrap"]) as client:
            client.create_topic("plc.raw", 2, {})
            client.create_topic("quiet", 1, {})
            records = [
                Record(b"pump-%d" % (number % 3), b'{"n": %d}' % number, timestamp_ms=NOW_MS - 1000 + number)
                for number in range(120)
            ]
            client.producer().append("plc.raw", [*records, Record(b"valve", EXACT, timestamp_ms=NOW_MS)])
            client.producer().append("quiet", [Record(None, bytes(range(256)))])
            client.commit_offsets("recorder", {("plc.raw", 0): 0, ("plc.raw", 1): 0})
            client.commit_offsets("archive", {("plc.raw", 0): 0, ("plc.raw", 1): 0})
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        yield tab


def test_the_topic_list_shows_lagging_readers(tab: Tab) -> None:
    tab.open("topics")
    row = tab.page.get_by_role("row", name="plc.raw")
    expect(row).to_contain_text("121")
    expect(row).to_contain_text("recorder 121 records behind")
    tab.page.get_by_role("link", name="plc.raw").click()
    expect(tab.page.get_by_role("heading", name="plc.raw")).to_be_visible()


def test_records_are_shown_exactly_and_found_by_key(tab: Tab) -> None:
    tab.open("topics/plc.raw")
    records = tab.page.get_by_role("table", name="Records").locator("tbody tr")
    expect(records).to_have_count(50)
    expect(records.first).to_contain_text(EXACT.decode())
    tab.page.get_by_role("button", name="Show more").click()
    expect(records).to_have_count(100)
    tab.page.get_by_role("searchbox", name="Filter by key").fill("pump-1")
    expect(records).to_have_count(40)
    expect(tab.page.get_by_text("hw topic tail plc.raw --key 'pump-1'")).to_be_visible()
    tab.page.get_by_role("searchbox", name="Filter by expression").fill("value.n > 100")
    expect(records).to_have_count(6)


def test_more_records_are_requested_once_despite_a_rerender(tab: Tab) -> None:
    tab.open("topics/plc.raw")
    held: list[Route] = []
    more, follow = (tab.page.get_by_role("button", name=name) for name in ("Show more", "Follow"))
    expect(more).to_be_enabled()
    tab.page.route(re.compile(r"cursor=\d"), lambda route: held.append(route))  # noqa: PLW0108
    more.click()
    follow.click()  # draws the page, without the button
    expect(more).to_have_count(0)
    follow.click()
    expect(more).to_be_disabled()
    wait_for(lambda: tab.page.evaluate("true") and held, "the request")  # a call lets Playwright take events
    held[0].continue_()
    expect(more).to_be_enabled()


def test_a_link_leads_to_one_record_and_its_bytes(tab: Tab, tmp_path: Path) -> None:
    tab.open("topics/quiet")
    record = tab.page.get_by_role("table", name="Records").locator("tbody tr")
    record.locator("summary").click()
    with tab.page.expect_download() as download:
        record.get_by_role("link", name="Download").click()
    download.value.save_as(tmp_path / "value")
    assert (tmp_path / "value").read_bytes() == bytes(range(256))
    record.get_by_role("link", name="Link to this record").click()
    expect(tab.page.locator("tr.chosen")).to_have_count(1)


def test_large_and_undecodable_values_are_marked_and_offer_their_bytes(tab: Tab, platform: Platform) -> None:
    values = {
        "Avro or Protobuf with schema id 7": b"\0\0\0\0\x07\x08pu",
        "not valid UTF-8 (byte 2 is 0xff)": b"ab\xff",
        "malformed JSON": b'{"celsius": ',
        "the full value is 5 MB": b'{"text": "%s"}' % (b"x" * 5_000_000),
    }
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic("mixed", 1, {"max.message.bytes": "6000000"})
        for value in (*values.values(), b"plain", b'\0\0\0\0\x07{"fine": 1}'):
            client.producer().append("mixed", [Record(None, value)])
    with tab.page.expect_response(re.compile(r"records/mixed\?")) as listed:
        tab.open("topics/mixed")
    assert len(listed.value.body()) < 10_000, "a large value stays out of the page"
    expect(tab.page.get_by_role("link", name="Raw bytes")).to_have_count(len(values))
    for reason, value in values.items():
        with tab.page.expect_download() as download:
            tab.page.get_by_role("row").filter(has_text=reason).get_by_role("link", name="Raw bytes").click()
        assert download.value.path().read_bytes() == value


def test_an_invalid_filter_condition_is_explained(tab: Tab) -> None:
    tab.allow("400")
    tab.open("topics/plc.raw")
    tab.page.get_by_role("searchbox", name="Filter by expression").fill("value.n >")
    expect(tab.page.get_by_role("alert")).to_contain_text("cannot parse the condition")


def test_a_group_resumes_at_the_previewed_offsets(tab: Tab, platform: Platform) -> None:
    tab.open("topics/plc.raw")
    tab.page.get_by_role("button", name="Reset offsets of archive").click()
    dialog = tab.page.get_by_role("dialog", name="Reset offsets of archive")
    dialog.get_by_role("combobox", name="Reset to").select_option("end")
    preview = dialog.get_by_role("table", name="New offsets")
    expect(preview).to_contain_text("skipped")
    expect(dialog.get_by_text("hw topic reset archive plc.raw --to latest --yes")).to_be_visible()
    rows = [row.split() for row in preview.locator("tbody tr").all_inner_texts()]
    shown = {("plc.raw", int(number)): int(offset) for number, _, offset, *_ in rows}
    dialog.get_by_role("button", name="Reset", exact=True).click()
    expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("archive were reset")
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        assert client.offsets_and_lost("archive")[0] == shown
    expect(tab.page.get_by_role("listitem").filter(has_text="archive")).to_contain_text("is caught up")


@pytest.mark.parametrize(
    "place", [*(pytest.param(choice, marks=pytest.mark.slow) for choice in ("start", "time")), "offset"]
)
def test_a_group_is_reset_to_the_start_a_time_or_an_offset(tab: Tab, platform: Platform, place: str) -> None:
    topic, now_ms = f"to-{place}", int(time.time() * 1000)
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic(topic, 3, {})
        for hours in (3, 2, 0, 0):  # the page offers the time of an hour ago
            for number in range(3):
                record = Record(None, b"1", timestamp_ms=now_ms - hours * 3_600_000)
                client.producer().append(topic, [record], partition=number)
        client.commit_offsets(topic, {(topic, number): 4 for number in range(3)})
        tab.open(f"topics/{topic}")
        tab.page.get_by_role("button", name=f"Reset offsets of {topic}").click()
        tab.page.get_by_role("combobox", name="Reset to").select_option(place)
        if place == "offset":
            tab.page.get_by_label("Offset for all partitions").fill("3")
        offset = {"start": 0, "time": 2, "offset": 3}[place]
        rows = tab.page.get_by_role("table", name="New offsets").locator("tbody td:nth-child(3)")
        expect(rows).to_have_text([str(offset)] * 3)
        assert place != "offset" or "--to 3 " in tab.page.locator("dialog .cmd").inner_text()
        tab.page.locator("dialog button.first").click()
        expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("were reset")
        assert client.offsets_and_lost(topic)[0] == {(topic, number): offset for number in range(3)}


def test_an_external_client_that_blocks_an_offset_reset_is_shown(tab: Tab, platform: Platform) -> None:
    bootstrap, named = platform.get("/v1/topics")["bootstrap"], "'billing-7' on 127.0.0.1"
    with connect(bootstrap) as client:
        client.create_topic("bills", 1, {})
        client.commit_offsets("billing", {("bills", 0): 0})
    with closing(Consumer({"bootstrap.servers": bootstrap, "group.id": "billing", "client.id": "billing-7"})) as member:
        member.subscribe(["bills"])
        wait_for(lambda: member.poll(0.05) or member.assignment(), "the consumer to join")
        status, refusal = platform.call("POST", "/v1/groups/billing/offsets", {"topic": "bills", "offsets": {"0": 0}})
        assert (status, refusal["message"]) == (409, f"cannot reset billing: it has an active consumer ({named})")
        tab.open("topics/bills")
        tab.page.get_by_role("button", name="Show members of billing").click()
        expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text(named)


def test_groups_are_listed_in_pages_and_the_slowest_of_all_comes_first(tab: Tab, platform: Platform) -> None:
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic("shared", 1, {})
        client.producer().append("shared", [Record(None, b"x")])
        for number in range(51):
            client.commit_offsets(f"crew-{number:02}", {("shared", 0): int(number < 50)})
    tab.open("topics")
    tab.page.get_by_role("link", name="All groups").click()
    tab.page.get_by_role("searchbox", name="Filter groups").fill("crew-")
    expect(tab.page.get_by_text("1 to 50 of 51")).to_be_visible()
    rows = tab.page.get_by_role("table", name="Consumer groups").locator("tbody tr")
    tab.page.get_by_role("button", name="Next").click()
    expect(rows).to_have_count(1)
    tab.page.get_by_role("button", name="Lag", exact=True).click()
    expect(rows).to_have_count(50)
    expect(rows.first).to_contain_text("crew-50")


def test_new_records_appear_while_a_topic_is_followed(tab: Tab, platform: Platform) -> None:
    tab.open("topics/quiet")
    tab.page.get_by_role("button", name="Follow").click()
    expect(tab.page.get_by_text("records/s.")).to_be_visible()
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.producer().append("quiet", [Record(None, b"burst %d" % number) for number in range(4)])
    records = tab.page.get_by_role("table", name="Records").locator("tbody tr")
    for number in range(4):
        expect(records.filter(has_text=f"burst {number}")).to_have_count(1)
    tab.page.get_by_role("button", name="Follow").click()
    expect(tab.page.get_by_role("button", name="Follow")).to_have_attribute("aria-pressed", "false")


FLOOD = """
import sys, time
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
with connect(sys.argv[1]) as client:
    client.create_topic("fast", 1, {})
    print("made", flush=True)
    producer, due = client.producer(), time.monotonic()
    while True:
        producer.append("fast", [Record(None, b"1")] * 5000)
        due += 0.05
        time.sleep(max(0, due - time.monotonic()))
"""


@pytest.mark.slow
@pytest.mark.alone
def test_a_flood_of_records_is_sampled_and_blocks_no_other_tab(tab: Tab, platform: Platform) -> None:
    bootstrap = platform.get("/v1/topics")["bootstrap"]
    with subprocess.Popen([sys.executable, "-c", FLOOD, bootstrap], stdout=subprocess.PIPE) as flood:
        try:
            assert flood.stdout.readline()
            tab.open("topics/fast")
            tab.page.get_by_role("button", name="Follow").click()
            rate = re.compile(r"Showing the latest 50 of about (9\d|1[01]\d),\d{3} records/s")
            expect(tab.page.get_by_text(rate)).to_be_visible()
            assert tab.page.get_by_role("table", name="Records").locator("tbody tr").count() == 50
            other, began = tab.page.context.new_page(), time.monotonic()
            other.goto(f"{tab.url}#/topics")
            expect(other.get_by_role("row", name="plc.raw")).to_be_visible()
            print(f"a second tab was open after {time.monotonic() - began:.2f} s")
        finally:
            flood.kill()


def test_records_are_filtered_by_time_range_and_partition(tab: Tab) -> None:
    tab.open(f"topics/plc.raw?from=between&since={NOW_MS / 1000 - 1}&until={NOW_MS / 1000 - 0.9}&partition=0")
    records = tab.page.get_by_role("table", name="Records").locator("tbody tr")
    expect(records.first).to_be_visible()
    expect(tab.page.get_by_text(re.compile(r"tail plc.raw --from '.+' --until '.+' --partition 0"))).to_be_visible()
    assert records.count() <= 100
    for text in records.all_inner_texts():
        assert text.startswith("0\t")


@pytest.mark.slow
def test_a_long_search_shows_progress_until_it_finds_the_record(tab: Tab, platform: Platform) -> None:
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic("long", 1, {})
        producer = client.producer()
        producer.append("long", [Record(b"needle", b"0")])
        for _ in range(MANY // 10_000):
            producer.append("long", [Record(b"hay", b"1")] * 10_000)
    tab.open("topics/long?key=needle")
    records = tab.page.get_by_role("table", name="Records").locator("tbody tr")
    on = tab.page.get_by_role("button", name="Continue search")
    expect(records.or_(on).first).to_be_visible()
    while not records.count():
        expect(tab.page.get_by_text("records have not been searched yet")).to_be_visible()
        on.click()
        expect(records.or_(on).first).to_be_enabled()  # the button is off while it searches, and gone at the end
    expect(records).to_contain_text("needle")


def test_a_consumer_that_falls_behind_is_on_the_overview(tab: Tab, platform: Platform) -> None:
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic("old", 1, {})
        client.producer().append("old", [Record(None, b"1", timestamp_ms=NOW_MS - 3_600_000)] * 300)
        client.commit_offsets("main.slow", {("old", 0): 0})
    slow = "from headworks.unit import topics\nimport time\nfor one in topics.read('old'): time.sleep(1000)"
    platform.apply(service("slow", [sys.executable, "-c", slow]))
    tab.open("overview")
    problems = tab.page.get_by_role("region", name="Platform problems")
    expect(problems).to_contain_text("main.slow is 300 records behind in old")
    expect(problems.get_by_text("hw topic lag --topic old")).to_be_visible()
