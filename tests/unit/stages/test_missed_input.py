"""The account of missed input, and the detection of a saturated MQTT session, in simulated time."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from headworks.stage import missed_input
from headworks.stage.devices.mqtt_window import Saturation
from headworks.stage.missed_input import CLEAR_S, MissedInput, PollSchedule


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    clock = SimpleNamespace(now=100.0, monotonic=lambda: clock.now)
    monkeypatch.setattr(missed_input, "time", clock)
    return clock


def test_skipped_polls_warn_once_they_add_up_and_clear_afterwards(clock: SimpleNamespace) -> None:
    missed = MissedInput()
    missed.skipped(2, 1.0)
    assert not missed.warning
    clock.now += CLEAR_S - 1
    missed.skipped(4, 1.0)
    clock.now += CLEAR_S - 1
    assert missed.warning.endswith("too slow: 6")
    clock.now += 1
    assert not missed.warning
    missed.skipped(1, 1.0)
    assert not missed.warning and missed.totals == {"skipped_polls": 7}


def test_an_ordinary_restart_and_a_dead_device_are_only_counted() -> None:
    missed = MissedInput()
    missed.restarted(900, 3.0)
    missed.restarted(-1, -3600.0)
    missed.skipped(1000, 1.0, is_reported=True)
    assert not missed.warning and missed.totals == {"restart_gap": 900, "skipped_polls": 1000}


def test_a_schedule_keeps_its_phase(clock: SimpleNamespace) -> None:
    schedule = PollSchedule(10)
    assert schedule.advance() == 0
    clock.now += 35
    assert (schedule.advance(), schedule.due_at) == (2, 140)


@pytest.mark.parametrize(
    ("counts", "cycle_s", "waited_s", "is_saturated"),
    [
        ([1000], 0.05, 0.0, True),  # limited by the CPU
        ([20], 0.025, 0.02, True),  # by the broker's window and the round trip
        ([1000], 0.5, 0.4, False),
        ([1, 2, 1, 9], 0.005, 0.0, False),  # `every=0s`
        ([1000], 30.0, 0.0, False),  # the topic is unavailable
    ],
)
def test_saturation(counts: list[int], cycle_s: float, waited_s: float, is_saturated: bool) -> None:
    saturation, saturated_s = Saturation(0.02), 0
    for number in range(round(62 / cycle_s)):
        saturation.waited(waited_s)
        saturated_s += saturation.acknowledged(counts[number % len(counts)], number * cycle_s)
    assert saturated_s == (60 if is_saturated else 0)
