"""The account of missed input, and the detection of a saturated MQTT session, in simulated time."""

from types import SimpleNamespace

import pytest

from headworks.connectors.mqtt.runtime.overload import Bursts, PacketIdGaps, Saturation
from headworks.stage import missed_input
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
    ("fill", "cycle_s", "response_s", "idle_s", "is_saturated"),
    [
        (1.0, 0.05, 0.0, 0.0, True),  # limited by the CPU
        (1.0, 0.125, 0.12, 0.0, True),  # by the broker or the network
        (1.0, 0.5, 0.05, 0.4, False),
        (0.3, 0.005, 0.0, 0.0, False),  # `every=0s`
        (1.0, 12.0, 0.0, 0.0, False),  # the topic is unavailable
    ],
)
def test_saturation_time_is_measured(
    fill: float, cycle_s: float, response_s: float, idle_s: float, is_saturated: bool
) -> None:
    saturation, saturated_s = Saturation(), 0
    saturation.responded()  # to a keepalive
    for number in range(round(62 / cycle_s)):
        saturation.pinged()
        saturation.waited(response_s)
        saturation.responded()
        saturation.waited(idle_s)
        saturated_s += saturation.acknowledged(fill, number * cycle_s)
    assert saturated_s == (60 if is_saturated else 0)
    assert (saturation.since is not None) == is_saturated
    saturation.waited(2.0)
    assert saturation.since is None


@pytest.mark.parametrize(
    ("packet_ids", "missing"),
    [
        ([*range(65_000, 65_536), 1, 2, 10, 12], 8),
        ([*range(1, 1001)] * 3, 0),  # reused
        ([n for n in range(1, 9000) if n % 100], 0),  # shared with other sessions
    ],
)
def test_gaps_in_packet_ids_are_counted_once(packet_ids: list[int], missing: int) -> None:
    gaps = PacketIdGaps()
    gaps.observe(packet_ids)
    assert (gaps.take_missing(), gaps.take_missing()) == (missing, 0)


@pytest.mark.parametrize(
    ("window", "queued", "count"),
    [
        (32, [32] * 100, 1),
        (32, ([32] * 30 + [3]) * 2, 2),
        (32, ([32] * 10 + [3]) * 9, 0),
        (1000, [100] * 50, 0),  # a steady flow that fills every batch
        (1000, [1000], 1),
    ],
)
def test_only_a_long_run_of_queued_messages_is_a_burst(window: int, queued: list[int], count: int) -> None:
    bursts = Bursts(1000)
    for messages in queued:
        bursts.received(messages, 0.0)
        bursts.received(window - messages, 0.3)
        bursts.acknowledged(window)
    assert (bursts.take_count(), bursts.take_count()) == (count, 0)
