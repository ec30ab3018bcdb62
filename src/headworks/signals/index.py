"""The devices of one stage in sorted order, with their labels and states. Pure. Read next: `search.py`.

An index is built by the first request, and each further one evaluates only the devices that have changed since (see
`rechecks.py`). It ignores an outage, which applies to all devices alike.
"""

import re
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from operator import attrgetter

from headworks.foundation.redact import Redactor
from headworks.model.signals.device_readings import DeviceFault
from headworks.model.signals.devices import DeviceState, Labels
from headworks.signals.rechecks import Bookmark, Rechecks
from headworks.signals.states import StageDevices

LABEL_VALUES_MAX = 100  # of one label in a summary
# Beyond these fractions of the devices, sorting or filtering a list again is faster than changing it.
INSERTED_FRACTION_MAX, MOVED_FRACTION_MAX = 0.05, 0.002
LabelPairs = tuple[tuple[str, str], ...]
_DIGITS = re.compile(r"[0-9]+")


class DeviceIndex:
    """Keys are stored as they are, but sorted as they are shown. The labels have no secrets that `redactor` knows."""

    def __init__(self, stage: StageDevices, redactor: Redactor | None) -> None:
        self.stage = stage
        self.redactor = redactor
        self.labels: dict[str, LabelPairs] = {}  # of every device
        self.label_counts = Counter[LabelPairs]()
        self.states: dict[str, DeviceState] = {}
        self.state_counts = Counter[DeviceState]()
        self.redacted_keys: dict[str, str] = {}  # only those that contain a secret
        self._shared_labels: dict[LabelPairs, LabelPairs] = {}
        self._label_summary: dict[str, list[str]] | None = None
        self._sorted: dict[bool, list[str]] = {}  # by `is_natural`
        self._sorted_by_state: dict[tuple[bool, DeviceState], list[str]] = {}
        self._bookmark = Bookmark()  # of the keys and labels
        self._unreachable: set[str] = set()
        self._rechecks = Rechecks()  # of the states
        self._faults: Mapping[str, DeviceFault] = {}

    def shown(self, key: str) -> str:
        """A key without secrets."""
        return self.redacted_keys.get(key, key)

    def sort_key(self, *, is_natural: bool) -> Callable[[str], tuple[str, str]]:
        """The position of a key within its stage."""
        if is_natural:
            return lambda key: (natural(self.shown(key)), self.shown(key))
        return lambda key: ("", self.shown(key))

    def keys(self, *, is_natural: bool) -> list[str]:
        """All devices in order, as of `refresh_devices`."""
        if is_natural not in self._sorted:
            self._sorted[is_natural] = sorted(self.labels, key=self.sort_key(is_natural=is_natural))
        return self._sorted[is_natural]

    def keys_in(self, state: DeviceState, *, is_natural: bool) -> list[str]:
        """The devices with a state in order, as of `refresh_states`."""
        if self.state_counts[state] == len(self.labels):
            return self.keys(is_natural=is_natural)
        if not self.state_counts[state]:
            return []
        if (is_natural, state) not in self._sorted_by_state:
            keys = [key for key in self.keys(is_natural=is_natural) if self.states[key] == state]
            self._sorted_by_state[is_natural, state] = keys
        return self._sorted_by_state[is_natural, state]

    def label_summary(self) -> dict[str, list[str]]:
        """`label_values` of all devices."""
        if self._label_summary is None:
            self._label_summary = label_values(pair for pairs in self.label_counts for pair in pairs)
        return self._label_summary

    def refresh_devices(self) -> None:
        """Follow the stage's keys and labels."""
        stage = self.stage
        changed = stage.changed_since(self._bookmark)
        unreachable = stage.unreachable_keys()
        if changed is None:
            keys = dict.fromkeys(stage.device_keys())
            gone = self.labels.keys() - keys.keys()
        else:
            keys = dict.fromkeys(unreachable - self._unreachable)
            gone = {key for key in self._unreachable - unreachable if key not in stage.latest.by_key}
            if stage.settings.labels.fields:
                keys |= dict.fromkeys(map(attrgetter("key"), changed))
            elif len(self.labels) != len(stage.latest.by_key) or self._unreachable:
                keys |= {record.key: None for record in changed if record.key not in self.labels}
        self._bookmark = stage.bookmark()
        self._unreachable = unreachable
        self._remove(gone)
        self.add({key: stage.labels(key) for key in keys})

    def refresh_states(self, now_s: float) -> None:
        """Follow the stage's states. Call `refresh_devices` first."""
        stage, states = self.stage, self.states
        gained_numeric = stage.gained_numeric_since(self._rechecks.bookmark)
        due = stage.due(self._rechecks, now_s)
        faults = stage.status.faults
        if due.is_all:
            due.others.update(faults)
        elif faults != self._faults:
            due.others.update(key for key, _ in faults.items() ^ self._faults.items())
        if len(states) < len(self.labels):
            due.others.update(self._unreachable - states.keys())
        self._faults = faults
        current = {record.key: stage.timely_state(record, now_s) for record in due.timely}
        due.others.update(gained_numeric.difference(current))
        current |= {key: stage.health(key, "", now_s).state for key in due.others if key in self.labels}
        self._set_states({key: state for key, state in current.items() if states.get(key) != state})

    def add(self, labelled: Mapping[str, Labels]) -> None:
        """Add devices, or replace their labels."""
        new_keys = list[str]()
        for key, shown, labels in redacted(labelled, self.redactor):
            pairs, previous = tuple(labels.items()), self.labels.get(key)
            if pairs == previous:
                continue
            if previous is None:
                new_keys.append(key)
            else:
                self._release(previous)
            if shown != key:
                self.redacted_keys[key] = shown
            if pairs not in self._shared_labels:
                self._shared_labels[pairs] = pairs
                self._label_summary = None
            self.labels[key] = self._shared_labels[pairs]
            self.label_counts[pairs] += 1
        if len(new_keys) > INSERTED_FRACTION_MAX * len(self.labels):
            self._sorted.clear()
            self._sorted_by_state.clear()
        for is_natural, keys in self._sorted.items():
            for key in new_keys:
                insort(keys, key, key=self.sort_key(is_natural=is_natural))

    def _remove(self, gone: Collection[str]) -> None:
        if not gone:
            return
        for key in gone:
            self._release(self.labels.pop(key))
            self.redacted_keys.pop(key, None)
            if (state := self.states.pop(key, None)) is not None:
                self.state_counts[state] -= 1
        for keys in (*self._sorted.values(), *self._sorted_by_state.values()):
            keys[:] = [key for key in keys if key not in gone]

    def _release(self, pairs: LabelPairs) -> None:
        self.label_counts[pairs] -= 1
        if not self.label_counts[pairs]:
            del self.label_counts[pairs], self._shared_labels[pairs]
            self._label_summary = None

    def _set_states(self, changes: Mapping[str, DeviceState]) -> None:
        if len(changes) > 1 + MOVED_FRACTION_MAX * len(self.labels):
            self._sorted_by_state.clear()
        for (is_natural, state), keys in self._sorted_by_state.items():
            position = self.sort_key(is_natural=is_natural)
            for key, new_state in changes.items():
                if new_state == state:
                    insort(keys, key, key=position)
                elif self.states.get(key) == state:
                    del keys[keys.index(key, bisect_left(keys, position(key), key=position))]
        self.state_counts.subtract(self.states[key] for key in changes if key in self.states)
        self.state_counts.update(changes.values())
        self.states.update(changes)


def natural(text: str) -> str:
    """A sort key that compares numbers by their value."""
    return _DIGITS.sub(lambda digits: digits[0].zfill(20), text.casefold())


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
