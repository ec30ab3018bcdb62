"""Alert rules on data. Each is a unit that reports its alarms to the system process. Pure.

Read next: `config/building/alert_rules.py`, `stage/alarms/alert_rule.py`.
"""

from hashlib import blake2b
from typing import Annotated
from urllib.parse import quote, unquote

import msgspec

from headworks.model.alarms.alerts import Occurrence, Severity
from headworks.model.alarms.thresholds import fields_in, thresholds_in
from headworks.model.restarts import IN_PLACE
from headworks.model.stage.record_counts import RecordCounts
from headworks.names import split_node
from headworks.schedules.calendar import Window

EVIDENCE_S = 10.0  # between a rule's reports that it is being evaluated
ALARMS_MAX = 20  # per rule; further keys share one condition
DETAILED_MAX = 2000  # per rule: the alarms that operators can handle individually
VIOLATIONS_MAX = 2000  # new or ended ones in one report
FIRING = "firing"  # the `state` of a transition
RULE = "rule"  # the prefix of IDs: `rule:hot:pump-1`
OTHERS = "+"  # replaces the key in the ID of the shared condition
PLACEHOLDER = r"\{([^{}:]+)(?::\.(\d)f)?\}"  # in a message: a field, and its number of decimals


class RuleSpec(msgspec.Struct, frozen=True):
    """A threshold (`when`) or a limit on silence. `when`, `until` and `by` are SQL expressions."""

    name: str
    when: str = ""
    until: str = ""
    for_s: float = 0.0
    silent_s: float = 0.0
    key: str = ""  # a glob pattern for the keys of the records that count
    by: str = ""  # replaces the record's key as the subject
    forget_s: float = 0.0  # 0: never
    where: str = ""  # a predicate of `model/scheduling/predicate.py`, for a trigger
    notifies: bool = True  # False for a trigger
    severity: Annotated[Severity, IN_PLACE] = "warning"
    message: str = ""  # with `PLACEHOLDER`s
    labels: tuple[str, ...] = ()  # selectors of devices
    listed_labels: str = ""  # `TopicLabels.packed_for`
    # `when` and `until` have `${node}` or `${label:NAME}` until the rule starts
    has_variables: bool = False
    calendar: tuple[Window, ...] = ()  # always, if empty

    @property
    def threshold(self) -> tuple[str, float | None]:
        """The principal field of `when`, if any, and the first number with which it is compared."""
        limits = (threshold.value for threshold in thresholds_in(self.when))
        return next(iter(fields_in(self.when)), ""), next(limits, None)

    @property
    def expressions_digest(self) -> str:
        """Changes with `when` and `until`."""
        return _digest(self.when, self.until)

    def basis(self, topic: str) -> str:
        """A digest of the meaning of the rule's alarms, by which they are recognized after a rename."""
        return _digest(topic, self.when, self.until, self.by, self.silent_s)

    @property
    def sql(self) -> str:
        """The query that judges one record."""
        when, by = self.when or "null", self.by or "null"
        recovers = f"not not ({self.until}\n)" if self.until else f"not ({when}\n)"
        return f"select not not ({when}\n) as violates, {recovers} as recovers, ({by}\n) as subject from records"


class Alarm(msgspec.Struct, frozen=True):
    """A key that violates a rule. It is empty for the whole topic."""

    key: str
    text: str
    occurrence: Occurrence | None = None
    record_key: str | None = None
    label_candidates: dict[str, str] = {}


class Violation(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """A period in which a key violates a rule. It begins and ends at the times of records.

    `reading` is the expression that has crossed `limit`, upwards if `direction` is 1. `field` is its first field.
    """

    id: str = ""
    serial: int = 0  # increases within a rule
    key: str = ""
    text: str = ""
    headline: str = ""  # for a rule without `message`
    since_at: float = 0.0
    raised_at: float = 0.0  # when the rule fired
    resolved_at: float | None = None
    outcome: str = ""
    record_key: str | None = None
    offset: int = 0  # of the first record
    field: str = ""
    reading: str = ""
    direction: int = 0
    limit: float | None = None
    peak: float | None = None
    peak_at: float | None = None
    label_candidates: dict[str, str] = {}


class RuleProgress(msgspec.Struct, frozen=True, array_like=True):
    """One rule's part of the report that the rules of 0.6.0 share. `token` authenticates its run."""

    token: str
    evaluated_s: float  # see `TargetState`
    counts: RecordCounts


class Alarms(msgspec.Struct, frozen=True):
    """The oldest alarms of a rule, the number of the others, and the wall-clock time at which the newest began."""

    listed: list[Alarm]
    more: int = 0
    newest_at: float = 0.0
    is_idle: bool = False  # the rule has no state for any key, so it has no device to retire
    dropped: list[str] = []  # the listed alarms that a reset has ended without a recovery
    undecided: tuple[int, ...] = ()  # a checksum for each limit that a key lacks
    is_starting: bool = False  # the rule has not judged the current values yet
    expressions_digest: str = ""  # with the labels that the node had when the rule started
    is_off_hours: bool = False  # by its `calendar`


class AlarmDetail(msgspec.Struct, frozen=True, omit_defaults=True):
    """An alarm, with the key, watched value and time of its latest record since the rule was started."""

    text: str
    record_key: str | None = None
    value: float | bool | str | None = None
    at: float | None = None
    occurrence: Occurrence | None = None
    label_candidates: dict[str, str] = {}
    field: str = ""  # the record's spelling of the watched field, if the rule has it in another case


class AlarmReport(msgspec.Struct, frozen=True):
    """Body of POST /v1/self/stage/alarms: a rule's alarms by key, and the retirements that it has committed."""

    alarms: Annotated[dict[str, AlarmDetail], msgspec.Meta(max_length=DETAILED_MAX)]
    retired: tuple[str, ...] = ()
    violations: Annotated[list[Violation], msgspec.Meta(max_length=VIOLATIONS_MAX + DETAILED_MAX)] = []


class KeysToRetire(msgspec.Struct, frozen=True):
    """Response of POST /v1/self/stage/alarms: the key and the wall-clock time of each retirement, by its ID."""

    keys: dict[str, tuple[str, float]]
    is_stored: bool = True  # otherwise the violations must be reported again
    schema: str = "hw.stage.alarms/1"


def _digest(*settings: object) -> str:
    return blake2b(ascii(settings).encode(), digest_size=6).hexdigest()


def alarm_id(rule: str, key: str) -> str:
    """The ID of an alarm's condition and alert."""
    return f"{RULE}:{rule}:{quote(key)}".removesuffix(":")


def others_id(rule: str) -> str:
    """The ID of the condition that the keys beyond `ALARMS_MAX` share."""
    return f"{RULE}:{rule}:{OTHERS}"


def split_alarm_id(id: str) -> tuple[str, str]:
    """The rule and the key in the ID of an alert; both are empty for other alerts."""
    prefix, _, rest = split_node(id)[0].partition(":")
    if prefix != RULE:
        return "", ""
    rule, _, key = rest.partition(":")
    return rule, "" if key == OTHERS else unquote(key)


def rule_unit(rule: str) -> str:
    """The full name of the stage that runs a rule, such as `hot` or `shop/hot`."""
    app, _, name = rule.rpartition("/")
    return f"{app or 'main'}/alert-{name}"
