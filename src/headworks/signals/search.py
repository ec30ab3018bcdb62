"""Selects, counts and sorts devices. Read next: `index.py`.

A page is merged from sorted runs, one for each stage and state. Only its devices are turned into readings.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, lru_cache
from itertools import islice, repeat
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.foundation.redact import Redactor
from headworks.model.label_selectors import fits_labels
from headworks.model.search import Search, fold, searchable
from headworks.model.signals.devices import STATES, DeviceState, Labels
from headworks.model.signals.validity import Quality, SignalKind
from headworks.model.signals.writes import WritableField
from headworks.signals.index import DeviceIndex, label_values, natural
from headworks.signals.readings import READINGS_MAX, DeviceReading, readings_of
from headworks.signals.states import StageDevices, reading_state
from headworks.signals.table import DeviceTable
from headworks.values.types import matcher

FAILED = "failed"  # selects every state but `good`
EVALUATED_MAX = 500  # matches of a stage; the states of more come from its index
Order = Literal["key", "natural", "state"]
_parsed = lru_cache(Search)


class Device(msgspec.Struct, frozen=True):
    """One key of a live source's topic. `at` and `quality` are those of its latest record.

    `reason` explains a `state` other than `good`. `interval_s` is 0 unless the device reports at a known interval.
    `kind` is `sampled`, `on_change` or `unknown`. `doubt` explains why a `good` state may no longer be true.
    `shared_topic` is the topic of the cluster to which stages forward the records of `topic` unchanged.

    A failed device has `since_at` if that is known, and the ID of the `alert` for its cause once that is raised. That
    may be the failure of its `gateway`. `last_readings` are those before it stopped responding to polls.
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
    since_at: float | None = None
    alert: str = ""
    gateway: str = ""
    last_readings: list[DeviceReading] = []
    silenced_by: str = ""
    silenced_until_at: float | None = None
    writable: dict[str, WritableField] = {}


class DeviceFilter(NamedTuple):
    """Selects devices. `keys` are globs or literal keys; `search` has terms (`model/search.py`)."""

    search: str = ""
    topic: str = ""
    keys: Sequence[str] = ()
    only_bad: bool = False  # by the quality of the latest record
    redactor: Redactor | None = None  # applied before matching and truncating, which would reveal parts of a secret
    labels: Sequence[str] = ()
    state: str = ""
    order: Order = "key"
    alert_words: Mapping[str, Mapping[str, str]] = {}  # folded, by stage and stored key; see `causes.py`
    readings_max: int = READINGS_MAX  # of a connected device; its labels may add to them

    @property
    def is_natural(self) -> bool:
        """Whether numbers in keys are compared by their value."""
        return self.order != "key"

    def key_matcher(self) -> Callable[[str], bool]:
        """A predicate for `keys`."""
        is_match, literal = matcher(self.keys), set(self.keys)
        return lambda key: key in literal or is_match(key)

    def fits(self, names: Iterable[str], labels: Labels) -> bool:
        """Apply `labels` and `search`."""
        return fits_labels(self.labels, labels) and _parsed(self.search).matches(searchable(names, labels))

    def fits_state(self, state: DeviceState) -> bool:
        """Apply `state`."""
        return state != "good" if self.state == FAILED else self.state in ("", state)


class Selection(NamedTuple):
    """A page of `total` matches. The counts of `states` and the values of `labels` ignore the filter by state."""

    devices: list[Device]
    total: int
    states: dict[str, int]
    labels: dict[str, list[str]]


class _Position(NamedTuple):
    """Sorts like `sort_key`."""

    by_key: tuple[str, str]
    topic: str
    stage: str
    stored_key: str


class _Run(NamedTuple):
    """The matches of one stage that have the same state, in order."""

    topic: str
    stage: str
    state: DeviceState
    keys: Sequence[str]
    sort_key: Callable[[str], tuple[str, str]]

    def position(self, number: int) -> _Position:
        key = self.keys[number]
        return _Position(self.sort_key(key), self.topic, self.stage, key)


def select(table: DeviceTable, chosen: DeviceFilter, page: slice) -> Selection:
    """Search the devices of this node."""
    now_s = table.clock()
    runs, pairs = list[_Run](), list[tuple[str, str]]()
    indexes, outages = dict[str, DeviceIndex](), dict[str, str]()
    for name, stage in table.stages.items():
        if chosen.topic not in ("", stage.header.topic):
            continue
        index = indexes[name] = table.index(name, chosen.redactor)
        outages[name] = table.outage(name)
        matches = _matches(index, name, chosen, outages[name], now_s)
        if matches is None:
            pairs += [(label, value) for label, values in index.label_summary().items() for value in values]
        else:
            pairs += [pair for labels in dict.fromkeys(map(index.labels.__getitem__, matches)) for pair in labels]
        if outages[name]:
            all_keys = index.keys(is_natural=chosen.is_natural) if matches is None else matches
            by_state: Mapping[DeviceState, Sequence[str]] = {"disconnected": all_keys}
        else:
            by_state = _by_state(index, matches, chosen, now_s)
        position = index.sort_key(is_natural=chosen.is_natural)
        runs += [_Run(stage.header.topic, name, state, keys, position) for state, keys in by_state.items() if keys]
    counts = Counter[str]()
    for run in runs:
        counts[run.state] += len(run.keys)
    listed = [run for run in runs if chosen.fits_state(run.state)]
    devices = [
        _device(table, name, indexes[name], key, outage=outages[name], now_s=now_s, readings_max=chosen.readings_max)
        for _, _, name, key in _page(listed, chosen.order, page)
    ]
    return Selection(devices, _length(listed), state_counts(counts), label_values(pairs))


def matching_keys(table: DeviceTable, chosen: DeviceFilter) -> dict[str, set[str]]:
    """The keys that fit a filter, apart from its `state` and `topic`, by stage."""
    keys = dict[str, set[str]]()
    for name in table.stages:
        index = table.index(name, chosen.redactor)
        matches = _matches(index, name, chosen, table.outage(name), table.clock())
        keys[name] = set(map(index.shown, index.labels if matches is None else matches))
    return keys


def sort_key(order: str) -> Callable[[Device], tuple[bool, str, str, str, str]]:
    """`natural` puts `oven-2` before `oven-10`. So does `state`, which begins with the failed devices."""

    def position(item: Device) -> tuple[bool, str, str, str, str]:
        is_last = order == "state" and item.state == "good"
        return is_last, "" if order == "key" else natural(item.key), item.key, item.topic, item.stage

    return position


def state_counts(counts: Mapping[str, int]) -> dict[str, int]:
    """A count for every state."""
    return {state: counts.get(state, 0) for state in STATES}


def _matches(index: DeviceIndex, name: str, chosen: DeviceFilter, outage: str, now_s: float) -> list[str] | None:
    """The devices of a stage that fit a filter, apart from its `state`, in order. None if it selects all of them."""
    if not (chosen.keys or chosen.search or chosen.labels or chosen.only_bad):
        return None
    keys = _with_chosen_keys(index, chosen)
    if chosen.labels:
        fitting = {pairs for pairs in index.label_counts if fits_labels(chosen.labels, dict(pairs))}
        keys = [key for key in keys if index.labels[key] in fitting]
    if search := _parsed(chosen.search):
        lines = _lines(index, name, keys)
        if search.mentions(*STATES):
            index.refresh_states(now_s)
            states = repeat("disconnected") if outage else map(index.states.__getitem__, keys)
            lines = [f"{state}\t{line}" for state, line in zip(states, lines, strict=False)]
        for unit in set(map(fold, set(index.stage.header.units.values()))).intersection(search.words):
            measuring = _keys_with_unit(index, unit)
            lines = [f"{unit}\t{line}" if key in measuring else line for key, line in zip(keys, lines, strict=True)]
        if words := chosen.alert_words.get(name):
            lines = [f"{words[key]}\t{line}" if key in words else line for key, line in zip(keys, lines, strict=True)]
        keys = [keys[number] for number in search.select(lines)]
    return [key for key in keys if _is_bad(index.stage, key)] if chosen.only_bad else keys


def _lines(index: DeviceIndex, name: str, keys: Sequence[str]) -> list[str]:
    """The searchable key, topic, stage and labels of each device."""
    shared = cache(lambda pairs: searchable((index.stage.header.topic, name), dict(pairs)))
    return [f"{fold(index.shown(key))}\t{shared(index.labels[key])}" for key in keys]


def _keys_with_unit(index: DeviceIndex, unit: str) -> set[str]:
    """The devices that have a field with this folded unit. Decoding all records would block the loop."""
    keys, fields = set[str](), set[bytes]()
    for name, text in index.stage.header.units.items():
        if fold(text) != unit:
            continue
        key, _, field = name.rpartition(".")
        if own := index.labels.keys() & {name, key or name}:  # see `readings_of`
            keys |= own
        elif len(fields) < READINGS_MAX:
            fields.add(msgspec.json.encode(field))
    for record in index.stage.latest if fields else ():
        if any(field in record.value for field in fields):
            keys.add(record.key)
    return keys


def _with_chosen_keys(index: DeviceIndex, chosen: DeviceFilter) -> list[str]:
    if not chosen.keys:
        return index.keys(is_natural=chosen.is_natural)
    is_chosen = chosen.key_matcher()
    if not any(character in pattern for pattern in chosen.keys for character in "*?["):
        candidates = {*chosen.keys, *index.redacted_keys} & index.labels.keys()
        keys = sorted(candidates, key=index.sort_key(is_natural=chosen.is_natural))
    else:
        keys = index.keys(is_natural=chosen.is_natural)
    return [key for key in keys if is_chosen(index.shown(key))]


def _is_bad(stage: StageDevices, key: str) -> bool:
    records = stage.records(key)
    return not records or stage.quality(records[-1]) != "good"


def _by_state(
    index: DeviceIndex, matches: Sequence[str] | None, chosen: DeviceFilter, now_s: float
) -> dict[DeviceState, list[str]]:
    if matches is None:
        index.refresh_states(now_s)
        return {state: index.keys_in(state, is_natural=chosen.is_natural) for state in STATES}
    states: Mapping[str, DeviceState]
    if len(matches) > EVALUATED_MAX:
        index.refresh_states(now_s)
        states = index.states
    else:
        states = {key: index.stage.health(key, "", now_s).state for key in matches}
    by_state = dict[DeviceState, list[str]]({state: [] for state in STATES})
    for key in matches:
        by_state[states[key]].append(key)
    return by_state


def _length(runs: Iterable[_Run]) -> int:
    return sum(len(run.keys) for run in runs)


def _page(runs: Sequence[_Run], order: Order, page: slice) -> Iterator[_Position]:
    start, stop, _ = page.indices(_length(runs))
    groups = [runs]
    if order == "state":
        groups = [[run for run in runs if run.state != "good"], [run for run in runs if run.state == "good"]]
    for group in groups:
        length = _length(group)
        if start < min(stop, length):
            yield from islice(_merged(group, start), stop - start)
        start = max(0, start - length)
        stop -= length


def _merged(runs: Sequence[_Run], offset: int) -> Iterator[_Position]:
    """The devices of all runs in order, from an offset that is reached in logarithmic time.

    Take the run that has the lowest device `step` places ahead. At most `step` devices of each run come before that
    one, so they can be skipped as long as the offset is at least `step` times the number of runs.
    """
    starts = [0] * len(runs)
    while step := (offset // len(runs) + 1) // 2:
        ahead = [
            (run.position(start + step - 1), number)
            for number, (run, start) in enumerate(zip(runs, starts, strict=True))
            if start + step <= len(run.keys)
        ]
        heapq.heapify(ahead)
        while offset >= step * len(runs):
            _, number = heapq.heappop(ahead)
            starts[number] += step
            offset -= step
            if starts[number] + step <= len(runs[number].keys):
                heapq.heappush(ahead, (runs[number].position(starts[number] + step - 1), number))
    rests = (map(run.position, range(start, len(run.keys))) for run, start in zip(runs, starts, strict=True))
    return islice(heapq.merge(*rests), offset, None)


def describe_device(table: DeviceTable, name: str, stored_key: str, redactor: Redactor | None) -> Device:
    """One device of a stage, without building the stage's index."""
    index = DeviceIndex(table.stages[name], redactor)
    index.add({stored_key: index.stage.labels(stored_key)})
    return _device(table, name, index, stored_key, outage=table.outage(name), now_s=table.clock())


def _device(
    table: DeviceTable,
    name: str,
    index: DeviceIndex,
    stored_key: str,
    *,
    outage: str,
    now_s: float,
    readings_max: int = READINGS_MAX,
) -> Device:
    stage, redactor, key = index.stage, index.redactor, index.shown(stored_key)
    health = stage.health(stored_key, outage, now_s)
    records = stage.records(stored_key)
    quality = stage.quality(records[-1]) if records else "bad"
    if redactor:
        records = [replace(record, key=key, value=redactor.known_bytes(record.value)) for record in records]
    readings = dict[str, DeviceReading]()
    timing = stage.timing(stored_key)
    label_count = len(index.labels[stored_key]) + len(stage.settings.labels.fields)
    count = READINGS_MAX if health.state == "disconnected" else min(READINGS_MAX, readings_max + label_count)
    for record in records:
        is_outdated = stage.is_outdated(record, timing, now_s)
        listed = readings_of(record, stage.header, stage.numeric.get(stored_key, ()))
        for reading in listed if readings else islice(listed, count):  # a later record may replace any reading
            if reading.value is None and reading.field in stage.settings.labels.fields:
                continue  # an empty cell of a list is not a failed reading
            state = reading_state(health.state, reading.quality, is_outdated=is_outdated)
            readings[reading.field] = replace(reading, state=state)
    return Device(
        key=key,
        topic=stage.header.topic,
        stage=name,
        source=stage.header.source,
        running=table.problem_of(name) is not None,
        at=records[-1].time_ms / 1000 if records else 0.0,
        quality=quality,
        readings=list(readings.values())[:count],
        state=health.state,
        reason=redactor.known(health.reason) if redactor else health.reason,
        interval_s=round(health.interval_s, 1),
        labels=dict(index.labels[stored_key]),
        shared_topic=table.shared_topic(stage.header.topic),
        kind=timing.kind,
        writable=stage.settings.writable_among(stored_key, readings),
        doubt=stage.doubt(stored_key, now_s) if health.state == "good" else "",
        gateway=fault.gateway if (fault := stage.status.faults.get(stored_key)) and not outage else "",
        last_readings=_last_readings(index, stored_key) if health.state == "disconnected" else [],
    )


def _last_readings(index: DeviceIndex, stored_key: str) -> list[DeviceReading]:
    stage, readings = index.stage, dict[str, DeviceReading]()
    for record in stage.before_outage.get(stored_key, ()):
        value = index.redactor.known_bytes(record.value) if index.redactor else record.value
        shown = replace(record, key=index.shown(stored_key), value=value)
        for reading in readings_of(shown, stage.header, stage.numeric.get(stored_key, ())):
            if reading.value is not None:
                readings[reading.field] = replace(reading, state="disconnected")
    return list(readings.values())[:READINGS_MAX]
