"""Boot's reports are translated into events for the loop."""

from typing import Any

import pytest

from headworks.model import events as e
from headworks.model.state import Exit
from headworks.system.boot import messages

ENDED = {
    "event": "ended",
    "run": "main/a#1",
    "code": None,
    "signal": 9,
    "known": True,
    "oom": False,
    "ran_s": 2.5,
    "survivors_killed": 1,
}


def _heard(message: dict[str, Any], **more: bool) -> e.Event | None:
    return messages.event_from(message, lambda wall: wall - 4000.0, **more)


@pytest.mark.parametrize(
    ("message", "event"),
    [
        ({"event": "started", "run": "main/a#1", "pid": 7, "started_at": 5000.0}, e.RunStarted("main/a#1", 7, 1000.0)),
        ({"event": "ready", "run": "main/a#1"}, e.RunReady("main/a#1", "readiness notification received")),
        ({"event": "status", "run": "main/a#1", "text": "busy"}, e.RunStatus("main/a#1", "busy")),
        ({"event": "reloading", "run": "main/a#1"}, e.RunNotified("main/a#1", "reloading")),
        ({"event": "stopping", "run": "main/a#1"}, e.RunNotified("main/a#1", "stopping")),
        ({"event": "mainpid", "run": "main/a#1", "pid": 8}, e.RunNotified("main/a#1", "mainpid", 8)),
        (
            {"event": "extended", "run": "main/a#1", "seconds": 9, "until_at": 5009.0},
            e.RunNotified("main/a#1", "extended", 1009.0),
        ),
        ({"event": "extended", "run": "main/a#1", "seconds": 9}, None),  # a boot that reports no deadline
        (ENDED, e.RunEnded("main/a#1", Exit(signal="KILL", left=1), 2.5, 1)),
        ({**ENDED, "signal": None, "code": 3}, e.RunEnded("main/a#1", Exit(code=3, left=1), 2.5, 1)),
        ({**ENDED, "known": False, "signal": None}, e.RunEnded("main/a#1", Exit(known=False, left=1), 2.5, 1)),
        ({"event": "shutdown"}, e.ShutdownBegan()),
        ({"event": "a word of a newer boot", "run": "main/a#1"}, None),
    ],
)
def test_each_message_maps_to_its_event(message: dict[str, Any], event: e.Event | None) -> None:
    assert _heard(message) == event


def test_old_alarms_are_not_raised_again() -> None:
    """Boot replays its events to a new system process. An old watchdog timeout must not stop a healthy run."""
    for alarm in ("watchdog", "stop_escalated"):
        message = {"event": alarm, "run": "main/a#1"}
        assert _heard(message) is not None
        assert _heard(message, replayed=True) is None
    assert _heard(ENDED, replayed=True) == _heard(ENDED)


def test_a_spawn_failure_reports_its_reason() -> None:
    event = _heard({**ENDED, "error": "exec failed"})
    assert isinstance(event, e.RunEnded)
    assert str(event.exit) == "could not start: exec failed"


def test_resource_exhaustion_is_retried_but_an_invalid_spec_is_not() -> None:
    assert messages.could_not_start("main/a#1", {"code": "out_of_resources", "message": "m"}).exit.cause == "resources"
    assert messages.could_not_start("main/a#1", {"message": "cannot", "hint": "do"}).exit == Exit(
        cause="spawn", detail="cannot (do)"
    )
