"""Alerts: lasting problems, one per cause. They remain in the state until they are resolved.

`system/health/alerts.py` collects the problems, and `core/alerts.py` decides when to raise and resolve alerts.
"""

from __future__ import annotations

import msgspec


class Problem(msgspec.Struct, frozen=True):
    """A snapshot of one cause. `about` is a unit, or a part of the machine such as `storage:/var`."""

    about: str
    text: str
    failed: bool = False  # otherwise it still works, or is being retried
    waiting: int = 0  # instances that it blocks
    run: str = ""  # the run whose output shows the cause
    final: bool = False  # Headworks does not retry, so it needs an operator
    fix: str = ""
    command: str = ""
    shared: bool = False  # every server raises the same alert
    recurred_at: float = 0.0  # when it last got worse


class Alert(msgspec.Struct, frozen=True):
    """A problem for which an alert was raised. Times are wall clock."""

    problem: Problem
    since_at: float
    raised_at: float
    told_at: float  # when it was raised, or the time of the last reminder
    taken_by: str = ""  # who acknowledged it, which suppresses reminders
    taken_at: float = 0.0
    note: str = ""  # their comment

    def is_acknowledged(self, problem: Problem) -> bool:
        """Whether an acknowledgement covers the problem as it is now."""
        return bool(self.taken_by) and problem.recurred_at <= self.taken_at

    def repeated(self, problem: Problem, at: float) -> Alert:
        """The alert after a reminder."""
        return Alert(problem, self.since_at, self.raised_at, at)


class AlertsSeen(msgspec.Struct, frozen=True):
    """The result of evaluating the problems: new alerts, reminders, and resolved alerts with the reason."""

    raised: tuple[Alert, ...] = ()
    repeated: tuple[Problem, ...] = ()
    solved: dict[str, str] = {}
    at: float = 0.0  # the time of the reminders; default: that of the commit


class AlertAcknowledged(msgspec.Struct, frozen=True):
    """An operator acknowledged an alert, or withdrew the acknowledgement (`released`)."""

    about: str
    by: str
    note: str = ""
    released: bool = False
