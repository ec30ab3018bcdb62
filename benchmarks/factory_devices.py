"""The simulated devices of `factory.py`. Each kind runs in a process, and accounts for the values that it has sent.

Values are random walks with two decimals. They are 0 outside the counted period, and one device spikes every second.
"""

import asyncio
import itertools
import logging
import multiprocessing
import os
import socket
import struct
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from random import Random

METERS, REGISTERS, TAGS, LINES, SENSORS = 300, 10, 5000, 20, 2000
SPIKE_CENTS = 9050  # violates one rule
SLICES = 10  # of a second, over which the changes are spread
GATEWAYS, RESPONSE_BYTES = 4, 4  # the MQTT connections, and the size of CONNACK and PUBACK
MIXED_TYPES = ("Double",) * 4 + ("Float",) * 3 + ("Int32",) * 2 + ("String",)
BAD_FRACTION = 0.02
NAMESPACE = "urn:factory"


def meter_host(number: int) -> str:
    return f"127.0.{1 + number // 200}.{1 + number % 200}"


def tag_name(number: int) -> str:
    return f"line{number % LINES}_tag{number}"


class Simulator:
    """The values of one kind of device. The parent process shares the public attributes."""

    def __init__(self, devices: int) -> None:
        self.ready, self.spikes = multiprocessing.Event(), multiprocessing.SimpleQueue()
        self.rate, self.count, self.cents = (multiprocessing.RawValue("q") for _ in range(3))
        self.is_mixed = multiprocessing.RawValue("b")
        self.others = multiprocessing.RawValue("q")  # readings that are bad, or of a type that is not summed
        self._random = Random(0)
        self._values = [self._random.randrange(2000, 6000) for _ in range(devices)]
        self._next_spike, self._spike_at = 0, 0.0

    def read(self, device: int, key: str) -> int:
        """The next value in hundredths. It differs from the previous one."""
        if not self.rate.value:
            return 0
        value = self._values[device] + self._random.choice((-3, -2, -1, 1, 2, 3))
        self._values[device] = value
        if device == self._next_spike and (now := time.time()) > self._spike_at:
            self._next_spike, self._spike_at = (device + 37) % len(self._values), now + 0.9
            self.spikes.put((key, now))
            value = SPIKE_CENTS
        self.count.value += 1
        self.cents.value += value
        return value

    def is_bad(self) -> bool:
        """Whether the next reading fails."""
        return bool(self.is_mixed.value and self.rate.value) and self._random.random() < BAD_FRACTION

    def read_other(self, device: int) -> int:
        """Count a reading that has no positive number. Returns a new number each time."""
        self.others.value += 1
        if device == self._next_spike:
            self._next_spike = (device + 37) % len(self._values)
        return self.others.value


async def _slices(simulator: Simulator, devices: int) -> AsyncIterator[range]:
    simulator.ready.set()
    due_at = time.monotonic()
    for number in itertools.cycle(range(SLICES)):
        due_at = max(due_at + 1 / SLICES, time.monotonic() - 1)
        await asyncio.sleep(max(0.001, due_at - time.monotonic()))
        for _ in range(simulator.rate.value):
            yield range(number, devices, SLICES)


class _Meter(asyncio.Protocol):
    """Responds to each request with all registers. Only the first is accounted for."""

    def __init__(self, simulator: Simulator, number: int) -> None:
        self._read = partial(simulator.read, number, f"meter{number}")

    def connection_made(self, transport: asyncio.Transport) -> None:
        self._transport = transport

    def data_received(self, request: bytes) -> None:
        first = self._read()
        values = struct.pack(f">{REGISTERS}H", *(first // (index + 1) for index in range(REGISTERS)))
        self._transport.write(request[:4] + struct.pack(">HBBB", len(values) + 3, *request[6:8], len(values)) + values)


async def meters(simulator: Simulator, port: int) -> None:
    for number in range(METERS):
        await asyncio.get_running_loop().create_server(partial(_Meter, simulator, number), meter_host(number), port)
    simulator.ready.set()
    await asyncio.Event().wait()


async def plc(simulator: Simulator, port: int) -> None:
    from asyncua import Server, ua

    logging.disable(logging.WARNING)
    server = Server()
    await server.init()
    server.set_endpoint(f"opc.tcp://127.0.0.1:{port}")
    namespace = await server.register_namespace(NAMESPACE)
    folders = [await server.nodes.objects.add_folder(namespace, f"folder{number}") for number in range(100)]
    nodes = [ua.NodeId(tag_name(number), namespace) for number in range(TAGS)]
    names = [MIXED_TYPES[number // LINES % len(MIXED_TYPES)] for number in range(TAGS)]
    types = [ua.VariantType[name if simulator.is_mixed.value else "Double"] for name in names]
    for number, node in enumerate(nodes):
        initial = {"Int32": 0, "String": ""}.get(types[number].name, 0.0)
        name, value = ua.QualifiedName(node.Identifier), ua.Variant(initial, types[number])
        await folders[number % len(folders)].add_variable_with_id(node, name, value)

    def read(number: int, now: datetime) -> ua.DataValue:
        kind = types[number]
        if simulator.is_bad():
            simulator.read_other(number)
            return ua.DataValue(ua.Variant(), ua.StatusCode(ua.StatusCodes.BadSensorFailure), SourceTimestamp=now)
        if kind.name in ("Int32", "String"):
            count = simulator.read_other(number)
            return ua.DataValue(
                ua.Variant(-count if kind.name == "Int32" else f"step {count}", kind), SourceTimestamp=now
            )
        cents = simulator.read(number, nodes[number].Identifier)
        return ua.DataValue(ua.Variant(cents / 100, kind), SourceTimestamp=now)

    ua.DataValue.__deepcopy__ = ua.Variant.__deepcopy__ = lambda self, _: self  # half of the server's CPU time
    async with server:
        async for numbers in _slices(simulator, TAGS):
            now = datetime.now(UTC)
            for number in numbers:
                await server.write_attribute_value(nodes[number], read(number, now))


async def sensors(simulator: Simulator, port: int) -> None:
    """Publishes with QoS 1. A client library would be too slow to overload the subscriber."""
    gateways = [socket.create_connection(("127.0.0.1", port)) for _ in range(GATEWAYS)]
    for number, gateway in enumerate(gateways):
        gateway.sendall(b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x00\x00\x01%d" % number)
        gateway.recv(RESPONSE_BYTES, socket.MSG_WAITALL)
    retained = b'\x00\x0bplant/s0000{"celsius":0}'  # shows that a collector has subscribed
    gateways[0].sendall(bytes((0x31, len(retained))) + retained)
    async for numbers in _slices(simulator, SENSORS):
        packets = []
        for number in numbers:
            topic = f"plant/s{number:04}"
            body = struct.pack(f">H{len(topic)}sH", len(topic), topic.encode(), number + 1)
            if simulator.is_bad():
                simulator.read_other(number)
                body += b'{"celsius":null}'
            else:
                body += b'{"celsius":%.2f}' % (simulator.read(number, topic) / 100)
            packets.append(bytes((0x32, len(body))) + body)
        for number, gateway in enumerate(gateways):
            gateway.sendall(b"".join(packets[number::GATEWAYS]))
        for gateway in gateways:
            gateway.recv(RESPONSE_BYTES * len(packets) // GATEWAYS, socket.MSG_WAITALL)


@contextmanager
def simulated(
    serve: Callable[[Simulator, int], Awaitable[None]], devices: int, port: int, niceness: int, *, is_mixed: bool
) -> Iterator[Simulator]:
    simulator = Simulator(devices)
    simulator.is_mixed.value = is_mixed
    process = multiprocessing.get_context("fork").Process(target=lambda: asyncio.run(serve(simulator, port)))
    process.start()
    try:
        if niceness:
            os.setpriority(os.PRIO_PROCESS, process.pid, niceness)
        assert simulator.ready.wait(120), f"the simulator {serve.__name__} has not started"
        yield simulator
    finally:
        process.kill()
        process.join()
