"""Silences and retired devices: the operators' decisions that outlast a single alert. Pure.

Every node stores a copy, so they also apply while it is offline. `core/alarms/controls.py` merges the copies, and
`system/alarms/replication.py` exchanges them.
"""

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase, translate
from typing import Annotated, Literal
from urllib.parse import unquote

from msgspec import Meta, Struct

from headworks.errors import Refused
from headworks.model.alarms.alerts import Problem
from headworks.model.alarms.rules import alarm_id, split_alarm_id
from headworks.model.label_selectors import device_selectors, fits_labels
from headworks.model.signals.devices import split_device_id
from headworks.names import on_node, short, split_node, unit_of

PATTERN_CHARS_MAX = 2500  # the longest percent-encoded ID
NOTE_CHARS_MAX = 500
CONTROLS_MAX = 5000  # silences, and likewise retirements
WILDCARDS_MAX = 100  # silences with wildcards or labels, each of which is compared with every alert
SILENCE_S_MAX = 90 * 86400.0
RETIREMENT_S = 30 * 86400.0  # how long a retirement waits for stopped rules and offline nodes
TIME_MAX = 1e11

Pattern = Annotated[str, Meta(min_length=1, max_length=PATTERN_CHARS_MAX)]
Note = Annotated[str, Meta(max_length=NOTE_CHARS_MAX)]
Time = Annotated[float, Meta(ge=0, le=TIME_MAX)]
SilenceState = Literal["pending", "active", "expired"]


class Silence(Struct, frozen=True):
    """Suppresses the notifications of matching alerts. `node` confines it to the edge node that created it.

    With `labels`, it covers the devices that match these selectors, among the alerts that match the glob `within`.
    Its `pattern` is then only a description. With `rule`, it also covers that rule's alarm without a key.
    """

    id: Note
    pattern: Pattern
    from_at: Time
    until_at: Time
    by: Note = ""
    note: Note = ""
    exact: bool = False  # the pattern has no wildcards
    node: Note = ""
    ended_at: Time = 0.0  # an ended silence is kept until `until_at`, or an outdated copy would restore it
    ended_by: Note = ""
    labels: tuple[str, ...] = ()
    within: Pattern = "*"
    rule: Note = ""

    def __post_init__(self) -> None:
        try:
            device_selectors(self.labels)
        except Refused as error:  # from another node; this fails the decoding
            raise ValueError(error.message) from None

    @property
    def glob(self) -> str:
        """The pattern that the names of an alert must match."""
        return self.within if self.labels else self.pattern

    @property
    def has_wildcards(self) -> bool:
        return bool(self.labels) or (not self.exact and any(mark in self.pattern for mark in "*?["))

    def state_at(self, now: float) -> SilenceState:
        """Its state at a wall-clock time."""
        if self.ended_at or now >= self.until_at:
            return "expired"
        return "pending" if now < self.from_at else "active"


class Retirement(Struct, frozen=True):
    """A request to forget a device once. `node` confines it to the edge node that created it."""

    id: Note
    key: Pattern
    at: Time
    by: Note = ""
    note: Note = ""
    node: Note = ""


class AlertControls(Struct, frozen=True):
    """A node's silences and retirements by ID. `pending`: the retirements that each rule's stage has yet to apply."""

    silences: dict[str, Silence] = {}
    retirements: dict[str, Retirement] = {}
    pending: dict[str, tuple[str, ...]] = {}

    def retiring(self, unit: str) -> dict[str, str]:
        """The keys that a rule's stage must forget, by the ID of the retirement."""
        return {id: self.retirements[id].key for id in self.pending.get(unit, ())}


class AlertControlsChanged(Struct, frozen=True):
    """New entries from an operator or another node, and the retirements that stages have `applied`."""

    silences: tuple[Silence, ...] = ()
    retirements: tuple[Retirement, ...] = ()
    applied: dict[str, tuple[str, ...]] = {}


def shown_id(id: str) -> str:
    """An alert's ID as pages display it: decoded, and without the app `main`."""
    stage = split_device_id(id)[0]
    return short(unquote(id.replace(stage, short(stage), 1)))


def alert_names(id: str, local_node: str = "") -> set[str]:
    """The names by which a pattern selects an alert: its ID and its device or unit, each also with `@NODE`."""
    subject, node = split_node(id)
    rule, key = split_alarm_id(id)
    stage, device = split_device_id(id)
    if rule:
        names = {subject, unquote(subject), key or subject}
    elif stage:  # `hw status` lists a stage's failed devices under its warning
        names = {subject, unquote(subject), shown_id(subject), device or subject}
        names |= {stage, short(stage), f"stage-warning:{stage}"}
    else:
        units = [unit_of(part) for part in subject.split(":") if "/" in part and not part.startswith("/")]
        names = {subject, *units, *map(short, units)}
    return names | {on_node(name, node or local_node) for name in names}


def matches_alert(pattern: str, id: str, local_node: str = "") -> bool:
    """Whether a pattern selects an alert, literally or as a glob."""
    return any(name == pattern or fnmatchcase(name, pattern) for name in alert_names(id, local_node))


def has_labels(problem: Problem, selectors: Sequence[str], *, on_all_devices: bool) -> bool:
    """Whether an alert concerns devices that match. Not even `line!=2` selects an alert about the platform."""
    if (group := problem.devices) is not None:
        return group.all_fit(selectors) if on_all_devices else group.may_fit(selectors)
    is_of_device = problem.labels or split_alarm_id(problem.about)[1] or split_device_id(problem.about)[1]
    return bool(is_of_device) and fits_labels(selectors, problem.labels)


class SilenceIndex:
    """Finds the silence of an alert without trying each silence of a single device."""

    def __init__(self, silences: Iterable[Silence], local_node: str = "") -> None:
        self._local_node = local_node
        self._by_name: dict[str, list[Silence]] = {}
        self._wildcards: list[tuple[re.Pattern[str], Silence]] = []
        for silence in silences:
            self._by_name.setdefault(silence.glob, []).append(silence)
            if silence.rule:
                self._by_name.setdefault(alarm_id(silence.rule, ""), []).append(silence)
            if silence.has_wildcards:
                self._wildcards.append((re.compile(translate(silence.glob)), silence))

    def find(self, id: str, problem: Problem | None = None) -> Silence | None:
        """The matching silence that ends last. One alert for several devices needs a silence for each of them."""
        if not self._by_name:
            return None
        problem = problem or Problem(id, "")
        names = alert_names(id, self._local_node)
        devices = problem.devices
        if devices is None or not devices.keys:
            return self._longest(id, problem, names)
        if len(devices.keys) < devices.count:
            return self._longest(id, problem, names, devices.prefix)
        node = split_node(id)[1] or self._local_node
        of_devices = [self._longest(id, problem, {*names, key, on_node(key, node)}) for key in devices.keys]
        return min(filter(None, of_devices), key=_end) if all(of_devices) else None

    def _longest(self, id: str, problem: Problem, names: set[str], prefix: str = "") -> Silence | None:
        """A pattern that ends with `*` and matches a `prefix` also matches every key that begins with it."""
        matches = [silence for name in names for silence in self._by_name.get(name, ())]
        matches += [silence for pattern, silence in self._wildcards if any(map(pattern.match, names))]
        if prefix:
            matches += [item for pattern, item in self._wildcards if item.glob.endswith("*") and pattern.match(prefix)]
        matches = [item for item in matches if not item.labels or has_labels(problem, item.labels, on_all_devices=True)]
        node = split_node(id)[1] or self._local_node
        in_scope = (silence for silence in matches if silence.node in ("", node))
        return max(in_scope, key=_end, default=None)


def _end(silence: Silence) -> float:
    return silence.ended_at or silence.until_at


def silences_in(state: SilenceState, controls: AlertControls, now: float, local_node: str) -> SilenceIndex:
    """Index the silences that are in one state."""
    return SilenceIndex((item for item in controls.silences.values() if item.state_at(now) == state), local_node)
