"""Translates both forms of a Modbus stage into devices for the poller. Read next: `driver.py`."""

from collections.abc import Mapping
from dataclasses import replace
from typing import cast

from headworks import extras
from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.polling.devices import PolledDevice, listed_devices, parse_options, single_device
from headworks.connector_api.polling.driver import Device
from headworks.connectors.modbus.addresses import is_serial, units_of
from headworks.connectors.modbus.declaration import fields_by_unit
from headworks.connectors.modbus.fields import ModbusField, parse_field
from headworks.connectors.modbus.runtime.driver import ModbusDriver, ModbusSession
from headworks.connectors.modbus.runtime.register_table import register_table
from headworks.errors import Refused
from headworks.foundation import installer
from headworks.model.stage.specs import Address
from headworks.stage.polling.source import PolledSource
from headworks.stage.route import Route


class ModbusLineSource(PolledSource):
    """The units on one connection. Its preview helps to find addresses and byte orders."""

    outage_hint = "check the address, the unit id and the connection; a slow device may need `connect_delay` or `delay`"

    async def preview_rows(self) -> list[list[str]]:
        (line,) = self._lines
        session = cast(ModbusSession, await line.session.connected())
        return await register_table(session.link, line.states)


def create_source(route: Route) -> PolledSource:
    """The constructor of Modbus sources."""
    address = route.source
    if is_serial(address):
        if not extras.is_installed("serial"):
            raise Refused(
                "cannot use a serial port: pyserial is not installed", hint=installer.install_command("serial")
            )
        address = address._replace(options={"timeout": "1s", **address.options}, resource=address.place)
    driver = ModbusDriver()
    options, _ = parse_options(driver, address.options)
    definitions = dict(route.spec.fields) | {row["name"]: row["register"] for row in unpack(route.spec.tags)}
    fields = {name: parse_field(name, text, options["order"]) for name, text in definitions.items()}
    if not route.spec.devices:
        connection = single_device(driver, address, route.stage_name, options)
        return ModbusLineSource(route, driver, _units_on(connection, route.source, fields))
    options["unit_id"] = int(units_of(address))
    polled = {name: field.polled for name, field in fields.items()}
    devices = listed_devices(driver, address, unpack(route.spec.devices), options, polled)
    return PolledSource(route, driver, devices.checked())


def _units_on(connection: Device, address: Address, fields: Mapping[str, ModbusField]) -> list[PolledDevice]:
    """With several units, the unit id is part of the key, and a field."""
    by_unit = fields_by_unit(address, fields)
    has_several = len(by_unit) > 1
    devices = []
    for unit, own_fields in by_unit.items():
        key = f"{connection.name}.{unit}" if has_several else connection.name
        device = replace(connection, name=key, options={**connection.options, "unit_id": unit})
        polled = {name: field.polled for name, field in own_fields.items()}
        devices.append(PolledDevice(device, polled, {"unit": unit} if has_several else {}))
    return devices
