"""Reverse tunnels, through which servers reach the API of edge nodes.

    server: 127.0.0.1:PORT ─ sshd -i ══ WebSocket, through port 443 ══ ssh -N -R ─ listener :edge node

An edge node keeps one tunnel to each server. The node certificates authenticate the WebSocket, and its first messages
pin the SSH keys. Both processes exit when it closes, so removing a node or killing a system process leaves nothing
behind. Requests inside the tunnel use mutual TLS like any other, so the loopback port grants no access.

The OpenSSH options are in `nodes/openssh.py`; `peers.py` sends the requests.
"""

import asyncio
import random
import socket
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Annotated, Any

import msgspec

from headworks.errors import NODE_UNAVAILABLE, Error, Unavailable
from headworks.foundation.addresses import join_host_port
from headworks.foundation.durations import backoff_s
from headworks.foundation.listening import bind_error
from headworks.host.process_log import log
from headworks.nodes import openssh
from headworks.nodes.calls import TUNNEL_PATH, connect
from headworks.nodes.identity import Identity, Peer
from headworks.nodes.nginx import listener_address
from headworks.nodes.openssh import LOOPBACK, SshProcess
from headworks.store.link import Connection, close
from headworks.system.loop.tasks import start_task
lazy from headworks.system.cluster.members import Members

SETUP_S = 120.0
POLL_S = 1.0  # for local conditions only
LISTEN_POLL_S = 0.2
RETRY_S_MIN, RETRY_S_MAX = 1.0, 15.0
SETUP_RETRY_S_MAX = 600.0  # the server is reachable, so each attempt costs a handshake
CHUNK_BYTES = 4096
ESTABLISHED = b""  # sent by the server once the port is forwarded
PublicKey = Annotated[str, msgspec.Meta(pattern=r"\Assh-ed25519 [A-Za-z0-9+/]{68}\Z")]


class TunnelRequest(msgspec.Struct, frozen=True):
    """The edge node's first message. `key` is None if it has no OpenSSH client."""

    key: PublicKey | None


class TunnelGrant(msgspec.Struct, frozen=True):
    """The server's first message."""

    key: PublicKey
    user: Annotated[str, msgspec.Meta(pattern=r"\A\w[\w.@$-]{0,255}\Z")]
    port: Annotated[int, msgspec.Meta(ge=1, le=65535)]


class TunnelServer:
    """The tunnels that end on this server."""

    def __init__(self) -> None:
        self._reserved: dict[str, socket.socket] = {}  # keeps a node's port the same across reconnects
        self._sessions: dict[str, asyncio.Task[None]] = {}
        self._problems: dict[str, str] = {}  # empty for an open tunnel

    def address_of(self, node: str) -> str:
        """The local end of a node's tunnel. It refuses connections while the tunnel is closed."""
        return join_host_port(LOOPBACK, self._port_of(node))

    def check_open(self, node: str) -> None:
        """Raises Unavailable with the reason if a node has no tunnel."""
        if problem := self._problems.get(node, "its tunnel is not connected"):
            hint = "check its status with `hw node ls`"
            raise Unavailable(f"cannot contact edge node {node}: {problem}", hint=hint, code=NODE_UNAVAILABLE)

    def remove(self, node: str) -> None:
        """Close the tunnel of a node that has left the cluster."""
        self._problems.pop(node, None)
        if session := self._sessions.pop(node, None):
            session.cancel()
        if reserved := self._reserved.pop(node, None):
            reserved.close()

    def _port_of(self, node: str) -> int:
        if node not in self._reserved:
            reserved = self._reserved[node] = socket.socket()
            reserved.bind((LOOPBACK, 0))
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # lets sshd listen on it
        return int(self._reserved[node].getsockname()[1])

    async def serve(self, node: str, connection: Connection) -> None:
        """Run the tunnel of an authenticated node until it closes. It replaces that node's previous tunnel."""
        session = self._sessions[node] = asyncio.create_task(self._run(node, connection, self._sessions.get(node)))
        try:
            await asyncio.wait([session])
        finally:
            session.cancel()
            await close(connection, 1000, "")

    async def _run(self, node: str, connection: Connection, previous: asyncio.Task[None] | None) -> None:
        if previous is not None:
            previous.cancel()
            await asyncio.wait([previous])
        try:
            async with asyncio.timeout(SETUP_S):
                request = msgspec.json.decode(await connection.recv(), type=TunnelRequest)
            if request.key is None:
                self._report(node, f"OpenSSH is missing; run `apt-get install openssh-client` on {node}")
                await connection.recv()
                return
            if package := openssh.missing_package("sshd"):
                self._report(node, f"OpenSSH is missing; run `apt-get install {package}` on this server")
                await _race(_wait_until_installed("sshd"), connection.recv())
                return
            await self._forward(node, connection, request.key)
        except (Error, OSError, msgspec.MsgspecError) as error:
            log(f"the tunnel of {node} closed: {_reason(error)}")
        except Exception:
            pass  # a closed `Connection` may raise any exception
        finally:
            self._problems.pop(node, None)

    def _report(self, node: str, problem: str) -> None:
        self._problems[node] = problem
        log(f"cannot open the tunnel of {node}: {problem}")

    async def _forward(self, node: str, connection: Connection, client_key: str) -> None:
        port = self._port_of(node)

        async def confirm() -> None:
            async with asyncio.timeout(SETUP_S):
                while not bind_error(LOOPBACK, port):  # a connection would cross the slow link
                    await asyncio.sleep(LISTEN_POLL_S)
            self._problems[node] = ""
            await asyncio.to_thread(sshd.delete_keys)
            await connection.send(ESTABLISHED)
            await asyncio.Event().wait()

        async with _process() as sshd:
            grant = TunnelGrant(await asyncio.to_thread(sshd.generate_key), openssh.server_account().pw_name, port)
            await connection.send(msgspec.json.encode(grant))
            local, remote = socket.socketpair()
            with local:
                with remote:
                    sshd.start_server(remote, client_key, port)
                await _race(_relay(connection, local, asyncio.Event()), confirm())


async def keep_tunnels(identity: Callable[[], Identity], members: Members) -> None:
    """On an edge node, keep a tunnel to every server. Runs until it is cancelled."""
    tasks: dict[tuple[str, Peer], asyncio.Task[None]] = {}
    try:
        while True:
            desired = {(identity().listen, server) for server in members.servers() if not members.may_be_copy()}
            for ends in tasks.keys() - desired:
                tasks.pop(ends).cancel()
            for listen, server in desired - tasks.keys():
                tasks[listen, server] = start_task(keep_tunnel(identity(), server))
            await asyncio.sleep(POLL_S)
    finally:
        for task in tasks.values():
            task.cancel()
        await asyncio.gather(*tasks.values(), return_exceptions=True)


async def keep_tunnel(identity: Identity, server: Peer) -> None:
    """Reopen the tunnel to one server whenever it closes. Runs until it is cancelled."""
    failures, setup_failures, logged = 0, 0, ""
    while True:
        established, connection = asyncio.Event(), None
        try:
            connection = await connect(identity, server, TUNNEL_PATH)
            await _open_tunnel(identity, connection, established)
        except Exception as error:  # a closed `Connection` may raise any exception
            if (reason := _reason(error)) != logged:
                log(f"the tunnel to {server.name} is closed: {reason}; retrying")
                logged = reason
        finally:
            if connection is not None:
                connection.transport.abort()
        if established.is_set():
            failures = setup_failures = 0
        if connection is None:
            failures += 1
            delay_s = backoff_s(failures, RETRY_S_MIN, RETRY_S_MAX)
        else:
            setup_failures += 1
            delay_s = backoff_s(setup_failures, RETRY_S_MIN, SETUP_RETRY_S_MAX)
        await asyncio.sleep(random.uniform(0.5, 1.0) * delay_s)


async def _open_tunnel(identity: Identity, connection: Connection, established: asyncio.Event) -> None:
    if openssh.missing_package("ssh"):
        await connection.send(msgspec.json.encode(TunnelRequest(None)))
        await _race(_wait_until_installed("ssh"), connection.recv())
        return

    async def confirm() -> None:
        async with asyncio.timeout(SETUP_S):
            await established.wait()
        await asyncio.to_thread(ssh.delete_keys)
        await asyncio.Event().wait()

    async with _process() as ssh:
        await connection.send(msgspec.json.encode(TunnelRequest(await asyncio.to_thread(ssh.generate_key))))
        grant = msgspec.json.decode(await connection.recv(), type=TunnelGrant)  # waits while sshd is not installed
        with socket.create_server((LOOPBACK, 0)) as listener:
            listener.setblocking(False)
            forward = f"{LOOPBACK}:{grant.port}:{listener_address(identity)}"
            ssh.start_client(listener.getsockname()[1], grant.user, grant.key, forward)
            async with asyncio.timeout(openssh.PROCESS_TIMEOUT_S):
                local, _ = await asyncio.get_running_loop().sock_accept(listener)
        with local:
            local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await _race(_relay(connection, local, established), confirm())


@asynccontextmanager
async def _process() -> AsyncIterator[SshProcess]:
    process = SshProcess()
    try:
        yield process
    finally:
        if output := await asyncio.to_thread(process.stop):
            log(f"OpenSSH tunnel: {output}")


async def _relay(connection: Connection, local: socket.socket, established: asyncio.Event) -> None:
    loop = asyncio.get_running_loop()
    local.setblocking(False)

    async def send() -> None:
        while data := await loop.sock_recv(local, CHUNK_BYTES):
            await connection.send(data)

    async def receive() -> None:
        while isinstance(data := await connection.recv(), bytes):
            if data == ESTABLISHED:
                established.set()
            await loop.sock_sendall(local, data)

    await _race(send(), receive())


async def _race(*work: Coroutine[Any, Any, object]) -> None:
    """Run until the first coroutine returns or raises."""
    tasks = [asyncio.create_task(coroutine) for coroutine in work]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        done.pop().result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _wait_until_installed(program: str) -> None:
    while openssh.missing_package(program):
        await asyncio.sleep(5 * POLL_S)


def _reason(error: Exception) -> str:
    return error.message if isinstance(error, Error) else str(error) or type(error).__name__
