"""Decides when to raise, repeat and resolve alerts. Pure.

A problem must persist for `alerts: {after: …}`, so neither a planned restart nor a crash with an immediate restart
raises an alert. A unit that will not be retried alerts at once (`failed_after`), since waiting changes nothing. An
alert resolves after a healthy period of `after`, so a flapping unit raises only one.

`system/health/alerts.py` passes the current problems to `judge`, which returns an `AlertsSeen` event. `fold.py` applies
it with `record_changes`, so the state and the events are committed together.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf
from typing import Any

import msgspec
from msgspec import Struct, field

from headworks.core.draft import Draft, record_event
from headworks.foundation.durations import span
from headworks.model.alerts import Alert, AlertAcknowledged, AlertsSeen, Problem
from headworks.model.keys import ALERTS_KEY
from headworks.model.specs import AlertSettings
from headworks.model.state import Now

ALERTS_MAX = 1000  # open alerts; further problems appear only in `hw status`


class Memory(Struct):
    """Monotonic times at which each subject failed or recovered. Not persisted, so a new system process starts over."""

    wrong: dict[str, float] = field(default_factory=dict)
    well: dict[str, float] = field(default_factory=dict)
    final: set[str] = field(default_factory=set)  # the final problems of the last check


class Findings(Struct, frozen=True):
    """The result of one check.

    `well` maps each recovered subject to a description. A subject in neither field is in transition, such as a starting
    unit.
    """

    problems: Iterable[Problem]
    well: Mapping[str, str]


def judge(
    alerts: Mapping[str, Alert], findings: Findings, memory: Memory, settings: AlertSettings, now: Now
) -> AlertsSeen | None:
    """Return the alerts to raise, repeat and resolve, or None if there are none."""
    raised, repeated, solved = list[Alert](), list[Problem](), dict[str, str]()
    memory.final.clear()
    for problem in findings.problems:
        if problem.final:
            memory.final.add(problem.about)
        memory.well.pop(problem.about, None)
        since = memory.wrong.setdefault(problem.about, now.steady)
        alert = alerts.get(problem.about)
        if alert is None:
            is_due = now.steady - since >= _wait_s(problem.about, memory, settings)
            if is_due and len(alerts) + len(raised) < ALERTS_MAX:
                raised.append(Alert(problem, now.wall - (now.steady - since), now.wall, now.wall))
        elif not alert.is_acknowledged(problem) and _remind_in_s(alert, settings, now) <= 0:
            repeated.append(problem)
    for subject, reason in findings.well.items():
        if now.steady - memory.well.setdefault(subject, now.steady) >= settings.after_s:
            memory.wrong.pop(subject, None)
            del memory.well[subject]
            if subject in alerts:
                solved[subject] = reason
    return AlertsSeen(tuple(raised), tuple(repeated), solved) if raised or repeated or solved else None


def next_check_s(alerts: Mapping[str, Alert], memory: Memory, settings: AlertSettings, now: Now) -> float | None:
    """Seconds until `judge` may return a new result for unchanged findings, or None. Past deadlines are ignored."""
    due = [at + settings.after_s - now.steady for at in memory.well.values()]
    pending = ((subject, at) for subject, at in memory.wrong.items() if subject not in alerts)
    due += [at + _wait_s(subject, memory, settings) - now.steady for subject, at in pending]
    due += [_remind_in_s(alert, settings, now) for alert in alerts.values() if not alert.taken_by]
    return min((wait_s for wait_s in due if 0 < wait_s < inf), default=None)


def _wait_s(subject: str, memory: Memory, settings: AlertSettings) -> float:
    return settings.failed_after_s if subject in memory.final else settings.after_s


def _remind_in_s(alert: Alert, settings: AlertSettings, now: Now) -> float:
    """Seconds until the next reminder. After a large clock step back it is due at once, which corrects `told_at`."""
    if not settings.remind_s:
        return inf
    elapsed_s = now.wall - max(alert.told_at, alert.taken_at)
    return settings.remind_s - elapsed_s if elapsed_s > -settings.remind_s else 0.0


def record_changes(draft: Draft, event: AlertsSeen, now: Now) -> None:
    """Store the alert changes and record their events, which trigger notification tasks."""
    for alert in event.raised:
        if (subject := alert.problem.about) not in draft.alerts:
            _put_alert(draft, subject, alert)
            record_event(draft, "AlertRaised", subject, now, raised_text(alert.problem), **event_data(alert))
    for problem in event.repeated:
        if (stored := draft.alerts.get(problem.about)) is not None and not stored.is_acknowledged(problem):
            stored = stored.repeated(problem, event.at or now.wall)
            _put_alert(draft, problem.about, stored)
            record_event(
                draft, "AlertRepeated", problem.about, now, reminder_text(stored, now.wall), **event_data(stored)
            )
    for subject, reason in event.solved.items():
        if (stored := draft.alerts.get(subject)) is not None:
            _put_alert(draft, subject, None)
            record_event(
                draft, "AlertSolved", subject, now, resolved_text(stored, reason, now.wall), **event_data(stored)
            )


def acknowledge(draft: Draft, event: AlertAcknowledged, now: Now) -> None:
    """Acknowledge an alert, which suppresses reminders, or withdraw the acknowledgement."""
    alert = draft.alerts.get(event.about)
    if alert is None or (event.released and not alert.taken_by):
        return
    if event.released:
        updated = msgspec.structs.replace(alert, taken_by="", taken_at=0.0, note="", told_at=now.wall)
        text = f"acknowledgement withdrawn by {event.by}"
    else:
        updated = msgspec.structs.replace(alert, taken_by=event.by, taken_at=now.wall, note=event.note)
        text = f"acknowledged by {event.by}"
    _put_alert(draft, event.about, updated)
    text = f"{text}: {event.note}" if event.note else text
    record_event(draft, "AlertTaken", event.about, now, text, **event_data(updated))


def _put_alert(draft: Draft, subject: str, alert: Alert | None) -> None:
    if alert is None:
        del draft.alerts[subject]
    else:
        draft.alerts[subject] = alert
    draft.writes.add(ALERTS_KEY)


def raised_text(problem: Problem) -> str:
    """The text of the event `AlertRaised`."""
    count = problem.waiting
    return problem.text + (f"; blocking {count} other instance{'s' if count > 1 else ''}" if count else "")


def reminder_text(alert: Alert, now: float) -> str:
    """The text of the event `AlertRepeated`."""
    return f"unresolved for {span(max(0.0, now - alert.since_at))}: {raised_text(alert.problem)}"


def resolved_text(alert: Alert, reason: str, now: float) -> str:
    """The text of the event `AlertSolved`."""
    return f"{reason} (alert lasted {span(max(0.0, now - alert.since_at))})"


def event_data(alert: Alert) -> dict[str, Any]:
    """The payload common to all alert events."""
    problem = alert.problem
    optional = {"run": problem.run, "by": alert.taken_by, "fix": problem.fix, "command": problem.command}
    data = {"failed": problem.failed, "since": round(alert.since_at, 3), "waiting": problem.waiting}
    return data | {name: value for name, value in optional.items() if value}
