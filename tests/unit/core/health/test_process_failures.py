"""Crashes and hangs of processes that were restarted become conditions, and expire."""

import pytest

from headworks.core.health.process_failures import HANG_LISTED_S, SERIES_GAP_S, ProcessFailures
from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.alarms.alerts import Alert, AlertsSeen, Problem
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, UnitSpec
from headworks.model.state import Exit, Now, State
from headworks.system.health.sources.units import _is_between_reported_crashes


def texts(failures: ProcessFailures, now: float) -> dict[str, str]:
    return {condition.id: condition.text for condition in failures.conditions(now)}


@pytest.mark.parametrize("interval_s", [10, 40, 3500])
def test_the_third_crash_raises_one_condition_until_an_hour_passes(interval_s: float) -> None:
    failures = ProcessFailures()
    for number in range(10):
        failures.record("main/web", number * interval_s, "exited with status 1")
        expected = ["crashes:main/web"] if number >= 2 else []
        assert list(texts(failures, number * interval_s)) == list(texts(failures, (number + 1) * interval_s - 1))
        assert list(texts(failures, number * interval_s)) == expected
    assert "has failed 10 times in " in texts(failures, 9 * interval_s)["crashes:main/web"]
    assert not texts(failures, 9 * interval_s + SERIES_GAP_S)
    failures.expire(9 * interval_s + SERIES_GAP_S)
    assert not failures.series


def test_crashes_hours_apart_are_not_a_crash_loop() -> None:
    failures = ProcessFailures()
    for number in range(5):
        failures.record("broker", number * SERIES_GAP_S)
        assert not texts(failures, number * SERIES_GAP_S)


def test_simultaneous_failures_and_repeated_reports_count_once() -> None:
    failures = ProcessFailures()
    for at in (100, 101, 102, 200, 100, 200, 200.001):
        failures.record("worker", at)
    assert failures.series["worker"].count == 2


def test_a_hang_is_listed_briefly_and_counts_as_a_failure() -> None:
    failures = ProcessFailures()
    failures.record("collector", 0, is_hang=True)
    assert texts(failures, 1)["hung:collector"].startswith("the log collector stopped responding")
    assert not texts(failures, HANG_LISTED_S)
    failures.record("collector", 100)
    assert not texts(failures, 101)
    failures.record("collector", 200, is_hang=True)
    assert texts(failures, 201) == {
        "crashes:collector": "the log collector has failed 3 times in 3 min 20 s (last failure: it stopped responding)"
    }


@pytest.mark.parametrize(
    ("has_alert", "ran_s", "is_pending"), [(True, 40.0, True), (False, 40.0, False), (True, 0.5, False)]
)
def test_the_alert_about_crashes_covers_the_backoff_but_no_failed_start(
    has_alert: bool, ran_s: float, is_pending: bool
) -> None:
    run, now = "main/web#1", Now(1000.0, 1000.0)
    unit = UnitSpec("main", "web", "service", ("x",), "/", ready=Ready("notify"), triggers=(OnStart(),))
    state = step(State(), [e.BootSeen(1, {}), e.ConfigApplied(PlatformSpec("p", {"main/web": unit}))], now).state
    state = step(state, [e.RunStarted(run, 7, now.steady), e.RunReady(run, "ready")], now).state
    raised = (Alert(Problem("crashes:main/web", "", False), now.wall, now.wall, now.wall),) * has_alert
    state = step(state, [e.RunEnded(run, Exit(code=1), ran_s), AlertsSeen(raised, (), {})], now).state
    assert _is_between_reported_crashes(state, state.instances["main/web"]) is is_pending
