"""The Modbus driver of the poller. Read next: `unit.py` for the requests, and `modbus/fields.py` for decoding."""

import asyncio
import logging
from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Any, ClassVar, cast

from headworks.connector_api.polling.driver import (
    Deadline,
    Device,
    DeviceUnavailable,
    DriverOption,
    Point,
    Result,
    WriteRefused,
    plan_key,
)
from headworks.connectors.modbus.addresses import PORT
from headworks.connectors.modbus.fields import ADDRESSES, GAP, ModbusField, decoder_of, parse_definition
from headworks.connectors.modbus.runtime.link import ModbusLink, check_written, write_request
from headworks.connectors.modbus.runtime.serial_link import SerialLink
from headworks.connectors.modbus.runtime.tcp_link import ResponseTimer, TcpLink
from headworks.connectors.modbus.runtime.unit import ModbusUnit, Steps
from headworks.connectors.modbus.runtime.unit_poll import UnitPoll
from headworks.foundation.durations import duration
from headworks.stage.polling.rounds import DeviceRead, RoundDriver


class ModbusSession:
    """See `WritingSession`. The request plans, and the names of the devices that owe a response, outlast a session."""

    def __init__(self, link: ModbusLink, units: dict[Hashable, ModbusUnit], overdue: set[str]) -> None:
        self.link = link
        self._units = units
        self._overdue = overdue
        self._poll: UnitPoll | None = None  # the last one

    def begin_read(
        self,
        device: Device,
        points: Mapping[str, Point[ModbusField]],
        finish: Callable[[Mapping[str, Result]], None],
        fail: Callable[[Exception], None],
    ) -> UnitPoll:
        """Like `read`, with callbacks."""
        key = plan_key(device, points)
        if key not in self._units:
            fields = {name: point.address for name, point in points.items()}
            self._units[key] = ModbusUnit(fields, device.options["batch"], device.options["gap"])
        unit = self._units[key]
        steps = self._read_without_ids(unit, device) if self.link.drain_s else unit.read()
        self._poll = poll = UnitPoll(self.link, device, steps, finish, fail)
        poll.resume(None)
        return poll

    def _read_without_ids(self, unit: ModbusUnit, device: Device) -> Steps[dict[str, Result]]:
        """Without transaction ids, the first response after a timeout may belong to an earlier request."""
        try:
            results = yield from unit.read(self.link.drain_s if device.name in self._overdue else 0.0)
        except DeviceUnavailable:
            self._overdue.add(device.name)
            raise
        self._overdue.discard(device.name)
        return results

    async def read(self, device: Device, points: Mapping[str, Point[ModbusField]]) -> Mapping[str, Result]:
        results: asyncio.Future[Mapping[str, Result]] = asyncio.get_running_loop().create_future()
        poll = self.begin_read(device, points, results.set_result, results.set_exception)
        try:
            return await asyncio.shield(results)  # a response may arrive before the cancellation does
        finally:
            poll.cancel()

    async def write(self, device: Device, point: Point[ModbusField], value: Any, deadline: Deadline) -> None:
        unit = device.options["unit_id"]
        if unit == 0 and device.options["framing"]:
            raise WriteRefused("unit 0 is the broadcast address of a serial line")
        request = write_request(unit, point.address, decoder_of(point.address).encode(value))
        try:
            check_written(request, await self.link.write(device, request, deadline))
        except DeviceUnavailable:
            self._overdue.add(device.name)
            raise
        finally:
            await self.link.release()

    async def close(self) -> None:
        if self._poll is not None:
            self._poll.cancel()
        self.link.close()


class ModbusDriver(RoundDriver[ModbusField]):
    """The declaration has already validated the options."""

    default_port = PORT
    can_write = True
    options: ClassVar = {
        "unit_id": DriverOption(int, 1, per_device=True),
        "connect_delay": DriverOption(duration, 0.0),
        "delay": DriverOption(duration, 0.0),
        "order": DriverOption(str, ""),
        "batch": DriverOption(int, ADDRESSES),
        "gap": DriverOption(int, GAP),
        "framing": DriverOption(str, ""),
        "baud": DriverOption(int, 9600),
        "parity": DriverOption(str, "none"),
        "data_bits": DriverOption(int, 8),
        "stop_bits": DriverOption(int, 1),
    }

    def __init__(self) -> None:
        logging.getLogger("pymodbus").setLevel(logging.CRITICAL)
        self._units: dict[Hashable, ModbusUnit] = {}
        self._overdue: set[str] = set()
        self._timer = ResponseTimer()

    def point(self, address: str, options: Mapping[str, Any]) -> Point[ModbusField]:
        return parse_definition(address, options["order"]).point

    def read_round(self, reads: Sequence[DeviceRead]) -> None:
        for read in reads:
            if (session := read.session.current) is None:
                read.run_in_task()
            else:
                cast("ModbusSession", session).begin_read(read.device, read.points, read.finish, read.fail)

    async def connect(self, device: Device) -> ModbusSession:
        link = TcpLink(device, self._timer) if device.host else SerialLink(device)
        return ModbusSession(link, self._units, self._overdue)
