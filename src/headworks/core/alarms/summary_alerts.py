"""Derives the alert that version 1 of the file has for all failed devices of a list. Pure.

Release 0.4.0 raised `stage-warning:UNIT` where each device and gateway now has an alert. Triggers and scripts still use
that ID, so it remains as a *summary* of its *members*. A summary has events and can be acknowledged. It is not stored,
so it is neither listed, counted nor sent.

For example, p1 fails at 10:00 and p2 at 10:05, and they recover at 10:10 and 10:20. The summary is raised at 10:00 and
resolved at 10:20. It is acknowledged while all its members are, and has the reminders of the first one that needs them.

Read next: `core/alarms/alerts.py`, which records the events.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.health.conditions import TEXT_CHARS_MAX, Kind
from headworks.model.signals.devices import split_device_id, summary_id_of


def summary_id(problem: Problem) -> str:
    """The ID of the summary that includes a problem, or an empty string. A flood counts as its shared alert."""
    return summary_id_of(problem.about) if problem.has_summary and not problem.group else ""


def members_by_summary(alerts: Mapping[str, Alert]) -> dict[str, list[Alert]]:
    """The members of each open summary, in the order in which they were raised."""
    members = dict[str, list[Alert]]()
    for alert in alerts.values():
        if id := summary_id(alert.problem):
            members.setdefault(id, []).append(alert)
    return members


def with_members(alerts: Mapping[str, Alert], ids: Iterable[str]) -> set[str]:
    """Add the IDs of the members of the summaries among `ids`."""
    selected = set(ids)
    summaries = members_by_summary(alerts)
    return selected | {member.problem.about for id in selected & summaries.keys() for member in summaries[id]}


def summary_of(members: Sequence[Alert]) -> Alert:
    """The summary as an alert. Its acknowledgement is the latest one of its members."""
    first = members[0]
    stage, _ = split_device_id(first.problem.about)
    problem = Problem(
        summary_id(first.problem),
        f"{stage} warns: {'; '.join(member.problem.text for member in members)}"[:TEXT_CHARS_MAX],
        command=first.problem.command,
        shared=first.problem.shared,
        kind=Kind.STAGE_WARNING,
    )
    summary = Alert(
        problem,
        min(member.summary_since_at or member.since_at for member in members),
        first.raised_at,
        first.told_at,
        is_silenced=all(member.is_silenced for member in members),
        is_quiet=all(member.is_quiet for member in members),
    )
    if not all(member.taken_by for member in members):
        return summary
    latest = max(members, key=lambda member: member.taken_at)
    return replace(summary, taken_by=latest.taken_by, taken_at=latest.taken_at, note=latest.note)


def has_reminder(before: Sequence[Alert], after: Sequence[Alert]) -> bool:
    """Whether the first member that needs reminders has just had one."""
    told_at = {member.problem.about: member.told_at for member in before}
    first = next((member for member in after if not (member.taken_by or member.is_silenced or member.is_quiet)), None)
    return first is not None and told_at.get(first.problem.about, first.told_at) != first.told_at
