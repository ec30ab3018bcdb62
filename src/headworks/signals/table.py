"""The devices of one node, by stage. Read next: `states.py`.

See `model/signals/device_readings.py` for how they arrive, and docs/contributors/formats/unit-data.md for the snapshot.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from hashlib import blake2b
from math import inf
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.foundation import files
from headworks.foundation.redact import Redactor
from headworks.model.signals.device_readings import DeviceReceipt, DeviceUpdate, LatestBatch, LatestRecord, TopicMark
from headworks.model.signals.devices import DeviceState, Labels
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import SHARED, StageSpec, without_topic_options
from headworks.names import split_app, unit_of
from headworks.signals.index import DeviceIndex
from headworks.signals.labels import TopicLabels, topic_labels
from headworks.signals.readings import readings_of
from headworks.signals.states import DeviceHealth, StageDevices, StageSettings, reading_state
from headworks.signals.writable_readings import WritableReadings
from headworks.values.types import Value

SNAPSHOT_NAME = "devices.msgpack"
# After a crash, stages resend the newer records or read them from their topics. Only newly learned facts are lost.
SNAPSHOT_INTERVAL_S_MIN, SNAPSHOT_INTERVAL_S_MAX = 60.0, 600.0
SNAPSHOT_BYTES_PER_S = 5000  # on average, between these intervals
URGENT_INTERVAL_S_MIN = 5.0
UNSAVED_OFFSETS_MAX = 400_000  # of one topic, which bounds the time of a restoration
UNSAVED_BYTES_MAX = 128 << 20  # likewise, of a stage that reads all its devices; time alone does not save those
CACHED_TOPICS_MAX = 1000


class _StoredStage(DeviceUpdate, frozen=True):
    """See `StageDevices` for the further fields. `numeric` has the keys for each set of numeric fields."""

    lost_s: float = -inf
    missing_since: TopicMark | None = None
    numeric: list[tuple[frozenset[str], list[str]]] = msgspec.field(default_factory=list)
    before_outage: dict[str, list[LatestRecord]] = msgspec.field(default_factory=dict)

    @classmethod
    def of(cls, stage: StageDevices) -> _StoredStage:
        keys = dict[frozenset[str], list[str]]()
        for key, fields in stage.numeric.items():
            keys.setdefault(fields, []).append(key)
        header = msgspec.structs.asdict(replace(stage.header, records=list(stage.latest)))
        stored = cls(**header, lost_s=stage.lost_s, missing_since=stage.missing_since, numeric=list(keys.items()))
        return replace(stored, before_outage=stage.before_outage)

    def devices(self, settings: StageSettings) -> StageDevices:
        stage = StageDevices(
            DeviceUpdate(*msgspec.structs.astuple(self)[: len(DeviceUpdate.__struct_fields__)]), settings
        )
        stage.latest.update(self.records)
        stage.lost_s = self.lost_s
        stage.before_outage = self.before_outage
        stage.missing_since = self.missing_since
        stage.numeric = {key: fields for fields, keys in self.numeric for key in keys}
        return stage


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
        self.on_records: Callable[[str], object] = lambda stage: None
        self.wants_values: Callable[[str], bool] = lambda stage: False  # see `DeviceReceipt`
        self.revision = 0  # increases with each change of the stages or their records
        self._path = directory / SNAPSHOT_NAME
        self._spec = PlatformSpec("", {})
        self._labels: dict[str, TopicLabels] = {}
        self._shared_topics: dict[str, str] = {}
        self._indexes: dict[tuple[str, bool], DeviceIndex] = {}  # by stage, and whether it is redacted
        self._digest: tuple[object, str] = (None, "")  # after the facts that it depends on
        self._is_changed = False
        self._unsaved_bytes = dict[str, int]()  # by stage: the further changes, which its topic can restore
        self._saving = asyncio.Lock()
        self.needs_snapshot = asyncio.Event()  # it has something that the topics cannot restore, or not quickly
        self._saved_offsets = dict[str, int]()  # by stage: the sum of the offsets of its mark

    async def load(self) -> None:
        """Read the snapshot. One that is missing or damaged counts as empty."""
        with suppress(OSError):
            self.restore(await asyncio.to_thread(self._path.read_bytes))

    def restore(self, content: bytes) -> None:
        """Continue from the content of a snapshot."""
        self.revision += 1
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            for name, update in msgspec.msgpack.decode(content, type=dict[str, _StoredStage]).items():
                restored = _before_reboot(update) if update.sent_s > self.clock() else update
                self.stages[name] = restored.devices(self._settings(name, update.topic))

    @property
    def snapshot_interval_s(self) -> float:
        """A larger table is saved less often."""
        if not self.stages:
            return SNAPSHOT_INTERVAL_S_MAX
        size_bytes = sum(stage.latest.size_bytes for stage in self.stages.values())
        return min(max(SNAPSHOT_INTERVAL_S_MIN, size_bytes / SNAPSHOT_BYTES_PER_S), SNAPSHOT_INTERVAL_S_MAX)

    async def keep_saved(self) -> None:
        """Run until cancelled."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self.snapshot_interval_s):
                    await self.needs_snapshot.wait()
            if self._is_changed or self.needs_snapshot.is_set():
                await self.save()
            await asyncio.sleep(URGENT_INTERVAL_S_MIN)

    async def save(self) -> None:
        """Replace the snapshot if it is outdated. The next call retries after an error."""
        async with self._saving:
            self.needs_snapshot.clear()
            if not (self._is_changed or self._unsaved_bytes):
                return
            self._is_changed = False
            self._unsaved_bytes.clear()
            try:
                await asyncio.to_thread(files.replace, self._path, self.snapshot(), durable=True)
            except OSError:
                self._is_changed = True

    def snapshot(self) -> bytes:
        """The content of an up-to-date snapshot."""
        updates = {name: _StoredStage.of(stage) for name, stage in self.stages.items()}
        return msgspec.msgpack.encode(updates)

    def configure(self, spec: PlatformSpec | None) -> None:
        """Follow the configuration, and drop the devices of removed stages."""
        if spec is None or spec is self._spec:
            return
        self._follow_renames(spec)
        self._spec = spec
        self.revision += 1
        self._labels.clear()
        self._shared_topics.clear()
        for name, stage in list(self.stages.items()):
            if name in spec.units:
                stage.settings = self._settings(name, stage.header.topic)
                stage.find_overdue()
            else:
                del self.stages[name]
                self._is_changed = True
        self._indexes = {id: index for id, index in self._indexes.items() if id[0] in self.stages}

    def _follow_renames(self, spec: PlatformSpec) -> None:
        """A stage with `formerly` continues its session, so a device that reports only changes does not send again."""
        former_names = {_position_name(name, self._spec): name for name in self.stages if name not in spec.units}
        for name in spec.units.keys() - self.stages.keys() if former_names else ():
            if (former := former_names.pop(_position_name(name, spec), None)) is not None:
                self.stages[name] = self.stages.pop(former)
                self._is_changed = True
                self.needs_snapshot.set()

    def update(self, name: str, update: DeviceUpdate, batches: Sequence[LatestBatch] = ()) -> int:
        """Apply a stage's update unless an earlier one is missing. Returns the highest number received."""
        stage = self.stages.get(name)
        number = stage.header.after if stage and stage.header.stream == update.stream else 0
        if update.after != number:
            return number
        if stage is None or stage.header.topic != update.topic:
            stage = self.stages[name] = StageDevices(replace(update, status=None), self._settings(name, update.topic))
        before = (stage.status, stage.overdue, stage.invalid, stage.missing_since, self.outage(name))
        mark, essentials, outline = stage.header.mark, _essentials(stage), _outline(stage)
        stage.apply(update, batches)
        self.revision += 1
        if update.records or batches:
            self.on_records(name)
        has_news = bool(update.records or batches) or stage.header.mark != mark
        if update.restored or _outline(stage) != outline or (has_news and not stage.status.is_exhaustive):
            self._is_changed = True
        elif has_news:
            size_bytes = sum(len(item.packed) for item in batches) + sum(len(item.value) for item in update.records)
            self._unsaved_bytes[name] = self._unsaved_bytes.get(name, 0) + size_bytes
        offsets = sum(update.mark.offsets.values()) if update.mark else None
        is_far = offsets is not None and abs(offsets - self._saved_offsets.get(name, -inf)) > UNSAVED_OFFSETS_MAX
        if is_far or self._unsaved_bytes.get(name, 0) > UNSAVED_BYTES_MAX or _essentials(stage) != essentials:
            self._saved_offsets[name] = offsets or 0
            self._is_changed = True
            self.needs_snapshot.set()
        if (stage.status, stage.overdue, stage.invalid, stage.missing_since, self.outage(name)) != before:
            self.on_change()
        return stage.header.after

    def receipt(self, name: str, update: DeviceUpdate, batches: Sequence[LatestBatch] = ()) -> DeviceReceipt:
        """`update`, with the response for the stage."""
        number = self.update(name, update, batches)
        stage = self.stages.get(name)
        return DeviceReceipt(number, stage.missing_since if stage else None, wants_values=self.wants_values(name))

    def forget(self, key: str, topic: str = "") -> dict[str, list[str]]:
        """Remove a device until its next record. Returns the names that its values may have, by stage."""
        removed = {}
        for name, stage in self.stages.items():
            if key in stage.latest.by_key and topic in ("", stage.header.topic):
                records = stage.latest.of_key(key)
                polled = [f"{key}.{item.field}" for record in records for item in readings_of(record, stage.header)]
                removed[name] = [*polled, *(_value_prefix(name) + value for value in (key, *polled))]
                stage.remove(key)
                self.revision += 1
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

    def index(self, name: str, redactor: Redactor | None) -> DeviceIndex:
        """The index of a stage, with its current devices."""
        stage, id = self.stages[name], (name, redactor is not None)
        index = self._indexes.get(id)
        if index is None or index.stage is not stage or _secrets(index.redactor) != _secrets(redactor):
            index = self._indexes[id] = DeviceIndex(stage, redactor)
        index.refresh_devices()
        return index

    def topic_labels(self, topic: str) -> TopicLabels:
        """The origins of a topic's labels."""
        if topic not in self._labels:
            if len(self._labels) >= CACHED_TOPICS_MAX:
                self._labels.clear()
            self._labels[topic] = topic_labels(self._spec.units.values(), self._spec.topics.values(), topic)
        return self._labels[topic]

    def digest(self) -> str:
        """Changes with the devices and their configuration, but not with their readings. Empty without devices."""
        facts = self._spec.digest, {name: stage.keys_version() for name, stage in self.stages.items()}
        if facts != self._digest[0]:
            keys = {name: sorted(stage.device_keys()) for name, stage in self.stages.items()}
            listed = msgspec.json.encode([keys, self._spec.digest], order="deterministic")
            self._digest = facts, blake2b(listed, digest_size=6).hexdigest() if any(keys.values()) else ""
        return self._digest[1]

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
            silence_rules=[rule for rule in rules if rule.silent_s and rule.notifies and not rule.by],
            writable=WritableReadings(unit.stage) if unit.stage.writable else None,
        )


def _secrets(redactor: Redactor | None) -> tuple[str, ...]:
    return redactor.secrets if redactor else ()


def _position_name(name: str, spec: PlatformSpec) -> str:
    unit = spec.units.get(name)
    return unit.stage.position_name(*split_app(name)) if unit and unit.stage else ".".join(split_app(name))


def _value_prefix(stage: str) -> str:
    """A subscription begins the names of its values with that of its stage."""
    return f"{split_app(stage)[1]}."


def _essentials(stage: StageDevices) -> object:
    """The facts that a topic cannot restore. Without a producer ID, it does not show which stage has which keys."""
    producer_id = stage.header.mark.producer_id if stage.header.mark else None
    return stage.lost_s, producer_id, producer_id == -1 and len(stage.latest.by_key)


def _outline(stage: StageDevices) -> object:
    """The facts that make a snapshot worth replacing, even if the next run reads all devices again."""
    status = stage.status
    return len(stage.latest), set(stage.before_outage), status.is_stopped, status.value_naming


def _before_reboot(update: _StoredStage) -> _StoredStage:
    """The monotonic clock has restarted, so the snapshot was taken before its origin."""
    records = [replace(record, stored_s=record.stored_s - update.sent_s) for record in update.records]
    return replace(update, sent_s=0.0, records=records, lost_s=update.lost_s - update.sent_s, dropped_s={})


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
