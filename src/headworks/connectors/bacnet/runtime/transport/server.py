"""The thread of the transport. Unlike the rest of a connector's state, it belongs to the process and not to a stage."""

import asyncio
import os
import socket
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from headworks.connector_api.polling.driver import NoConnection
from headworks.connectors.bacnet.runtime.transport import calls
from headworks.connectors.bacnet.runtime.transport.calls import (
    Call,
    Endpoint,
    Found,
    Heartbeat,
    Unreachable,
    WhoIs,
    Write,
)
from headworks.connectors.bacnet.runtime.transport.ports import Port, Ports
from headworks.connectors.bacnet.runtime.transport.trunk import Respond, Trunk
from headworks.connectors.bacnet.runtime.transport.who_is import find_devices
from headworks.native import event_loop
from headworks.native.rendezvous import Rendezvous, is_own_user, rendezvous
from headworks.stage.polling.line_session import os_error_text

ELECTIONS_MAX = 3
ELECTION_PAUSE_S = 0.05  # the winner may have bound the address without listening yet
_starting = threading.Lock()
_transports: dict[int, _Transport] = {}  # by process ID, because a fork has no threads


async def connect(local_port: int, *, is_private: bool = False) -> socket.socket:
    """A connection to the shared transport, or to this process's if `is_private` or if there is no other."""
    with _starting:
        if os.getpid() not in _transports:
            _transports[os.getpid()] = _Transport()
        transport = _transports[os.getpid()]
    address = None if is_private else rendezvous(calls.NAME, local_port)
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(transport.connect(address), transport.loop))


class _Transport:
    """Its methods run in its own loop. It listens only while it has clients."""

    def __init__(self) -> None:
        self.loop = event_loop.new_loop()
        self._listeners: dict[Rendezvous, socket.socket] = {}
        self._clients: set[asyncio.Task[None]] = set()
        self._ports = Ports()
        self._trunks = defaultdict[tuple[Endpoint, int], Trunk](Trunk)  # by network; 0 for the endpoint itself
        threading.Thread(target=self.loop.run_forever, name="bacnet", daemon=True).start()

    async def connect(self, address: Rendezvous | None) -> socket.socket:
        for _ in range(ELECTIONS_MAX):
            if address is None or self._listen(address):
                break
            with suppress(OSError):
                return await asyncio.to_thread(address.connect)
            await asyncio.sleep(ELECTION_PAUSE_S)
        client, server = socket.socketpair()
        self._add_client(server)
        return client

    def _listen(self, address: Rendezvous) -> bool:
        if address not in self._listeners:
            try:
                listener = self._listeners[address] = address.listen()
            except OSError:
                return False
            listener.setblocking(False)
            self.loop.add_reader(listener, self._accept, listener)
        return True

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError), ExitStack() as stack:
            connection = stack.enter_context(listener.accept()[0])
            if is_own_user(connection):
                stack.pop_all()
                self._add_client(connection)

    def _add_client(self, connection: socket.socket) -> None:
        task = self.loop.create_task(self._serve(connection))
        self._clients.add(task)
        task.add_done_callback(self._remove_client)

    def _remove_client(self, task: asyncio.Task[None]) -> None:
        self._clients.remove(task)
        while self._listeners and not self._clients:
            _, listener = self._listeners.popitem()
            self.loop.remove_reader(listener)
            listener.close()

    async def _serve(self, connection: socket.socket) -> None:
        """A client keeps its port open between calls. All its calls have the same endpoint and local port."""
        reader, writer = await asyncio.open_connection(sock=connection)
        port: Port | None = None

        def respond(reply: calls.Reply | Heartbeat) -> None:
            if not writer.is_closing():
                writer.write(calls.line_of(reply))

        with suppress(OSError, ValueError), ExitStack() as stack:
            stack.callback(writer.close)
            while line := await reader.readline():
                call = calls.CALLS.decode(line)
                try:
                    port = port or stack.enter_context(self._ports.use(call.local_port, call.endpoint))
                    with self._heartbeats(lambda: respond(Heartbeat())):
                        await self._execute(port, call, respond)
                except NoConnection as error:
                    respond(Unreachable(error.message))
                except OSError as error:
                    respond(Unreachable(os_error_text(error)))

    async def _execute(self, port: Port, call: Call, respond: Respond) -> None:
        if isinstance(call, WhoIs):
            respond(Found(await find_devices(self._ports, call)))
            return
        trunk = self._trunks[call.endpoint, call.station.network if call.station else 0]
        if isinstance(call, Write):
            respond(await trunk.write(port, call))
        else:
            await trunk.read(port, call, respond)

    @contextmanager
    def _heartbeats(self, send: Callable[[], None]) -> Iterator[None]:
        timer: asyncio.TimerHandle

        def beat() -> None:
            nonlocal timer
            send()
            timer = self.loop.call_later(calls.HEARTBEAT_S, beat)

        timer = self.loop.call_later(calls.HEARTBEAT_S, beat)
        try:
            yield
        finally:
            timer.cancel()
