"""The polled devices of a Modbus connection as a source: one record per unit and poll, and one live value per field.

Read next: `connectors/modbus/fields.py` for decoding, `unit.py` for the requests, `list_source.py` for
many hosts.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress

import msgspec

from headworks.connectors.device_lists import unpack
from headworks.connectors.modbus.declaration import fields_by_unit
from headworks.connectors.modbus.fields import ADDRESSES, ORDERS, ModbusField, parse_field
from headworks.connectors.modbus.runtime.connection import ModbusConnection, NoConnection
from headworks.connectors.modbus.runtime.list_source import ModbusListSource
from headworks.connectors.modbus.runtime.unit import ModbusUnit, UnitPoll
from headworks.errors import Refused, Unavailable
from headworks.foundation.durations import duration
from headworks.model.field_types import INT64, TEXT
from headworks.records.typed_records import types_header
from headworks.stage.devices.named_values import publish_values
from headworks.stage.interface import Preview
from headworks.stage.live_source import LiveSource
from headworks.stage.missed_input import PollSchedule
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

log = logging.getLogger("headworks")


class ModbusSource(LiveSource):
    """See `LiveSource`. A failed poll sets `warning` instead of raising, so downstream windows keep closing."""

    notes_time = True

    def __init__(self, route: Route, fields: Mapping[str, ModbusField]) -> None:
        super().__init__(route)
        options = route.source.options
        self._connection = ModbusConnection(route.source, route.stopping)
        by_unit = fields_by_unit(route.source, fields)
        self._units = [ModbusUnit(number, own, options) for number, own in by_unit.items()]
        self._has_several = len(by_unit) > 1
        added = {"unit": INT64, "quality": TEXT} if self._has_several else {"quality": TEXT}
        self._headers = {
            number: types_header({name: field.field_type for name, field in own.items()} | added)
            for number, own in by_unit.items()
        }
        self._shown, self._key = route.source.shown, options.get("name") or route.stage_name
        self._schedule = PollSchedule(duration(options.get("every", "1s")))
        self._is_dead = False  # no unit has responded to the previous poll

    def receive(self, wait_s: float) -> list[Record]:
        if not self._is_due(wait_s):
            return []
        records, warnings = [], dict[str, None]()
        self._is_dead = True
        for unit, poll, error in self._polls():
            records.append(record := self._record(unit, poll))
            warnings[error.message if error else self._warning(unit, poll)] = None
            publish_values(poll.named_values(self._key_of(unit), record.timestamp_ms / 1000))
            self._is_dead &= error is not None
        if (warning := "; ".join(filter(None, warnings))) != self.warning:
            log.warning("%s", warning or "polling has recovered")
        self.warning = warning
        return records

    def sample(self) -> Preview:
        """Poll once. A wrong order at an address that is off by one can yield a plausible value, so show them all."""
        polls, rows = list(self._polls()), [["FIELD", "ADDRESS", "RAW", *ORDERS]]
        if (error := polls[0][2]) and all(error for _, _, error in polls):
            raise error
        for unit in (unit for unit, _, error in polls if not error):
            for name, field in unit.fields.items():
                has_neighbours = field.type and field.exponent_address is None
                for address in range(field.address - 1, field.address + 2) if has_neighbours else (field.address,):
                    if 0 <= address <= ADDRESSES - field.width:
                        label = f"{unit.number}.{name}" if self._has_several else name
                        cells = self._interpretations(unit, field, address)
                        rows.append([label if address == field.address else "", f"{field.table} {address}", *cells])
        warnings = [error.message if error else self._warning(unit, poll) for unit, poll, error in polls]
        return Preview([self._record(unit, poll) for unit, poll, _ in polls], rows, "; ".join(filter(None, warnings)))

    def close(self) -> None:
        self._connection.close()

    def _is_due(self, wait_s: float) -> bool:
        schedule, units = self._schedule, len(self._units)
        if (early_s := schedule.due_at - time.monotonic()) > 0:
            self._stopping.wait(min(wait_s, early_s))
            return False
        self.count_restart_gap(schedule.every_s, units)
        self.missed.skipped(schedule.advance() * units, schedule.every_s, is_reported=self._is_dead)
        return True

    def _polls(self) -> Iterator[tuple[ModbusUnit, UnitPoll, Unavailable | None]]:
        """A unit that fails does not affect the others, but a connection is attempted only once."""
        cause: Unavailable | None = None
        for unit in self._units:
            poll = UnitPoll(dict.fromkeys(unit.fields))
            try:
                if not isinstance(cause, NoConnection):
                    poll, cause = unit.poll(self._connection), None
            except Unavailable as error:
                cause = error
            if cause and self._stopping.is_set():  # the stop has cut a delay short
                return
            hint = (
                "check the address, the unit id and the connection; a slow device may need `connect_delay` or `delay`"
            )
            yield unit, poll, cause and Unavailable(f"cannot poll {self._shown}: {cause.message}", hint=hint)

    def _warning(self, unit: ModbusUnit, poll: UnitPoll) -> str:
        device = f"unit {unit.number} of {self._shown}" if self._has_several else self._shown
        return f"bad readings from {device}: {'; '.join(poll.problems)}" if poll.problems else ""

    def _key_of(self, unit: ModbusUnit) -> str:
        return f"{self._key}.{unit.number}" if self._has_several else self._key

    def _record(self, unit: ModbusUnit, poll: UnitPoll) -> Record:
        fields = {"unit": unit.number} if self._has_several else {}
        value = msgspec.json.encode({**fields, **poll.readings, "quality": poll.quality})
        return Record(self._key_of(unit).encode(), value, self._headers[unit.number], time.time_ns() // 1_000_000)

    def _interpretations(self, unit: ModbusUnit, field: ModbusField, address: int) -> list[str]:
        start, end = field._replace(address=address).span
        with suppress(Refused, Unavailable), self._connection.session():
            registers = self._connection.read(unit.number, field.table, start, end - start)
            cells = [" ".join(f"{register:04X}" for register in registers[address - start :][: field.width])]
            for order in ORDERS:
                text = "null"
                with suppress(ValueError):
                    text = msgspec.json.encode(field._replace(address=address, order=order).decode(registers)).decode()
                cells.append(f"[{text}]" if (address, order) == (field.address, field.order) else text)
            return cells
        return ["unreadable", *[""] * len(ORDERS)]


def create_source(route: Route) -> ModbusSource | ModbusListSource:
    """The constructor of Modbus sources."""
    tags, order = unpack(route.spec.tags), route.source.options.get("order", "")
    definitions = dict(route.spec.fields) | {row["name"]: row["register"] for row in tags}
    fields = {name: parse_field(name, text, order) for name, text in definitions.items()}
    source = ModbusListSource(route, fields) if route.spec.devices else ModbusSource(route, fields)
    source.units = {row["name"]: row["unit"] for row in tags if row["unit"]} | source.units
    return source


def preview(source: ModbusSource | ModbusListSource, _count: int) -> Preview:
    """One poll."""
    return source.sample()
