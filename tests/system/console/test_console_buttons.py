"""Every button that changes state has the same effect as its CLI command and its API request.

`BUTTONS` lists them all. The first test fails if the page's code has a button or verb that is missing there.
"""

import json
import re
import shlex
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Locator, Request, expect

import headworks.console
from headworks.model.scheduling.triggers import Cron
from headworks.model.specs import AlertSettings, ConsoleSpec, PlatformSpec
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.browser import ALL_LOOKS, USUAL, Look, Tab, agree, browsing
from support.cli import HW
from support.console import Console
from support.platform import Platform, running, service, task
from support.waiting import wait_for

STATIC = Path(headworks.console.__file__).parent / "static"
ZONE = "Asia/Seoul"  # the machine has another one: a command has to name the same time
LATER = f"{(time.localtime().tm_min + 30) % 60} * * * *"  # not during these tests
EVENTS_S = 20.0
LAST = re.compile("RequestDone|RequestFailed|AlertTaken|GroupMoved")  # these mark completion
FAILING = ("Run again", "Try again")  # that is why there is such a button
LASTS = ("run", "main/slow")


Act = Callable[[Callable[[str], str]], object]


class Call(NamedTuple):
    """A POST to the API."""

    path: str
    body: dict[str, Any]


def ask(verb: str, target: str = "", **arguments: Any) -> Call:
    return Call("/v1/requests", {"verb": verb, "targets": [target] if target else [], "args": arguments})


class Button(NamedTuple):
    """A button's location, its preconditions, and the subject whose events are compared."""

    place: str
    about: str
    before: tuple[Call, ...] = ()
    then: str = ""  # the state of `about` when all is done
    label: str = ""  # its whole name, when that is more than its name in this table


WEB, HOURLY, IMPORT = "unit/main%2Fweb", "unit/main%2Fhourly", "unit/main%2Fimport"
START, STOP = ask("start", "main/web"), ask("stop", "main/web")
CARE, FAIL = "/v1/alerts/main%2Fimport", ask("run", "main/import", arguments=["x"])
FIVE = {"topic": "plc.raw", "offsets": {"0": 5}}
WAITING = (ask("stop", "main/slow"), ask(*LASTS), ask(*LASTS))
BUTTONS = {
    "start": Button(WEB, "main/web", (STOP,), "ready"),
    "restart": Button("units?filter=web", "main/web", (START,), "ready"),
    "reload": Button(WEB, "main/web", (START,), "ready"),
    "stop": Button(WEB, "main/web", (START,), "inactive"),
    "hold": Button(WEB, "main/web", (ask("unhold", "main/web"), START), "inactive"),
    "unhold": Button(WEB, "main/web", (ask("hold", "main/web"),)),
    "run": Button(HOURLY, "main/hourly", (), "done"),
    "pause": Button(HOURLY, "main/hourly", (ask("resume", "main/hourly"),)),
    "resume": Button(HOURLY, "main/hourly", (ask("pause", "main/hourly"),)),
    "backfill": Button(HOURLY, "main/hourly", (ask("resume", "main/hourly"),), "done", "Backfill …"),
    "cancel": Button("unit/main%2Fslow", "main/slow", WAITING),
    "Run again": Button(IMPORT, "main/import", (FAIL,), "failed", "Run again: import#"),
    "Try again": Button("units?filter=pump", "main/pump-1", (ask("hold", "main/pump-1"),)),
    "Acknowledge": Button(IMPORT, "main/import", (Call(CARE, {"release": True}),)),
    "Unacknowledge": Button(IMPORT, "main/import", (Call(CARE, {}),)),
    "Pause all": Button("schedule", "main/hourly", (ask("resume", everything=True),)),
    "Resume all": Button("schedule", "main/hourly", (ask("pause", everything=True),)),
    "Reset offsets": Button("topics/plc.raw", "platform", (Call("/v1/groups/archive/offsets", FIVE),)),
}  # fmt: skip


OF_APPS = {
    "Upgrade",
    "Roll back",
    "Pause deployment",
    "Resume deployment",
    "Cancel deployment",
}  # test_console_versions.py
OF_EPISODES = {"Add note …"}  # test_console_alarm_night.py
OF_SHIFTS = {"Silence …", "End silence", "Retire …", "Redrive", "Sample"}  # test_console_shift.py
OF_OTHER_PAGES = {"Discard", "Add a person …", "Login link", "Change"}  # see test_console_action_faults.py
DAILY = {"restart", "backfill", "Acknowledge", "Reset offsets", "Pause all"}  # the others are tried each night


def test_every_button_is_covered() -> None:
    code = "\n".join(path.read_text() for path in sorted(STATIC.rglob("*.js")))
    verbs = re.search(r"const VERBS = {(.*?)\n};", code, re.DOTALL)
    assert verbs is not None
    named = set(re.findall(r"^  (\w+): \[", verbs[1], re.MULTILINE))
    calls = re.findall(r"(?<![\w./])button\((?!label)(?=(.*))", code)
    labels = {match[1] if (match := re.match(r'\[?"([^"]+)"', call)) else call for call in calls}
    assert named | (labels - {"Backfill …"}) == BUTTONS.keys() | OF_APPS | OF_EPISODES | OF_SHIFTS | OF_OTHER_PAGES


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        _, about = platform.call("POST", "/v1/topics")
        with connect(about["bootstrap"]) as client:
            client.create_topic("plc.raw", 1, {})
            client.producer().append("plc.raw", [Record(b"pump", b"%d" % number) for number in range(9)])
            client.commit_offsets("archive", {("plc.raw", 0): 5})
        units = [
            service("web", ["sh", "-c", "trap : HUP; while :; do sleep 0.1; done"], reload_signal="HUP"),
            service("pump-0", ["sleep", "1000"]),
            service("pump-1", ["sleep", "1000"]),
            task("hourly", ["true"], triggers=(Cron(LATER),)),
            task("slow", ["sleep", "1000"]),
            task("import", ["false"]),
        ]
        spec = PlatformSpec(
            "test", {unit_spec.full_name: unit_spec for unit_spec in units},
            root=str(platform.home), console=ConsoleSpec(zone=ZONE),
            alerts=AlertSettings(0.5),
        )  # fmt: skip
        assert platform.call("PUT", "/v1/config", {"spec": spec})[0] == 200
        platform.until_found("main/pump-1", "ready")
        platform.ask("run", "main/import")
        wait_for(lambda: platform.get("/v1/alerts")["alerts"], "the alert")
        yield platform


@pytest.fixture(scope="module")
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        yield tab


@pytest.fixture(scope="module")
def viewer(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser, role="viewer") as tab:
        yield tab


def call(platform: Platform, given: Call) -> None:
    """Send the request and wait for its completion, unless it starts a long-running operation."""
    status, answer = platform.call("POST", given.path, given.body)
    assert status in (200, 202) or answer["code"] == "nothing_selected", answer
    if status == 202 and (given.body["verb"], *given.body["targets"]) != LASTS:
        platform.get(f"/v1/requests/{answer['id']}?wait=100")


def newest_run(platform: Platform, about: str) -> str:
    events = platform.get(f"/v1/events?kind=RunStarted&about={about}")["events"]
    return str(events[-1]["data"]["run"]).removeprefix("main/") if events else "\0"


class Compared:
    """Compares the effects of one action through different interfaces."""

    def __init__(self, platform: Platform, button: Button) -> None:
        self._platform, self._button = platform, button
        self._run, self._seen = "", 0

    def begin(self) -> None:
        """Ignore all earlier events."""
        self._seen = self._platform.get("/v1/events?limit=1")["events"][-1]["seq"]

    def events(self, act: Act, expected: Counter[str] | None = None) -> Counter[str]:
        """Perform the action on a prepared platform, and wait for the expected events.

        `act` receives a function that substitutes the newest run for the run shown on the page.
        """
        platform, button = self._platform, self._button
        for step in button.before:
            call(platform, step)
        if button.before is WAITING:
            platform.until_found("main/slow", "ready")  # else its start would count
        run = newest_run(platform, button.about)
        self._run = self._run or run
        self.begin()
        act(lambda text: text.replace(self._run, run))
        if button.then:
            platform.until_found(button.about, button.then)
        if expected is None:
            return wait_for(lambda: kinds if any(map(LAST.match, kinds := self._kinds())) else None, "an event")
        with suppress(AssertionError):
            wait_for(lambda: self._kinds() == expected, timeout_s=EVENTS_S)
        return self._kinds()

    def _kinds(self) -> Counter[str]:
        counts: Counter[str] = Counter()
        for event in self._platform.get(f"/v1/events?after={self._seen}&limit=10000")["events"]:
            if event["kind"].startswith("Request"):
                counts[f"{event['kind']} {event['text'].split()[0]}"] += 1
            # A quick task may end before it is ready, and a change records the interface that was used.
            elif event["about"] == self._button.about and event["kind"] not in ("RunReady", "Changed"):
                counts[event["kind"]] += 1
        return counts


def on_page(platform: Platform, tab: Tab, name: str) -> Locator:
    """Locate the button."""
    button = BUTTONS[name]
    if name == "Try again":
        call(platform, ask("unhold", button.about))
    tab.open("overview")
    tab.open(button.place)
    if name == "Try again":
        tab.page.get_by_role("checkbox", name="Select all rows").check()
        tab.page.get_by_role("group", name="Selected units").get_by_role("button", name="Restart", exact=True).click()
        call(platform, ask("hold", button.about))  # while the dialog is open: held units are not offered a restart
        tab.allow("409")
        confirm = tab.page.get_by_role("dialog").get_by_role("button", name="Restart", exact=True)
        confirm.click()
        expect(tab.page.get_by_role("dialog").get_by_role("alert")).to_contain_text("has acted first")
        confirm.click()
        expect(tab.page.locator(".notice.bad").last).to_contain_text("1 failed")
        return tab.page.get_by_role("button", name=name)
    label = re.compile(
        f"^{re.escape(button.label or (name if name[0].isupper() else name.capitalize()))}(?!s)"
    )  # not the column `Restarts`
    return tab.page.locator("main, .banner").get_by_role("button", name=label).first


def carry_out(tab: Tab, button: Locator, name: str) -> list[str]:
    """Press, confirm and check the result. Return the command that the dialog shows."""
    button.click()
    lines = [agree(tab)]
    results = tab.page.locator(".notice")
    expect(results.last).to_have_class(re.compile("bad" if name in FAILING else "good"))
    expect(results.last).to_be_in_viewport()
    tab.check_access()
    tab.close_notices()
    return lines


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in DAILY else pytest.mark.slow) for name in BUTTONS]
)
def test_a_button_its_command_and_the_api_do_the_same(platform: Platform, tab: Tab, viewer: Tab, name: str) -> None:
    compared, posts, lines = Compared(platform, BUTTONS[name]), list[Request](), list[str]()
    tab.page.on("request", lambda request: posts.append(request) if request.method == "POST" else None)

    def press(_: object) -> None:
        if name != "Try again":  # viewers do not get that far
            expect(on_page(platform, viewer, name)).to_be_disabled()
        button = on_page(platform, tab, name)
        posts.clear()
        compared.begin()
        lines.append(str(button.get_attribute("data-action")))
        lines.extend(carry_out(tab, button, name))

    page = compared.events(press)
    command = [HW, *shlex.split(lines[-1])[1:], "--home", str(platform.home)]

    def type_command(renewed: Callable[[str], str]) -> None:
        done = subprocess.run([*map(renewed, command)], check=False, capture_output=True, text=True)
        assert (done.returncode == 0) == (name not in FAILING), done.stderr

    assert compared.events(type_command, page) == page, lines[-1]
    sent = json.loads(posts[0].post_data or "")
    path = urlsplit(posts[0].url).path.partition("/api")[2]
    sent.pop("id", None)
    again = json.dumps(sent)
    assert compared.events(lambda renewed: call(platform, Call(path, json.loads(renewed(again)))), page) == page, again

    console = Console(platform)
    refused = console.call(
        "POST", f"/api{path}", sent, cookie=console.log_in("viewer"), origin=f"http://{console.host}"
    )
    assert (refused.status, refused.json["code"]) == (403, "viewer")


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("look", [variant for variant in ALL_LOOKS if variant != USUAL], ids=str)
def test_every_button_works_at_the_other_widths_and_themes(platform: Platform, browser: Browser, look: Look) -> None:
    with browsing(platform, browser, width=look.width, theme=look.theme) as tab:
        for name, button in BUTTONS.items():
            compared = Compared(platform, button)

            def press(_: object, name: str = name, compared: Compared = compared) -> None:
                result = on_page(platform, tab, name)
                compared.begin()
                carry_out(tab, result, name)

            events = compared.events(press)
            fails = name in (*FAILING, "cancel")  # that ends the request of the start that waited
            assert any(kind.startswith("RequestFailed") for kind in events) == fails, (name, events)


def test_only_the_shared_dialog_sends_changes() -> None:
    """A page that posted by itself would have no request ID. `upgrades.js` only asks for a plan."""
    imports = re.compile(r"^import \{[^}]*\bpost\b", re.MULTILINE)
    assert {path.name for path in STATIC.rglob("*.js") if imports.search(path.read_text())} == {"act.js", "upgrades.js"}
