"""Silences, floods, routes, refusals and the exchange between nodes, on a fake clock."""

from math import inf

import msgspec
import pytest
from msgspec.structs import replace

from headworks.core.alarms import alert_exchange, notifications
from headworks.core.alarms.alerts import ALERTS_MAX, GROUPED_MAX, Findings, Memory, judge, reopened
from headworks.core.alarms.consequences import consequences
from headworks.core.alarms.episode_history import rank
from headworks.core.alarms.notification_routes import (
    CONFIRMATION_S,
    destination_name,
    escalates,
    receives_warnings,
    unconfirmed,
    withheld,
)
from headworks.core.alarms.refused_notices import Refusals
from headworks.core.alarms.standby_alerts import TAKEOVER_S, StandbyAlerts
from headworks.core.turn import step
from headworks.migrations.alert_history import episodes_of
from headworks.model import codec
from headworks.model.alarms.alerts import Alert, AlertAcknowledged, AlertsSeen, Problem
from headworks.model.alarms.controls import AlertControlsChanged, Retirement, Silence, SilenceIndex, silences_in
from headworks.model.alarms.notifications import Notice, Outbox
from headworks.model.alarms.rules import RuleSpec
from headworks.model.health.conditions import Condition, Kind
from headworks.model.keys import ALERT_CONTROLS_KEY, ALERTS_KEY
from headworks.model.specs import AlertRoute, AlertSettings, PlatformSpec, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.state import Now, State
from headworks.system.alarms.floods import with_members

START = 1_790_000_000.0
HOT = Problem("rule:hot:pump-1", "too hot", final=True, severity="critical")
OTHERS = replace(HOT, about="rule:hot:+")
SETTINGS = AlertSettings(after_s=0.0, remind_s=100.0)


class Node:
    """The alerts of one node. Its state is reloaded from the stored entries after each turn."""

    def __init__(self, name: str = "") -> None:
        self.name = name
        self.state, self.memory, self.outbox = State(), Memory(), Outbox()
        self.now = Now(0.0, START)
        self.stored, self.events = {}, []

    def fold(self, *events) -> list[str]:
        turn = step(self.state, list(events), self.now)
        self.stored |= {
            key: codec.encode_entry(turn.state, key) for key in turn.writes & {ALERTS_KEY, ALERT_CONTROLS_KEY}
        }
        self.state = codec.decode_state((key, value) for key, value in self.stored.items() if value)
        self.events += turn.events
        return [event.kind for event in turn.events]

    def check(self, at_s: float, *problems: Problem) -> list[str]:
        self.now = Now(at_s, START + at_s)
        ended = dict.fromkeys(self.state.alerts.keys() - {problem.about for problem in problems}, "resolved")
        indexes = (
            silences_in(state, self.state.alert_controls, self.now.wall, self.name) for state in ("active", "expired")
        )
        seen = judge(self.state.alerts, Findings(problems, ended, *indexes), self.memory, SETTINGS, self.now)
        return self.fold(seen) if seen else []

    def silence(self, pattern: str, from_s: float, until_s: float, **fields) -> None:
        self.fold(AlertControlsChanged((Silence(pattern, pattern, START + from_s, START + until_s, **fields),)))

    def notices(self, settings: AlertSettings = SETTINGS) -> list[str]:
        waiting = withheld(self.state.alerts, settings, "url", self.now.wall)
        notifications.enqueue(self.outbox, self.state.alerts, lambda _: "resolved", self.now.wall, waiting)
        batch = notifications.next_batch(self.outbox, [], settings.remind_s, self.state.alerts)
        notifications.record_delivery(self.outbox, batch, self.now.wall)
        return [notice.kind for notice in batch]

    def receive(self, sender: Node, *, is_edge: bool = False) -> None:
        offer = alert_exchange.offer(sender.state, sender.name)
        if is_edge:
            offer = alert_exchange.confined(offer, sender.name, is_incoming=True)
        acknowledgements = alert_exchange.accepted_acknowledgements(self.state.alerts, offer, self.name, sender.name)
        self.fold(alert_exchange.accepted_controls(self.state, offer, self.now.wall), *acknowledgements)


def member(key: object) -> Problem:
    return replace(HOT, about=f"rule:hot:{key}", group=OTHERS.about)


@pytest.mark.parametrize(
    ("pattern", "id", "matches"),
    [
        ("pump-1", "rule:hot:pump-1", True),
        ("pump-1", "rule:hot:pump-10", False),
        ("pump-*", "rule:shop/silent:pump-1@box", True),
        ("rule:hot:*", "rule:cold:pump-1", False),
        ("tank [1] @a", "rule:hot:tank%20%5B1%5D%20%40a", True),
        ("web", "crashes:main/web", True),
        ("web", "shop/web", False),
        ("*@here", "storage:/var", True),
        ("*@here", "storage:/var@box", False),
    ],
)
def test_a_pattern_selects_an_id_a_device_or_a_unit(pattern, id, matches):
    assert bool(SilenceIndex([Silence("1", pattern, 0, 1)], "here").find(id)) == matches


def test_an_exact_silence_has_no_wildcards():
    index = SilenceIndex([Silence("1", "*", 0, 1, exact=True)])
    assert index.find("rule:hot:%2A") and not index.find(HOT.about)


@pytest.mark.parametrize("shared", [False, True])
def test_a_planned_silence_ends_with_a_new_notification_despite_an_acknowledgement(shared):
    node, problem = Node(), replace(HOT, shared=shared)
    node.silence("pump-1", 10, 20)
    assert node.check(0, problem) == node.notices() == ["AlertRaised"]
    node.fold(AlertAcknowledged(HOT.about, "ann"))
    assert node.check(10, problem) == node.notices() == []
    assert node.check(20, problem) == node.notices() == ["AlertRepeated"]
    assert not node.state.alerts[HOT.about].taken_by


def test_silenced_episodes_send_nothing_but_are_in_the_history():
    node = Node()
    node.silence("pump-*", 0, 1000)
    assert node.check(0, HOT) == ["QuietAlertRaised"]
    assert node.check(500, HOT) == node.notices() == []
    assert node.check(600) == ["QuietAlertSolved"] and not node.notices()
    node.check(900, HOT)
    assert node.check(1000, HOT) == node.notices() == ["AlertRaised"]
    node.fold(AlertAcknowledged(HOT.about, "ann", "valve"))
    episodes = episodes_of(event for event in node.events if "Alert" in event.kind)[::-1]
    assert [(item.resolved_at, item.note, item.silenced) for item in episodes] == [
        (None, "valve", True),
        (START + 600, "", True),
    ]
    assert [(item.key, item.count, item.total_s) for item in rank(episodes, 0, START + 1000)] == [("pump-1", 2, 700)]


def test_a_ranking_counts_only_the_time_within_its_period():
    node = Node()
    node.check(0, HOT)
    (episode,) = episodes_of(node.events)

    def lasting(about, since_at, resolved_at):
        return replace(episode, about=about, since_at=since_at, resolved_at=resolved_at)

    episodes = [lasting("open", 1085, None), lasting("inside", 1010, 1063), lasting("earlier", 825, 1005)]
    ranking = [(item.about, item.total_s) for item in rank(episodes, 1000, 1200)]
    assert ranking == [("open", 115), ("inside", 53), ("earlier", 5)]


def test_the_shared_alert_follows_its_members():
    node, flood = Node(), (OTHERS, member("a"), member("b"))
    node.silence("a", 0, 1000)
    node.check(0, *flood[:2])
    assert not node.notices()
    assert node.check(1, *flood) == ["QuietAlertRaised", "AlertRaised"]
    assert node.check(200, *flood) == ["AlertRepeated"]
    node.fold(AlertAcknowledged("rule:hot:b", "ann"))
    assert node.check(400, *flood) == []


def test_a_flood_neither_displaces_nor_delays_other_alerts():
    node = Node()
    node.check(0, *map(member, range(GROUPED_MAX + 1)), HOT)
    assert [len(node.notices()), len(node.notices())] == [1, GROUPED_MAX]


def test_an_alert_that_matches_no_route_takes_them_all():
    routes = AlertRoute(("crew",), rules=("hot",)), AlertRoute(("manager",), rules=("cold",), escalate_after_s=60.0)
    settings, node = replace(SETTINGS, to=("crew", "manager"), routes=routes), Node()
    node.check(0, HOT, replace(HOT, about="rule:cold:a"), replace(HOT, about="hall/db"))
    assert withheld(node.state.alerts, settings, "crew", START + 45) == {"rule:cold:a": inf}
    waiting = withheld(node.state.alerts, settings, "manager", START + 45)
    assert waiting == {HOT.about: inf, "rule:cold:a": 15, "hall/db": 15}
    assert receives_warnings(settings, "crew")
    only_escalating = replace(settings, to=("manager",), routes=routes[1:])
    assert withheld(node.state.alerts, only_escalating, "manager", START + 45) == {"rule:cold:a": 15}


@pytest.mark.parametrize(("line", "recipients"), [("1", ["one"]), ("3", ["one", "two"])])
def test_a_flood_goes_where_its_members_go(line, recipients):
    routes = AlertRoute(("one",), labels=("line=1",)), AlertRoute(("two",), labels=("line=2",))
    settings = replace(SETTINGS, to=("one", "two"), routes=routes)
    member = replace(HOT, group=OTHERS.about, labels={"line": line})
    alerts = {problem.about: Alert(problem, START, START, START) for problem in (member, OTHERS)}
    assert [url for url in settings.to if not withheld(alerts, settings, url, START)] == recipients


def test_only_a_matching_and_unacknowledged_alert_escalates():
    settings = replace(
        SETTINGS, to=("another url", "url"), routes=(AlertRoute(("url",), ("critical",), ("h*",), 60.0),)
    )
    taken, cold = replace(HOT, about="rule:hot:taken"), replace(HOT, about="rule:cold:a")
    problems = (HOT, taken, cold, replace(HOT, about="rule:humid:a", severity="info"), replace(HOT, about="hall/db"))
    node = Node()
    node.check(0, *problems)
    node.fold(AlertAcknowledged(taken.about, "ann"))
    assert list(withheld(node.state.alerts, settings, "url", START + 45).values()) == [15, inf, inf, inf, inf]
    assert not withheld(node.state.alerts, settings, "another url", START)
    assert receives_warnings(settings, "another url") and not receives_warnings(settings, "url")
    node.check(60, *problems)
    assert node.notices(settings) == ["AlertRaised"]
    node.fold(AlertAcknowledged(HOT.about, "ann"))
    assert not node.notices(settings)
    node.check(70)
    assert node.notices(settings) == ["AlertSolved"]


def test_a_refused_notice_is_dropped_only_after_the_destination_has_accepted_another():
    bad, good, new = (Notice("AlertRaised", Alert(Problem(id, ""), 0, 0, 0), "", 0) for id in ("bad", "good", "new"))
    refusals = Refusals()
    assert not refusals.refused([bad, good]) and not refusals.needs_brief([bad])
    assert refusals.narrow([bad, good]) == [bad] and refusals.narrow([bad, good, new]) == [new]
    assert not refusals.refused([bad]) and refusals.needs_brief([bad]) and not refusals.parked
    assert not any(refusals.refused([bad]) for _ in range(10)) and refusals.parked == {"bad"}
    refusals.accepted([good])
    assert refusals.refused([bad])
    refusals.accepted([bad, new])
    assert not refusals.parked and not refusals.needs_brief([bad])


def test_a_refused_digest_is_shortened_instead_of_split():
    digest = [Notice("AlertRaised", Alert(member(key), 0, 0, 0), "", 0) for key in "ab"]
    refusals = Refusals()
    refusals.refused(digest)
    assert refusals.narrow(digest) == digest and refusals.needs_brief(digest)


def test_an_outdated_copy_does_not_restore_an_ended_silence():
    a, b = Node("a"), Node("b")
    a.silence("pump-1", 0, 1000)
    b.receive(a)
    assert b.check(0, HOT) == ["QuietAlertRaised"]
    a.silence("pump-1", 0, 1000, ended_at=START + 1)
    a.receive(b)
    b.receive(a)
    assert a.check(2, HOT) == b.check(2, HOT) == ["AlertRaised"]
    a.check(10_000)
    a.receive(b)
    assert not a.state.alert_controls.silences


def test_an_edge_node_controls_only_its_own_alerts():
    server, box = Node("a"), Node("box")
    common, copy = (replace(HOT, about=id, shared=True) for id in ("node:b", f"{HOT.about}@box"))
    box.check(0, HOT, common)
    box.silence("*", 0, 1000, node="box")
    box.silence("node:*", 0, 1000)
    box.fold(AlertAcknowledged(HOT.about, "ann"), AlertAcknowledged("node:b", "ann"))
    box.fold(AlertControlsChanged(retirements=(Retirement("1", "pump-1", START),)))
    server.check(0, HOT, common, copy)
    server.receive(box, is_edge=True)
    server.check(1, HOT, common, copy)
    states = [(alert.is_silenced, alert.taken_by) for alert in server.state.alerts.values()]
    assert states == [(False, ""), (False, ""), (True, "ann")] and not server.state.alert_controls.retirements


def test_an_acknowledgement_reaches_the_original_but_not_its_next_episode():
    server, box = Node("a"), Node("box")
    box.check(0, HOT)
    server.check(5, replace(HOT, about=f"{HOT.about}@box", shared=True))
    server.fold(AlertAcknowledged(f"{HOT.about}@box", "ann"))
    box.receive(server)
    assert box.state.alerts[HOT.about].taken_by == "ann"
    box.check(10)
    box.check(20, HOT)
    box.receive(server)
    assert not box.state.alerts[HOT.about].taken_by


@pytest.mark.parametrize(
    ("cause", "explains"), [("main/db", True), ("hung:main/db", True), ("topics:broker", True), ("main/web", False)]
)
def test_a_blocked_stage_leaves_the_alert_to_its_cause(cause, explains):
    unit = UnitSpec(
        app="main", name="copy", kind="service", command=("true",), directory="/", depends_on={"main/db": "ready"}
    )
    state = State(spec=PlatformSpec("p", {"main/copy": unit}))
    blocked = Condition("stage:main/copy", "", affects=("main/copy",), kind=Kind.STAGE)
    assert consequences(state, [blocked, Condition(cause, "")]) == ({blocked.id} if explains else set())
    assert not consequences(state, [blocked, Condition(cause, "", pending=True)])


def test_the_late_rules_of_a_topic_raise_one_alert():
    units = {}
    for name, topic in {"a": "readings", "b": "readings", "c": "levels"}.items():
        stage = StageSpec(source=topic, targets=(), rule=RuleSpec(name))
        units[f"main/{name}"] = UnitSpec(app="main", name=name, kind="service", command=(), directory="/", stage=stage)
    state = State(spec=PlatformSpec("p", units))
    late = [Condition(f"stage-delay:{name}", "", kind=Kind.STAGE_WARNING) for name in units]
    assert consequences(state, late) == {"stage-delay:main/b"}
    state.alerts[late[1].id] = Alert(Problem(late[1].id, ""), 0, 0, 0)
    assert consequences(state, late) == {"stage-delay:main/a"}


def test_a_destination_is_named_by_its_place_in_the_configuration():
    settings = AlertSettings(to=("chat", "pager"), routes=(AlertRoute(("pager",)),))
    assert destination_name(settings, "chat") == "destination 1 of `alerts.to`"
    assert destination_name(settings, "pager") == "destination 2 (route 1 of `alerts.routes`)"


def test_a_flood_escalates_with_its_oldest_unacknowledged_member():
    settings = replace(SETTINGS, routes=(AlertRoute(("url",), escalate_after_s=60.0),))
    node = Node()
    node.check(0, OTHERS, member("early"))
    node.fold(AlertAcknowledged(member("early").about, "ann"))
    node.check(50, OTHERS, member("early"), member("late"))
    assert withheld(node.state.alerts, settings, "url", START + 70)[OTHERS.about] == 40


def test_a_standby_copy_keeps_the_deadline_and_ends_with_its_episode():
    settings = replace(SETTINGS, routes=(AlertRoute(("url",), escalate_after_s=60.0),))
    a, b, standby = Node("a"), Node("b"), StandbyAlerts()
    a.check(0, HOT, replace(HOT, about="node:c", shared=True))
    offer = alert_exchange.offer(a.state, "a", is_server=True)
    assert alert_exchange.as_request(offer).alerts_digest and not alert_exchange.offer(a.state, "a").alerts
    assert not alert_exchange.offer_digest(alert_exchange.offer(b.state, "b", is_server=True))
    alerts = alert_exchange.alerts_of(offer)
    assert standby.record("a", alerts) and not standby.record("a", alerts)
    assert standby.observe(["a"], 0) == TAKEOVER_S and not standby.missing(())
    standby.observe(["a"], TAKEOVER_S)
    (copy,) = standby.missing(())
    assert b.fold(AlertsSeen((copy,))) == ["QuietAlertRaised"] and not standby.missing(b.state.alerts)
    assert withheld(b.state.alerts, settings, "url", START + 45) == {f"{HOT.about}@a": 15}
    assert escalates(copy.problem, settings, "url") and not escalates(copy.problem, settings, "chat")
    assert not standby.has_ended(copy) and not StandbyAlerts().has_ended(copy)
    a.check(70)
    a.check(80, HOT)
    standby.record("a", a.state.alerts.values())
    assert standby.has_ended(copy)


def test_an_alarm_that_outlasts_its_retirement_is_sent_again_also_by_a_server():
    server, box, copy = Node("a"), Node("box"), replace(HOT, about=f"{HOT.about}@box", shared=True)
    assert box.check(0, HOT) == server.check(0, copy) == box.notices() == server.notices()
    box.fold(AlertAcknowledged(HOT.about, "ann"))
    server.receive(box)
    assert box.check(10, HOT) == server.check(10, copy) == []
    retirement = ({HOT.about: HOT}, {HOT.about: START + 5}, box.now.wall)
    box.fold(AlertsSeen(changed=reopened(box.state.alerts, *retirement)))
    server.receive(box)
    assert box.notices() == server.notices() == ["AlertRepeated"]
    box.fold(AlertAcknowledged(HOT.about, "ann"))
    assert not reopened(box.state.alerts, *retirement)


@pytest.mark.parametrize("units", [0, 1, 20])
def test_the_alarms_of_another_node_are_grouped_by_rule(units):
    box, count = Node("box"), Problem("conditions:more@box", "")
    ids = [*(f"rule:hot:{key}" for key in range(20)), "rule:fire:a", *(f"main/db{n}" for n in range(units))]
    box.check(0, OTHERS, member("late"), *(replace(HOT, about=id) for id in ids))
    flood = alert_exchange.flood_of(alert_exchange.offer(box.state, "box"), "box")
    problems = with_members({count.about: count}, State(), {}, {"box": flood})
    assert problems["rule:fire:a@box"].group == problems["rule:hot:+@box"].group == ""
    assert problems["rule:hot:late@box"].group == "rule:hot:+@box"
    assert (count.about in problems) == (units == 20)


def test_the_alerts_of_other_nodes_displace_no_local_one():
    node = Node()
    node.check(0, *(replace(HOT, about=f"rule:hot:{key}@box") for key in range(ALERTS_MAX + 1)), HOT)
    assert HOT.about in node.state.alerts and len(node.state.alerts) == ALERTS_MAX + 1


def test_a_restarted_server_waits_for_updates_to_its_stored_alert_copies():
    raised_at = {"own": 0, "old@box": 0, "new@box": 11}
    alerts = {id: Alert(Problem(id, ""), at, at, at) for id, at in raised_at.items()}
    assert unconfirmed(alerts, 10, 2) == {"old@box"} and not unconfirmed(alerts, 10, CONFIRMATION_S)


def test_a_queued_recovery_is_held_if_the_problem_recurs():
    id = "topics:broker@b"
    alert = Alert(Problem(id, "", kind=Kind.TOPICS), 0, 0, 0)
    outbox = Outbox(queue=[Notice("AlertSolved", alert, "", 0)])
    assert not notifications.doubtful_recoveries(outbox, (), has_lost_store=False)
    assert notifications.doubtful_recoveries(outbox, (), has_lost_store=True) == {id}
    assert notifications.doubtful_recoveries(outbox, {id}, has_lost_store=False) == {id}
    notifications.enqueue(outbox, {id: alert}, lambda _: "", 1)
    assert not notifications.doubtful_recoveries(outbox, {id}, has_lost_store=True)


def test_an_alert_that_was_stored_with_a_summary_loads():
    problem = {"about": "device:main/pumps:p1", "text": "p1 is dead", "has_summary": True}
    stored = {"problem": problem, "since_at": 1, "raised_at": 2, "told_at": 3, "summary_since_at": 1}
    assert msgspec.convert(stored, Alert) == Alert(Problem(problem["about"], "p1 is dead"), 1, 2, 3)
