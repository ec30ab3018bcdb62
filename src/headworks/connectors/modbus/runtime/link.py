"""The interface of the two Modbus transports, and the interpretation of their responses."""

from __future__ import annotations

from typing import Any, Protocol

from headworks.connector_api.polling.driver import Device, DeviceUnavailable
from headworks.connectors.modbus.fields import BIT_TABLES
from headworks.errors import Refused

_FUNCTION_CODES = {"coil": 1, "discrete": 2, "holding": 3, "input": 4}
_EXCEPTIONS = {1: "illegal function", 2: "illegal address", 3: "illegal value", 4: "device failure", 6: "device busy"}
_GATEWAY_EXCEPTIONS = (10, 11)


class IllegalAddress(Refused):
    """The device does not have all addresses of a request. Some report that as an illegal value."""


class ModbusLink(Protocol):
    """Read-only access to the units of a line. It connects on demand, and discards bytes between requests."""

    drain_s: float  # the wait for late responses; 0 if transaction ids identify them

    async def read(self, device: Device, table: str, start: int, count: int) -> list[int]:
        """Raises Refused if the device rejects this request, and otherwise DeviceUnavailable or NoConnection."""

    async def release(self) -> None:
        """Called after the requests of one poll of one unit."""

    def close(self) -> None:
        """Disconnect for good."""


def values_of(response: Any, unit: int, table: str, count: int) -> list[int]:
    """The registers or bits in a response of pymodbus. Raises as `ModbusLink.read` does."""
    if response.isError():
        if (code := response.exception_code) in _GATEWAY_EXCEPTIONS:
            raise DeviceUnavailable(f"the gateway cannot reach unit {unit} (exception {code})")
        raise (IllegalAddress if code in (2, 3) else Refused)(
            f"{_EXCEPTIONS.get(code, 'request rejected')} (exception {code})"
        )
    values, expected = (response.bits, -(-count // 8) * 8) if table in BIT_TABLES else (response.registers, count)
    if response.function_code != _FUNCTION_CODES[table] or len(values) != expected:
        raise DeviceUnavailable("the response does not match the request")
    return list(map(int, values[:count]))
