"""Read-only access to the devices on a Modbus connection through pymodbus. `source.py` polls it.

Connections are opened here, because pymodbus only logs the cause of a failure.
"""

from __future__ import annotations

import logging
import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import urlsplit

from pymodbus import FramerType
from pymodbus.client import ModbusSerialClient, ModbusTcpClient
from pymodbus.exceptions import ConnectionException, ModbusException

from headworks import extras
from headworks.connectors.modbus.declaration import is_serial
from headworks.connectors.modbus.fields import BIT_TABLES
from headworks.errors import Refused, Unavailable
from headworks.foundation.durations import duration
from headworks.model.stages import Address
from headworks.native.devices import SerialSettingsError, is_port_busy

LOCK_WAIT_S_MAX = 30.0
LOCK_RETRY_S = 0.01
_FUNCTIONS = {
    "coil": (1, "read_coils"),
    "discrete": (2, "read_discrete_inputs"),
    "holding": (3, "read_holding_registers"),
    "input": (4, "read_input_registers"),
}
_EXCEPTIONS = {1: "illegal function", 2: "illegal address", 3: "illegal value", 4: "device failure", 6: "device busy"}
_GATEWAY_EXCEPTIONS = (10, 11)


class NoConnection(Unavailable):
    """No unit can be reached."""


class IllegalAddress(Refused):
    """The device does not have all addresses of a request. Some report that as an illegal value."""


class ModbusConnection:
    """A TCP connection stays open; a serial port is locked for each session, so stages can share it."""

    def __init__(self, address: Address, stopping: threading.Event) -> None:
        logging.getLogger("pymodbus").setLevel(logging.CRITICAL)
        self._address, self._stopping, self._is_serial = address, stopping, is_serial(address)
        if self._is_serial and not extras.is_installed("serial"):
            raise Refused("cannot use a serial port: pyserial is not installed", hint=extras.install_command("serial"))
        self._delay_s = duration(address.options.get("delay", "0s"))
        self._connect_delay_s = duration(address.options.get("connect_delay", "0s"))
        self._ready_at, self._is_synchronized = 0.0, True
        self._timeout_s = duration(address.options.get("timeout", "1s" if self._is_serial else "3s"))
        self._framer = FramerType(address.options.get("framing", "rtu" if self._is_serial else "socket"))
        self._client: Any = None

    @contextmanager
    def session(self) -> Iterator[None]:
        """Wraps the requests of one poll of one unit."""
        try:
            yield
        except Unavailable:
            if self._is_synchronized:  # a gateway has responded
                raise
            if self._client and self._framer != FramerType.SOCKET:
                # Without transaction ids, a late response would pass for the response to the next request.
                self._stopping.wait(self._timeout_s)
            self.close()
            raise
        finally:
            if self._is_serial:
                self.close()
                self._stopping.wait(2 * LOCK_RETRY_S)  # lets a waiting stage take the port

    def read(self, unit: int, table: str, start: int, count: int) -> list[int]:
        """Raises Refused if the device rejects this request, and Unavailable if others would fail as well."""
        _, method = _FUNCTIONS[table]
        self._is_synchronized = False
        try:
            response = self._request(method, start, count=count, device_id=unit)
        except ConnectionException as error:
            raise Unavailable("the connection was closed") from error
        except (OSError, SerialSettingsError, ValueError) as error:
            raise (Unavailable if self._client else NoConnection)(
                getattr(error, "strerror", None) or str(error)
            ) from error
        except ModbusException as error:
            raise Unavailable(f"no valid response from unit {unit} within {self._timeout_s:g}s") from error
        finally:
            self._ready_at = time.monotonic() + self._delay_s
        self._is_synchronized = response.isError()
        return values_of(response, unit, table, count)

    def close(self) -> None:
        """The next request reconnects."""
        client, self._client = self._client, None
        if client:
            with suppress(OSError):
                client.close()

    def _request(self, method: str, start: int, **arguments: int) -> Any:
        self._stopping.wait(self._ready_at - time.monotonic())
        if self._client:
            with suppress(ConnectionException, ConnectionError):  # many devices close idle connections
                return getattr(self._client, method)(start, **arguments)
            self.close()
        self._client = self._open_port() if self._is_serial else self._connect()
        self._stopping.wait(self._connect_delay_s)
        return getattr(self._client, method)(start, **arguments)

    def _connect(self) -> ModbusTcpClient:
        url = urlsplit(self._address.place)
        host, port = url.hostname or "", url.port or 502
        client = ModbusTcpClient(host, port=port, framer=self._framer, timeout=self._timeout_s, retries=0)
        client.socket = socket.create_connection((host, port), self._timeout_s)
        return client

    def _open_port(self) -> ModbusSerialClient:
        from serial import Serial

        path, options = self._address.place, self._address.options
        settings: dict[str, Any] = {
            "baudrate": int(options.get("baud", "9600")),
            "bytesize": int(options.get("data_bits", "8")),
            "parity": options.get("parity", "none")[0].upper(),
            "stopbits": int(options.get("stop_bits", "1")),
            "timeout": self._timeout_s,
        }
        client = ModbusSerialClient(path, framer=self._framer, retries=0, **settings)
        deadline = time.monotonic() + LOCK_WAIT_S_MAX
        while not client.socket:
            try:
                client.socket = Serial(path, exclusive=True, write_timeout=self._timeout_s, **settings)
            except OSError as error:
                if not is_port_busy(error):
                    raise NoConnection(os.strerror(error.errno) if error.errno else str(error)) from error
                if time.monotonic() > deadline or self._stopping.wait(LOCK_RETRY_S):
                    raise NoConnection("another process has locked the port") from error
        return client


def values_of(response: Any, unit: int, table: str, count: int) -> list[int]:
    """The registers or bits in a response. Raises as `ModbusConnection.read` does."""
    if response.isError():
        if (code := response.exception_code) in _GATEWAY_EXCEPTIONS:
            raise Unavailable(f"the gateway cannot reach unit {unit} (exception {code})")
        raise (IllegalAddress if code in (2, 3) else Refused)(
            f"{_EXCEPTIONS.get(code, 'request rejected')} (exception {code})"
        )
    values, expected = (response.bits, -(-count // 8) * 8) if table in BIT_TABLES else (response.registers, count)
    if response.function_code != _FUNCTIONS[table][0] or len(values) != expected:
        raise Unavailable("the response does not match the request")
    return list(map(int, values[:count]))
