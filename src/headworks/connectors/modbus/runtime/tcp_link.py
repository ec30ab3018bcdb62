"""A non-blocking Modbus connection to one host. pymodbus frames all but the usual requests and responses."""

import asyncio
import socket
import struct
import time
from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any, NoReturn

from pymodbus import FramerType
from pymodbus.framer import FRAMER_NAME_TO_CLASS

from headworks.connector_api.polling.driver import Deadline, Device, DeviceUnavailable, NoConnection, WriteRefused
from headworks.connectors.modbus.fields import BIT_TABLES, ReadRequest
from headworks.connectors.modbus.runtime.link import (
    FUNCTION_CODES,
    Receiver,
    is_exception,
    next_response,
    read_request,
    values_of,
)
from headworks.errors import Error
from headworks.native.devices import high_socket
from headworks.stage.polling.line_session import os_error_text

RESPONSE_BYTES_MAX = 2048  # the longest frame has 513
TIMER_STEP_S = 0.002  # the timeouts of many devices expire together
_REQUEST = struct.Struct(">HHHBBHH")  # transaction, protocol, length, unit, function code, address and count
_RESPONSE_HEAD = struct.Struct(">HHHBBB")  # transaction, protocol, length, unit, function code and byte count
_Outcome = list[int] | bytes | OSError  # the usual registers, any other response, or why there is none


class ResponseTimer:
    """Fails the responses that are overdue. All links share it, which is cheaper than a timer for each request."""

    def __init__(self) -> None:
        self._deadlines: dict[Callable[[], None], float] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._due_at = inf

    def watch(self, on_timeout: Callable[[], None], timeout_s: float) -> None:
        """Call the function after this time, unless `forget` comes first."""
        loop = asyncio.get_running_loop()
        self._deadlines[on_timeout] = deadline = loop.time() + timeout_s
        if deadline < self._due_at or loop is not self._loop:
            self._start(loop, deadline)

    def forget(self, on_timeout: Callable[[], None]) -> None:
        """Stop watching. The timer keeps running for the next requests."""
        self._deadlines.pop(on_timeout, None)

    def _start(self, loop: asyncio.AbstractEventLoop, due_at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._loop, self._due_at = loop, due_at
        self._timer = loop.call_at(due_at, self._expire, loop)

    def _expire(self, loop: asyncio.AbstractEventLoop) -> None:
        expired_at, self._due_at = self._due_at, inf
        for on_timeout in [function for function, deadline in self._deadlines.items() if deadline <= expired_at]:
            del self._deadlines[on_timeout]
            on_timeout()
        if self._deadlines:
            self._start(loop, max(min(self._deadlines.values()), expired_at + TIMER_STEP_S))


class TcpLink:
    """See `ModbusLink`. Has one request in flight at a time."""

    locks_port = False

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
        self._on_outcome: Callable[[_Outcome], None] | None = None  # of the request in flight
        self._received = b""
        self._usual_head = b""  # of a response with the requested registers; empty if the framer reads each response
        self._unit = self._transaction = 0
        self._ready_at = 0.0

    async def release(self) -> None:
        """The connection stays open between polls."""

    def close(self) -> None:
        """Abandon the request in flight. The next one reconnects."""
        self._abandon()
        self._disconnect()

    def _disconnect(self) -> None:
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = None

    def send(self, device: Device, request: ReadRequest, receiver: Receiver) -> bool:
        if self._socket is None or time.monotonic() < self._ready_at:
            return False
        frame = self._read_frame(device, request.table, request.start, request.end - request.start)
        try:
            self._transmit(self._socket, frame, device.timeout_s, partial(self._pass_on, device, request, receiver))
        except OSError:
            self.close()
            return False
        return True

    def _pass_on(self, device: Device, request: ReadRequest, receiver: Receiver, outcome: _Outcome) -> None:
        count = request.end - request.start
        if isinstance(outcome, TimeoutError):
            receiver.resume_after(self._give_up())
        elif isinstance(outcome, OSError):  # many devices close idle connections
            receiver.resume_after(self.read(device, request.table, request.start, count))
        else:
            self._ready_at = time.monotonic() + self._delay_s
            try:
                values = outcome if isinstance(outcome, list) else self._values_of(outcome, request.table, count)
            except Error as error:
                receiver.resume(error)
            else:
                receiver.resume(values)

    async def read(self, device: Device, table: str, start: int, count: int) -> list[int]:
        if (early_s := self._ready_at - time.monotonic()) > 0:
            await asyncio.sleep(early_s)
        try:
            response = await self._request(self._read_frame(device, table, start, count), device.timeout_s)
        except TimeoutError:
            await self._give_up()
        except OSError as error:
            self.close()
            raise DeviceUnavailable("the connection was closed") from error
        finally:
            self._ready_at = time.monotonic() + self._delay_s
        return response if isinstance(response, list) else self._values_of(response, table, count)

    def _read_frame(self, device: Device, table: str, start: int, count: int) -> bytes:
        """Begin a transaction."""
        self._unit = unit = device.options["unit_id"]
        self._transaction = self._transaction % 0xFFFF + 1
        if self._has_tcp_framing and table not in BIT_TABLES:
            self._usual_head = response_head(self._transaction, unit, FUNCTION_CODES[table], count)
            return request_frame(self._transaction, unit, FUNCTION_CODES[table], start, count)
        self._usual_head = b""
        frame: bytes = self._framer.intern_encode(read_request(unit, table, start, count), self._transaction)
        return frame

    def _values_of(self, response: bytes, table: str, count: int) -> list[int]:
        try:
            return values_of(response, self._unit, table, count)
        except DeviceUnavailable:
            if not is_exception(response):
                self.close()
            raise

    async def _give_up(self) -> NoReturn:
        if self.drain_s:  # a late response would pass for the response to the next request
            await asyncio.sleep(self.drain_s)
        self.close()
        self._ready_at = time.monotonic() + self._delay_s
        raise DeviceUnavailable(f"no valid response from unit {self._unit} within {self._timeout_s:g}s")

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
        response: asyncio.Future[_Outcome] = asyncio.get_running_loop().create_future()

        def on_outcome(outcome: _Outcome) -> None:
            if not response.cancelled():
                response.set_result(outcome)

        self._transmit(connection, frame, timeout_s, on_outcome)
        try:
            outcome = await response
        finally:
            if self._on_outcome is on_outcome:
                self._abandon()
        if isinstance(outcome, OSError):
            raise outcome
        return outcome

    def _transmit(
        self, connection: socket.socket, frame: bytes, timeout_s: float, on_outcome: Callable[[_Outcome], None]
    ) -> None:
        connection.sendall(frame)
        self._received = b""
        self._on_outcome = on_outcome
        self._timer.watch(self._time_out, timeout_s)

    def _on_readable(self, connection: socket.socket) -> None:
        try:
            chunk = connection.recv(RESPONSE_BYTES_MAX)
        except BlockingIOError:
            return
        except OSError:
            chunk = b""
        self._received += chunk
        if not chunk or len(self._received) > RESPONSE_BYTES_MAX:
            self._disconnect()
            self._conclude(ConnectionResetError())
        elif self._on_outcome is not None:
            if self._usual_head and (registers := registers_in(self._received, self._usual_head)):
                self._conclude(registers)
                return
            _, response = next_response(self._framer, self._received, self._unit, self._transaction)
            if response is not None:
                self._conclude(response)

    def _time_out(self) -> None:
        self._conclude(TimeoutError())

    def _conclude(self, outcome: _Outcome) -> None:
        if (on_outcome := self._on_outcome) is not None:
            self._abandon()
            on_outcome(outcome)

    def _abandon(self) -> None:
        self._on_outcome = None
        self._timer.forget(self._time_out)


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
