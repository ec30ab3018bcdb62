"""Sends confirmed requests to one IP address, one at a time.

The socket is connected and may not broadcast, so it reaches only that address, and only that address can respond.
"""

from __future__ import annotations

import asyncio
import errno
import random
import socket
from collections.abc import Callable
from contextlib import suppress

from headworks.connector_api.polling.driver import Device, DeviceUnavailable, NoConnection
from headworks.connectors.bacnet.options import Station
from headworks.connectors.bacnet.runtime.messages import Content, Failure, Reference, Response, Unroutable, decode
from headworks.stage.polling.line_session import os_error_text

DATAGRAM_BYTES_MAX = 2048
INVOKE_IDS = 256
Encoder = Callable[[int, Station | None], bytes]  # takes the invoke ID and the destination


class BroadcastAddress(NoConnection):
    """The host is the broadcast address of a network."""


class Link:
    """A device, or a router with the devices behind it."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._invoke_id = random.randrange(INVOKE_IDS)  # a fixed local port also receives late responses

    @classmethod
    async def open(cls, device: Device) -> Link:
        """Raises NoConnection or OSError."""
        address = await resolve(device)
        connection = bound_socket("", device.options["local_port"] or 0)
        try:
            connection.connect(address)
        except OSError as error:
            connection.close()
            raise _unreachable(error) from error
        return cls(connection)

    async def request(
        self, encode: Encoder, station: Station | None, timeout_s: float
    ) -> dict[Reference, Content] | Failure:
        """A request is repeated once, since UDP may lose it. Raises TimeoutError, DeviceUnavailable or NoConnection."""
        self._invoke_id = (self._invoke_id + 1) % INVOKE_IDS
        datagram = encode(self._invoke_id, station)
        repetition = asyncio.get_running_loop().call_later(timeout_s / 2, self._repeat, datagram)
        try:
            async with asyncio.timeout(timeout_s):
                self._socket.send(datagram)
                return await self._receive(station)
        except TimeoutError:
            raise
        except OSError as error:
            raise _unreachable(error) from error
        finally:
            repetition.cancel()

    def close(self) -> None:
        """Release the socket."""
        self._socket.close()

    def _repeat(self, datagram: bytes) -> None:
        with suppress(OSError):  # the request then times out
            self._socket.send(datagram)

    async def _receive(self, station: Station | None) -> dict[Reference, Content] | Failure:
        while True:
            message = decode(await asyncio.get_running_loop().sock_recv(self._socket, DATAGRAM_BYTES_MAX))
            if isinstance(message, Response) and message.invoke_id == self._invoke_id:
                if station is None or message.sender == station:
                    return message.outcome
                if message.sender is None:
                    raise DeviceUnavailable("the host has responded itself instead of routing; check `network`")
            elif isinstance(message, Unroutable) and station and message.network == station.network:
                raise DeviceUnavailable(f"the router cannot deliver to network {station.network}")
            await asyncio.sleep(0)  # `sock_recv` does not yield while datagrams are queued


async def resolve(device: Device) -> tuple[str, int]:
    """The IPv4 address and the port. Raises OSError."""
    loop = asyncio.get_running_loop()
    addresses = await loop.getaddrinfo(device.host, device.port, family=socket.AF_INET, type=socket.SOCK_DGRAM)
    return str(addresses[0][4][0]), device.port


def bound_socket(host: str, port: int) -> socket.socket:
    """A non-blocking socket. Several can share a fixed port. Raises NoConnection."""
    connection = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    connection.setblocking(False)
    try:
        if port:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        connection.bind((host, port))
    except OSError as error:
        connection.close()
        raise NoConnection(f"cannot use the local port {port}: {os_error_text(error)}") from error
    return connection


def _unreachable(error: OSError) -> NoConnection:
    if error.errno == errno.EACCES:
        return BroadcastAddress("this is a broadcast address; use the address of one device")
    if isinstance(error, ConnectionError):
        return NoConnection("nothing listens on this UDP port")
    return NoConnection(os_error_text(error))
