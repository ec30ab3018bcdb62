"""A list of Modbus devices as a source. All hosts are polled at the same time, and their records share a commit.

A host that is still busy skips the round, so it delays no other. Read next: `host.py`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import msgspec

from headworks.connectors.device_lists import DEVICE_COLUMNS, Row, column_types, further, unpack
from headworks.connectors.modbus.addresses import device_address
from headworks.connectors.modbus.fields import ModbusField
from headworks.connectors.modbus.runtime.connection import NoConnection
from headworks.connectors.modbus.runtime.host import ModbusHost
from headworks.connectors.modbus.runtime.unit import ModbusUnit, UnitPoll
from headworks.errors import Unavailable
from headworks.foundation.durations import duration
from headworks.model.field_types import TEXT
from headworks.native import event_loop
from headworks.records.typed_records import types_header
from headworks.stage.devices.background_source import BackgroundSource, first_few
from headworks.stage.devices.named_values import publish_values
from headworks.stage.interface import Preview
from headworks.stage.missed_input import PollSchedule
from headworks.stage.open_files import raise_file_limit
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record
from headworks.unit.outbox import Reading

GATHER_S = 0.2  # the records of a round wait this long for slower hosts
LATE_S = 1.0  # between the batches of those hosts
REST_TIMEOUTS = 10  # so that the dead units of a gateway take about a tenth of its time
RESOLVERS_MAX = 32


@dataclass
class _Device:
    name: str
    unit: ModbusUnit
    columns: Row
    outage: str = ""
    problems: str = ""
    tried_at: float = 0.0


@dataclass
class _Line:
    """The devices behind one host and port."""

    host: ModbusHost
    devices: list[_Device] = field(default_factory=list)
    task: asyncio.Task[None] | None = None
    retry_at: float = 0.0  # for its dead devices
    skipped: int = 0  # rounds during the current poll

    @property
    def is_dead(self) -> bool:
        return all(device.outage for device in self.devices)


class ModbusListSource(BackgroundSource):
    """One record per device and poll, and one live value per field."""

    def __init__(self, route: Route, fields: Mapping[str, ModbusField]) -> None:
        super().__init__(route)
        options = route.source.options
        self._every_s = duration(options.get("every", "1s"))
        lines: dict[tuple[str, int], _Line] = {}
        self._devices: list[_Device] = []
        for row in unpack(route.spec.devices):
            host, port, unit = device_address(route.source, row)
            device = _Device(row["name"], ModbusUnit(unit, fields, options), further(row, DEVICE_COLUMNS))
            lines.setdefault((host, port), _Line(ModbusHost(host, port, options))).devices.append(device)
            self._devices.append(device)
        self._lines = list(lines.values())
        types = column_types([device.columns for device in self._devices])
        types |= {name: register.field_type for name, register in fields.items()}
        self._headers = types_header(types | {"quality": TEXT})
        self._records: list[Record] = []
        self._values: list[Reading] = []

    async def collect(self) -> None:
        raise_file_limit()
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(RESOLVERS_MAX))
        self.count_restart_gap(self._every_s, len(self._devices))
        schedule = PollSchedule(self._every_s)
        try:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    self.missed.skipped(schedule.advance() * len(self._devices), self._every_s)
                    if awaited := self._begin_round(tasks):
                        await asyncio.wait(awaited, timeout=min(GATHER_S, self._every_s / 2))
                    self._flush()
                    while (left_s := schedule.due_at - time.monotonic()) > LATE_S:
                        await asyncio.sleep(LATE_S)
                        self._flush()
                    await asyncio.sleep(left_s)
        finally:
            for line in self._lines:
                line.host.close()

    def current_warning(self) -> str:
        dead = [f"{device.name} ({outage})" for device in self._devices if (outage := device.outage)]
        bad = [f"{device.name} ({problems})" for device in self._devices if (problems := device.problems)]
        warnings = [f"cannot poll {len(dead)} of {len(self._devices)} devices: {first_few(dead)}"] if dead else []
        if bad:
            warnings.append(f"bad readings from {first_few(bad)}")
        return "; ".join(warnings)

    def sample(self) -> Preview:
        """Poll each device once, and list those with a problem."""

        async def poll_all() -> None:
            await asyncio.gather(*map(self._poll, self._lines))
            for line in self._lines:
                line.host.close()

        raise_file_limit()
        event_loop.run(poll_all())
        rows = [[device.name, text] for device in self._devices if (text := device.outage or device.problems)]
        return Preview(sorted(self._records), [["DEVICE", "PROBLEM"], *rows] if rows else ())

    def _begin_round(self, tasks: asyncio.TaskGroup) -> list[asyncio.Task[None]]:
        """Returns the polls that are worth waiting for."""
        awaited = []
        for line in self._lines:
            if line.task is not None and not line.task.done():
                line.skipped += 1
                continue
            line.task = tasks.create_task(self._poll(line))
            if not line.is_dead:
                awaited.append(line.task)
        return awaited

    async def _poll(self, line: _Line) -> None:
        """Dead units come last, and take turns, because their timeouts block a gateway."""
        unreachable = ""
        for device in sorted(line.devices, key=lambda device: device.tried_at if device.outage else 0.0):
            poll = None
            if unreachable:
                device.outage = unreachable
            elif not device.outage or line.is_dead or time.monotonic() >= line.retry_at:
                device.tried_at = time.monotonic()
                try:
                    poll = await line.host.poll(device.unit)
                    device.outage = ""
                except NoConnection as error:
                    device.outage = unreachable = error.message
                except Unavailable as error:
                    if device.outage and not line.is_dead:
                        line.retry_at = device.tried_at + REST_TIMEOUTS * (time.monotonic() - device.tried_at)
                    device.outage = error.message
            self._add(device, poll or UnitPoll(dict.fromkeys(device.unit.fields)))
        if line.skipped:
            names = line.devices[0].name if len(line.devices) == 1 else f"the gateway of {line.devices[0].name}"
            polls = line.skipped * len(line.devices)
            self.missed.skipped(polls, self._every_s, is_reported=line.is_dead, example=names)
            line.skipped = 0

    def _add(self, device: _Device, poll: UnitPoll) -> None:
        device.problems = "; ".join(poll.problems)
        time_ms = time.time_ns() // 1_000_000
        value = msgspec.json.encode({**device.columns, **poll.readings, "quality": poll.quality})
        self._records.append(Record(device.name.encode(), value, self._headers, time_ms))
        self._values += poll.named_values(device.name, time_ms / 1000)

    def _flush(self) -> None:
        if self._records:
            self.emit(self._records)
            publish_values(self._values)
            self._records, self._values = [], []
