"""Crashes and hangs of processes that were restarted become conditions, and expire."""

from __future__ import annotations

import pytest

from headworks.core.health.process_failures import HANG_LISTED_S, SERIES_GAP_S, ProcessFailures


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


def test_crashes_that_are_hours_apart_are_no_series() -> None:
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
