"""Resolves the terms of a new silence to a pattern and label selectors, and finds what a silence covers. Pure.

Terms have the syntax of `model/search.py`, but select only whole names: `pump-1` is not `pump-10`. They are resolved
once, to the spelling that the plant uses, so a stored silence has the same meaning on every node and at any time.
"""

import glob
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase, translate
from functools import cached_property
from typing import NamedTuple

from msgspec import Struct

from headworks.errors import Refused
from headworks.model.alarms.alerts import Problem
from headworks.model.alarms.controls import Silence, SilenceIndex, alert_names
from headworks.model.alarms.rules import RULE, alarm_id, split_alarm_id
from headworks.model.label_selectors import read_label
from headworks.model.search import LabelTerm, fold, parse_terms
from headworks.model.signals.devices import Labels
from headworks.names import on_node, short, split_node

LISTED_MAX = 20  # names of each kind in a coverage
_ANY_KEY = "\0"  # only a pattern for all devices matches it


class PlantDevice(NamedTuple):
    """`id` is that of an alert which the device can raise."""

    key: str
    id: str
    labels: Labels
    topic: str = ""


class Covered(Struct, frozen=True):
    """The first of `count` names."""

    names: list[str]
    count: int

    @classmethod
    def of(cls, names: Iterable[str]) -> Covered:
        distinct = sorted(set(names))
        return cls(distinct[:LISTED_MAX], len(distinct))


class Coverage(Struct, frozen=True):
    """The open `alerts` that a silence matches, and the devices, whole rules and units whose alerts it will match."""

    alerts: Covered
    devices: Covered
    rules: Covered
    units: Covered

    @property
    def is_empty(self) -> bool:
        return not (self.alerts.count or self.devices.count or self.rules.count or self.units.count)


class Plant:
    """Everything that a node knows to raise alerts. `rules` has the topics of the devices that each rule reads."""

    def __init__(
        self,
        alerts: Sequence[Problem],
        devices: Sequence[PlantDevice],
        rules: Mapping[str, Collection[str]],
        units: Collection[str],
        local_node: str = "",
    ) -> None:
        self._alerts = alerts
        self._devices = devices
        self._rules = rules
        self._units = units
        self._local_node = local_node

    def resolve(self, terms: str, selectors: Sequence[str] = ()) -> tuple[str, tuple[str, ...]]:
        """The pattern and the selectors. Unknown names stay as typed, and ambiguous ones raise Refused."""
        selectors = tuple(map(self._respelled_selector, selectors))
        if pattern := self._pattern(terms):
            return pattern, selectors
        words, labels = parse_terms(terms)
        names = [_respelled(label.name, self._labels) for label in labels]
        if not all(names):  # such as the key `ns=2;s=Belt`
            return terms, selectors
        for name, label in zip(names, labels, strict=True):
            selector, rest = self._selector(label._replace(name=name))
            selectors += (selector,)
            words += rest
        if not words:
            return ("*" if labels else terms), selectors
        text = " ".join(words)
        return self._pattern(text) or self._alarm_pattern(words) or (text if labels else terms), selectors

    def coverage(self, silence: Silence) -> Coverage:
        """Ask the index that evaluates silences, so that the result cannot differ from their effect."""
        index = SilenceIndex([silence], self._local_node)

        def covers(id: str, labels: Labels) -> bool:
            return index.find(id, Problem(id, "", labels=labels)) is not None

        whole = [rule for rule in self._rules if not silence.labels and covers(alarm_id(rule, _ANY_KEY), {})]
        named = split_alarm_id(silence.glob)[0]
        partial = [rule for rule in self._rules if fnmatchcase(rule, named) and rule not in whole]

        def covers_device(device: PlantDevice) -> bool:
            alarms = (alarm_id(rule, device.key) for rule in partial if device.topic in self._rules[rule])
            ids = (device.id, *(on_node(id, split_node(device.id)[1]) for id in alarms))
            return any(covers(id, device.labels) for id in ids)

        return Coverage(
            Covered.of(problem.about for problem in self._alerts if index.find(problem.about, problem)),
            Covered.of(() if silence.rule in whole else (item.key for item in self._devices if covers_device(item))),
            Covered.of(whole),
            Covered.of(short(unit) for unit in self._units if covers(unit, {})),
        )

    def still_silenced(self, ending: Silence, active: Sequence[Silence]) -> Covered:
        """The open alerts of a silence that others would keep silent after its end."""
        own = SilenceIndex([ending], self._local_node)
        others = SilenceIndex([item for item in active if item.id != ending.id], self._local_node)
        return Covered.of(
            item.about for item in self._alerts if own.find(item.about, item) and others.find(item.about, item)
        )

    @cached_property
    def _keys(self) -> set[str]:
        return {device.key for device in self._devices}

    @cached_property
    def _names(self) -> set[str]:
        names = {*self._keys, *self._units, *map(short, self._units), *map(rule_pattern, self._rules)}
        return names.union(*(alert_names(problem.about, self._local_node) for problem in self._alerts))

    @cached_property
    def _labels(self) -> dict[str, set[str]]:
        values = dict[str, set[str]]()
        for labels in (item.labels for items in (self._devices, self._alerts) for item in items):
            for name, value in labels.items():
                values.setdefault(name, set()).add(value)
        return values

    def _pattern(self, text: str) -> str:
        """The pattern for a known name; empty if there is none. A device or unit precedes a rule of the same name."""
        if text in self._names or any(map(re.compile(translate(text)).match, self._names)):
            return text
        name = text.removeprefix(f"{RULE}:")
        if name in self._rules:
            return rule_pattern(name)
        rules = {rule_pattern(rule) for rule in self._rules if fold(rule) == fold(name)}
        return _only(text, rules | _spellings(text, self._names))

    def _alarm_pattern(self, words: Sequence[str]) -> str:
        """The pattern for the name of a rule before or after a device; empty for other words."""
        for name, others in ((words[0], words[1:]), (words[-1], words[:-1])):
            key = " ".join(others)
            if (rule := _respelled(name, self._rules)) and (spellings := _spellings(key, self._keys)):
                return f"{RULE}:{rule}:{key if key in spellings else _only(key, spellings)}"
        return ""

    def _selector(self, label: LabelTerm) -> tuple[str, Sequence[str]]:
        """The selector with the longest known value, and the remaining words."""
        if not label.words:
            return f"!{label.name}", ()
        operator = "!=" if label.is_excluded else "="
        for count, typed in reversed(list(enumerate(label.values, 1))):
            if value := _respelled(typed, self._labels[label.name]):
                return f"{label.name}{operator}{value}", label.words[count:]
        if label.is_excluded:  # a typing error would silence every device
            raise Refused(f"cannot add the silence: no known device has {label.name}={label.values[-1]}")
        return f"{label.name}={label.values[-1]}", ()

    def _respelled_selector(self, selector: str) -> str:
        label = read_label(selector)
        name = _respelled(label.name, self._labels) or label.name
        if label.value is None:
            return f"{'!' * label.excluded}{name}"
        value = _respelled(label.value, self._labels.get(name, ())) or label.value
        return f"{name}{'!' * label.excluded}={value}"


def rule_pattern(rule: str) -> str:
    """The pattern for every alarm of a rule."""
    return f"{RULE}:{rule}:*"


def _respelled(text: str, names: Collection[str]) -> str:
    """The name that equals a text, if necessary apart from case and accents; empty if there is none."""
    if text in names:
        return text
    folded = fold(text)
    return _only(text, {name for name in names if fold(name) == folded})


def _spellings(pattern: str, names: Iterable[str]) -> set[str]:
    """A glob pattern in the spelling of each name that it matches apart from case and accents."""
    folded = fold(pattern)
    is_match = re.compile(translate(folded)).match
    spellings = set[str]()
    for name in names:
        if fold(name) == folded:
            spellings.add(name if glob.escape(pattern) != pattern else glob.escape(name))
        elif is_match(fold(name)) and fnmatchcase(name, spelling := _in_spelling_of(name, folded)):
            spellings.add(spelling)
    return spellings


def _in_spelling_of(name: str, folded_pattern: str) -> str:
    folded_name = fold(name)
    position = 0
    parts = list[str]()
    for part in re.split(r"(\*|\?|\[[^]]*])", folded_pattern):
        start = -1 if part[:1] in "*?[" else folded_name.find(part, position)
        if start >= 0:
            position = start + len(part)
        parts.append(part if start < 0 else name[start:position])
    return "".join(parts)


def _only(text: str, candidates: Collection[str]) -> str:
    if len(candidates) > 1:
        choices = ", ".join(sorted(candidates)[:LISTED_MAX])
        raise Refused(f"cannot add the silence: `{text}` is ambiguous", hint=f"write one of: {choices}")
    return next(iter(candidates), "")
