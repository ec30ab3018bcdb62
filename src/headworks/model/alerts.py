"""Alerts: problems that lasted, each cause once, until they are solved. They are part of the state.

What is looked at: `system/health/alerts.py`. When a problem becomes an alert, and when it is over: `core/alerts.py`.
"""

from __future__ import annotations

import msgspec


class Problem(msgspec.Struct, frozen=True):
    """A cause, as it is found at one moment. `about`: a unit, or a part of the machine such as `storage:/var`."""

    about: str
    text: str
    failed: bool = False  # else it still works, or is tried again
    waiting: int = 0  # instances that wait for it
    run: str = ""  # its output tells why
    final: bool = False  # Headworks does not try again, so it does not pass by itself
    fix: str = ""
    command: str = ""
    shared: bool = False  # every server raises the same alert
    recurred_at: float = 0.0  # when it last got worse


class Alert(msgspec.Struct, frozen=True):
    """A problem that people were told of. Times are wall clock."""

    problem: Problem
    since_at: float
    raised_at: float
    told_at: float  # the last time that people were told: when it was raised, or reminded of
    taken_by: str = ""  # who takes care of it: then no reminders follow
    taken_at: float = 0.0
    note: str = ""  # what they say about it

    def is_acknowledged(self, problem: Problem) -> bool:
        """Whether an acknowledgement covers the problem as it is now."""
        return bool(self.taken_by) and problem.recurred_at <= self.taken_at

    def repeated(self, problem: Problem, at: float) -> Alert:
        """The alert after a reminder."""
        return Alert(problem, self.since_at, self.raised_at, at)


class AlertsSeen(msgspec.Struct, frozen=True):
    """Problems were looked at: these become alerts, people are reminded of those, and others are over, for the reason
    that stands with them.
    """

    raised: tuple[Alert, ...] = ()
    repeated: tuple[Problem, ...] = ()
    solved: dict[str, str] = {}
    at: float = 0.0  # the time of the reminders; default: that of the commit


class AlertAcknowledged(msgspec.Struct, frozen=True):
    """A person takes care of a problem, or does no longer (`released`)."""

    about: str
    by: str
    note: str = ""
    released: bool = False
