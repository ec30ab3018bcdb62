"""The keys of `alerts:`."""

from typing import Annotated, Any

from pydantic import BeforeValidator, Field

from headworks.config.schema.field_types import Boolean, Constant, Duration, Text
from headworks.config.schema.label_selectors import LabelSelectors
from headworks.config.schema.placement import Nodes
from headworks.config.schema.reports import WeeklyHours
from headworks.config.schema.section import Section, one_or_many
from headworks.model.alarms.alerts import Severity


def _as_hours(value: Any) -> Any:
    """A string such as `Mo-Fr` is short for whole days."""
    items = value if isinstance(value, list) else [value]
    return [{"days": item} if isinstance(item, str) else item for item in items]


RuleCalendar = Annotated[
    list[WeeklyHours],
    BeforeValidator(_as_hours, json_schema_input_type=Constant | WeeklyHours | list[Constant | WeeklyHours]),
]


class AlertRule(Section):
    """Raises an alert for each key whose records meet a condition, or stop arriving."""

    topic: Constant = Field(description="The topic to watch.")
    when: Text = Field(
        default="", description="An SQL condition on a record, such as `celsius > 90` or `level > ${label:high}`."
    )
    for_: Duration = Field(default=0.0, alias="for", description="How long `when` must hold.")
    until: Text = Field(
        default="", description="The condition that ends the alert, such as `celsius < 85`. Default: `when` is false."
    )
    silent_for: Duration | None = Field(
        default=None, description="Instead of `when`: alert once a key has sent nothing for this long."
    )
    key: Constant = Field(default="", description="Only records whose key matches this pattern, such as `pump-*`.")
    labels: LabelSelectors = Field(default=[], description="Only devices with these labels, such as `line=2`.")
    by: Constant = Field(default="", description="A field or SQL expression that identifies a device. Default: `key`.")
    forget_after: Duration = Field(
        default=0.0, description="Forget a key and resolve its alert after this long without a record. `0` keeps it."
    )
    severity: Severity = Field(default="warning", description="Orders the list of alerts, and selects `alerts.routes`.")
    message: Constant = Field(
        default="", description="The text of the alert, with the record's fields: `{key} is at {celsius:.1f} °C`."
    )
    calendar: RuleCalendar = Field(
        default=[], description="The hours in which the rule raises alarms, in the file's `zone`. Default: always."
    )
    hold_fields: Boolean = Field(
        default=False, description="Has no effect, because a rule always sees all valid fields of a device."
    )
    late: Duration = Field(
        default=0.0, description="How long `latest` waits for the readings of other keys, by default `5s`."
    )
    node: Nodes = Field(default=None, description="Where the rule of a deployed app runs, as for a unit.")


class NotificationRoute(Section):
    """Sends the alerts that match all its filters to further destinations."""

    to: Annotated[list[Text], one_or_many] = Field(description="A URL or a list of URLs, as in `alerts.to`.")
    severity: Annotated[list[Severity], one_or_many] = Field(default=[], description="Only alerts of these severities.")
    rules: Annotated[list[Constant], one_or_many] = Field(
        default=[], description="Only the alerts of these rules, such as `hot`, `boiler-*` or `APP/hot`."
    )
    labels: LabelSelectors = Field(
        default=[], description="Only the alerts of devices that match all these selectors, such as `line=2`."
    )
    escalate_after: Duration = Field(
        default=0.0, description="Only alerts that nobody has acknowledged within this time."
    )


class AppAlerts(Section):
    """The alert rules of an app."""

    rules: dict[str, AlertRule] = Field(
        default={}, description="Alerts on the data in topics, by name. Each runs as the stage `alert-NAME`."
    )


class Alerts(AppAlerts):
    """Controls when a condition raises an alert, and who is notified. Alerts are also recorded as events."""

    to: Annotated[list[Text], one_or_many] = Field(
        default=[],
        description="A URL or a list of URLs that receive every alert, reminder and recovery: `https://HOST/PATH` for "
        "a webhook, or `smtp://USER:${secret:NAME}@HOST?to=ADDRESS` for mail. `${secret:NAME}` can hold a whole URL. "
        "PagerDuty and Opsgenie take the URL of their API with `#token=${secret:NAME}`. "
        "`apprise:${secret:NAME}` sends to the Apprise URL in that secret. "
        "In a cluster, servers without this key use the destinations of the others.",
    )
    routes: list[NotificationRoute] = Field(
        default=[],
        description="Destinations that receive only some alerts. Every matching route applies. Without `to`, an alert "
        "that matches no route takes them all.",
    )
    heartbeat: Text | None = Field(
        default=None,
        description="A URL that is requested periodically while the platform can do its work, so that an external "
        "monitor notices when the requests stop.",
    )
    heartbeat_every: Duration = Field(default=60.0, description="Interval between heartbeats.")
    after: Duration = Field(
        default=30.0,
        description="How long a problem must last to raise an alert, so that planned restarts and brief failures raise "
        "none. The alert is resolved once the problem has been absent for the same time.",
    )
    failed_after: Duration = Field(
        default=0.0,
        description="Like `after`, for a unit in the `failed` state, such as a task with no retries left. Such a unit "
        "does not recover by itself, so the default is to alert immediately.",
    )
    remind: Duration = Field(
        default=7200.0,
        description="Interval between reminders until the alert is resolved or acknowledged. `0` disables reminders.",
    )
