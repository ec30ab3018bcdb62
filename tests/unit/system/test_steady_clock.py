"""The initial value of the steady clock, whatever the wall clock shows."""

import time
from pathlib import Path

import pytest

from headworks.host.clock import Clock, SavedClock
from headworks.model.state import State
from headworks.system.startup.steady_clock import clock_of, offset_s

HOURS_S = 36_000.0


def ahead_s(clock: Clock) -> float:
    """The lead over the wall clock, to a tenth of a second."""
    now = clock.now()
    return round(now.steady - now.wall, 1)


def test_the_steady_clock_ignores_wall_clock_steps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Other processes on the machine, including sessions, continue the same clock."""
    (tmp_path / "runtime/system").mkdir(parents=True)
    right = time.time
    monkeypatch.setattr(time, "time", lambda: right() - HOURS_S)
    assert ahead_s(clock_of(tmp_path, State())) == 0
    monkeypatch.setattr(time, "time", right)
    assert ahead_s(clock_of(tmp_path, State())) == -HOURS_S
    assert ahead_s(Clock.of(tmp_path)) == -HOURS_S


def test_the_steady_clock_starts_at_wall_time_after_a_reboot() -> None:
    """The previous offset is kept, and the clock never starts before a time that has passed."""
    wall, now = time.time() - time.monotonic(), time.monotonic()
    before = SavedClock("another start", 5.0, -HOURS_S)
    assert offset_s(None, 0.0) == pytest.approx(wall, abs=1.0)
    assert offset_s(before, 0.0) == pytest.approx(wall - HOURS_S, abs=1.0)
    assert offset_s(before, wall + now + 60.0) == pytest.approx(wall + 60.0, abs=1.0)


def test_boot_timestamps_use_a_monotonic_clock() -> None:
    mono = time.monotonic() - 100.0
    message = {"event": "started", "started_at": 1.0, "started_mono": mono}
    assert Clock.corrected(message)["started_at"] == pytest.approx(time.time() - 100.0, abs=1.0)
    assert Clock.corrected({"started_at": 1.0}) == {"started_at": 1.0}
