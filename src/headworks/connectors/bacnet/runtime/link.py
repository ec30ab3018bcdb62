"""Sends requests to one IP address, one at a time, through the shared transport. Read next: `transport/`."""

import asyncio
import errno
import socket
import time
from collections import deque
from math import inf

from msgspec.structs import replace

from headworks.connector_api.polling.driver import (
    TOO_LATE,
    Deadline,
    Device,
    DeviceUnavailable,
    NoConnection,
    WriteRefused,
)
from headworks.connectors.bacnet.options import Station
from headworks.connectors.bacnet.runtime.messages import (
    INVALID,
    TOO_LONG,
    Content,
    Failure,
    Reference,
    Request,
    Response,
    Unroutable,
    WriteRequest,
    decode,
)
from headworks.connectors.bacnet.runtime.transport import calls, server
from headworks.connectors.bacnet.runtime.transport.calls import Call, Endpoint, Read, Reply, Responder, WhoIs, Write
from headworks.stage.polling.line_session import os_error_text

FROZEN_S = 5 * calls.HEARTBEAT_S
PRIVATE_S = 60.0  # for which a link avoids a frozen transport
ATTEMPTS = 3
SAMPLES = 16
HANDOVER_S = 0.1  # lets an exiting process release its ports


class BroadcastAddress(NoConnection):
    """The host is the broadcast address of a network."""


class Link:
    """A device, or a router with the devices behind it."""

    def __init__(self, endpoint: Endpoint, local_port: int) -> None:
        self.response_times: deque[float] = deque(maxlen=SAMPLES)  # without the wait for other requests
        self._endpoint = endpoint
        self._local_port = local_port
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._private_until = inf  # finite while the shared transport is avoided

    @classmethod
    async def open(cls, device: Device) -> Link:
        """Raises NoConnection or OSError."""
        endpoint = await resolve(device)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            try:
                probe.connect(endpoint)  # this sends nothing
            except OSError as error:
                if error.errno == errno.EACCES:
                    raise BroadcastAddress("this is a broadcast address; use the address of one device") from error
                raise NoConnection(os_error_text(error)) from error
        return cls(endpoint, device.options["local_port"] or 0)

    async def request(
        self, request: Request, station: Station | None, timeout_s: float
    ) -> dict[Reference, Content] | Failure:
        """Raises TimeoutError, DeviceUnavailable or NoConnection."""
        reply = await self._call(Read(self._endpoint, self._local_port, station, request, timeout_s))
        return self._outcome(reply, station)

    async def write(self, request: WriteRequest, station: Station | None, timeout_s: float, deadline: Deadline) -> None:
        """It is not repeated if the transport fails. Only WriteRefused means that nothing has changed."""
        reply = await self._attempt(Write(self._endpoint, self._local_port, station, request, timeout_s, deadline.at))
        if isinstance(reply, calls.Expired):
            raise WriteRefused(TOO_LATE)
        if isinstance(reply, calls.Unreachable):
            raise NoConnection(reply.reason)
        outcome = self._outcome(reply, station)
        if isinstance(outcome, Failure) and not outcome.is_abort and outcome not in (INVALID, TOO_LONG):
            raise WriteRefused(f"the device responded with {outcome.reason}")
        if outcome:
            reason = outcome.reason if isinstance(outcome, Failure) else INVALID.reason
            raise DeviceUnavailable(f"the device responded with {reason}")

    def _outcome(self, reply: Reply, station: Station | None) -> dict[Reference, Content] | Failure:
        if not isinstance(reply, calls.Received):
            raise TimeoutError
        self.response_times.append(reply.elapsed_s)
        message = decode(reply.datagram)
        if isinstance(message, Unroutable):
            if message.is_too_long:
                return TOO_LONG
            raise DeviceUnavailable(f"the router cannot deliver to network {message.network}")
        assert isinstance(message, Response)
        if station and message.sender is None:
            raise DeviceUnavailable("the host has responded itself instead of routing; check `network`")
        return message.outcome

    async def who_is(self, instance: int | None, wait_s: float) -> list[Responder]:
        """The endpoint must be a broadcast address. Raises NoConnection."""
        reply = await self._call(WhoIs(self._endpoint, self._local_port, instance, wait_s))
        assert isinstance(reply, calls.Found)
        return reply.responders

    def close(self) -> None:
        """The next request reconnects."""
        if self._streams is not None:
            self._streams[1].close()
            self._streams = None

    async def _call(self, call: Call) -> Reply:
        """Repeats the call if the transport's process has exited or is frozen."""
        if time.monotonic() > self._private_until:
            self._private_until = inf
            self.close()
        for _ in range(ATTEMPTS):
            try:
                reply = await self._attempt(call)
            except TimeoutError:
                self._private_until = time.monotonic() + PRIVATE_S
            except OSError, EOFError:
                await asyncio.sleep(HANDOVER_S)
                if isinstance(call, Read):  # the trunk may still be serving a request of that process
                    call = replace(call, timeout_s=2 * call.timeout_s)
            else:
                if isinstance(reply, calls.Unreachable):
                    raise NoConnection(reply.reason)
                return reply
        raise NoConnection("the process that sends the BACnet requests does not respond")

    async def _attempt(self, call: Call) -> Reply:
        try:
            if self._streams is None:
                shared_port = self._local_port or (self._endpoint[1] if isinstance(call, WhoIs) else 0)
                connection = await server.connect(shared_port, is_private=self._private_until < inf)
                self._streams = await asyncio.open_connection(sock=connection, limit=calls.LINE_BYTES_MAX)
            reader, writer = self._streams
            writer.write(calls.line_of(call))
            while True:
                async with asyncio.timeout(FROZEN_S):
                    reply = calls.REPLIES.decode(await reader.readuntil())
                if not isinstance(reply, calls.Heartbeat):
                    return reply
        except BaseException:
            self.close()  # or the reply would be taken for that of the next call
            raise


async def resolve(device: Device) -> Endpoint:
    """Raises OSError."""
    loop = asyncio.get_running_loop()
    addresses = await loop.getaddrinfo(device.host, device.port, family=socket.AF_INET, type=socket.SOCK_DGRAM)
    return str(addresses[0][4][0]), device.port
