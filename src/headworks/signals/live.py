"""The signals of a node's live devices. Read first: `catalog.py`.

Reports of devices do not touch the catalog. A search replaces it once it is older than a multiple of the time that
building it has taken. So a small plant is always current, and a large one is searched while the next catalog is built.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence

from msgspec.structs import replace

from headworks.foundation.redact import Redactor
from headworks.model.alarms.thresholds import RuleThresholds, limits_of
from headworks.model.signals.catalog import FoundSignals, SignalDetails, SignalRef
from headworks.signals.catalog import SIGNALS_MAX, CatalogDevice, CatalogField, SignalCatalog, type_of
from headworks.signals.index import redacted
from headworks.signals.readings import READINGS_MAX, DeviceReading, readings_of
from headworks.signals.search import Device, describe_device
from headworks.signals.states import StageDevices
from headworks.signals.table import DeviceTable

REUSE_FACTOR = 20
WAIT_S = 0.25  # for a new catalog, unless the last one has taken longer
UNUSED_S = 900.0  # after which its memory is released
Describe = Callable[[Device, DeviceReading], SignalDetails]


class LiveSignals:
    """Use it only from the event loop's thread. It shows no secrets, whoever asks."""

    def __init__(self, table: DeviceTable) -> None:
        self._table = table
        self._catalog: SignalCatalog | None = None
        self._secrets: Sequence[str] = ()
        self._built_s, self._effort_s = 0.0, 0.0
        self._building: asyncio.Task[None] | None = None
        self._release: asyncio.TimerHandle | None = None

    async def search(self, text: str, limit: int, node: str, redactor: Redactor, describe: Describe) -> FoundSignals:
        """`node` is the name of this node."""
        catalog = await self._current(node, redactor)
        is_pending = self._building is not None and not self._building.done()
        matches = await asyncio.to_thread(catalog.search, text, limit)
        wanted = defaultdict[tuple[str, str], set[str]](set)
        for item, field in matches.signals:
            wanted[item.stage, item.stored_key].add(field.name)
        described = {id: self._signals(*id, redactor, describe, fields) for id, fields in wanted.items()}
        signals = [described[item.stage, item.stored_key].get(field.name) for item, field in matches.signals]
        warning = "" if catalog.is_complete else f"only {SIGNALS_MAX:,} live signals of a node are searched"
        return FoundSignals(list(filter(None, signals)), matches.total - signals.count(None), is_pending, warning)

    def look_up(self, refs: Iterable[SignalRef], redactor: Redactor, describe: Describe) -> Iterator[SignalDetails]:
        """The signals with these keys and fields, in any topic."""
        wanted = defaultdict[str, set[str]](set)
        for ref in refs:
            wanted[ref.key].add(ref.field)
        for key, fields in wanted.items():
            for name in self._table.stages:
                if redactor.known(key) == key:  # or a caller could confirm a secret
                    yield from self._signals(name, key, redactor, describe, fields).values()

    def _signals(
        self, name: str, stored_key: str, redactor: Redactor, describe: Describe, fields: Container[str]
    ) -> dict[str, SignalDetails]:
        stage = self._table.stages.get(name)
        if stage is None or stored_key not in stage.latest.by_key:
            return {}
        device = describe_device(self._table, name, stored_key, redactor)
        readings = (item for item in device.readings if item.field in fields and item.field not in device.labels)
        return {reading.field: describe(device, reading) for reading in readings}

    async def _current(self, node: str, redactor: Redactor) -> SignalCatalog:
        if redactor.secrets != self._secrets:
            self._drop()
            self._secrets = redactor.secrets
        is_outdated = self._catalog is None or time.monotonic() - self._built_s > REUSE_FACTOR * self._effort_s
        if is_outdated and (self._building is None or self._building.done()):
            self._building = asyncio.create_task(self._build(node, redactor))
        if self._building is not None and (self._catalog is None or self._effort_s < WAIT_S / 4):
            await asyncio.wait([self._building], timeout=WAIT_S)
        if self._building is not None and self._building.done():
            self._building.result()  # a failure must not look like a plant without signals
        if self._release is not None:
            self._release.cancel()
        self._release = asyncio.get_running_loop().call_later(UNUSED_S, self._drop)
        return self._catalog or SignalCatalog()

    def _drop(self) -> None:
        if self._building is not None:
            self._building.cancel()
        self._catalog = self._building = None

    async def _build(self, node: str, redactor: Redactor) -> None:
        steps, started_s = SignalCatalog.build(self._devices(node, redactor)), time.thread_time()
        try:
            while True:
                next(steps)
                await asyncio.sleep(0)
        except StopIteration as done:
            self._catalog = done.value
        self._built_s = time.monotonic()
        self._effort_s = time.thread_time() - started_s

    def _devices(self, node: str, redactor: Redactor) -> Iterator[CatalogDevice]:
        """The table changes between the steps of this iterator."""
        shared = dict[tuple[CatalogField, ...], tuple[CatalogField, ...]]()
        for name, stage in list(self._table.stages.items()):
            topics = " ".join(filter(None, [stage.header.topic, self._table.shared_topic(stage.header.topic)]))
            for stored_key in list(stage.latest.by_key):
                ((_, key, labels),) = redacted({stored_key: stage.labels(stored_key)}, redactor)
                fields = _fields(stage, stored_key, redactor, labels)
                yield CatalogDevice(topics, key, node, labels, shared.setdefault(fields, fields), name, stored_key)


def _fields(stage: StageDevices, key: str, redactor: Redactor, labels: Iterable[str]) -> tuple[CatalogField, ...]:
    fields = dict[str, CatalogField]()
    for record in stage.records(key):
        for reading in readings_of(replace(record, value=redactor.known_bytes(record.value)), stage.header):
            fields[reading.field] = CatalogField(reading.field, "unknown", reading.unit)
    for name in (*labels, *stage.settings.labels.fields):
        fields.pop(name, None)
    return tuple(fields.values())[:READINGS_MAX]


def signals_of(device: Device, describe: Describe) -> Iterator[SignalDetails]:
    """Each reading of a device, except for its labels."""
    return (describe(device, reading) for reading in device.readings if reading.field not in device.labels)


def live_signal(device: Device, reading: DeviceReading, rules: Sequence[RuleThresholds]) -> SignalDetails:
    """A reading as a signal of the device's own topic. `rules` are those of its node."""
    values = {item.field: item.value for item in device.readings}
    return SignalDetails(
        device.topic,
        device.key,
        reading.field,
        type="unknown" if reading.quality == "bad" and isinstance(reading.value, str) else type_of(reading.value),
        unit=reading.unit,
        labels=device.labels,
        limits=limits_of(rules, SignalRef(device.topic, device.key, reading.field), device.labels, values),
        origin="live",
        value=reading.value,
        at=reading.at,
        state=reading.state,
    )
