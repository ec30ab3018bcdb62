"""The Modbus driver of the poller. Read next: `unit.py` for the requests, and `modbus/fields.py` for decoding."""

import logging
from collections.abc import Mapping
from typing import Any, ClassVar

from headworks.connector_api.polling.driver import Device, DeviceUnavailable, Driver, DriverOption, Point, Result
from headworks.connectors.modbus.addresses import PORT
from headworks.connectors.modbus.fields import ADDRESSES, GAP, ModbusField, parse_definition
from headworks.connectors.modbus.runtime.link import ModbusLink
from headworks.connectors.modbus.runtime.serial_link import SerialLink
from headworks.connectors.modbus.runtime.tcp_link import ResponseTimer, TcpLink
from headworks.connectors.modbus.runtime.unit import ModbusUnit
from headworks.foundation.durations import duration


class ModbusSession:
    """See `Session`. `units` has the request plan of each device, which outlasts a session."""

    def __init__(self, link: ModbusLink, units: dict[str, ModbusUnit]) -> None:
        self.link = link
        self._units = units

    async def read(self, device: Device, points: Mapping[str, Point[ModbusField]]) -> Mapping[str, Result]:
        if device.name not in self._units:
            fields = {name: point.address for name, point in points.items()}
            self._units[device.name] = ModbusUnit(fields, device.options["batch"], device.options["gap"])
        try:
            results = await self._units[device.name].read(self.link, device)
        except DeviceUnavailable:
            await self.link.release()
            raise
        await self.link.release()
        return results

    async def close(self) -> None:
        self.link.close()


class ModbusDriver(Driver[ModbusField]):
    """The declaration has already validated the options."""

    default_port = PORT
    applies_timeout = True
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
        self._units: dict[str, ModbusUnit] = {}
        self._timer = ResponseTimer()

    def point(self, address: str, options: Mapping[str, Any]) -> Point[ModbusField]:
        return parse_definition(address, options["order"]).point

    async def connect(self, device: Device) -> ModbusSession:
        return ModbusSession(TcpLink(device, self._timer) if device.host else SerialLink(device), self._units)
