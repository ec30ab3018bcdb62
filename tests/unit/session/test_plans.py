"""When the timers and triggers of a session are due."""

import os
import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from headworks.model.state import Now
from headworks.session.grammar import Plan, Watch, parse
from headworks.session.plans import Timer, advanced, is_hit, matches, resumed, timer, trigger

NOON = datetime(2026, 3, 28, 12, 0, tzinfo=UTC).timestamp()


def _timer(text: str, now: Now) -> Timer:
    line = parse(text)
    assert isinstance(line, Plan)
    return timer("t1", line, now)


@pytest.fixture
def berlin() -> Iterator[None]:
    before = os.environ.get("TZ")
    os.environ["TZ"] = "Europe/Berlin"
    time.tzset()
    yield
    os.environ.pop("TZ") if before is None else os.environ.update(TZ=before)
    time.tzset()


def test_a_period_keeps_its_phase_without_catching_up() -> None:
    timer = _timer("every 5s: ps", Now(100.0, NOON))
    assert timer.due_at(Now(104.0, NOON + 9999)) == 1.0, "setting the clock on the wall changes nothing"
    late = advanced(timer, Now(105.2, NOON))
    assert late is not None and (late.next_at, late.fired) == (110.0, 1)
    after_a_pause = advanced(late, Now(1000.0, NOON))
    assert after_a_pause is not None and after_a_pause.next_at == 1005.0
    once = _timer("in 5s: ps", Now(100.0, NOON))
    assert advanced(once, Now(105.0, NOON)) is None


def test_a_backward_clock_step_during_downtime_delays_nothing() -> None:
    timer = _timer("every 5s: ps", Now(5000.0, NOON))
    assert resumed(timer, Now(5001.0, NOON)) == timer
    assert resumed(timer, Now(100.0, NOON)).next_at == 105.0


@pytest.mark.usefixtures("berlin")
def test_a_time_of_day_follows_the_wall_clock_across_dst() -> None:
    timer = _timer("every day at 8:00: ps", Now(0.0, NOON))  # the night after, clocks go forward
    assert datetime.fromtimestamp(timer.next_at, UTC).isoformat() == "2026-03-29T06:00:00+00:00"
    again = advanced(timer, Now(0.0, timer.next_at))
    assert again is not None and again.next_at == timer.next_at + 86_400


def test_a_trigger_matches_only_its_events() -> None:
    watch = parse("on web failed: ps")
    assert isinstance(watch, Watch)
    session_trigger = trigger("g1", watch, {"events": 7})
    assert is_hit(session_trigger, {"kind": "RunFailed", "about": "main/web.2"})
    assert not is_hit(session_trigger, {"kind": "RunEnded", "about": "main/web.2"})
    assert not is_hit(session_trigger, {"kind": "RunFailed", "about": "main/website"})


def test_log_lines_may_be_binary() -> None:
    watch = parse("on log web /ERR.R/: ps")
    assert isinstance(watch, Watch)
    session_trigger = trigger("g1", watch, {})
    assert matches(session_trigger, b"\xff ERROR") and not matches(session_trigger, b"all is well")
    assert matches(session_trigger, b"\x1b[31mERR\x1b[1mOR\x1b[0m")
