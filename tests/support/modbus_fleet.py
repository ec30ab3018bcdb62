"""Many Modbus TCP devices in one thread, each on its own loopback port."""

import asyncio
import struct
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial


class Fleet:
    """Register N of device D and unit U holds N + D + 1000 * U."""

    def __init__(self) -> None:
        self.ports: list[int] = []
        self.silent: set[tuple[int, int]] = set()  # devices and units
        self.delays_s: dict[int, float] = {}
        self.garbage: dict[int, bytes] = {}  # sent after the transaction id
        self.requests = Counter[tuple[int, int]]()
        self.connections = Counter[int]()

    async def serve(self, device: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections[device] += 1
        with closing(writer), suppress(EOFError, ConnectionError, asyncio.CancelledError):
            while True:
                transaction, _, _, unit, function, start, count = struct.unpack(">3H2B2H", await reader.readexactly(12))
                self.requests[device, unit] += 1
                await asyncio.sleep(self.delays_s.get(device, 0))
                if device in self.garbage:
                    writer.write(transaction.to_bytes(2) + self.garbage[device])
                elif (device, unit) not in self.silent:
                    first = start + device + 1000 * unit
                    header = struct.pack(">3H3B", transaction, 0, 2 * count + 3, unit, function, 2 * count)
                    writer.write(header + struct.pack(f">{count}H", *range(first, first + count)))


@contextmanager
def modbus_fleet(count: int) -> Iterator[Fleet]:
    fleet = Fleet()
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        servers = [runner.run(asyncio.start_server(partial(fleet.serve, n), "127.0.0.1", 0)) for n in range(count)]
        fleet.ports = [server.sockets[0].getsockname()[1] for server in servers]
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        try:
            yield fleet
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            for server in servers:
                server.close()
