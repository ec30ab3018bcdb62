"""Raising, repeating and resolving alerts, on a fake clock."""

from collections.abc import Iterable

from headworks.core.alarms.alerts import (
    ALERTS_MAX,
    OF_RULES_MAX,
    OVERFLOW,
    Findings,
    Memory,
    is_overflowing,
    judge,
    next_check_s,
)
from headworks.core.turn import step
from headworks.model import codec
from headworks.model.alarms.alerts import AlertAcknowledged, Problem
from headworks.model.keys import ALERTS_KEY
from headworks.model.specs import AlertSettings, PlatformSpec
from headworks.model.state import Now, State

SETTINGS = AlertSettings(after_s=30.0, remind_s=7200.0)
DOWN = Problem("main/db", "main/db does not run: exit 1", failed=True, waiting=50, run="main/db#3")


class Watched:
    """A state whose alerts are evaluated repeatedly."""

    def __init__(self) -> None:
        self.state = State(spec=PlatformSpec("p", {}))
        self.memory = Memory()
        self.now = Now(1000.0, 1_790_000_000.0)

    def wait(self, seconds: float) -> None:
        self.now = Now(self.now.steady + seconds, self.now.wall + seconds)

    def look(self, *problems: Problem, well: Iterable[str] = (), settings: AlertSettings = SETTINGS) -> list[str]:
        """Evaluate the alerts, and return the event messages."""
        findings = Findings(problems, {about: f"{about} runs again" for about in well})
        seen = judge(self.state.alerts, findings, self.memory, settings, self.now)
        return self.fold(seen) if seen is not None else []

    def fold(self, event: object) -> list[str]:
        turn = step(self.state, [event], self.now)  # type: ignore[list-item]
        assert turn.writes in ({ALERTS_KEY}, set())
        stored = codec.encode_entry(turn.state, ALERTS_KEY)
        self.state = turn.state
        assert codec.decode_state([(ALERTS_KEY, stored)] if stored else []).alerts == turn.state.alerts
        return [f"{note.kind}: {note.text}" for note in turn.events]


def test_an_alert_is_sent_once_with_reminders_until_it_is_resolved() -> None:
    watched = Watched()
    assert watched.look(DOWN) == []
    watched.wait(29)
    assert watched.look(DOWN) == []
    assert next_check_s({}, watched.memory, SETTINGS, watched.now) == 1.0
    watched.wait(1)
    assert watched.look(DOWN) == ["AlertRaised: main/db does not run: exit 1; blocking 50 other instances"]
    assert watched.look(DOWN) == []
    watched.wait(7170)
    assert watched.look(DOWN) == []
    watched.wait(30)
    (reminder,) = watched.look(Problem("main/db", "main/db does not run: exit 2"))
    assert reminder == "AlertRepeated: unresolved for 2 h: main/db does not run: exit 2"
    assert watched.look(well=["main/db"]) == []
    watched.wait(30)
    assert watched.look(well=["main/db"]) == ["AlertSolved: main/db runs again (alert lasted 2 h 1 min)"]
    assert watched.state.alerts == {}
    assert next_check_s({}, watched.memory, SETTINGS, watched.now) is None


def test_a_flapping_unit_alerts_but_a_planned_restart_does_not() -> None:
    watched = Watched()
    for _ in range(10):  # starting, so neither healthy nor failed
        watched.wait(10)
        assert watched.look() == []
    events = []
    for _ in range(20):
        events += watched.look(DOWN)
        watched.wait(10)
        events += watched.look(well=["main/db"])
        watched.wait(10)
    assert [message.partition(":")[0] for message in events] == ["AlertRaised"]


def test_an_acknowledgement_does_not_cover_a_further_item() -> None:
    watched, about = Watched(), "stage-warning:main/alert-range"
    both = Problem(about, "cannot check a, b", items=(1, 2))
    watched.look(both)
    watched.wait(30)
    watched.look(both)
    watched.fold(AlertAcknowledged(about, "alice"))
    watched.wait(30)
    assert watched.look(Problem(about, "cannot check b", items=(2,))) == watched.look(both) == []
    assert watched.look(Problem(about, "cannot check b, c", items=(2, 3))) == [
        "AlertRepeated: unresolved for 1 min: cannot check b, c"
    ]
    assert not watched.state.alerts[about].taken_by
    third = Problem(about, "cannot check b, c, d", items=(2, 3, 4))
    assert watched.look(third) == [], "messages are spaced"
    watched.wait(30)
    assert len(watched.look(third)) == 1


def test_reminders_stop_after_an_acknowledgement() -> None:
    watched = Watched()
    watched.look(DOWN)
    watched.wait(30)
    watched.look(DOWN)
    assert watched.fold(AlertAcknowledged("main/db", "alice", "a disk comes")) == [
        "AlertTaken: acknowledged by alice: a disk comes"
    ]
    watched.wait(100_000)
    assert watched.look(DOWN) == []
    released = AlertAcknowledged("main/db", "alice", released=True)
    assert watched.fold(released) == ["AlertTaken: acknowledgement withdrawn by alice"]
    assert watched.fold(released) == []  # a second time changes nothing
    assert watched.fold(AlertAcknowledged("main/web", "alice")) == []  # that unit is healthy
    watched.wait(7200)
    assert len(watched.look(DOWN)) == 1


def test_reminders_can_be_switched_off_and_a_flood_has_a_limit() -> None:
    watched = Watched()
    silent = AlertSettings(after_s=0.0, remind_s=0.0)
    many = [Problem(f"main/unit-{number}", "it failed") for number in range(ALERTS_MAX + 5)]
    assert len(watched.look(*many, settings=silent)) == ALERTS_MAX
    watched.wait(100_000)
    assert watched.look(*many, settings=silent) == []


def test_alarms_have_a_limit_of_their_own_and_reaching_one_raises_an_alert() -> None:
    units = [Problem(f"main/unit-{number}", "it failed") for number in range(ALERTS_MAX)]
    alarms = [Problem(f"rule:r{number}:a", "hot") for number in range(OF_RULES_MAX)]
    problems, settings = [*alarms, *units, Problem(OVERFLOW, "too many")], AlertSettings(after_s=0.0)
    seen = judge({}, Findings(problems, {}), Memory(), settings, Now(wall=0.0, steady=0.0))
    alerts = {alert.problem.about: alert for alert in seen.raised}
    assert len(alerts) == len(problems) and not is_overflowing(alerts, problems)
    for further in ("rule:further:a", "main/further"):
        assert is_overflowing(alerts, [*problems, Problem(further, "text")])


def test_a_failure_without_retry_alerts_immediately_and_once() -> None:
    failed = Problem("main/load", "main/load failed: exit 1", failed=True, final=True)
    watched = Watched()
    assert watched.look(failed, DOWN) == ["AlertRaised: main/load failed: exit 1"]
    for _ in range(5):  # every other run fails
        watched.wait(2)
        assert watched.look(well=["main/load"]) == []
        watched.wait(2)
        assert watched.look(failed) == []
    patient, watched = AlertSettings(failed_after_s=100.0), Watched()
    assert watched.look(failed, settings=patient) == []
    assert next_check_s({}, watched.memory, patient, watched.now) == 100.0
    watched.wait(100)
    assert len(watched.look(failed, settings=patient)) == 1
