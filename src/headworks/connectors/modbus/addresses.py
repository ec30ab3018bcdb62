"""The addresses of Modbus devices, for `declaration.py` and `lists.py`. Pure."""

from typing import NamedTuple

from headworks.connector_api.declaration import check_integer
from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.polling.addresses import listed_server
from headworks.errors import Refused
from headworks.model.stage.specs import Address

PORT = 502


class DeviceAddress(NamedTuple):
    """Where a device of a list is."""

    host: str
    port: int
    unit: int


def is_serial(address: Address) -> bool:
    """Whether the address is a serial port: a path, or a name such as COM3."""
    return address.place.startswith(("/", "COM"))


def device_address(address: Address, row: Row) -> DeviceAddress:
    """Validate a row of `hosts`, and complete it from the stage's address. Raises Refused."""
    host, port = listed_server(address, row, PORT)
    unit = row.get("unit_id") or units_of(address)
    if problem := check_integer("unit_id", 0, 255, unit):
        raise Refused(problem.message)
    return DeviceAddress(host, port, int(unit))


def units_of(address: Address) -> str:
    """The unit ids, separated by commas."""
    return address.resource or address.options.get("unit", "1")
