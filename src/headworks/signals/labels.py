"""The labels of devices: the further columns of their list, and the fields in their topic's `device_labels`. Pure.

A topic inherits both from the topics that stages derive it from, so an average or an alarm keeps its device's labels.
Selectors are those of units: see `model/label_selectors.py`.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache, reduce
from itertools import islice, pairwise
from typing import Any, NamedTuple

import msgspec

from headworks.connector_api.lists.dates import ALWAYS, FROM, UNTIL, period_of
from headworks.connector_api.lists.device_lists import Row, further, pack, unpack
from headworks.connector_api.lists.node_lists import sample_stages
from headworks.connector_api.registry import SOURCES, parse_with_placeholders
from headworks.model.label_selectors import fits_labels, read_label
from headworks.model.signals.devices import Labels
from headworks.model.specs import TopicSpec, UnitSpec
from headworks.model.stage.specs import SHARED, StageSpec, is_topic, without_topic_options

CHARS_MAX = 100  # of a name, and of a value
CANDIDATES_MAX = 50
REMEMBERED_MAX = 100_000  # keys, in a `RecordSelector`
_KEY_COLUMN = "="  # no selector can name it
_decode_object = msgspec.json.Decoder(dict[str, Any]).decode


class DatedLabels(NamedTuple):
    """A list has a key with these labels during a period, in milliseconds."""

    period: range
    labels: Labels


class TopicLabels(NamedTuple):
    """The origins of a topic's labels: those of `listed` devices by key, and the names of label `fields`."""

    listed: Mapping[str, Labels] = {}
    fields: tuple[str, ...] = ()
    topics: tuple[str, ...] = ()  # the topic and those that it is derived from, nearest first
    per_node: bool = False  # a key identifies a device only together with the origin of the record
    dated: Mapping[str, Sequence[DatedLabels]] = {}  # all rows of the keys that have dates; `listed` has the current
    common_keys: bool = False  # a key is declared to be one device, whichever node sends it

    def of(self, key: str, record_fields: Mapping[str, Any]) -> Labels:
        """The labels of a record. A list takes precedence over a field."""
        return _labels_in(record_fields, self.fields) | self.listed.get(key, {})

    def last_listed(self, key: str) -> Labels:
        """The labels that lists have for a key, or had when it was retired."""
        if key in self.listed or key not in self.dated:
            return self.listed.get(key, {})
        return max(self.dated[key], key=lambda row: row.period.stop).labels

    def packed_for(self, selectors: Sequence[str]) -> str:
        """The part of the lists that a `RecordSelector` needs. Edits of other columns do not change it."""
        names = _names_in(selectors)
        rows = ((key, _labels_in(labels, names)) for key, labels in sorted(self.listed.items()))
        return pack([{_KEY_COLUMN: key, **labels} for key, labels in rows if labels])


def topic_labels(units: Iterable[UnitSpec], topics: Iterable[TopicSpec], topic: str) -> TopicLabels:
    """Collect the labels of a topic from a configuration."""
    writers = dict[str, list[StageSpec]]()
    for stage in (unit.stage for unit in units if unit.stage is not None):
        for target in stage.targets:
            writers.setdefault(_topic_in(target), []).append(stage)
    declared = {spec.name: spec for spec in topics}
    lineage = [topic]
    listed = dict[str, Labels]()
    fields = list[str]()
    dated, undated = defaultdict[str, list[DatedLabels]](list), list[Mapping[str, Labels]]()
    for name in lineage:  # which grows meanwhile
        fields += declared[name].device_labels if name in declared else ()
        for stage in writers.get(name, ()):
            if stage.devices or stage.tags:
                own = (
                    _node_list_labels(stage)
                    if stage.node_lists
                    else _list_labels(stage.source, stage.devices, stage.tags)
                )
                fields += own.fields
                own_dated = dated_labels(stage.dated_rows, are_tags=not stage.devices)
                for key, rows in own_dated.items():
                    dated[key] += rows
                undated.append(
                    {key: own.listed[key] for key in own.listed.keys() - own_dated} if own_dated else own.listed
                )
                for key, labels in own.listed.items():
                    listed[key] = labels | listed[key] if key in listed else labels
            elif is_topic(source := _topic_in(stage.source)) and source not in lineage:
                lineage.append(source)
    per_node = any(declared[name].per_node for name in lineage if name in declared)
    common_keys = not per_node and any(declared[name].common_keys for name in lineage if name in declared)
    for key, rows in dated.items():  # it may have moved to another stage
        rows += [DatedLabels(ALWAYS, others[key]) for others in undated if key in others]
    return TopicLabels(listed, tuple(dict.fromkeys(fields)), tuple(lineage), per_node, dict(dated), common_keys)


@lru_cache(maxsize=32)
def dated_labels(packed: str, *, are_tags: bool = False) -> Mapping[str, Sequence[DatedLabels]]:
    """The periods of each key in the `dated_rows` of a spec."""
    dated, by_device = defaultdict[str, list[DatedLabels]](list), defaultdict[str, list[DatedLabels]](list)
    for row in unpack(packed):
        entry = DatedLabels(period_of(row), _labels_in(row, further(row, ("name", FROM, UNTIL))))
        dated[row["name"]].append(entry)
        if are_tags and row.get("device"):
            by_device[row["device"]].append(entry)
    for device in by_device.keys() - dated:
        edges = sorted({edge for period, _ in by_device[device] for edge in (period.start, period.stop)})
        for start_ms, end_ms in pairwise(edges):
            if valid := [labels for period, labels in by_device[device] if start_ms in period]:
                dated[device].append(DatedLabels(range(start_ms, end_ms), reduce(_agreed, valid)))
    return dict(dated)


class RecordSelector:
    """Selects records by the labels of their devices. A record that omits a label field has the key's previous one."""

    def __init__(self, selectors: Sequence[str], packed: str = "") -> None:
        self._selectors = selectors
        self._names = _names_in(selectors)
        self._listed = {row[_KEY_COLUMN]: _labels_in(row, self._names) for row in unpack(packed)}
        self._remembered: dict[str, Labels] = {}

    def selects(self, key: str, value: bytes | None) -> bool:
        """Whether all selectors match."""
        labels = self._listed.get(key, {})
        if len(labels) < len(self._names):
            labels = self._field_labels(key, value) | labels
        return fits_labels(self._selectors, labels)

    def _field_labels(self, key: str, value: bytes | None) -> Labels:
        labels = self._remembered.pop(key, {}) | field_labels(value, self._names)
        if len(self._remembered) >= REMEMBERED_MAX:
            self._remembered = dict(islice(self._remembered.items(), REMEMBERED_MAX // 10, None))
        if key and labels:  # records without a key may come from different devices
            self._remembered[key] = labels
        return labels


def field_labels(value: bytes | None, names: Iterable[str]) -> Labels:
    """These fields of a record as labels."""
    return _labels_in(_object(value), names)


def label_candidates(value: bytes | None) -> Labels:
    """The fields of a record that may be labels, for a process that cannot know which are. Strings come first."""
    fields = _object(value)
    names = sorted(fields, key=lambda name: (not isinstance(fields[name], str), isinstance(fields[name], float)))
    return dict(islice(_labels_in(fields, names).items(), CANDIDATES_MAX))


def label_text(cell: object) -> str:
    """A cell or a field as the value of a label; empty if it cannot be one. `2`, `2.0` and `"2"` are equal.

    Control characters are escaped, so that a label is safe to print.
    """
    if isinstance(cell, str):
        text = cell.strip()
    elif isinstance(cell, int | float):
        text = str(cell).lower().removesuffix(".0")
    else:
        return ""
    if len(text) > CHARS_MAX:
        return ""
    return text if text.isprintable() else "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


def _node_list_labels(stage: StageSpec) -> TopicLabels:
    """A name can have other labels on each node, so they are read from the records."""
    fields = list[str]()
    for sample in sample_stages(stage):
        own = _list_labels(stage.source, sample.devices, sample.tags)
        fields += [*own.fields, *{name: None for labels in own.listed.values() for name in labels}]
    return TopicLabels(fields=tuple(dict.fromkeys(fields)))


@lru_cache(maxsize=32)
def _list_labels(source: str, devices: str, tags: str) -> TopicLabels:
    address = parse_with_placeholders(source)
    connector = SOURCES[address.kind].for_address(address)
    if connector.hosts and devices:
        rows = {row["name"]: further(row, connector.hosts.columns) for row in unpack(devices)}
        if connector.driver_plugin(address):  # a column may be an option such as a password, which no record has
            return TopicLabels(fields=tuple(next(iter(rows.values()))))
        return TopicLabels({key: _labels_in(row, row) for key, row in rows.items()})
    if connector.tags and connector.tags.keeps_other_columns:
        return TopicLabels(_tag_labels(unpack(tags), set(connector.tags.columns) - {"device"}))
    return TopicLabels()


def _tag_labels(rows: Sequence[Row], settings: set[str]) -> dict[str, Labels]:
    """Each tag is a key. So is each `device`, with the labels in which its tags agree."""
    tags, devices = dict[str, Labels](), dict[str, Labels]()
    for row in rows:
        labels = tags[row["name"]] = _labels_in(row, further(row, settings))
        if device := row.get("device"):
            devices[device] = _agreed(devices.get(device, labels), labels)
    return devices | tags


def _agreed(first: Labels, second: Labels) -> Labels:
    return {name: value for name, value in first.items() if second.get(name) == value}


def _labels_in(fields: Mapping[str, Any], names: Iterable[str]) -> Labels:
    return {name: text for name in names if len(name) <= CHARS_MAX and (text := label_text(fields.get(name)))}


def _names_in(selectors: Iterable[str]) -> list[str]:
    return sorted({read_label(text).name for text in selectors})


def _topic_in(address: str) -> str:
    return without_topic_options(address).removeprefix(f"{SHARED}:")


def _object(value: bytes | None) -> dict[str, Any]:
    try:
        return _decode_object(value or b"{}")
    except msgspec.DecodeError, ValueError, RecursionError:
        return {}
