"""A polled Modbus device as a source: one record per poll, and one live value per field.

Read next: `connectors/modbus_fields.py` for decoding, `modbus_device.py` for the connection.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress

import msgspec

from headworks.connectors.modbus_fields import ADDRESSES, ORDERS, ModbusField, parse_field, plan_requests
from headworks.durations import duration
from headworks.errors import Refused, Unavailable
from headworks.stage.interface import Preview
from headworks.stage.live_source import LiveSource
from headworks.stage.modbus_device import ModbusDevice
from headworks.stage.route import Route
from headworks.stage.run_context import current_run
from headworks.streams.log.record_batch import Record

SKIP_LOG_EVERY_S = 60.0
log = logging.getLogger("headworks")
Readings = dict[str, float | None]


class ModbusSource(LiveSource):
    """See `LiveSource`. A failed poll sets `doubt` instead of raising, so downstream windows keep closing."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        options = route.source.options
        order = options.get("order", "")
        self._fields = {name: parse_field(name, text, order) for name, text in route.spec.fields}
        self._requests = plan_requests(self._fields, int(options.get("batch", ADDRESSES)))
        self._device = ModbusDevice(route.source, route.stopping)
        self._shown, self._key = route.source.shown, options.get("name") or route.stage_name
        self._every_s, self._due_at = duration(options.get("every", "1s")), 0.0
        self._skipped, self._log_at = 0, 0.0
        self._unit = current_run().unit

    def receive(self, wait_s: float) -> list[Record]:
        if not self._is_due(wait_s):
            return []
        try:
            readings, doubt = self._poll()
        except Unavailable as error:
            readings, doubt = dict.fromkeys(self._fields), error.message
        if doubt != self.doubt:
            log.warning("%s", doubt or "polling has recovered")
        self.doubt, record = doubt, self._record(readings)
        for name, value in readings.items():
            live_value = float(value) if value and abs(value) >= 1 << 63 else value
            self._unit.value(f"{self._key}.{name}", live_value, record.timestamp_ms / 1000, _quality(value))
        return [record]

    def newest(self, count: int) -> list[Record]:
        """See `Previewable`. Polls once."""
        readings, self.doubt = self._poll()
        return [self._record(readings)]

    def raw_rows(self) -> list[list[str]]:
        """The registers around each field: a wrong order at a wrong address can yield a plausible value."""
        rows = [["FIELD", "ADDRESS", "RAW", *ORDERS]]
        for name, field in self._fields.items():
            for address in (field.address - 1, field.address, field.address + 1) if field.type else (field.address,):
                if 0 <= address <= ADDRESSES - field.width:
                    label = name if address == field.address else ""
                    rows.append([label, f"{field.table} {address}", *self._interpretations(field, address)])
        return rows

    def close(self) -> None:
        self._device.close()

    def _is_due(self, wait_s: float) -> bool:
        now = time.monotonic()
        self._due_at = self._due_at or now
        if now < self._due_at:
            self._stopping.wait(min(wait_s, self._due_at - now))
            return False
        skipped = int((now - self._due_at) // self._every_s)
        self._due_at += (skipped + 1) * self._every_s
        self._skipped += skipped
        if self._skipped and now >= self._log_at:
            log.warning("polls skipped while waiting for the device or the topic: %d", self._skipped)
            self._skipped, self._log_at = 0, now + SKIP_LOG_EVERY_S
        return True

    def _poll(self) -> tuple[Readings, str]:
        """The readings, and the reason for missing ones. Raises Unavailable."""
        readings: Readings = dict.fromkeys(self._fields)
        problems = []
        try:
            with self._device.session():
                for table, start, end, fields in self._requests:
                    try:
                        registers = self._device.read(table, start, end - start)
                    except Refused as error:
                        problems.append(f"{error.message} for {', '.join(fields)}")
                        continue
                    for name, field in fields.items():
                        readings[name] = field.decode(registers[field.address - start :][: field.width])
                    problems += [f"{name} is not a finite number" for name in fields if readings[name] is None]
        except Unavailable as error:
            hint = "check the address, the unit id and the connection"
            raise Unavailable(f"cannot poll {self._shown}: {error.message}", hint=hint) from error
        return readings, f"bad readings from {self._shown}: {'; '.join(problems)}" if problems else ""

    def _record(self, readings: Readings) -> Record:
        value = msgspec.json.encode({**readings, "quality": _quality(*readings.values())})
        return Record(self._key.encode(), value, (), time.time_ns() // 1_000_000)

    def _interpretations(self, field: ModbusField, address: int) -> list[str]:
        with suppress(Refused, Unavailable), self._device.session():
            registers = self._device.read(field.table, address, field.width)
            cells = [" ".join(f"{register:04X}" for register in registers)]
            for order in ORDERS:
                text = msgspec.json.encode(field._replace(order=order).decode(registers)).decode()
                cells.append(f"[{text}]" if (address, order) == (field.address, field.order) else text)
            return cells
        return ["unreadable", *[""] * len(ORDERS)]


def preview(source: ModbusSource, count: int) -> Preview:
    """One poll, and the raw registers."""
    return Preview(source.newest(count), source.raw_rows(), source.doubt)


def _quality(*values: float | None) -> str:
    return "bad" if None in values else "good"
