"""Alerts: lasting problems, one per cause. They remain in the state until they are resolved.

`system/alarms/alerts.py` collects the problems, and `core/alarms/alerts.py` decides when to raise and resolve alerts.
"""

from typing import Literal

import msgspec
from msgspec.structs import replace

from headworks.model.signals.devices import DeviceGroup, Labels

Severity = Literal["critical", "warning", "info"]
SEVERITIES = ("critical", "warning", "info")


class Occurrence(msgspec.Struct, frozen=True):
    """The latest violation behind an alarm. It needs an acknowledgement and a message of its own."""

    serial: int
    at: float
    since_at: float = 0.0  # the start of the violation, which is also that of its episode
    past_until_at: float = 0.0  # its end, if that was well before the rule found it, as in a backlog
    rearms: bool = True  # always; 0.6.0 reads it

    @property
    def period(self) -> tuple[float, float] | None:
        """See `Condition.period`."""
        return (self.since_at, self.past_until_at) if self.past_until_at else None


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
    severity: str = "warning"
    kind: str = ""  # of its condition
    group: str = ""  # in a flood, the condition that stands for this problem and others, such as `rule:hot:+`
    is_standby: bool = False  # taken over from an unavailable server, so it is sent only as an escalation
    labels: Labels = {}  # of its device, or those that all its `devices` share
    devices: DeviceGroup | None = None  # behind a failed gateway, broker or stage
    occurrence: Occurrence | None = None
    items: tuple[int, ...] = ()  # see `Condition.items`
    period: tuple[float, float] | None = None  # see `Condition.period` and `Alert.ended`
    basis: str = ""  # of an alarm: see `RuleSpec.basis`
    blinds: tuple[tuple[str, str], ...] = ()  # the name and the severity of each rule that it keeps from working


class AlertChange(msgspec.Struct, frozen=True):
    """New attributes of an open alert. `resumed_at` is set if its silence has ended."""

    problem: Problem
    is_silenced: bool
    resumed_at: float = 0.0


class Alert(msgspec.Struct, frozen=True):
    """A problem for which an alert was raised. Times are wall clock."""

    problem: Problem
    since_at: float
    raised_at: float
    told_at: float  # when it was raised, or the time of the last reminder
    taken_by: str = ""  # who acknowledged it, which suppresses reminders
    taken_at: float = 0.0
    note: str = ""  # their comment
    taken_serial: int = 0  # orders the changes of the acknowledgement across nodes
    is_silenced: bool = False
    resumed_at: float = 0.0  # when its last silence ended
    is_quiet: bool = False  # silenced or grouped ever since it was raised, so there was no event `AlertRaised`
    is_untold: bool = False  # a new violation awaits its message
    is_recurrence: bool = False  # the message at `told_at` reports a new violation
    formerly: str = ""  # the ID of the acknowledged alert that it continues, by which destinations know it
    taken_episode: int = 0  # the serial of the episode that was acknowledged, if it is known

    @property
    def episode_serial(self) -> int:
        """The serial of its current episode; 0 if only another node can tell."""
        if self.problem.occurrence:
            return self.problem.occurrence.serial
        return 0 if self.problem.shared else int(self.raised_at * 1000)

    @property
    def observed_at(self) -> float:
        """When this node noticed the problem. An alarm starts at the time of a record, which may be much earlier."""
        return self.raised_at if self.problem.occurrence and not self.problem.period else self.since_at

    def is_acknowledged(self, problem: Problem) -> bool:
        """Whether an acknowledgement covers the problem as it is now."""
        return bool(self.taken_by) and problem.recurred_at <= self.taken_at and not self.omits_items(problem)

    def omits_items(self, problem: Problem) -> bool:
        """Whether the problem lists something that the last message did not, or has recurred since a late report."""
        if self.problem.period and not problem.period:
            return True
        return bool(problem.items) and not set(problem.items).issubset(self.problem.items)

    def repeated(self, problem: Problem, at: float) -> Alert:
        """The alert after a reminder."""
        serial = self.taken_serial + bool(self.taken_by)
        alert = replace(self, problem=problem, told_at=at, taken_by="", taken_at=0.0, note="", taken_serial=serial)
        return replace(alert, is_untold=False, is_recurrence=self.is_untold)

    def recurred(self, problem: Problem, at: float) -> Alert:
        """The alert after a further violation. Escalation starts again only if it was acknowledged.

        A copy may learn of the violation after its acknowledgement, and leaves it to its node to withdraw an older one.
        """
        latest = replace(self.problem, text=problem.text, occurrence=problem.occurrence, period=problem.period)
        alert = replace(self, problem=latest)
        if self.problem.occurrence and self.problem.occurrence.period and problem.occurrence:
            alert = replace(alert, since_at=min(problem.occurrence.since_at, at))  # the past one was reported as ended
        if problem.occurrence is None:
            return alert
        alert = replace(alert, is_untold=True)
        is_covered = self.taken_at > problem.occurrence.at and not 0 < self.taken_episode < problem.occurrence.serial
        if not self.taken_by or (problem.shared and is_covered):
            return alert
        serial, resumed_at = self.taken_serial + (not problem.shared), min(at, problem.occurrence.at)
        return replace(alert, taken_by="", taken_at=0.0, note="", taken_serial=serial, resumed_at=resumed_at)

    def retold(self, at: float) -> Alert:
        """The alert after the message about a further violation."""
        return replace(self, told_at=at, is_untold=False, is_recurrence=True)

    def ended(self, at: float | None) -> Alert:
        """A resolved alert with its period, if the end of its problem is known."""
        if at is None or self.problem.period:
            return self
        return replace(self, problem=replace(self.problem, period=(self.since_at, max(at, self.since_at))))

    def changed(self, change: AlertChange, at: float) -> Alert:
        """The alert after a change. At the end of a silence it needs a new acknowledgement."""
        is_quiet = self.is_quiet and (change.is_silenced or bool(change.problem.group))
        alert = replace(self, problem=change.problem, is_silenced=change.is_silenced, is_quiet=is_quiet)
        return replace(alert.repeated(change.problem, at), resumed_at=change.resumed_at) if change.resumed_at else alert


class AlertsSeen(msgspec.Struct, frozen=True):
    """The result of evaluating the problems: new alerts, reminders, and resolved alerts with the reason."""

    raised: tuple[Alert, ...] = ()
    repeated: tuple[Problem, ...] = ()
    solved: dict[str, str] = {}
    at: float = 0.0  # the time of the reminders; default: that of the commit
    changed: tuple[AlertChange, ...] = ()
    recurred: tuple[Problem, ...] = ()
    retold: tuple[str, ...] = ()
    ended_at: dict[str, float] = {}  # of the problems of `solved`, which is earlier by `alerts.after`


class AlertAcknowledged(msgspec.Struct, frozen=True):
    """An operator acknowledged an alert, or withdrew the acknowledgement (`released`)."""

    about: str
    by: str
    note: str = ""
    released: bool = False
    serial: int = 0  # this and the time are set if another node has recorded it first
    at: float = 0.0
    episode: int = 0  # the serial of the episode that the operator saw, if it is known

    def is_outdated(self, alert: Alert) -> bool:
        """Whether the alert, or the acknowledgement to be withdrawn, is that of a later episode."""
        return 0 < self.episode < (alert.taken_episode if self.released else alert.episode_serial)
