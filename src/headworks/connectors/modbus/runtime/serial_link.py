"""Modbus on a serial port. pymodbus's client blocks, so each port has a thread.

The port is opened here, because pymodbus only logs the cause of a failure.
"""

import asyncio
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from pymodbus import FramerType
from pymodbus.client import ModbusSerialClient
from pymodbus.exceptions import ConnectionException
lazy from serial import Serial

from headworks.connector_api.polling.driver import Deadline, Device, DeviceUnavailable, NoConnection, WriteRefused
from headworks.connector_api.serial_ports import serial_settings
from headworks.connectors.modbus.fields import ReadRequest
from headworks.connectors.modbus.runtime.link import Receiver, is_exception, next_response, read_request, values_of
from headworks.native.devices import SerialSettingsError, is_port_busy

LOCK_WAIT_S_MAX = 30.0
LOCK_RETRY_S = 0.01


class SerialLink:
    """See `ModbusLink`. The port is locked for each poll, so stages can share it."""

    locks_port = True

    def __init__(self, device: Device) -> None:
        self._path = device.path
        self._options = device.options
        self._timeout_s = device.timeout_s
        self.drain_s = device.timeout_s
        self._thread = ThreadPoolExecutor(1, "serial")
        self._closed = threading.Event()
        self._client: Any = None
        self._ready_at = 0.0

    def send(self, device: Device, request: ReadRequest, receiver: Receiver) -> bool:
        return False

    async def read(self, device: Device, table: str, start: int, count: int) -> list[int]:
        unit = device.options["unit_id"]
        return await asyncio.wrap_future(self._thread.submit(self._read, unit, table, start, count))

    async def write(self, device: Device, request: bytes, deadline: Deadline) -> bytes:
        return await asyncio.wrap_future(self._thread.submit(self._write, request, deadline))

    async def release(self) -> None:
        await asyncio.wrap_future(self._thread.submit(self._unlock))

    def close(self) -> None:
        self._closed.set()
        self._thread.submit(self._unlock)
        self._thread.shutdown(wait=False)

    def _read(self, unit: int, table: str, start: int, count: int) -> list[int]:
        response = None
        try:
            response = self._request(read_request(unit, table, start, count))
            return values_of(response, unit, table, count)
        except DeviceUnavailable:
            if response is None or not is_exception(response):
                self._closed.wait(self.drain_s)  # a late response would pass for the response to the next request
            raise

    def _write(self, request: bytes, deadline: Deadline) -> bytes:
        try:
            return self._request(request, deadline)
        except NoConnection as error:
            raise WriteRefused(error.message) from error
        except DeviceUnavailable:
            self._closed.wait(self.drain_s)
            raise

    def _request(self, request: bytes, deadline: Deadline | None = None) -> bytes:
        self._closed.wait(self._ready_at - time.monotonic())
        try:
            if self._client is None:
                self._client = self._open_port(deadline.remaining_s if deadline else LOCK_WAIT_S_MAX)
                self._closed.wait(self._options["connect_delay"])
            return self._exchange(request, deadline)
        except ConnectionException as error:
            raise DeviceUnavailable("the connection was closed") from error
        except (OSError, SerialSettingsError, ValueError) as error:
            failure = NoConnection if self._client is None else DeviceUnavailable
            raise failure(getattr(error, "strerror", None) or str(error)) from error
        finally:
            self._ready_at = time.monotonic() + self._options["delay"]

    def _exchange(self, request: bytes, send_by: Deadline | None) -> bytes:
        client, received = self._client, b""
        unit = request[0]
        frame = client.framer.intern_encode(request, 0)
        if send_by is not None:
            send_by.check()
        client.send(frame)
        deadline = time.monotonic() + self._timeout_s
        while chunk := client.recv(None):
            received += chunk
            consumed, response = next_response(client.framer, received, unit, 0)
            if response is not None:
                return response
            if time.monotonic() >= deadline:
                break
            received = received[consumed:]
        raise DeviceUnavailable(f"no valid response from unit {unit} within {self._timeout_s:g}s")

    def _unlock(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            with suppress(OSError):
                client.close()
            self._closed.wait(2 * LOCK_RETRY_S)  # lets a waiting stage take the port

    def _open_port(self, wait_s: float) -> ModbusSerialClient:
        options = self._options
        settings: dict[str, Any] = serial_settings(options) | {"timeout": self._timeout_s}
        client = ModbusSerialClient(self._path, framer=FramerType(options["framing"] or "rtu"), **settings)
        deadline = time.monotonic() + wait_s
        while not client.socket:
            try:
                client.socket = Serial(self._path, exclusive=True, write_timeout=self._timeout_s, **settings)
            except OSError as error:
                if not is_port_busy(error):
                    raise NoConnection(os.strerror(error.errno) if error.errno else str(error)) from error
                if time.monotonic() > deadline or self._closed.wait(LOCK_RETRY_S):
                    raise NoConnection("another process has locked the port") from error
        return client
