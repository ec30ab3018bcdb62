"""Alerts: when a problem is worth telling people, when they are reminded, and when it is over. Pure.

A problem must last for `alerts: {after: …}`. So a planned restart is none, and neither is a crash after which the unit
runs again at once. A unit that is not tried again is an alert at once (`failed_after`), since waiting changes nothing.
An alert is over when all was well for the time of `after`, so a unit that comes and goes is one alert.

    found problems ─► judge() ─► AlertsSeen ─► seen(): state and events in one commit

Who looks: `system/health/alerts.py`. Who calls `seen` and `taken`: `fold.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf
from typing import Any

import msgspec
from msgspec import Struct, field

from headworks.core.draft import Draft, record_event
from headworks.durations import span
from headworks.model.alerts import Alert, AlertAcknowledged, AlertsSeen, Problem
from headworks.model.keys import ALERTS_KEY
from headworks.model.specs import AlertSettings
from headworks.model.state import Now

ALERTS_MAX = 1000  # open ones; further problems are seen in `hw status`


class Memory(Struct):
    """Since when (steady) something is wrong or well again, by what it is about. Not stored: a new system process
    begins to count again.
    """

    wrong: dict[str, float] = field(default_factory=dict)
    well: dict[str, float] = field(default_factory=dict)
    final: set[str] = field(default_factory=set)  # of the problems at the last look


class Findings(Struct, frozen=True):
    """One look. `well`: what was wrong and is not any more, in words. What is in neither is on its way, such as a unit
    that is starting.
    """

    problems: Iterable[Problem]
    well: Mapping[str, str]


def judge(
    alerts: Mapping[str, Alert], found: Findings, memory: Memory, settings: AlertSettings, now: Now
) -> AlertsSeen | None:
    """What follows from what is found now; None when nothing does."""
    raised, repeated, solved = list[Alert](), list[Problem](), dict[str, str]()
    memory.final.clear()
    for problem in found.problems:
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
    for about, reason in found.well.items():
        if now.steady - memory.well.setdefault(about, now.steady) >= settings.after_s:
            memory.wrong.pop(about, None)
            del memory.well[about]
            if about in alerts:
                solved[about] = reason
    return AlertsSeen(tuple(raised), tuple(repeated), solved) if raised or repeated or solved else None


def next_look_s(alerts: Mapping[str, Alert], memory: Memory, settings: AlertSettings, now: Now) -> float | None:
    """After how long `judge` may say something new though nothing has changed; None: never. What is due already waits
    for a change.
    """
    due = [at + settings.after_s - now.steady for at in memory.well.values()]
    untold = ((about, at) for about, at in memory.wrong.items() if about not in alerts)
    due += [at + _wait_s(about, memory, settings) - now.steady for about, at in untold]
    due += [_remind_in_s(alert, settings, now) for alert in alerts.values() if not alert.taken_by]
    return min((wait_s for wait_s in due if 0 < wait_s < inf), default=None)


def _wait_s(about: str, memory: Memory, settings: AlertSettings) -> float:
    return settings.failed_after_s if about in memory.final else settings.after_s


def _remind_in_s(alert: Alert, settings: AlertSettings, now: Now) -> float:
    """After the clock was set back, a reminder is due at once, which also corrects `told_at`."""
    if not settings.remind_s:
        return inf
    elapsed_s = now.wall - max(alert.told_at, alert.taken_at)
    return settings.remind_s - elapsed_s if elapsed_s > -settings.remind_s else 0.0


def seen(draft: Draft, event: AlertsSeen, now: Now) -> None:
    """Write it down, and tell: events start the tasks that send messages."""
    for alert in event.raised:
        if (about := alert.problem.about) not in draft.alerts:
            _put(draft, about, alert)
            record_event(draft, "AlertRaised", about, now, raised_text(alert.problem), **event_data(alert))
    for problem in event.repeated:
        if (known := draft.alerts.get(problem.about)) is not None and not known.is_acknowledged(problem):
            known = known.repeated(problem, event.at or now.wall)
            _put(draft, problem.about, known)
            record_event(
                draft, "AlertRepeated", problem.about, now, reminder_text(known, now.wall), **event_data(known)
            )
    for about, reason in event.solved.items():
        if (known := draft.alerts.get(about)) is not None:
            _put(draft, about, None)
            record_event(draft, "AlertSolved", about, now, solved_text(known, reason, now.wall), **event_data(known))


def taken(draft: Draft, event: AlertAcknowledged, now: Now) -> None:
    """A person takes care of it: no reminder follows."""
    alert = draft.alerts.get(event.about)
    if alert is None or (event.released and not alert.taken_by):
        return
    if event.released:
        told = msgspec.structs.replace(alert, taken_by="", taken_at=0.0, note="", told_at=now.wall)
        text = f"acknowledgement withdrawn by {event.by}"
    else:
        told = msgspec.structs.replace(alert, taken_by=event.by, taken_at=now.wall, note=event.note)
        text = f"acknowledged by {event.by}"
    _put(draft, event.about, told)
    text = f"{text}: {event.note}" if event.note else text
    record_event(draft, "AlertTaken", event.about, now, text, **event_data(told))


def _put(draft: Draft, about: str, alert: Alert | None) -> None:
    if alert is None:
        del draft.alerts[about]
    else:
        draft.alerts[about] = alert
    draft.writes.add(ALERTS_KEY)


def raised_text(problem: Problem) -> str:
    """The text of the event `AlertRaised`."""
    count = problem.waiting
    return problem.text + (f"; blocking {count} other instance{'s' if count > 1 else ''}" if count else "")


def reminder_text(alert: Alert, now: float) -> str:
    """The text of the event `AlertRepeated`."""
    return f"unresolved for {span(max(0.0, now - alert.since_at))}: {raised_text(alert.problem)}"


def solved_text(alert: Alert, reason: str, now: float) -> str:
    """The text of the event `AlertSolved`."""
    return f"{reason} (alert lasted {span(max(0.0, now - alert.since_at))})"


def event_data(alert: Alert) -> dict[str, Any]:
    """The data of all events of an alert."""
    problem = alert.problem
    optional = {"run": problem.run, "by": alert.taken_by, "fix": problem.fix, "command": problem.command}
    data = {"failed": problem.failed, "since": round(alert.since_at, 3), "waiting": problem.waiting}
    return data | {name: value for name, value in optional.items() if value}
