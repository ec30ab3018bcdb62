"""The interface of the two Modbus transports, and the encoding of their requests and responses.

pymodbus only adds and removes the framing. Its decoders reject a padded response, and turn a malformed one into
exception 3, which would be indistinguishable from a device's refusal of the addresses.
"""

import struct
from collections.abc import Coroutine
from typing import Any, Protocol

from headworks.connector_api.polling.driver import Deadline, Device, DeviceUnavailable, WriteRefused
from headworks.connectors.modbus.fields import BIT_TABLES, WRITE_COIL, WRITE_REGISTERS, ModbusField, ReadRequest
from headworks.errors import Refused

FUNCTION_CODES = {"coil": 1, "discrete": 2, "holding": 3, "input": 4}
_EXCEPTIONS = {1: "illegal function", 2: "illegal address", 3: "illegal value", 4: "device failure", 6: "device busy"}
_GATEWAY_EXCEPTIONS = (10, 11)
_UNEXECUTED_EXCEPTIONS = (1, 2, 3, 6, 10)  # the others can follow a write that has taken effect
_COIL_ON = 0xFF00
_EXCEPTION_FLAG = 0x80  # in the function code
_REQUEST = struct.Struct(">BBHH")  # unit, function code, address and count


class IllegalAddress(Refused):
    """The device does not have all addresses of a request. Some report that as an illegal value."""


class Receiver(Protocol):
    """Waits for the outcome of `ModbusLink.send`."""

    def resume(self, outcome: list[int] | Exception) -> None:
        """Continue with what `ModbusLink.read` would return or raise."""

    def resume_after(self, wait: Coroutine[Any, Any, list[int]]) -> None:
        """Continue with the outcome of a coroutine."""


class ModbusLink(Protocol):
    """Access to the units of a line. It connects on demand, and discards bytes between requests."""

    drain_s: float  # the wait for late responses; 0 if transaction ids identify them
    locks_port: bool  # until `release`

    def send(self, device: Device, request: ReadRequest, receiver: Receiver) -> bool:
        """Begin a `read` without a task. Returns False if the request cannot be sent at once."""

    async def read(self, device: Device, table: str, start: int, count: int) -> list[int]:
        """Raises Refused if the device rejects this request, and otherwise DeviceUnavailable or NoConnection."""

    async def write(self, device: Device, request: bytes, deadline: Deadline) -> bytes:
        """Send a `write_request` once, and return its `next_response`. Raises WriteRefused only if it was not sent."""

    async def release(self) -> None:
        """Called after the requests of one poll of one unit."""

    def close(self) -> None:
        """Disconnect for good."""


def read_request(unit: int, table: str, start: int, count: int) -> bytes:
    """A request without its framing."""
    return _REQUEST.pack(unit, FUNCTION_CODES[table], start, count)


def write_request(unit: int, field: ModbusField, values: list[int]) -> bytes:
    """A request without its framing. `values` are the registers, or the bit."""
    function = field.write_function
    if function == WRITE_REGISTERS:
        count = len(values)
        return _REQUEST.pack(unit, function, field.address, count) + struct.pack(f">B{count}H", 2 * count, *values)
    return _REQUEST.pack(unit, function, field.address, _COIL_ON * values[0] if function == WRITE_COIL else values[0])


def check_written(request: bytes, response: bytes) -> None:
    """Raises WriteRefused, or DeviceUnavailable if the outcome is unknown.

    The response echoes the function code and the address. The rest may be a value that the device has altered.
    """
    function = request[1]
    if is_exception(response) and response[0] == function | _EXCEPTION_FLAG:
        failure = WriteRefused if response[1] in _UNEXECUTED_EXCEPTIONS else DeviceUnavailable
        raise failure(f"the response to function {function} was {_exception_text(response[1])}")
    if not response.startswith(request[1:4]):
        raise DeviceUnavailable("the response does not match the request")


def _exception_text(code: int) -> str:
    name = "gateway failure" if code in _GATEWAY_EXCEPTIONS else _EXCEPTIONS.get(code, "request rejected")
    return f"{name} (exception {code})"


def next_response(framer: Any, received: bytes, unit: int, transaction: int) -> tuple[int, bytes | None]:
    """The number of consumed bytes, and the function code and data of the response, once it is complete.

    Frames of other units and transactions are skipped. Unit 0 accepts any sender, and transaction 0 means none.
    """
    consumed = 0
    while consumed < len(received):
        size_bytes, sender, sender_transaction, frame = framer.intern_decode(received[consumed:])
        consumed += size_bytes
        if not size_bytes or not frame:
            break
        if unit in (0, sender) and sender_transaction in (0, transaction):
            return consumed, frame[1:]
    return consumed, None


def is_exception(response: bytes) -> bool:
    """Whether a response has an exception code."""
    return len(response) >= 2 and response[0] > _EXCEPTION_FLAG


def values_of(response: bytes, unit: int, table: str, count: int) -> list[int]:
    """The registers or bits in a result of `next_response`. Raises as `ModbusLink.read` does."""
    if is_exception(response):
        if (code := response[1]) in _GATEWAY_EXCEPTIONS:
            raise DeviceUnavailable(f"the gateway cannot reach unit {unit} (exception {code})")
        raise (IllegalAddress if code in (2, 3) else Refused)(_exception_text(code))
    if len(response) >= 2 and response[0] == FUNCTION_CODES[table]:
        size_bytes, data = response[1], response[2:]
        if table in BIT_TABLES:
            if len(data) == (count + 7) // 8:
                return [data[bit // 8] >> bit % 8 & 1 for bit in range(count)]
        elif size_bytes // 2 == count and size_bytes <= len(data):
            return list(struct.unpack_from(f">{count}H", data))
    raise DeviceUnavailable("the response does not match the request")
