"""The devices of one node, by stage. Read next: `states.py`.

See `model/signals/device_readings.py` for how they arrive, and docs/contributors/formats/unit-data.md for the snapshot.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from hashlib import blake2b
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.foundation import files
from headworks.model.signals.device_readings import DeviceUpdate
from headworks.model.signals.devices import DeviceState, Labels
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import SHARED, StageSpec, without_topic_options
from headworks.names import split_app, unit_of
from headworks.signals.labels import TopicLabels, topic_labels
from headworks.signals.readings import readings_of
from headworks.signals.states import DeviceHealth, StageDevices, StageSettings, reading_state
from headworks.values.types import Value

SNAPSHOT_NAME = "devices.msgpack"
SNAPSHOT_INTERVAL_S = 600.0  # running stages resend what a crash loses
CACHED_TOPICS_MAX = 1000


class DeviceTable:
    """Use it only from the event loop's thread.

    `problem_of` returns why a stage cannot deliver: an empty string if it can, and None if it is not running.
    """

    def __init__(
        self, directory: Path, problem_of: Callable[[str], str | None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self.stages: dict[str, StageDevices] = {}
        self.problem_of = problem_of
        self.clock = clock
        self.on_change: Callable[[], None] = lambda: None  # a device has failed or recovered
        self._path = directory / SNAPSHOT_NAME
        self._spec = PlatformSpec("", {})
        self._labels: dict[str, TopicLabels] = {}
        self._shared_topics: dict[str, str] = {}
        self._is_changed = False
        self._saving = asyncio.Lock()

    async def load(self) -> None:
        """Read the snapshot. One that is missing or damaged counts as empty."""
        with suppress(OSError, msgspec.DecodeError, UnicodeDecodeError):
            content = await asyncio.to_thread(self._path.read_bytes)
            for name, update in msgspec.msgpack.decode(content, type=dict[str, DeviceUpdate]).items():
                restored = _before_reboot(update) if update.sent_s > self.clock() else update
                stage = self.stages[name] = StageDevices(restored, self._settings(name, update.topic))
                stage.latest.update(restored.records)

    async def save(self) -> None:
        """Replace the snapshot if it is outdated. The next call retries after an error."""
        async with self._saving:
            if not self._is_changed:
                return
            self._is_changed = False
            try:
                await asyncio.to_thread(files.replace, self._path, self.snapshot(), durable=False)
            except OSError:
                self._is_changed = True

    def snapshot(self) -> bytes:
        """The content of an up-to-date snapshot."""
        updates = {name: replace(stage.header, records=list(stage.latest)) for name, stage in self.stages.items()}
        return msgspec.msgpack.encode(updates)

    def configure(self, spec: PlatformSpec | None) -> None:
        """Follow the configuration, and drop the devices of removed stages."""
        if spec is None or spec is self._spec:
            return
        self._spec = spec
        self._labels.clear()
        self._shared_topics.clear()
        for name, stage in list(self.stages.items()):
            if name in spec.units:
                stage.settings = self._settings(name, stage.header.topic)
                stage.find_overdue()
            else:
                del self.stages[name]
                self._is_changed = True

    def update(self, name: str, update: DeviceUpdate) -> int:
        """Apply a stage's update unless an earlier one is missing. Returns the highest number received."""
        stage = self.stages.get(name)
        number = stage.header.after if stage and stage.header.stream == update.stream else 0
        if update.after != number:
            return number
        if update.status is None:  # the stage has kept running through an update, and sends no times
            now_s = self.clock()
            update = replace(update, sent_s=now_s, records=[replace(item, stored_s=now_s) for item in update.records])
        if stage is None or stage.header.topic != update.topic:
            stage = self.stages[name] = StageDevices(replace(update, status=None), self._settings(name, update.topic))
        before = (stage.status, stage.overdue, self.outage(name))
        stage.apply(update)
        self._is_changed |= bool(update.records)
        if (stage.status, stage.overdue, self.outage(name)) != before:
            self.on_change()
        return stage.header.after

    def forget(self, key: str, topic: str = "") -> dict[str, list[str]]:
        """Remove a device until its next record. Returns the names that its values may have, by stage."""
        removed = {}
        for name, stage in self.stages.items():
            if key in stage.latest.by_key and topic in ("", stage.header.topic):
                records = list(stage.latest.by_key[key].values())
                polled = [f"{key}.{item.field}" for record in records for item in readings_of(record, stage.header)]
                removed[name] = [*polled, *(_value_prefix(name) + value for value in (key, *polled))]
                for record in records:
                    stage.latest.remove(record)
                stage.find_overdue()
                self._is_changed = True
                self.on_change()
        return removed

    @property
    def evicted(self) -> int:
        """The number of records that the limits have displaced."""
        return sum(stage.evicted for stage in self.stages.values())

    def outage(self, stage: str) -> str:
        """Why all devices of a stage are disconnected, if they are."""
        return self.stages[stage].outage(self.problem_of(stage), self.clock())

    def topic_labels(self, topic: str) -> TopicLabels:
        """The origins of a topic's labels."""
        if topic not in self._labels:
            if len(self._labels) >= CACHED_TOPICS_MAX:
                self._labels.clear()
            self._labels[topic] = topic_labels(self._spec.units.values(), self._spec.topics.values(), topic)
        return self._labels[topic]

    def digest(self) -> str:
        """Changes with the devices and their configuration, but not with their readings. Empty without devices."""
        keys = {name: sorted(stage.device_keys()) for name, stage in self.stages.items()}
        if not any(keys.values()):
            return ""
        listed = msgspec.json.encode([keys, self._spec.digest], order="deterministic")
        return blake2b(listed, digest_size=6).hexdigest()

    def shared_topic(self, topic: str) -> str:
        """See `Device.shared_topic`."""
        if topic not in self._shared_topics:
            self._shared_topics[topic] = _shared_topic_of(self._spec.units.values(), topic)
        return self._shared_topics[topic]

    def keys_of(self, topic: str) -> set[str]:
        """The devices whose records reach a topic, directly or through stages."""
        origins = self.topic_labels(topic)
        sources = (stage for stage in self.stages.values() if stage.header.topic in origins.topics)
        return set(origins.listed).union(*(stage.latest.by_key for stage in sources))

    def labels_of(self, topic: str, key: str | None, candidates: Mapping[str, str] | None = None) -> Labels:
        """The labels of a key. `candidates` are the fields of one of its records, which take precedence."""
        origins, labels = self.topic_labels(topic), Labels()
        for name in self._stages_with(topic, key) if key and origins.fields else ():
            labels |= self.stages[name].labels(key or "", origins)
        return labels | origins.of(key or "", candidates or {})

    def state_of(self, topic: str, key: str | None) -> DeviceHealth | None:
        """The state of the device behind a key, if a source on this node reads it."""
        key = key or ""
        stages = self._stages_with(topic, key)
        name = max(stages, key=lambda name: self.stages[name].records(key)[-1].stored_s, default=None)
        return None if name is None else self.stages[name].health(key, self.outage(name), self.clock())

    def with_states(self, values: Iterable[Value]) -> list[Value]:
        """Add a state to the named values that sources have published."""
        outage = cache(self.outage)
        health = cache(lambda name, key: self.stages[name].health(key, "", self.clock()))

        def device_state(name: str, value: Value) -> DeviceState:
            if outage(name):
                return "disconnected"
            variable = value.name.removeprefix(_value_prefix(name))
            candidates = (value.name.rpartition(".")[0], variable, variable.rpartition(".")[0])
            keys = (key for key in candidates if key in self.stages[name].latest.by_key)
            return next((health(name, key).state for key in keys), "good")

        return [
            replace(value, state=reading_state(device_state(name, value), value.quality))
            if (name := unit_of(value.by)) in self.stages
            else value
            for value in values
        ]

    def _stages_with(self, topic: str, key: str) -> Iterator[str]:
        topics = self.topic_labels(topic).topics
        return (name for name, item in self.stages.items() if key in item.latest.by_key and item.header.topic in topics)

    def _settings(self, name: str, topic: str) -> StageSettings:
        unit = self._spec.units.get(name)
        if unit is None or unit.stage is None:
            return StageSettings()
        readers = (item.stage for item in self._spec.units.values() if item.stage and item.stage.source == topic)
        rules = (reader.rule for reader in readers if reader.rule)
        return StageSettings(
            self.topic_labels(topic),
            unit.stage.device_interval_s,
            alerts_by_learned_interval=unit.stage.edition >= 2,
            silence_rules=[rule for rule in rules if rule.silent_s and rule.notifies and not rule.by],
            has_summary_alert=unit.stage.edition < 2,
        )


def _value_prefix(stage: str) -> str:
    """A subscription begins the names of its values with that of its stage."""
    return f"{split_app(stage)[1]}."


def _before_reboot(update: DeviceUpdate) -> DeviceUpdate:
    """The monotonic clock has restarted, so the snapshot was taken before its origin."""
    records = [replace(record, stored_s=record.stored_s - update.sent_s) for record in update.records]
    return replace(update, sent_s=0.0, records=records)


def _shared_topic_of(units: Iterable[UnitSpec], topic: str) -> str:
    """The shared topic that has the central history of a node's own topic; empty if none receives it unchanged."""
    stages = [unit.stage for unit in units if unit.stage is not None and unit.here != ()]
    reached = [topic]
    for name in reached:  # which grows meanwhile
        if name.startswith(f"{SHARED}:"):
            return name.removeprefix(f"{SHARED}:")
        copies = (stage for stage in stages if without_topic_options(stage.source) == name and _is_copy(stage))
        targets = (without_topic_options(target) for stage in copies for target in stage.targets)
        reached += [target for target in targets if target not in reached]
    return ""


def _is_copy(stage: StageSpec) -> bool:
    return not (stage.sql or stage.program or stage.plugin or stage.rule)
