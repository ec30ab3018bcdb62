"""Finds devices with one Who-Is broadcast. Only discovery uses it, and only for a broadcast address."""

from __future__ import annotations

import asyncio
import socket
from contextlib import ExitStack, suppress
from typing import NamedTuple

from headworks.connector_api.polling.driver import Device, NoConnection
from headworks.connectors.bacnet.options import Station
from headworks.connectors.bacnet.runtime import messages
from headworks.connectors.bacnet.runtime.link import DATAGRAM_BYTES_MAX, bound_socket, resolve

RESPONDERS_MAX = 10_000
_LIMITED_BROADCAST = "255.255.255.255"


class Responder(NamedTuple):
    """With a `station`, the host is its router."""

    instance: int
    host: str
    port: int
    station: Station | None


async def find_devices(network: Device, wait_s: float) -> list[Responder]:
    """The devices that respond in time, by instance. Raises NoConnection or OSError.

    Many broadcast their response. Sockets that are bound to the broadcast addresses receive it without taking any
    unicast traffic from a BACnet program on this machine.
    """
    host, port = await resolve(network)
    responders: dict[tuple[int, Station | tuple[str, int]], Responder] = {}

    async def listen(listener: socket.socket) -> None:
        while len(responders) < RESPONDERS_MAX:
            datagram, sender = await asyncio.get_running_loop().sock_recvfrom(listener, DATAGRAM_BYTES_MAX)
            if isinstance(message := messages.decode(datagram), messages.IAm):
                address = message.origin or sender
                responder = Responder(message.instance, address[0], address[1], message.sender)
                responders.setdefault((message.instance, message.sender or address), responder)
            await asyncio.sleep(0)

    with ExitStack() as stack:
        own = stack.enter_context(bound_socket("", network.options["local_port"] or 0))
        listeners = [own]
        for broadcast_address in {host, _LIMITED_BROADCAST}:
            with suppress(NoConnection):  # Windows cannot bind these, and needs `local_port`
                listeners.append(stack.enter_context(bound_socket(broadcast_address, port)))
        own.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        own.sendto(messages.who_is(network.options["device"]), (host, port))
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                await asyncio.gather(*map(listen, listeners))
    wanted = network.options["device"]
    matches = (responder for responder in responders.values() if wanted in (None, responder.instance))
    return sorted(matches, key=lambda responder: responder[:3])
