"""Open alerts as the API represents them."""

from collections import Counter
from collections.abc import Collection

import msgspec

from headworks.model.alarms.alerts import SEVERITIES, Alert
from headworks.model.alarms.controls import Silence, SilenceState
from headworks.model.alarms.rules import split_alarm_id
from headworks.model.signals.devices import Labels, split_device_id
from headworks.names import split_node


class SilenceShape(msgspec.Struct, frozen=True):
    """A silence. With `node`, it applies only to the alerts of that edge node."""

    id: str
    pattern: str
    exact: bool
    from_at: float
    until_at: float
    by: str
    note: str
    node: str
    state: SilenceState
    labels: tuple[str, ...] = ()
    ended_by: str = ""


class AlarmReading(msgspec.Struct, frozen=True):
    """The data behind a rule's alert. `key`, `value` and `at` are those of the device's latest record, if known."""

    topic: str
    key: str | None
    by: str
    field: str
    threshold: float | None
    value: float | bool | str | None
    at: float | None
    device_state: str = ""  # if a source on its node reads the device


class AlertShape(msgspec.Struct, frozen=True):
    """An alert. `about` is a unit, or a machine component as in `hw health`. `taken_by` is who acknowledged it.

    `output` is the last lines of the run that caused it, and is set only for the newest ten in the list of alerts.
    `state` is `active`, `recovering` (the problem has ended), or `stale` (its rule is stopped or its node is offline).
    `episode` is the latest of its `occurrences`, and `resolved_at` the end of that. `headline` replaces the text of a
    rule without `message`. Only the response to an acknowledgement has a `warning`, such as who was first.
    """

    about: str
    text: str
    since_at: float
    raised_at: float
    failed: bool
    waiting: int
    taken_by: str = ""
    taken_at: float | None = None
    note: str = ""
    output: list[str] | msgspec.UnsetType = msgspec.UNSET
    severity: str = "warning"
    kind: str = ""
    fix: str = ""
    command: str = ""
    node: str = ""
    rule: str = ""
    key: str = ""
    state: str = "active"
    silence: SilenceShape | None = None
    reading: AlarmReading | None = None
    labels: Labels = {}
    episode: str = ""
    headline: str = ""
    occurrences: int = 1
    resolved_at: float | None = None
    warning: str | msgspec.UnsetType = msgspec.UNSET


class AlertCounts(msgspec.Struct, frozen=True):
    """The numbers of open alerts. `unacknowledged` excludes silenced ones."""

    total: int = 0
    critical: int = 0
    warning: int = 0
    info: int = 0
    unacknowledged: int = 0
    silenced: int = 0


def shape(alert: Alert) -> AlertShape:
    """Convert the stored part of an alert."""
    problem = alert.problem
    rule, key = split_alarm_id(problem.about)
    return AlertShape(
        problem.about,
        problem.text,
        round(alert.since_at, 3),
        round(alert.raised_at, 3),
        problem.failed,
        problem.waiting,
        alert.taken_by,
        round(alert.taken_at, 3) or None,
        alert.note,
        severity=problem.severity,
        kind=problem.kind,
        fix=problem.fix,
        command=problem.command,
        node=split_node(problem.about)[1],
        rule=rule,
        key=key or split_device_id(problem.about)[1],
        labels=problem.labels,
    )


def silence_shape(silence: Silence, now: float) -> SilenceShape:
    """Convert a silence."""
    return SilenceShape(
        silence.id, silence.pattern, silence.exact, silence.from_at, silence.ended_at or silence.until_at,
        silence.by, silence.note, silence.node, silence.state_at(now), silence.labels, silence.ended_by,
    )  # fmt: skip


def count_alerts(alerts: Collection[AlertShape]) -> AlertCounts:
    """Count alerts by severity and by the attention that they need."""
    severities = Counter(alert.severity for alert in alerts)
    return AlertCounts(
        total=len(alerts),
        unacknowledged=sum(not (alert.taken_by or alert.silence) for alert in alerts),
        silenced=sum(alert.silence is not None for alert in alerts),
        **{severity: severities[severity] for severity in SEVERITIES},
    )


def urgency(alert: AlertShape) -> tuple[bool, int, bool, float, str]:
    """The sort key of the operator's list."""
    rank = SEVERITIES.index(alert.severity) if alert.severity in SEVERITIES else 0
    return alert.silence is not None, rank, bool(alert.taken_by), -alert.since_at, alert.about
