"""Decides when to raise, repeat and resolve alerts. Pure.

A problem must persist for `alerts: {after: …}`, so neither a planned restart nor a crash with an immediate restart
raises an alert. A unit that will not be retried alerts at once (`failed_after`), since waiting changes nothing. An
alert resolves after a healthy period of `after`, so a flapping unit raises only one.

A further violation of a rule continues its open alert. It also withdraws the acknowledgement at once,
and is sent when `after` has passed since the last message.

A silenced alert, and one that belongs to the group of a flood, is *quiet*: it is listed and can be acknowledged, but
has no reminders, and its events have kinds of their own, so that they trigger no notification task.

`system/alarms/alerts.py` passes the current problems to `judge`, which returns an `AlertsSeen` event. `core/fold.py`
applies it with `record_changes`, so the state and the events are committed together.
"""

from collections import Counter
from collections.abc import Collection, Container, Iterable, Mapping
from math import inf
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from headworks.core.draft import Draft, record_event
from headworks.foundation.durations import span
from headworks.model.alarms.alerts import Alert, AlertAcknowledged, AlertChange, AlertsSeen, Problem
from headworks.model.alarms.controls import SilenceIndex
from headworks.model.alarms.rules import ALARMS_MAX, DETAILED_MAX, RULE
from headworks.model.keys import ALERTS_KEY
from headworks.model.specs import AlertSettings
from headworks.model.state import Now
from headworks.names import split_node

RETOLD_S = 15.0  # in which the message about a violation that has ended is queued, also after a restart
# The limits of open alerts. They are separate, so that neither alarms nor their floods can displace other alerts.
ALERTS_MAX, OF_RULES_MAX, GROUPED_MAX = 1000, 5000, 5000
OPEN_MAX = ALERTS_MAX + OF_RULES_MAX + GROUPED_MAX
OVERFLOW = "alerts:limit"  # the ID of the condition, and of its alert, which has no limit
_LIMITS = {"own": ALERTS_MAX, "copied": ALERTS_MAX, "rule": OF_RULES_MAX, "grouped": GROUPED_MAX, OVERFLOW: 1}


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

    problems: Collection[Problem]
    well: Mapping[str, str]
    silences: SilenceIndex = SilenceIndex(())
    expired: SilenceIndex = SilenceIndex(())
    predecessors: Mapping[str, Alert] = {}  # by the ID of the alert that takes over their acknowledgement


def judge(
    alerts: Mapping[str, Alert], findings: Findings, memory: Memory, settings: AlertSettings, now: Now
) -> AlertsSeen | None:
    """Return the alerts to raise, repeat and resolve, or None if there are none."""
    problems = {problem.about: problem for problem in findings.problems}
    raised = _due_alerts(alerts, problems.values(), memory, settings, now)
    for id in raised.keys() & findings.predecessors.keys():
        old = findings.predecessors[id]
        raised[id] = replace(raised[id], taken_by=old.taken_by, taken_at=now.wall, note=old.note, taken_serial=1)
        raised[id] = replace(raised[id], formerly=old.formerly or old.problem.about)
    solved = dict[str, str]()
    untold = {id for id, alert in alerts.items() if _retell_in_s(alert, settings, now) < inf}
    for subject, reason in findings.well.items():
        if now.steady - memory.well.setdefault(subject, now.steady) >= settings.after_s and subject not in untold:
            memory.wrong.pop(subject, None)
            del memory.well[subject]
            if subject in alerts:
                solved[subject] = reason
    current = {**alerts, **raised}
    silenced = {id for id, alert in current.items() if findings.silences.find(id, problems.get(id, alert.problem))}
    groups = complete_groups(current)  # with recovering members, since the shared condition ends slightly later
    silenced |= {group for group, members in groups.items() if silenced.issuperset(members)}
    attended = attended_groups(current)
    repeated, changed = list[Problem](), list[AlertChange]()
    recurred, retold = list[Problem](), list[str]()
    for id, alert in alerts.items():
        if id in findings.well and id not in untold:
            continue
        problem = problems.get(id, alert.problem)
        if not (has_recurred := _serial(problem) > _serial(alert.problem)):
            problem = replace(problem, occurrence=alert.problem.occurrence)
        if not alert.problem.group:
            problem = replace(problem, group="")
        if (change := _change(alert, problem, silenced, findings.expired, now)) is not None:
            changed.append(change)
        elif _retell_in_s(alert, settings, now) <= 0:
            retold.append(id)
        elif has_recurred:
            recurred.append(problem)
        elif id in problems and id not in attended and _needs_reminder(alert, problem, settings, now):
            repeated.append(problem)
    new = tuple(
        replace(alert, is_silenced=id in silenced, is_quiet=id in silenced or bool(alert.problem.group))
        for id, alert in raised.items()
    )
    seen = AlertsSeen(
        new, tuple(repeated), solved, changed=tuple(changed), recurred=tuple(recurred), retold=tuple(retold)
    )
    return None if seen == AlertsSeen() else seen


def _serial(problem: Problem) -> int:
    return problem.occurrence.serial if problem.occurrence else 0


def _retell_in_s(alert: Alert, settings: AlertSettings, now: Now) -> float:
    """Seconds until a further violation is sent. After a clock step back it is due at once."""
    if not alert.is_untold or alert.is_silenced:
        return inf
    return 0.0 if now.wall < alert.told_at else alert.told_at + settings.after_s - now.wall


def held_back(alerts: Mapping[str, Alert], ended: Iterable[str], now: float) -> set[str]:
    """An alert whose problem has ended sends no further messages, except the one that a violation was waiting for."""
    retold = {id for id, alert in alerts.items() if alert.is_recurrence and 0 <= now - alert.told_at < RETOLD_S}
    return set(ended) - retold


def _due_alerts(
    alerts: Mapping[str, Alert], problems: Iterable[Problem], memory: Memory, settings: AlertSettings, now: Now
) -> dict[str, Alert]:
    """Note the problems in `memory`, and return new alerts for those that have lasted long enough."""
    raised = dict[str, Alert]()
    counts = _quota_counts(alerts)
    memory.final.clear()
    for problem in problems:
        if problem.final:
            memory.final.add(problem.about)
        memory.well.pop(problem.about, None)
        age_s = now.steady - memory.wrong.setdefault(problem.about, now.steady)
        has_room = counts[_quota(problem)] < _LIMITS[_quota(problem)]
        is_due = problem.period is not None or age_s >= _wait_s(problem.about, memory, settings)
        if problem.about not in alerts and has_room and is_due:
            since_at = min(_start_of(problem) or now.wall - age_s, now.wall)
            raised[problem.about] = Alert(problem, since_at, now.wall, now.wall)
            counts[_quota(problem)] += 1
    return raised


def _start_of(problem: Problem) -> float | None:
    """An alarm starts with its episode. Other problems have only been observed since some time."""
    if problem.period:
        return max(problem.period[0], 0.0)
    return problem.occurrence.since_at if problem.occurrence else None


def _quota(problem: Problem) -> str:
    """The limit that a problem counts towards. The alerts of other nodes must not displace those of this one."""
    if problem.group:
        return "grouped"
    if split_node(problem.about)[1]:
        return "copied"
    if problem.about == OVERFLOW:
        return OVERFLOW
    return "rule" if problem.about.startswith(f"{RULE}:") else "own"


def _quota_counts(alerts: Mapping[str, Alert]) -> Counter[str]:
    return Counter(_quota(alert.problem) for alert in alerts.values() if not alert.problem.is_standby)


def is_overflowing(alerts: Mapping[str, Alert], problems: Iterable[Problem]) -> bool:
    """Whether a limit keeps a problem from raising its alert. A flood does not count, because it has one for all."""
    counts = _quota_counts(alerts)
    waiting = {_quota(problem) for problem in problems if problem.about not in alerts and not problem.group}
    return any(counts[quota] >= _LIMITS[quota] for quota in waiting)


def _change(
    alert: Alert, problem: Problem, silenced: Container[str], expired: SilenceIndex, now: Now
) -> AlertChange | None:
    is_silenced = problem.about in silenced
    if alert.is_silenced and not is_silenced:
        silence = expired.find(problem.about, problem)  # its end is the same on all servers, unlike this check's time
        return AlertChange(problem, False, (silence.ended_at or silence.until_at) if silence else now.wall)
    updated = replace(alert.problem, severity=problem.severity, kind=problem.kind, group=problem.group)
    updated = replace(updated, is_standby=problem.is_standby, labels=problem.labels, devices=problem.devices)
    updated = replace(updated, basis=problem.basis, blinds=problem.blinds)
    return None if (updated, is_silenced) == (alert.problem, alert.is_silenced) else AlertChange(updated, is_silenced)


def reopened(
    alerts: Mapping[str, Alert], problems: Mapping[str, Problem], retired_at: Mapping[str, float], now: float
) -> tuple[AlertChange, ...]:
    """Alarms that outlast the retirement of their device lose an earlier acknowledgement, and are sent again."""
    return tuple(
        AlertChange(replace(alert.problem, text=problems[id].text), alert.is_silenced, now)
        for id, at in retired_at.items()
        if id in problems and (alert := alerts[id]).taken_by and max(alert.taken_at, alert.resumed_at) < at <= now
    )


def _needs_reminder(alert: Alert, problem: Problem, settings: AlertSettings, now: Now) -> bool:
    if alert.omits_items(problem) and not alert.is_silenced:
        return abs(now.wall - alert.told_at) >= settings.after_s
    return not alert.is_acknowledged(problem) and _remind_in_s(alert, settings, now) <= 0


def complete_groups(alerts: Mapping[str, Alert]) -> dict[str, list[str]]:
    """The members of each group that has reached no limit, so that all its problems have alerts of their own."""
    groups = dict[str, list[str]]()
    for id, alert in alerts.items():
        if alert.problem.group:
            groups.setdefault(alert.problem.group, []).append(id)
    if sum(map(len, groups.values())) >= GROUPED_MAX:
        return {}
    return {group: members for group, members in groups.items() if len(members) < DETAILED_MAX - 2 * ALARMS_MAX}


def attended_groups(alerts: Mapping[str, Alert]) -> set[str]:
    """The groups whose members are all acknowledged or silenced. They need neither reminders nor escalation."""
    groups = complete_groups(alerts).items()
    return {group for group, members in groups if all(alerts[id].taken_by or alerts[id].is_silenced for id in members)}


def next_check_s(alerts: Mapping[str, Alert], memory: Memory, settings: AlertSettings, now: Now) -> float | None:
    """Seconds until `judge` may return a new result for unchanged findings, or None. Past deadlines are ignored."""
    due = [at + settings.after_s - now.steady for at in memory.well.values()]
    pending = ((subject, at) for subject, at in memory.wrong.items() if subject not in alerts)
    due += [at + _wait_s(subject, memory, settings) - now.steady for subject, at in pending]
    due += [_remind_in_s(alert, settings, now) for alert in alerts.values() if not alert.taken_by]
    due += [_retell_in_s(alert, settings, now) for alert in alerts.values() if alert.is_untold]
    return min((wait_s for wait_s in due if 0 < wait_s < inf), default=None)


def _wait_s(subject: str, memory: Memory, settings: AlertSettings) -> float:
    return settings.failed_after_s if subject in memory.final else settings.after_s


def _remind_in_s(alert: Alert, settings: AlertSettings, now: Now) -> float:
    """Seconds until the next reminder. After a large clock step back it is due at once, which corrects `told_at`."""
    if not settings.remind_s or alert.is_silenced or alert.problem.group:
        return inf
    elapsed_s = now.wall - max(alert.told_at, alert.taken_at)
    return settings.remind_s - elapsed_s if elapsed_s > -settings.remind_s else 0.0


def record_changes(draft: Draft, event: AlertsSeen, now: Now) -> None:
    """Store the alert changes and record their events, which trigger notification tasks."""
    for alert in event.raised:
        if (subject := alert.problem.about) not in draft.alerts:
            _put_alert(draft, subject, alert)
            recorded = replace(alert, is_quiet=True) if alert.formerly else alert
            _record(draft, "AlertRaised", recorded, now, raised_text(alert.problem))
    for change in event.changed:
        if (stored := draft.alerts.get(change.problem.about)) is not None:
            alert = stored.changed(change, event.at or now.wall)
            _put_alert(draft, change.problem.about, alert)
            if stored.is_quiet and not alert.is_quiet:
                _record(draft, "AlertRaised", alert, now, raised_text(alert.problem))
            elif change.resumed_at and not alert.is_quiet:
                _record_reminder(draft, alert, now)
    for problem in event.repeated:
        if (stored := draft.alerts.get(problem.about)) is not None and not stored.is_acknowledged(problem):
            stored = stored.repeated(problem, event.at or now.wall)
            _put_alert(draft, problem.about, stored)
            _record_reminder(draft, stored, now)
    _record_recurrences(draft, event, now)
    for subject, reason in event.solved.items():
        if (stored := draft.alerts.get(subject)) is not None:
            _put_alert(draft, subject, None)
            ended = stored.ended(event.ended_at.get(subject))
            _record(draft, "AlertSolved", ended, now, resolved_text(ended, reason, now.wall))


def _record_recurrences(draft: Draft, event: AlertsSeen, now: Now) -> None:
    for problem in event.recurred:
        if (stored := draft.alerts.get(problem.about)) is not None:
            _put_alert(draft, problem.about, stored.recurred(problem, event.at or now.wall))
    for id in filter(draft.alerts.__contains__, event.retold):
        alert = draft.alerts[id].retold(event.at or now.wall)
        _put_alert(draft, id, alert)
        if not alert.is_quiet:
            _record_reminder(draft, alert, now)


def acknowledge(draft: Draft, event: AlertAcknowledged, now: Now) -> None:
    """Acknowledge an alert, which suppresses reminders, or withdraw the acknowledgement. The first person stays."""
    alert = draft.alerts.get(event.about)
    if alert is None or (event.released and not alert.taken_by) or 0 < event.serial <= alert.taken_serial:
        return
    is_second = not (event.released or event.serial) and alert.taken_by not in ("", event.by)
    if is_second or event.is_outdated(alert):
        return
    serial = event.serial or max(int(now.wall * 1000), alert.taken_serial + 1)
    alert = replace(alert, taken_serial=serial, taken_episode=event.episode)
    if event.released:
        resumed_at = max(alert.resumed_at, min(event.at, now.wall))  # a copy is sent again like its original
        updated = replace(alert, taken_by="", taken_at=0.0, note="", told_at=now.wall, resumed_at=resumed_at)
        updated = replace(updated, is_recurrence=False)
        text = f"acknowledgement withdrawn by {event.by}"
    else:
        updated = replace(alert, taken_by=event.by, taken_at=event.at or now.wall, note=event.note)
        text = f"acknowledged by {event.by}"
    _put_alert(draft, event.about, updated)
    text = f"{text}: {event.note}" if event.note else text
    _record(draft, "AlertTaken", updated, now, text)


def _record(draft: Draft, kind: str, alert: Alert, now: Now, text: str) -> None:
    if alert.is_quiet:
        kind = {"AlertRaised": "QuietAlertRaised", "AlertTaken": "QuietAlertTaken", "AlertSolved": "QuietAlertSolved"}[
            kind
        ]
    record_event(draft, kind, alert.problem.about, now, text, **event_data(alert))


def _record_reminder(draft: Draft, alert: Alert, now: Now) -> None:
    record_event(draft, "AlertRepeated", alert.problem.about, now, reminder_text(alert, now.wall), **event_data(alert))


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
    if alert.is_recurrence:
        return f"violated again: {raised_text(alert.problem)}"
    return f"unresolved for {span(max(0.0, now - alert.since_at))}: {raised_text(alert.problem)}"


def resolved_text(alert: Alert, reason: str, now: float) -> str:
    """The text of the event `AlertSolved`."""
    ended_at = min(period[1], now) if (period := alert.problem.period) else now
    return f"{reason} (alert lasted {span(max(0.0, ended_at - alert.since_at))})"


def event_data(alert: Alert) -> dict[str, Any]:
    """The payload common to all alert events."""
    problem = alert.problem
    optional = {
        "run": problem.run,
        "by": alert.taken_by,
        "fix": problem.fix,
        "command": problem.command,
        "severity": problem.severity,
        "note": alert.note,
        "silenced": alert.is_silenced,
        "shared": problem.shared,
        "recurrence": alert.is_recurrence,
        "until": problem.period and round(problem.period[1], 3),
    }
    data = {"failed": problem.failed, "since": round(alert.since_at, 3), "waiting": problem.waiting}
    return data | {name: value for name, value in optional.items() if value}
