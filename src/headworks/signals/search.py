"""Selects, counts and sorts devices. Only the devices of the requested page are turned into readings."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.foundation.redact import Redactor
from headworks.model.label_selectors import fits_labels
from headworks.model.signals.devices import STATES, DeviceState, Labels
from headworks.model.signals.validity import Quality, SignalKind
from headworks.signals.readings import READINGS_MAX, DeviceReading, readings_of
from headworks.signals.states import DeviceHealth, reading_state
from headworks.signals.table import DeviceTable
from headworks.values.types import matcher

FAILED = "failed"  # selects every state but `good`
LABEL_VALUES_MAX = 100  # of one label in a summary
Order = Literal["key", "natural", "state"]
_DIGITS = re.compile(r"[0-9]+")


class Device(msgspec.Struct, frozen=True):
    """One key of a live source's topic. `at` and `quality` are those of its latest record.

    `reason` explains a `state` other than `good`. `interval_s` is 0 unless the device reports at a known interval.
    `kind` is `sampled`, `on_change` or `unknown`. `doubt` explains why a `good` state may no longer be true.
    `shared_topic` is the topic of the cluster to which stages forward the records of `topic` unchanged.
    """

    key: str
    topic: str
    stage: str
    source: str
    running: bool
    at: float
    quality: Quality
    readings: list[DeviceReading]
    node: str = ""
    state: DeviceState = "good"
    reason: str = ""
    interval_s: float = 0.0
    labels: Labels = {}
    shared_topic: str = ""
    kind: SignalKind = "unknown"
    doubt: str = ""


class DeviceFilter(NamedTuple):
    """Selects devices. `keys` are globs or literal keys; `search` is a part of a key, topic, stage or label."""

    search: str = ""
    topic: str = ""
    keys: Sequence[str] = ()
    only_bad: bool = False  # by the quality of the latest record
    redactor: Redactor | None = None  # applied before matching and truncating, which would reveal parts of a secret
    labels: Sequence[str] = ()
    state: str = ""
    order: Order = "key"

    def key_matcher(self) -> Callable[[str], bool]:
        """A predicate for `keys`."""
        is_match, literal = matcher(self.keys), set(self.keys)
        return lambda key: key in literal or is_match(key)

    def fits(self, names: Iterable[str], labels: Labels) -> bool:
        """Apply `labels` and `search`. The label `line=2` is also found as `line2` and `line 2`."""
        if self.labels and not fits_labels(self.labels, labels):
            return False
        if not self.search:
            return True
        spellings = (f"{name}={value}\n{name}{value}\n{name} {value}" for name, value in labels.items())
        return self.search.casefold() in "\n".join((*names, *spellings)).casefold()

    def fits_state(self, state: DeviceState) -> bool:
        """Apply `state`."""
        return state != "good" if self.state == FAILED else self.state in ("", state)


class Selection(NamedTuple):
    """A page of `total` matches. The counts of `states` and the values of `labels` ignore the filter by state."""

    devices: list[Device]
    total: int
    states: dict[str, int]
    labels: dict[str, list[str]]


class _Match(NamedTuple):
    key: str  # redacted
    topic: str
    stage: str
    stored_key: str
    labels: Labels
    health: DeviceHealth

    @property
    def state(self) -> DeviceState:
        return self.health.state


def select(table: DeviceTable, chosen: DeviceFilter, page: slice) -> Selection:
    """Search the devices of this node."""
    names = (name for name, stage in table.stages.items() if chosen.topic in ("", stage.header.topic))
    matches = [match for name in names for match in _matches(table, name, chosen)]
    listed = sorted((match for match in matches if chosen.fits_state(match.state)), key=sort_key(chosen.order))
    return Selection(
        [_device(table, match, chosen.redactor) for match in listed[page]],
        len(listed),
        state_counts(Counter(match.state for match in matches)),
        label_values(pair for match in matches for pair in match.labels.items()),
    )


def sort_key(order: str) -> Callable[[Device | _Match], tuple[bool, str, str, str, str]]:
    """`natural` puts `oven-2` before `oven-10`. So does `state`, which begins with the failed devices."""

    def position(item: Device | _Match) -> tuple[bool, str, str, str, str]:
        is_last = order == "state" and item.state == "good"
        return is_last, "" if order == "key" else natural(item.key), item.key, item.topic, item.stage

    return position


def natural(text: str) -> str:
    """A sort key that compares numbers by their value."""
    return _DIGITS.sub(lambda digits: digits[0].zfill(20), text.casefold())


def state_counts(counts: Mapping[str, int]) -> dict[str, int]:
    """A count for every state."""
    return {state: counts.get(state, 0) for state in STATES}


def label_values(pairs: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """The first distinct values of each label."""
    values = dict[str, set[str]]()
    for name, value in dict.fromkeys(pairs):
        values.setdefault(name, set()).add(value)
    return {name: sorted(sorted(distinct)[:LABEL_VALUES_MAX], key=natural) for name, distinct in values.items()}


def redacted(labelled: Mapping[str, Labels], redactor: Redactor | None) -> Iterator[tuple[str, str, Labels]]:
    """Each key, followed by the key and the labels without known secrets."""
    texts = (text for key, labels in labelled.items() for text in (key, *labels.values()))
    if redactor is None or not redactor.has_known("\n".join(texts)):
        return ((key, key, labels) for key, labels in labelled.items())
    hide = redactor.known
    return ((key, hide(key), {name: hide(text) for name, text in labels.items()}) for key, labels in labelled.items())


def _matches(table: DeviceTable, name: str, chosen: DeviceFilter) -> Iterator[_Match]:
    stage = table.stages[name]
    topic, outage, now_s = stage.header.topic, table.outage(name), table.clock()
    is_chosen = chosen.key_matcher()
    keys = redacted({key: {} for key in stage.device_keys()}, chosen.redactor)
    labelled = {stored_key: stage.labels(stored_key) for stored_key, key, _ in keys if is_chosen(key)}
    for stored_key, key, labels in redacted(labelled, chosen.redactor):
        if chosen.only_bad and (records := stage.records(stored_key)) and stage.quality(records[-1]) == "good":
            continue
        if chosen.fits((key, topic, name), labels):
            yield _Match(key, topic, name, stored_key, labels, stage.health(stored_key, outage, now_s))


def _device(table: DeviceTable, match: _Match, redactor: Redactor | None) -> Device:
    stage = table.stages[match.stage]
    records = stage.records(match.stored_key)
    quality = stage.quality(records[-1]) if records else "bad"
    if redactor:
        records = [replace(record, key=match.key, value=redactor.known_bytes(record.value)) for record in records]
    readings = dict[str, DeviceReading]()
    timing = stage.timing(match.stored_key)
    for record in records:
        is_outdated = stage.is_outdated(record, timing, table.clock())
        for reading in readings_of(record, stage.header, stage.numeric.get(match.stored_key, ())):
            if reading.value is None and reading.field in stage.settings.labels.fields:
                continue  # an empty cell of a list is not a failed reading
            state = reading_state(match.state, reading.quality, is_outdated=is_outdated)
            readings[reading.field] = replace(reading, state=state)
    return Device(
        key=match.key,
        topic=match.topic,
        stage=match.stage,
        source=stage.header.source,
        running=table.problem_of(match.stage) is not None,
        at=records[-1].time_ms / 1000 if records else 0.0,
        quality=quality,
        readings=list(readings.values())[:READINGS_MAX],
        state=match.state,
        reason=redactor.known(match.health.reason) if redactor else match.health.reason,
        interval_s=round(match.health.interval_s, 1),
        labels=match.labels,
        shared_topic=table.shared_topic(match.topic),
        kind=timing.kind,
        doubt=stage.doubt(match.stored_key, table.clock()) if match.state == "good" else "",
    )
