"""Which notices a destination receives, on one node and from several servers."""

import random

import pytest
from msgspec.structs import replace

from headworks.core.alarms import notifications
from headworks.core.alarms.alerts import Findings, Memory, judge
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.notifications import Declaration, Outbox, Receipt
from headworks.model.specs import AlertSettings
from headworks.model.state import Now

REMIND_S = 7200.0


class Server:
    def __init__(self, received: list[str], *, shared: bool = True) -> None:
        self.outbox, self.alerts, self._received, self._shared = Outbox(), {}, received, shared
        self.ended: set[str] = set()  # conditions whose alerts are still open

    def set(self, at: float, *ids: str) -> None:
        self.alerts = {
            id: self.alerts.get(id) or Alert(Problem(id, f"{id} is down", shared=self._shared), at - 30, at, at)
            for id in ids
        }
        self.update(at)

    def update(self, at: float) -> None:
        notifications.enqueue(self.outbox, self.alerts, lambda alert: "recovered", at)

    def send(self, at: float, *others: Server, contended: bool = False) -> None:
        while True:
            peers = [notifications.describe(other.outbox, is_sending=contended) for other in others]
            if not (batch := notifications.next_batch(self.outbox, peers, REMIND_S, self.alerts.keys() - self.ended)):
                return
            assert len({notice.id for notice in batch}) == len(batch) <= notifications.BATCH_MAX
            self._received += [f"{notice.kind.removeprefix('Alert')} {notice.id}" for notice in batch]
            notifications.record_delivery(self.outbox, batch, at)


def test_an_alert_that_flaps_while_the_receiver_is_down_keeps_its_first_and_last_episode() -> None:
    server = Server(received := [], shared=False)
    for second in range(1000):
        server.set(second, *["x"] * (second % 2))
    server.send(1000)
    assert received == ["Raised x", "Solved x", "Raised x"]


def test_an_alert_is_not_resolved_while_its_outcome_is_unknown() -> None:
    server = Server(received := [], shared=False)
    server.set(0, "x")
    notifications.enqueue(server.outbox, {}, lambda alert: "", 1)
    server.send(2)
    assert received == ["Raised x"]


def test_a_server_defers_to_another_server_that_is_sending() -> None:
    a, b = Server(received := []), Server(received)
    a.set(0, "x")
    a.send(0, b, contended=True)
    assert received == [] and len(a.outbox.queue) == 1


def test_the_survivor_does_not_repeat_an_alert_and_reports_its_recovery() -> None:
    a, b = Server(received := []), Server(received)
    for server, other in ((a, b), (b, a)):
        server.set(100, "x")
        server.send(100, other)
    b.set(500)
    b.send(500)
    a.set(900)  # back from an outage
    a.send(900, b)
    assert received == ["Raised x", "Solved x"]


def test_a_returning_server_does_not_announce_an_alert_that_ended_meanwhile() -> None:
    a, b = Server(received := []), Server(received)
    a.set(100, "x")  # it fails before it can send
    for at, ids in ((100, ["x"]), (200, [])):
        b.set(at, *ids)
        b.send(at)
    a.ended = {"x"}
    a.send(300, b)
    a.set(330)
    a.send(330, b)
    assert received == ["Raised x", "Solved x"]


def test_the_receipt_of_a_lost_server_does_not_suppress_a_later_episode() -> None:
    server = Server(received := [])
    server.outbox.receipts["x"] = Receipt(1, 100.0, True)
    server.set(100_000, "x")
    server.send(100_000)
    assert received == ["Raised x"]


@pytest.mark.parametrize("acknowledged", [False, True])
def test_reminders_come_once_and_an_acknowledgement_on_any_server_stops_them(acknowledged: bool) -> None:
    a, b = Server(received := []), Server(received)
    for at in (0, REMIND_S):
        for server, other in ((a, b), (b, a)):
            server.set(at, "x")
            if not server.alerts["x"].taken_by:
                server.alerts["x"] = replace(server.alerts["x"], told_at=at)
            server.update(at)
            server.send(at, other)
        b.alerts["x"] = replace(b.alerts["x"], taken_by="ops" * acknowledged)
        b.update(at)
    assert received == ["Raised x", *["Repeated x"] * (not acknowledged)]


@pytest.mark.parametrize("seed", range(50))
def test_three_servers_in_any_order_deliver_each_episode_once(seed: int) -> None:
    chance, received = random.Random(seed), []
    servers, at = [Server(received) for _ in range(3)], 0.0
    for phase in range(6):
        steps = [step for server in servers for step in ((server, True), (server, False), (server, False))]
        chance.shuffle(steps)
        for server, observes in [*steps, *((server, False) for server in servers * 2)]:
            at += 1
            if observes:
                server.set(at, *["x"] * (phase % 2 == 0))
            else:
                server.send(at, *(other for other in servers if other is not server))
        at += chance.choice((30, 3600))
    assert received == ["Raised x", "Solved x"] * 3
    assert not any(server.outbox.queue for server in servers)


def reminders(alert: Alert, problem: Problem, wall: float) -> int:
    seen = judge({"x": alert}, Findings([problem], {}), Memory(), AlertSettings(), Now(0.0, wall))
    return len(seen.repeated) if seen else 0


def test_an_acknowledgement_does_not_cover_later_dead_letters() -> None:
    problem = Problem("x", "1 record could not be processed", recurred_at=10.0)
    alert = Alert(problem, 0.0, 30.0, 30.0, taken_by="ops", taken_at=100.0)
    assert reminders(alert, problem, 50_000.0) == 0
    assert reminders(alert, replace(problem, recurred_at=200.0), 300.0) == 0
    assert reminders(alert, replace(problem, recurred_at=200.0), 50_000.0) == 1


def test_reminders_continue_after_the_clock_was_set_back() -> None:
    problem = Problem("x", "x is down")
    assert reminders(Alert(problem, 2e9, 2e9, 2e9), problem, 1e9) == 1


def test_the_destinations_of_a_removed_server_last_until_the_next_declaration() -> None:
    first, second = Declaration(1, AlertSettings(to=("x",))), Declaration(2, AlertSettings(to=("y",)))
    withdrawn, effective = Declaration(3, AlertSettings()), notifications.effective_declarations
    assert effective({"a": first, "b": second}, ["a", "b"]) == {"a": first, "b": second}
    assert effective({"a": first, "b": withdrawn}, ["a", "b"]) == {"a": first}
    assert effective({"a": first}, ["b"]) == {"a": first}
    assert effective({"a": second, "b": first}, ["b"]) == {"b": first}
    assert effective({"a": first, "b": withdrawn}, ["b"]) == {}


def test_a_server_inherits_usable_destinations_and_unset_delays() -> None:
    own = AlertSettings(remind_s=60.0, heartbeat="mine")
    inherited = {
        "a": Declaration(2, AlertSettings(after_s=5.0, remind_s=0.0, to=("x", "unusable"))),
        "b": Declaration(1, AlertSettings(after_s=9.0, to=("x", "y"))),
    }
    assert notifications.inherited_settings(own, inherited, {"x", "y"}) == replace(own, after_s=5.0, to=("x", "y"))
    assert notifications.inherited_settings(own, inherited, ()) == own


def test_an_own_alert_is_named_as_the_other_servers_name_it() -> None:
    reported = notifications.as_reported(Alert(Problem("main/pump", "pump has failed"), 0, 30, 30), "b")
    assert (reported.problem.about, reported.problem.shared) == ("main/pump@b", True)
    assert notifications.as_reported(reported, "c") == notifications.as_local(reported, "c") == reported
    assert notifications.as_local(reported, "b").problem.about == "main/pump"
