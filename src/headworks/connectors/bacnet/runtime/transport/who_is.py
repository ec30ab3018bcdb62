"""Finds devices with one Who-Is broadcast. Only discovery uses it, and only for a broadcast address."""

import asyncio
from contextlib import ExitStack, closing, suppress

from headworks.connector_api.polling.driver import NoConnection
from headworks.connectors.bacnet.options import Station
from headworks.connectors.bacnet.runtime import messages
from headworks.connectors.bacnet.runtime.transport.calls import Endpoint, Responder, WhoIs
from headworks.connectors.bacnet.runtime.transport.ports import Port, Ports, bound_socket

RESPONDERS_MAX = 10_000
_LIMITED_BROADCAST = "255.255.255.255"


async def find_devices(ports: Ports, call: WhoIs) -> list[Responder]:
    """The devices that respond in time, by instance. Raises NoConnection or OSError."""
    responders: dict[tuple[int, Station | Endpoint], Responder] = {}

    def note(message: messages.IAm, sender: Endpoint) -> None:
        if call.instance in (None, message.instance) and len(responders) < RESPONDERS_MAX:
            address = message.origin or sender
            responder = Responder(message.instance, address[0], address[1], message.sender)
            responders.setdefault((message.instance, message.sender or address), responder)

    with ExitStack() as stack:
        own = stack.enter_context(ports.use(call.local_port, call.endpoint))
        for port in (own, *_broadcast_receivers(ports, call.endpoint, stack)):
            port.i_am_listeners.append(note)
            stack.callback(port.i_am_listeners.remove, note)
        own.broadcast(messages.who_is(call.instance), call.endpoint)
        await asyncio.sleep(call.wait_s)
    return sorted(responders.values(), key=lambda responder: responder[:3])


def _broadcast_receivers(ports: Ports, network: Endpoint, stack: ExitStack) -> list[Port]:
    """Many devices broadcast their response. Sockets that are bound to the broadcast addresses receive it without
    taking any unicast traffic from a BACnet program on this machine.
    """
    host, number = network
    if ports.is_open(number):
        return [stack.enter_context(ports.use(number, network))]
    receivers = []
    for address in {host, _LIMITED_BROADCAST}:
        with suppress(NoConnection):  # Windows cannot bind these, and needs `local_port`
            receivers.append(stack.enter_context(closing(Port(bound_socket(address, number, is_shared=True)))))
    return receivers
