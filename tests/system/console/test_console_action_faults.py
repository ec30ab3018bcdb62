"""Every action of the console acts once or not at all, and says which, whatever happens to its request."""

import itertools
import json
import re
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple
from urllib.parse import quote, urlsplit

import pytest
from playwright.sync_api import Browser, Locator, Page, Route, expect

from headworks.model.releases.releases import Release, Upgrade
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.browser import Tab, intercept, new_tab
from support.cli import site
from support.platform import Platform
from support.waiting import wait_for

CONFIGURATION = """
version: 2
platform: bakery
topics: {readings: {device_labels: line}, raw: {}}
alerts:
  after: 0s
  rules:
    hot: {topic: readings, when: celsius > 200}
services:
  web: {command: [sh, -c, "trap : HUP; while :; do sleep 1; done"], reload: SIGHUP, ready: spawned}
tasks:
  yearly: {command: ["true"], trigger: {cron: "0 0 1 1 *"}}
  daily: {command: ["true"], trigger: {cron: "MINUTE HOUR * * *"}}
  slow: {command: [sleep, "1000"]}
  import: {command: ["false"]}
"""
TREND = "trends?signals=readings:oven-0:celsius&last=3600"
_numbers = itertools.count(1)


class Plant(Platform):
    """Its methods establish the precondition of an action, and return the page that has its button."""

    bootstrap = ""
    token = ""

    def post(self, path: str, body: Any = None) -> Any:
        status, response = self.call("POST", path, {} if body is None else body)
        assert status < 400 or response["code"] == "nothing_selected", response
        return response

    def produce(self, topic: str, key: str, value: object) -> None:
        with connect(self.bootstrap) as client:
            if topic not in client.topics():
                client.create_topic(topic, 1, {})
            client.producer().append(topic, [Record(key.encode(), json.dumps(value).encode())])

    def unit(self, name: str, *verbs: str) -> str:
        for verb in verbs:
            self.ask(verb, f"main/{name}")
        return f"unit/main%2F{name}"

    def failed_run(self) -> str:
        request = self.post("/v1/requests", {"verb": "run", "targets": ["main/import"], "args": {"arguments": ["x"]}})
        self.get(f"/v1/requests/{request['id']}?wait=100")
        return self.unit("import")

    def queued_run(self) -> str:
        for _ in range(2):
            self.post("/v1/requests", {"verb": "run", "targets": ["main/slow"]})
        return self.unit("slow")

    def schedules(self, verb: str) -> str:
        request = self.post("/v1/requests", {"verb": verb, "args": {"everything": True}})
        if "id" in request:
            self.get(f"/v1/requests/{request['id']}?wait=100")
        return "schedule"

    def alarm(self) -> Any:
        key = f"oven-{next(_numbers)}"
        self.produce("readings", key, {"celsius": 250, "line": 1})
        path = f"/v1/alerts?all=1&about=rule:hot:{key}"
        return wait_for(lambda: [alert for alert in self.get(path)["alerts"] if alert["episode"]], "the alarm")[0]

    def alarm_page(self, state: str = "") -> str:
        about = self.alarm()["about"]
        if state == "acknowledged":
            self.post(f"/v1/alerts/{quote(about)}")
        if state == "silenced":
            self.post("/v1/silences", {"pattern": about, "duration_s": 3600})
        return f"alerts/{quote(about)}"

    def two_alarms(self) -> str:
        self.alarm()
        self.alarm()
        return "overview"

    def dead_letter(self) -> str:
        self.produce("raw.dlq", "pump", 1)
        return "dead-letters/raw"

    def group(self) -> str:
        self.produce("raw", "pump", 1)
        with connect(self.bootstrap) as client:
            client.commit_offsets("reader", {("raw", 0): 1})
        return "topics/raw"

    def person(self) -> str:
        self.call("POST", "/v1/access/abe/revoke")
        self.post("/v1/access", {"name": "abe", "role": "viewer"})
        return "access"

    def trend_note(self) -> str:
        note = {"since": time.time() - 60, "devices": [{"topic": "readings", "key": "oven-0"}], "text": "old"}
        self.post("/v1/notes", note)
        return TREND

    def view(self) -> str:
        self.post("/v1/views", {"name": f"view {next(_numbers)}", "state": TREND.partition("?")[2]})
        return "trends"

    def shop(self) -> Any:
        return next(app for app in self.get("/v1/apps")["apps"] if app["name"] == "shop")

    def deploy(self, healthy_for_s: float = 0.0) -> str:
        name, upgrade = f"r{next(_numbers)}", Upgrade(0, healthy_for_s=healthy_for_s, deadline_s=3600.0)
        command = ("sleep", "1000")
        api = UnitSpec("shop", "api", "service", command, "/", triggers=(OnStart(),), env={"R": name}, upgrade=upgrade)
        (self.home / "modules/shop/version" / name).mkdir(parents=True)
        if any(app["name"] == "shop" and app["upgrade"] for app in self.get("/v1/apps")["apps"]):
            self.call("POST", "/v1/apps/shop/upgrade", {"control": "cancel"})
            wait_for(lambda: not self.shop()["upgrade"], "the end of the previous deployment")
        self.post("/v1/apps/shop/releases", Release("shop", name, name, PlatformSpec("bakery", {api.full_name: api})))
        wait_for(lambda: healthy_for_s or (self.shop()["release"], self.shop()["upgrade"]) == (name, None), name)
        return "apps/shop"

    def releases(self, *, is_rolled_back: bool = False) -> str:
        self.deploy()
        self.deploy()
        if is_rolled_back:
            self.get(f"/v1/requests/{self.post('/v1/apps/shop/rollback')['request']}?wait=100")
        return "apps/shop"

    def deployment(self, *, is_paused: bool = False) -> str:
        self.deploy()
        self.deploy(healthy_for_s=3000.0)
        if is_paused:
            self.post("/v1/apps/shop/upgrade", {"control": "pause"})
        return "apps/shop"

    def changes_by_ann(self, action: str) -> int:
        events = self.get("/v1/events?changes=1&by=ann&limit=10000")["events"]
        return sum(event["kind"] == "Changed" and event["data"]["action"] == action for event in events)


class Action(NamedTuple):
    """`recorded` is its name in the audit. `field` is the label of an input. An addition never conflicts."""

    button: str
    recorded: str
    prepare: Callable[[Plant], str]
    field: str = ""
    is_addition: bool = False


ACTIONS = {
    "start": Action("Start$", "start", lambda plant: plant.unit("web", "unhold", "stop")),
    "restart": Action("Restart$", "restart", lambda plant: plant.unit("web", "unhold", "start")),
    "reload": Action("Reload$", "reload", lambda plant: plant.unit("web", "unhold", "start")),
    "stop": Action("Stop$", "stop", lambda plant: plant.unit("web", "unhold", "start")),
    "hold": Action("Hold$", "hold", lambda plant: plant.unit("web", "unhold")),
    "unhold": Action("Unhold$", "unhold", lambda plant: plant.unit("web", "hold")),
    "run": Action("Run$", "run", lambda plant: plant.unit("yearly")),
    "run again": Action("Run again", "run", Plant.failed_run),
    "pause": Action("Pause$", "pause", lambda plant: plant.unit("yearly", "resume")),
    "resume": Action("Resume$", "resume", lambda plant: plant.unit("yearly", "pause")),
    "cancel": Action("Cancel", "cancel", Plant.queued_run),
    "backfill": Action("Backfill", "backfill", lambda plant: plant.unit("daily", "resume")),
    "pause all": Action("Pause all", "pause", lambda plant: plant.schedules("resume"), "Reason"),
    "resume all": Action("Resume all", "resume", lambda plant: plant.schedules("pause")),
    "acknowledge": Action("Acknowledge$", "alert ack", Plant.alarm_page, "Note"),
    "acknowledge all": Action("Acknowledge all", "alert ack", Plant.two_alarms, "Note"),
    "unacknowledge": Action("Unacknowledge", "alert ack", lambda plant: plant.alarm_page("acknowledged")),
    "silence": Action("Silence", "alert silence", Plant.alarm_page, "Note"),
    "end silence": Action("End silence", "alert unsilence", lambda plant: plant.alarm_page("silenced")),
    "retire": Action("Retire", "alert retire", Plant.alarm_page, "Note"),
    "alarm note": Action("Add note", "alert note", lambda plant: f"episodes/{plant.alarm()['episode']}", "Note", True),
    "redrive": Action("Redrive", "topic redrive", Plant.dead_letter),
    "discard": Action("Discard", "topic redrive", Plant.dead_letter),
    "reset offsets": Action("Reset offsets of reader", "group reset", Plant.group),
    "add person": Action("Add a person", "access add", lambda _: "access", "Name"),
    "login link": Action("Login link", "access link", Plant.person, is_addition=True),
    "revoke": Action("Revoke grant", "access rm", Plant.person),
    "add note": Action("Add note", "note add", lambda _: TREND, "Note", True),
    "edit note": Action("Edit$", "note edit", Plant.trend_note, "Note"),
    "delete note": Action("Delete$", "note rm", Plant.trend_note),
    "save view": Action("Save$", "view save", lambda _: TREND, "Name"),
    "delete view": Action("Delete view", "view rm", Plant.view),
    "roll back": Action("Roll back", "rollback", Plant.releases),
    "upgrade": Action("Upgrade", "upgrade", lambda plant: plant.releases(is_rolled_back=True)),
    "pause deployment": Action("Pause deployment", "upgrade", Plant.deployment),
    "resume deployment": Action("Resume deployment", "upgrade", lambda plant: plant.deployment(is_paused=True)),
    "cancel deployment": Action("Cancel deployment", "upgrade", Plant.deployment),
}
CASES = [pytest.param(action, id=name) for name, action in ACTIONS.items()]


@pytest.fixture(scope="module")
def plant() -> Iterator[Plant]:
    with site() as here:
        earlier = time.gmtime(time.time() - 3600)
        text = CONFIGURATION.replace("MINUTE HOUR", f"{earlier.tm_min} {earlier.tm_hour}")
        (here.folder / "platform.yaml").write_text(text)
        here.hw("up", str(here.folder), "--wait").good()
        plant = Plant(here.home)
        plant.bootstrap = plant.post("/v1/topics")["bootstrap"]
        plant.token = plant.post("/v1/access", {"name": "ann", "role": "admin", "token": True})["token"]
        wait_for(lambda: all(rule["evaluating"] for rule in plant.get("/v1/thresholds")["rules"]), "the rule")
        plant.produce("readings", "oven-0", {"celsius": 180, "line": 1})
        yield plant


@pytest.fixture
def tab(plant: Plant, browser: Browser) -> Iterator[Tab]:
    tab = new_tab(browser, f"{plant.start_console()}#/login/{plant.token}")
    for text in ("status of 401", "status of 409", "ERR_FAILED", "WebSocket"):
        tab.allow(text)
    with tab.page.context:
        yield tab
        assert not tab.errors()


def open_dialog(plant: Plant, tab: Tab, action: Action) -> tuple[Locator, str]:
    """Open the action's dialog with a double click, and fill it in. Returns it with the text of its field."""
    tab.open(action.prepare(plant))
    tab.page.locator("main, .banner").get_by_role("button", name=re.compile(f"^{action.button}")).first.dblclick()
    dialog = tab.page.locator("dialog:not(.login)")
    text = f"belt-{next(_numbers)}"
    if action.field:
        dialog.get_by_role("textbox", name=action.field).fill(text)
    expect(dialog.locator("button.first")).to_be_enabled()
    return dialog, text


def expect_result(page: Page) -> None:
    result = page.locator(".notice:not(.busy), dialog:not(:has(button.first))")
    expect(result).to_have_count(1)
    expect(result).not_to_contain_text(re.compile("no response|not known|unknown", re.IGNORECASE))


@pytest.mark.parametrize("action", CASES)
def test_an_action_survives_an_ended_login_and_lost_messages(plant: Plant, tab: Tab, action: Action) -> None:
    page = tab.page
    dialog, text = open_dialog(plant, tab, action)
    before = plant.changes_by_ann(action.recorded)

    def end_login(route: Route) -> None:
        (grant,) = (grant for grant in plant.get("/v1/access")["grants"] if grant["name"] == "ann")
        plant.post(f"/v1/access/{grant['credentials'][-1]['id']}/revoke")
        route.continue_()

    intercept(page, end_login)
    dialog.locator("button.first").click()
    login = page.get_by_role("dialog", name="Log in")
    expect(login).to_contain_text("Your last action was not carried out")
    expect(dialog).to_have_count(0)
    login.get_by_label("Login link or token").fill(plant.token)
    login.get_by_role("button", name="Log in").click()
    expect(dialog.get_by_role("alert")).to_contain_text("Nothing was changed")
    if action.field:
        expect(dialog.get_by_role("textbox", name=action.field)).to_have_value(text)
    assert plant.changes_by_ann(action.recorded) == before

    held: list[Route] = []

    def lose_request(route: Route) -> None:
        intercept(page, held.append)
        route.abort()

    intercept(page, lose_request)
    dialog.locator("button.first").dblclick()
    expect(dialog.get_by_role("alert")).to_contain_text("No response yet")
    wait_for(lambda: page.wait_for_timeout(50) or held, "the repetition")
    assert plant.changes_by_ann(action.recorded) == before

    assert held[0].fetch().ok
    held[0].abort()  # the response is lost
    expect_result(page)
    assert plant.changes_by_ann(action.recorded) == before + 1


@pytest.mark.parametrize("action", CASES)
def test_an_action_is_refused_if_another_person_was_first(plant: Plant, tab: Tab, action: Action) -> None:
    dialog, text = open_dialog(plant, tab, action)
    before = plant.changes_by_ann(action.recorded)

    def act_first(route: Route) -> None:
        body = route.request.post_data_json
        if "verb" in body:
            del body["id"]
        plant.post(urlsplit(route.request.url).path.removeprefix("/api"), body)
        route.continue_()

    intercept(tab.page, act_first)
    dialog.locator("button.first").click()
    if action.is_addition:
        expect_result(tab.page)
    else:
        expect(dialog.get_by_role("alert")).to_contain_text(re.compile(r"\w+ has acted first.*nothing was changed"))
    if action.field and not action.is_addition:
        expect(dialog.get_by_role("textbox", name=action.field)).to_have_value(text)
    assert plant.changes_by_ann(action.recorded) == before + action.is_addition


def test_the_arguments_of_a_run_are_shown_passed_and_audited(plant: Plant, tab: Tab) -> None:
    dialog, _ = open_dialog(plant, tab, ACTIONS["run"])
    dialog.get_by_text("With arguments").click()
    dialog.get_by_label("Extra arguments").fill("o'brien")
    expect(dialog).to_contain_text("A quote is not closed")
    expect(dialog.locator("button.first")).to_be_disabled()
    dialog.get_by_label("Extra arguments").fill("\"o'brien\" 74.5 'a b' --password hunter22")
    expect(dialog.get_by_role("listitem")).to_have_text(["o'brien", "74.5", "a b", "--password", "hunter22"])
    dialog.locator("button.first").click()
    expect_result(tab.page)
    assert plant.get("/v1/requests")["requests"][-1]["args"]["arguments"][:3] == ["o'brien", "74.5", "a b"]
    change = plant.get("/v1/events?changes=1&by=ann")["events"][-1]
    assert change["text"].startswith('run yearly -- o\'brien 74.5 "a b" --password ')
    assert "hunter22" not in json.dumps(change)


def test_bulk_dialogs_name_their_side_effects(plant: Plant, tab: Tab) -> None:
    plant.unit("web", "unhold")
    plant.schedules("resume")
    plant.post("/v1/requests", {"verb": "pause", "targets": ["main/yearly"], "args": {"reason": "broken disk"}})
    plant.schedules("pause")
    tab.open("units")
    tab.page.get_by_role("button", name="Resume all").click()
    expect(tab.page.get_by_role("dialog")).to_contain_text(re.compile("also resumes yearly.*broken disk"))
    tab.page.keyboard.press("Escape")
    tab.page.get_by_role("checkbox", name="Select all rows").check()
    tab.page.get_by_role("group", name="Selected units").get_by_role("button", name="Restart", exact=True).click()
    expect(tab.page.get_by_role("dialog")).to_contain_text("This also runs 4 tasks now: daily, import, slow, yearly")
