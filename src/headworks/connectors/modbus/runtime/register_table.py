"""The table of `hw stage try` for one Modbus connection.

A wrong byte order at an address that is off by one can yield a plausible value, so the table shows all combinations.
"""

from collections.abc import Sequence
from contextlib import suppress

import msgspec

from headworks.connector_api.polling.driver import Device
from headworks.connectors.modbus.fields import ADDRESSES, ORDERS, ModbusField
from headworks.connectors.modbus.runtime.link import ModbusLink
from headworks.errors import Refused, Unavailable
from headworks.stage.polling.lines import DeviceState


async def register_table(link: ModbusLink, states: Sequence[DeviceState]) -> list[list[str]]:
    """Read each field of the responding units, and its neighbouring addresses."""
    rows = [["FIELD", "ADDRESS", "RAW", *ORDERS]]
    for state in (state for state in states if not state.outage):
        for name, point in state.points.items():
            field: ModbusField = point.address
            label = f"{state.device.options['unit_id']}.{name}" if len(states) > 1 else name
            for address in _candidates(field):
                cells = await _interpretations(link, state.device, field, address)
                await link.release()
                rows.append([label if address == field.address else "", f"{field.table} {address}", *cells])
    return rows


def _candidates(field: ModbusField) -> list[int]:
    if not field.type or field.exponent_address is not None:
        return [field.address]
    neighbours = range(field.address - 1, field.address + 2)
    return [address for address in neighbours if 0 <= address <= ADDRESSES - field.width]


async def _interpretations(link: ModbusLink, device: Device, field: ModbusField, address: int) -> list[str]:
    start, end = field._replace(address=address).span
    try:
        registers = await link.read(device, field.table, start, end - start)
    except Refused, Unavailable:
        return ["unreadable", *[""] * len(ORDERS)]
    cells = [" ".join(f"{register:04X}" for register in registers[address - start :][: field.width])]
    for order in ORDERS:
        text = "null"
        with suppress(ValueError):
            text = msgspec.json.encode(field._replace(address=address, order=order).decode(registers)).decode()
        cells.append(f"[{text}]" if (address, order) == (field.address, field.order) else text)
    return cells
