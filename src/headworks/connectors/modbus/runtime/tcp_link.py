"""A non-blocking Modbus connection to one host. pymodbus frames all but the usual requests and responses."""

import asyncio
import socket
import struct
import time
from math import inf
from typing import Any

from pymodbus import FramerType
from pymodbus.framer import FRAMER_NAME_TO_CLASS

from headworks.connector_api.polling.driver import Deadline, Device, DeviceUnavailable, NoConnection, WriteRefused
from headworks.connectors.modbus.fields import BIT_TABLES
from headworks.connectors.modbus.runtime.link import (
    FUNCTION_CODES,
    is_exception,
    next_response,
    read_request,
    values_of,
)
from headworks.native.devices import high_socket
from headworks.stage.polling.line_session import os_error_text

RESPONSE_BYTES_MAX = 2048  # the longest frame has 513
TIMER_STEP_S = 0.002  # the timeouts of many devices expire together
_REQUEST = struct.Struct(">HHHBBHH")  # transaction, protocol, length, unit, function code, address and count
_RESPONSE_HEAD = struct.Struct(">HHHBBB")  # transaction, protocol, length, unit, function code and byte count


class ResponseTimer:
    """Fails the responses that are overdue. All links share it, which is cheaper than a timer for each request."""

    def __init__(self) -> None:
        self._deadlines: dict[asyncio.Future[Any], float] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._due_at = inf

    def watch(self, response: asyncio.Future[Any], timeout_s: float) -> None:
        """Call `forget` afterwards."""
        loop = response.get_loop()
        self._deadlines[response] = deadline = loop.time() + timeout_s
        if deadline < self._due_at or loop is not self._loop:
            self._start(loop, deadline)

    def forget(self, response: asyncio.Future[Any]) -> None:
        """Stop watching. The timer keeps running for the next requests."""
        self._deadlines.pop(response, None)

    def _start(self, loop: asyncio.AbstractEventLoop, due_at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._loop, self._due_at = loop, due_at
        self._timer = loop.call_at(due_at, self._expire, loop)

    def _expire(self, loop: asyncio.AbstractEventLoop) -> None:
        expired_at, self._due_at = self._due_at, inf
        for response in [response for response, deadline in self._deadlines.items() if deadline <= expired_at]:
            del self._deadlines[response]
            if not response.done():
                response.set_exception(TimeoutError)
        if self._deadlines:
            self._start(loop, max(min(self._deadlines.values()), expired_at + TIMER_STEP_S))


class TcpLink:
    """See `ModbusLink`. Has one request in flight at a time."""

    def __init__(self, device: Device, timer: ResponseTimer) -> None:
        self._timer = timer
        self._host, self._port = device.host, device.port
        self._timeout_s = device.timeout_s
        self._delay_s = device.options["delay"]
        self._connect_delay_s = device.options["connect_delay"]
        framing = FramerType(device.options["framing"] or "socket")
        self.drain_s = 0.0 if framing == FramerType.SOCKET else device.timeout_s
        self._has_tcp_framing = framing == FramerType.SOCKET
        self._framer = FRAMER_NAME_TO_CLASS[framing](is_request=False, get_mcb=None)
        self._socket: socket.socket | None = None
        self._response: asyncio.Future[Any] | None = None
        self._received = b""
        self._usual_head = b""  # of a response with the requested registers; empty if the framer reads each response
        self._unit = self._transaction = 0
        self._ready_at = 0.0

    async def release(self) -> None:
        """The connection stays open between polls."""

    def close(self) -> None:
        """The next request reconnects."""
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = None

    async def read(self, device: Device, table: str, start: int, count: int) -> list[int]:
        if (early_s := self._ready_at - time.monotonic()) > 0:
            await asyncio.sleep(early_s)
        self._unit = unit = device.options["unit_id"]
        self._transaction = self._transaction % 0xFFFF + 1
        if self._has_tcp_framing and table not in BIT_TABLES:
            frame = request_frame(self._transaction, unit, FUNCTION_CODES[table], start, count)
            self._usual_head = response_head(self._transaction, unit, FUNCTION_CODES[table], count)
        else:
            self._usual_head = b""
            frame = self._framer.intern_encode(read_request(unit, table, start, count), self._transaction)
        try:
            response = await self._request(frame, device.timeout_s)
        except TimeoutError as error:
            if self.drain_s:  # a late response would pass for the response to the next request
                await asyncio.sleep(self.drain_s)
            self.close()
            raise DeviceUnavailable(f"no valid response from unit {unit} within {self._timeout_s:g}s") from error
        except OSError as error:
            self.close()
            raise DeviceUnavailable("the connection was closed") from error
        finally:
            self._ready_at = time.monotonic() + self._delay_s
        if isinstance(response, list):
            return response
        try:
            return values_of(response, unit, table, count)
        except DeviceUnavailable:
            if not is_exception(response):
                self.close()
            raise

    async def write(self, device: Device, request: bytes, deadline: Deadline) -> bytes:
        await asyncio.sleep(self._ready_at - time.monotonic())
        self._unit = device.options["unit_id"]
        self._transaction = self._transaction % 0xFFFF + 1
        self._usual_head = b""
        frame = self._framer.intern_encode(request, self._transaction)
        try:
            connection = self._socket or await self._open()
        except NoConnection as error:
            raise WriteRefused(error.message) from error
        try:
            with deadline.guard(connection):
                response: bytes = await self._exchange(connection, frame, device.timeout_s)
        except OSError as error:
            self.close()
            await asyncio.sleep(self.drain_s)
            cause = f"no response within {self._timeout_s:g}s" if isinstance(error, TimeoutError) else ""
            raise DeviceUnavailable(cause or "the connection was closed") from error
        finally:
            self._ready_at = time.monotonic() + self._delay_s
        return response

    async def _request(self, frame: bytes, timeout_s: float) -> Any:
        if self._socket is not None:
            try:
                return await self._exchange(self._socket, frame, timeout_s)
            except ConnectionError:  # many devices close idle connections
                self.close()
        return await self._exchange(await self._open(), frame, timeout_s)

    async def _open(self) -> socket.socket:
        try:
            self._socket = connection = await self._connect()
        except OSError as error:
            raise NoConnection(os_error_text(error)) from error
        asyncio.get_running_loop().add_reader(connection, self._on_readable, connection)
        await asyncio.sleep(self._connect_delay_s)
        return connection

    async def _connect(self) -> socket.socket:
        loop, failure = asyncio.get_running_loop(), OSError()
        try:
            addresses = socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        except socket.gaierror:
            addresses = await loop.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
        for family, _, _, _, address in addresses:
            connection = high_socket(family)
            connection.setblocking(False)
            try:
                async with asyncio.timeout(self._timeout_s):
                    await loop.sock_connect(connection, address)
                return connection
            except OSError as error:
                connection.close()
                failure = error
            except asyncio.CancelledError:
                connection.close()
                raise
        raise failure

    async def _exchange(self, connection: socket.socket, frame: bytes, timeout_s: float) -> Any:
        loop = asyncio.get_running_loop()
        connection.sendall(frame)
        self._received = b""
        self._response = response = loop.create_future()
        self._timer.watch(response, timeout_s)
        try:
            return await response
        finally:
            self._timer.forget(response)

    def _on_readable(self, connection: socket.socket) -> None:
        try:
            chunk = connection.recv(RESPONSE_BYTES_MAX)
        except BlockingIOError:
            return
        except OSError:
            chunk = b""
        self._received += chunk
        if not chunk or len(self._received) > RESPONSE_BYTES_MAX:
            self.close()
            self._fail(ConnectionResetError)
        elif self._response is not None and not self._response.done():
            if self._usual_head and (registers := registers_in(self._received, self._usual_head)):
                self._response.set_result(registers)
                return
            _, response = next_response(self._framer, self._received, self._unit, self._transaction)
            if response is not None:
                self._response.set_result(response)

    def _fail(self, error: type[Exception]) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_exception(error)


def request_frame(transaction: int, unit: int, function_code: int, start: int, count: int) -> bytes:
    """A Modbus TCP request for registers."""
    return _REQUEST.pack(transaction, 0, 6, unit, function_code, start, count)


def response_head(transaction: int, unit: int, function_code: int, count: int) -> bytes:
    """The bytes before the registers in a successful Modbus TCP response."""
    return _RESPONSE_HEAD.pack(transaction, 0, 3 + 2 * count, unit, function_code, 2 * count)


def registers_in(frame: bytes, head: bytes) -> list[int]:
    """The registers of a complete response with this head, and otherwise none. This is faster than the framer."""
    size_bytes = head[-1]
    if len(frame) != len(head) + size_bytes or not frame.startswith(head):
        return []
    return list(struct.unpack_from(f">{size_bytes // 2}H", frame, len(head)))
