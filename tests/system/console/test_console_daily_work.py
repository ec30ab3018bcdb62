"""Everyday console workflows, through a reverse proxy with a path prefix.

All tests share one platform and one browser. No response may hold a secret, and no request may leave the path.
"""

import re
import shlex
import subprocess
from collections.abc import Iterator
from datetime import datetime
from urllib.parse import urlsplit
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import Browser, Locator, expect

from headworks.host.boot_client_blocking import send_request
from headworks.model.scheduling.triggers import Every
from headworks.model.specs import AlertSettings, ConsoleSpec, PlatformSpec, Restart, UnitSpec
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.browser import Tab, new_tab, start_console
from support.cli import HW
from support.console import hourly_later
from support.platform import Platform, running, service, task
from support.ports import free_port
from support.reverse_proxy import reverse_proxy

PATH, ZONE, SECRET = "/ops/hw/", "Asia/Seoul", "s3cret-of-the-pump"
PLACES = ("overview", "units", "unit/main%2Fweb", "logs", "schedule", "topics", "topics/plc.raw", "graph", "events",
          "events?show=requests", "health")  # fmt: skip


def apply(platform: Platform, console: ConsoleSpec, *more: UnitSpec) -> None:
    env = {"API_TOKEN": SECRET}
    units = [
        service("web", ["sh", "-c", "echo the token is $API_TOKEN; exec sleep 1000"], env=env),
        service("left", ["sleep", "1000"]),
        service("right", ["sleep", "1000"]),
        service("broken", ["sh", "-c", "echo no table; exit 3"], restart=Restart(backoff_s=0.5, factor=1.0)),
        task("greet", ["echo", "hello"]),
        task("slow", ["sleep", "1000"], triggers=(hourly_later(),)),
        task("often", ["true"], triggers=(Every(1.0),)),
        *more,
    ]
    named = {unit_spec.full_name: unit_spec for unit_spec in units}
    spec = PlatformSpec(
        "plant", named, root=str(platform.home), digest=str(len(units)), console=console, alerts=AlertSettings(1.0)
    )
    status, answer = platform.call("PUT", "/v1/config", {"spec": spec})
    assert status == 200, answer


@pytest.fixture(scope="module")
def console() -> ConsoleSpec:
    return ConsoleSpec(f"127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}{PATH}", zone=ZONE)


@pytest.fixture(scope="module")
def answers(console: ConsoleSpec) -> Iterator[list[bytearray]]:
    """All responses that the proxy has sent to a browser."""
    port = urlsplit(console.url).port
    assert port is not None
    with reverse_proxy(port, console.listen, PATH, {}) as answers:
        yield answers


@pytest.fixture(scope="module")
def platform(console: ConsoleSpec, answers: list[bytearray]) -> Iterator[Platform]:
    with running() as platform:
        _, about = platform.call("POST", "/v1/topics")
        with connect(about["bootstrap"]) as client:
            client.create_topic("plc.raw", 1, {})
            client.producer().append("plc.raw", [Record(b"pump", b"%d" % number) for number in range(9)])
            client.commit_offsets("archive", {("plc.raw", 0): 5})
        apply(platform, console)
        platform.until_found("main/web", "ready")
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    tab = new_tab(browser, start_console(platform))
    outside: list[str] = []
    tab.page.on("request", lambda request: outside.append(request.url) if PATH not in request.url else None)
    try:
        yield tab
        assert not tab.errors()
        assert not outside
    finally:
        tab.page.context.close()


def dialog_of(tab: Tab) -> Locator:
    return tab.page.get_by_role("dialog")


def count_runs(platform: Platform, name: str) -> int:
    return len(platform.get(f"/v1/events?kind=RunStarted&about=main/{name}&limit=1000")["events"])


def results(tab: Tab) -> Locator:
    return tab.page.get_by_role("log", name="Results of actions")


def test_every_page_works_under_a_path_prefix_and_no_secret_reaches_the_browser(
    tab: Tab, answers: list[bytearray]
) -> None:
    received: list[str] = []
    tab.page.on("websocket", lambda socket: socket.on("framereceived", lambda data: received.append(str(data))))
    for route in PLACES:
        tab.open(route)
        tab.page.reload()
        expect(tab.page.locator("main .panel").first).to_be_visible()
        expect(tab.page.get_by_role("alert")).to_be_hidden()
        if route.startswith("unit/"):
            expect(tab.page.get_by_role("log", name="Output of web")).to_contain_text("the token is")
    received += [answer.decode(errors="replace") for answer in answers]
    assert any("the token is ‹redacted›" in text for text in received)
    assert not [text for text in received if SECRET in text]


@pytest.mark.slow
def test_all_pages_show_one_time_zone(tab: Tab, platform: Platform) -> None:
    platform.ask("run", "main/greet")
    event = platform.get("/v1/events?kind=RunEnded&about=main/greet")["events"][-1]
    time = f"{datetime.fromtimestamp(event['at'], ZoneInfo(ZONE)):%H:%M:%S}"
    for route in ("events?filter=greet", "unit/main%2Fgreet"):
        tab.open(route)
        expect(tab.page.locator("main time").filter(has_text=time).first).to_have_attribute(
            "title", re.compile(" KST$")
        )
    expect(tab.page.locator("#clock")).to_contain_text("KST")
    expect(tab.page.get_by_role("button", name="choose the time zone")).to_have_count(0)
    tab.page.evaluate("document.cookie = 'zone=Europe/Berlin'")  # chosen before the platform fixed one
    tab.page.reload()
    expect(tab.page.locator("#clock")).to_contain_text("KST")


@pytest.mark.slow
def test_a_double_click_starts_one_run_and_arguments_are_passed(tab: Tab, platform: Platform) -> None:
    before = count_runs(platform, "greet")
    tab.open("unit/main%2Fgreet")
    tab.page.get_by_role("button", name="Run", exact=True).dblclick()
    dialog = dialog_of(tab)
    expect(dialog).to_have_count(1)
    expect(dialog).to_contain_text("Platform: plant on")
    dialog.get_by_text("With arguments").click()
    dialog.get_by_label("Extra arguments").fill("--day 'last monday'")
    expect(dialog.get_by_text("hw run greet -- --day 'last monday'")).to_be_visible()
    dialog.get_by_role("button", name="Run", exact=True).dblclick()
    expect(results(tab)).to_contain_text("greet finished")
    expect(tab.page.get_by_role("log", name="Output of greet")).to_contain_text("hello --day last monday")
    assert count_runs(platform, "greet") == before + 1


@pytest.mark.slow
def test_a_command_is_copied_where_the_browser_offers_no_clipboard(tab: Tab) -> None:
    tab.page.add_init_script("Object.defineProperty(navigator, 'clipboard', {value: undefined})")  # as on plain HTTP
    tab.open("units")
    tab.page.reload()
    tab.page.get_by_role("button", name="Copy hw ps").click()
    expect(tab.page.get_by_text("Copied", exact=True).first).to_be_attached()  # the button, or screen reader text
    tab.page.get_by_role("searchbox").focus()
    tab.page.keyboard.press("Control+V")
    expect(tab.page.get_by_role("searchbox")).to_have_value("hw ps")


@pytest.mark.slow
def test_a_copy_confirmation_survives_a_rerender(tab: Tab) -> None:
    message = tab.page.evaluate("""async () => {
      const [{ command }, { patch }] = await Promise.all([import("./parts.js"), import("./patch.js")]);
      const box = document.querySelector("main").appendChild(document.createElement("div"));
      const draw = () => { patch(box, [command("hw ps")]); return box.querySelector("button"); };
      const button = draw();
      button.click();
      while (button.textContent === "Copy") await new Promise((done) => setTimeout(done));
      return draw().textContent;
    }""")
    assert message == "Copied"


@pytest.mark.slow
def test_the_command_in_a_confirmation_dialog_has_the_same_effect(tab: Tab, platform: Platform) -> None:
    tab.open("unit/main%2Fleft")
    for verb in ("Restart", "Stop", "Start"):
        seen = platform.get("/v1/events?limit=1")["events"][-1]["seq"]
        tab.page.get_by_role("button", name=verb, exact=True).click()
        line = str(dialog_of(tab).locator(".cmd code").inner_text())
        dialog_of(tab).get_by_role("button", name=verb, exact=True).click()
        expect(results(tab)).to_contain_text(f"left {verb.lower().removesuffix('p')}")
        command = [HW, *shlex.split(line.replace("left", "right"))[1:], "--home", str(platform.home)]
        subprocess.run(command, check=True, capture_output=True)
        events = platform.get(f"/v1/events?after={seen}&limit=1000")["events"]
        kinds = {
            name: [event["kind"] for event in events if event["about"] == f"main/{name}"] for name in ("left", "right")
        }
        assert kinds["left"] == kinds["right"] != [], line


def test_browsing_changes_nothing_and_each_run_shows_its_origin(tab: Tab, platform: Platform) -> None:
    platform.ask("run", "main/greet")
    before = [request["id"] for request in platform.get("/v1/requests")["requests"]]
    for route, buttons in {
        "unit/main%2Fslow": ("Run", "Hold", "Pause", "Backfill …"),
        "schedule": ("Pause all",),
    }.items():
        tab.open(route)
        for name in buttons:
            tab.page.get_by_role("main").get_by_role("button", name=name, exact=True).click()
            dialog_of(tab).get_by_role("button", name="Cancel").click()
            expect(dialog_of(tab)).to_have_count(0)
    assert [request["id"] for request in platform.get("/v1/requests")["requests"]] == before
    tab.open("unit/main%2Foften")
    expect(tab.page.get_by_role("table")).to_contain_text(re.compile("every 1", re.IGNORECASE))
    tab.open("unit/main%2Fgreet")
    expect(tab.page.get_by_role("table")).to_contain_text("run requested by")


@pytest.mark.slow
def test_cancelling_a_backfill_also_cancels_its_queued_runs(tab: Tab, platform: Platform) -> None:
    tab.open("unit/main%2Fslow")
    tab.page.get_by_role("button", name="Backfill").click()
    dialog_of(tab).get_by_role("button", name="Run", exact=True).click()
    expect(tab.page.get_by_text(re.compile("2[3-5] runs queued"))).to_be_visible()  # one more each hour
    tab.page.get_by_role("button", name="Cancel", exact=True).click()
    dialog_of(tab).get_by_role("button", name="Cancel queued runs").click()
    expect(results(tab)).to_contain_text("slow has no more queued runs")
    platform.ask("stop", "main/slow")
    assert platform.get("/v1/units/main/slow")["instances"][0]["waiting"] == []


@pytest.mark.slow
def test_one_paused_schedule_has_no_next_run(tab: Tab, platform: Platform) -> None:
    tab.open("unit/main%2Fslow")
    tab.page.get_by_role("button", name="Pause", exact=True).click()
    dialog_of(tab).get_by_role("button", name="Pause", exact=True).click()
    expect(tab.page.get_by_role("definition").filter(has_text=re.compile("paused by"))).to_be_visible()
    tab.open("units?filter=slow")
    expect(tab.page.get_by_role("row", name="slow")).to_contain_text("schedule paused")
    platform.ask("resume", "main/slow")


@pytest.mark.slow
def test_a_problem_shows_the_preceding_change_and_who_acknowledged_it(
    tab: Tab, platform: Platform, console: ConsoleSpec
) -> None:
    tab.open("unit/main%2Fbroken")
    tab.page.get_by_role("button", name="Acknowledge").click()
    dialog_of(tab).get_by_label("Note").fill("a disk comes")
    expect(dialog_of(tab).get_by_text("hw alert ack broken --note 'a disk comes'")).to_be_visible()
    dialog_of(tab).get_by_role("button", name="Acknowledge").click()
    expect(tab.page.get_by_text(re.compile(r"acknowledged by .*\(console\) at .*: a disk comes"))).to_be_visible()
    expect(tab.page.get_by_role("button", name="Unacknowledge")).to_be_enabled()

    apply(platform, console, service("fresh", ["sleep", "1000"]))
    platform.until_found("main/fresh", "ready")
    apply(platform, console, service("fresh", ["sh", "-c", "exit 4"]), task("more", ["true"]))
    tab.open("unit/main%2Ffresh")
    expect(tab.page.get_by_text("changed the unit's configuration")).to_be_visible()


@pytest.mark.slow
def test_events_show_who_reset_a_consumer_group(tab: Tab) -> None:
    tab.open("topics/plc.raw")
    tab.page.get_by_role("button", name="Reset offsets of archive").click()
    dialog_of(tab).get_by_role("button", name="Reset", exact=True).click()
    expect(results(tab)).to_contain_text("archive were reset")
    tab.open("events?show=changes")
    expect(tab.page.get_by_role("row", name="GroupMoved")).to_contain_text("partition 0 from 5 to 0")
    expect(tab.page.get_by_role("row", name="GroupMoved")).to_contain_text(
        "(console) reset the offsets of consumer group archive"
    )


@pytest.mark.slow
def test_a_large_binary_value_is_listed_and_downloaded_completely(tab: Tab, platform: Platform) -> None:
    value = b"\xff\x00broken " + b"x" * 900_000
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic("images", 1, {})
        client.producer().append("images", [Record(b"pump", value), Record(b"pump", b"a small one")])
    tab.open("topics/images")
    rows = tab.page.get_by_role("table", name="Records").locator("tbody tr")
    expect(rows).to_have_count(2)
    large = rows.filter(has_text="binary")
    large.locator("summary").click()
    expect(large).to_contain_text("The first 4 kB of 900 kB")
    with tab.page.expect_download() as download:
        large.get_by_role("link", name="Download").click()
    assert download.value.path().read_bytes() == value


@pytest.mark.slow
def test_a_run_in_the_schedule_opens_its_unit(tab: Tab) -> None:
    tab.open("schedule?filter=often")
    tab.page.get_by_role("group", name="Runs of often").locator(".mark.done").first.press("Enter")  # others cover it
    expect(tab.page.get_by_role("heading", name="often")).to_be_visible()


@pytest.mark.slow
def test_the_page_reports_being_offline_and_remembers_line_wrapping(tab: Tab) -> None:
    for text in ("ERR_INTERNET_DISCONNECTED", "WebSocket connection"):
        tab.allow(text)
    tab.open("unit/main%2Fweb")
    tab.page.get_by_role("button", name="Wrap").click()
    tab.page.context.set_offline(True)
    expect(tab.page.get_by_role("alert")).to_contain_text("The connection to the console is lost")
    expect(tab.page.get_by_role("button", name="Restart", exact=True)).to_be_disabled()
    tab.page.context.set_offline(False)
    expect(tab.page.get_by_role("alert")).to_be_hidden()
    expect(tab.page.get_by_role("button", name="Restart", exact=True)).to_be_enabled()
    tab.page.reload()
    expect(tab.page.get_by_role("button", name="Wrap")).to_have_attribute("aria-pressed", "false")


@pytest.mark.slow
def test_a_pause_of_all_schedules_survives_the_system_process(tab: Tab, platform: Platform) -> None:
    platform.call("POST", "/v1/requests", {"verb": "pause", "args": {"everything": True, "reason": "new disks"}})
    banner = tab.page.get_by_role("status").filter(has_text="All schedules are paused")
    expect(banner).to_contain_text("new disks")
    tab.allow("503")  # the page may ask for something just then
    platform.kill_system()
    tab.page.reload()
    expect(banner).to_contain_text("new disks")
    platform.call("POST", "/v1/requests", {"verb": "resume", "args": {"everything": True}})
    expect(banner).to_have_count(0)


@pytest.mark.slow
def test_the_machine_is_shown_while_the_system_process_is_down(tab: Tab, platform: Platform) -> None:
    tab.allow("503")
    tab.open("health")
    expect(tab.page.get_by_role("region", name="Disks")).to_be_visible()
    send_request(platform.home, "system", action="stop")
    try:
        expect(tab.page.get_by_role("alert")).to_contain_text("The platform is not responding")
        expect(tab.page.get_by_role("region", name="Processes")).to_contain_text("units keep running")
        expect(tab.page.get_by_role("region", name="Disks")).to_be_visible()
    finally:
        send_request(platform.home, "system", action="release")
    expect(tab.page.get_by_role("alert")).to_be_hidden()
