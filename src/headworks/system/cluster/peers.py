"""Concurrent requests to other nodes.

Interactive requests return what is available after a few seconds, and skip nodes that are down. A node has
`RESPONSE_TIMEOUT_S` to accept the connection and, if it is known to be up, `BUSY_S` to respond, because a slow disk may
stall it. After a timeout, it gets only `SILENT_S` until it responds again. Stalls of this process do not count.

Idle connections are pooled, so a later request takes one round trip instead of three, and no handshake.

Used by `system/api/forwarding/all_nodes.py`.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from functools import cached_property
from typing import Any, NamedTuple, Protocol
from urllib.parse import quote
lazy import ssl

import msgspec

from headworks.errors import NODE_UNAVAILABLE, Corrupt, Error, NotFound, Unavailable, from_dict
from headworks.foundation.http_client import receive_head, request_head
from headworks.nodes import host_addresses
from headworks.nodes.calls import CONNECT_S, EDGE_TIMEOUT_S, ON_BEHALF_HEADER, context_of, unreachable
from headworks.nodes.identity import Identity, Peer, host_and_port, server_name
from headworks.system.cluster.members import not_found
from headworks.system.loop.tasks import start_task
lazy from headworks.system.cluster.edge.tunnels import TunnelServer
lazy from headworks.system.cluster.members import Members

RESPONSE_TIMEOUT_S = 1.5  # for an interactive response to begin, and between its chunks
BUSY_S = 4.0  # the same for a live node, which can stall this long and keep its lease
CONCURRENCY_MAX = 100  # concurrent nodes; this many handshakes take under a second
SILENT_S = 0.25  # the timeout for a node that has just timed out
FORGIVEN_S = 30.0
TICK_S = 0.125
IDLE_S = 20.0  # the server closes idle connections after 30 s
IDLE_MAX = 4  # connections to one node
ADDRESS_TTL_S = 60.0  # how long resolved addresses are cached
LOOKUPS_MAX = 8
RESPONSE_BYTES_MAX = 256 << 20
PART_BYTES = 1 << 18

_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Question(NamedTuple):
    """A request to a node, on behalf of the user `by`."""

    method: str
    target: str
    body: bytes = b""
    by: str = ""


ALIVE = Question("GET", "/livez")


class PeerResponse(NamedTuple):
    """A node's response."""

    status: int
    body: bytes


class _Connection(NamedTuple):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    used_at: float


class Membership(Protocol):
    """The part of `membership.Nodes` that peers need. Both properties are None on a standalone platform."""

    @property
    def identity(self) -> Identity | None:
        """This node's identity."""

    @property
    def members(self) -> Members | None:
        """The members of its cluster."""


class Peers:
    """The client for requests to the other nodes."""

    def __init__(self, nodes: Membership) -> None:
        self._nodes = nodes
        self._idle: dict[Peer, list[_Connection]] = {}
        self._timed_out: dict[str, float] = {}  # nodes that timed out, and when
        self._probes: set[asyncio.Task[None]] = set()
        self._context: tuple[Identity, ssl.SSLContext] | None = None
        self._addresses: dict[str, tuple[float, list[str]]] = {}  # of host names
        self._lookups = ThreadPoolExecutor(LOOKUPS_MAX, "addresses")  # a dead name server blocks only these

    @property
    def names(self) -> list[str]:
        """The other servers."""
        return [name for name in self._other_nodes() if not self.is_edge(name)]

    def _other_nodes(self) -> list[str]:
        if self._nodes.identity is None or self._nodes.members is None:
            return []
        return sorted(self._nodes.members.seen.keys() - {self._nodes.identity.name})

    @property
    def managed(self) -> list[str]:
        """The other nodes that cluster-wide commands cover: none on an edge node."""
        return [] if self._nodes.identity is None or self._nodes.identity.edge else self._other_nodes()

    @cached_property
    def tunnels(self) -> TunnelServer:
        """The reverse tunnels of edge nodes."""
        return TunnelServer()

    def is_edge(self, name: str) -> bool:
        """Whether this is an edge node."""
        members = self._nodes.members
        return members is not None and name in members.seen and members.seen[name].member.edge

    def address_of(self, name: str) -> str:
        """Where programs on this machine reach the API of a node."""
        members = self._nodes.members
        if members is None or name not in members.seen:
            raise not_found(name)
        return self.tunnels.address_of(name) if self.is_edge(name) else members.seen[name].member.address

    async def ask_all(self, requests: Mapping[str, Question]) -> dict[str, PeerResponse | Error]:
        """Send each node its request, and return its response or the error."""
        slots = asyncio.Semaphore(CONCURRENCY_MAX)

        async def ask(name: str, request: Question) -> PeerResponse | Error:
            async with slots:
                return await self._request(name, request)

        responses = await asyncio.gather(*(ask(name, request) for name, request in requests.items()))
        return dict(zip(requests, responses, strict=True))

    async def _request(self, name: str, request: Question) -> PeerResponse | Error:
        started_at = time.monotonic()
        is_silent = started_at < self._timed_out.get(name, float("-inf")) + FORGIVEN_S
        try:
            response = await self._request_while_up(
                name, request, SILENT_S if is_silent else self._response_timeout_s()
            )
        except Error as error:
            if isinstance(error.__cause__, TimeoutError) and not is_silent:
                self._timed_out[name] = started_at
                start_task(self._probe(name), self._probes)
            return error
        self._timed_out.pop(name, None)
        return response

    async def _request_while_up(self, name: str, request: Question, timeout_s: float) -> PeerResponse:
        """Like `ask`, but gives up as soon as the node is known to be down."""
        self._check_up(name)
        pending = asyncio.ensure_future(self.ask(name, request, timeout_s, RESPONSE_TIMEOUT_S))
        try:
            while not (await asyncio.wait([pending], timeout=SILENT_S))[0]:
                self._check_up(name)
            return pending.result()
        finally:
            pending.cancel()

    async def _probe(self, name: str) -> None:
        """Restore a silent node's normal timeout once it responds. The short timeout might never suffice."""
        with suppress(Error):
            await self.ask(name, ALIVE, FORGIVEN_S)
            self._timed_out.pop(name, None)

    def _response_timeout_s(self) -> float:
        """The response timeout. It is shorter during a store outage, when a silent node is probably down."""
        members = self._nodes.members
        return BUSY_S if members is not None and not members.cut_off_at else RESPONSE_TIMEOUT_S

    def _check_up(self, name: str) -> None:
        """Raise Unavailable if the cluster store shows that a node is down."""
        members = self._nodes.members
        if members is not None and name in members.seen and not members.cut_off_at and not members.is_up(name):
            reason = "the edge node is offline" if self.is_edge(name) else "the node is down"
            hint = "check its status with `hw node ls`"
            raise Unavailable(f"cannot contact {name}: {reason}", hint=hint, code=NODE_UNAVAILABLE)

    async def ask(
        self, name: str, question: Question, timeout_s: float, connect_s: float | None = None
    ) -> PeerResponse:
        """Send a request to one node. Raises Unavailable if the response does not begin within `timeout_s` or stalls
        for that long, or if a new connection takes longer than `connect_s`.
        """
        peer = Peer(name, self.address_of(name))
        if self.is_edge(name):
            self.tunnels.check_open(name)
        connection = None
        try:
            async with _awake_timeout(timeout_s):
                connection, status, size = await self._begin(peer, question, connect_s or timeout_s)
            body = bytearray()
            while len(body) < size:
                async with _awake_timeout(timeout_s):
                    part = await connection.reader.read(min(PART_BYTES, size - len(body)))
                if not part:
                    raise EOFError
                body += part
            self._return_to_pool(peer, connection)
            connection = None
            return PeerResponse(status, bytes(body))
        except (OSError, EOFError, asyncio.LimitOverrunError) as error:
            is_early = isinstance(error, EOFError | asyncio.LimitOverrunError)
            failure = unreachable(Unavailable("") if is_early else error, peer)
            if self.is_edge(name):
                text = f"cannot contact edge node {name}: no response through its tunnel"
                failure = Unavailable(text, hint=f"try again; commands with `--node {name}` wait longest")
            failure.code = NODE_UNAVAILABLE
            raise failure from error
        finally:
            if connection is not None:
                connection.writer.transport.abort()

    async def request_long_running(self, name: str, request: Question, timeout_s: float) -> PeerResponse:
        """Send a long-running request. Raises Unavailable as soon as the node stops responding to probes."""
        self._check_up(name)
        if self.is_edge(name) or not self.managed:  # probes would compete with the response for a slow link
            return await self.ask(name, request, max(timeout_s, EDGE_TIMEOUT_S), CONNECT_S)
        pending = asyncio.ensure_future(self.ask(name, request, timeout_s))
        try:
            while not (await asyncio.wait([pending], timeout=RESPONSE_TIMEOUT_S))[0]:
                await self._request_while_up(name, ALIVE, self._response_timeout_s())
            return pending.result()
        finally:
            pending.cancel()

    async def _begin(self, peer: Peer, request: Question, connect_s: float) -> tuple[_Connection, int, int]:
        """Send a request, and return the connection and the response's status and size. If a pooled connection turns
        out to be closed, the request is resent. That is safe because mutating requests carry an id.
        """
        idle = self._idle.get(peer, [])
        while idle:
            connection = idle.pop()
            if time.monotonic() > connection.used_at + IDLE_S:
                connection.writer.transport.abort()
                continue
            with suppress(OSError, EOFError):
                return connection, *await _sent(connection, request)
        connection = await self._connect(peer, connect_s)
        return connection, *await _sent(connection, request)

    async def _connect(self, peer: Peer, connect_s: float) -> _Connection:
        identity = self._nodes.identity
        if identity is None:
            raise NotFound("cannot contact other nodes: this platform is not part of a cluster", code="one_node")
        if self._context is None or self._context[0] != identity:
            self._context = identity, await asyncio.to_thread(context_of, identity)
        host, port = host_and_port(peer.address)
        async with _awake_timeout(connect_s):
            reader, writer = await _connect_first(host, port, await self._addresses_of(host, port))
        try:
            await writer.start_tls(self._context[1], server_hostname=server_name(peer.name, identity.platform))
        except BaseException:
            writer.transport.abort()
            raise
        return _Connection(reader, writer, time.monotonic())

    async def _addresses_of(self, host: str, port: int) -> list[str]:
        """Resolve a host name, with caching."""
        since, addresses = self._addresses.get(host, (float("-inf"), []))
        if time.monotonic() > since + ADDRESS_TTL_S:
            loop = asyncio.get_running_loop()
            addresses = await loop.run_in_executor(self._lookups, host_addresses.looked_up, host, port)
            self._addresses[host] = time.monotonic(), addresses
        return host_addresses.sort_addresses(host, port, addresses)

    def _return_to_pool(self, peer: Peer, connection: _Connection) -> None:
        """Return a connection to the pool."""
        idle = self._idle.setdefault(peer, [])
        if len(idle) < IDLE_MAX:
            idle.append(connection._replace(used_at=time.monotonic()))
        else:
            connection.writer.transport.abort()

    def close(self) -> None:
        """Cancel the probes and close the idle connections."""
        for probe in self._probes:
            probe.cancel()
        for idle in self._idle.values():
            for connection in idle:
                connection.writer.transport.abort()
        self._idle.clear()


@asynccontextmanager
async def _awake_timeout(timeout_s: float) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but a stall of this process or machine counts as a single tick. After a stall, the
    response may already have arrived, or the request may not have been sent yet.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.Handle

    def tick(left_s: float) -> None:
        nonlocal timer
        if left_s > 0:
            timer = loop.call_later(min(TICK_S, left_s), tick, left_s - TICK_S)
        else:
            limit.reschedule(loop.time())

    async with asyncio.timeout(None) as limit:
        timer = loop.call_soon(tick, timeout_s)
        try:
            yield
        finally:
            timer.cancel()


async def _sent(connection: _Connection, request: Question) -> tuple[int, int]:
    """Send a request, and return the response's status and size. Closes the connection on failure."""
    method, target, body, by = request
    fields = {"Host": "headworks", "Content-Length": len(body), ON_BEHALF_HEADER: quote(by)}
    try:
        connection.writer.write(request_head(method, target, fields) + body)
        await connection.writer.drain()
        status, headers = await receive_head(connection.reader)
        size = int(headers.get(b"content-length", b"0"))
        if size > RESPONSE_BYTES_MAX:
            raise EOFError
        return status, size
    except BaseException:
        connection.writer.transport.abort()
        raise


async def _connect_first(host: str, port: int, addresses: list[str]) -> _Streams:
    """Connect to the first address that accepts. The async equivalent of `host_addresses.create_connection`."""
    waiting, attempts = list(addresses), dict[asyncio.Task[_Streams], str]()
    problem: BaseException = OSError("the host has no address")
    try:
        while waiting or attempts:
            if waiting:
                address = waiting.pop(0)
                attempts[asyncio.create_task(asyncio.open_connection(address, port, limit=PART_BYTES))] = address
            next_s = host_addresses.ATTEMPT_DELAY_S if waiting else None
            for attempt in (await asyncio.wait(attempts, timeout=next_s, return_when=asyncio.FIRST_COMPLETED))[0]:
                address = attempts.pop(attempt)
                if (error := attempt.exception()) is None:
                    host_addresses.remember(host, port, address)
                    return attempt.result()
                problem = error
        raise problem
    finally:
        for attempt in attempts:
            if not attempt.cancel() and not attempt.cancelled() and attempt.exception() is None:
                attempt.result()[1].transport.abort()


def decode_response(node: str, response: PeerResponse | Error, shape: Any) -> Any:
    """Decode a node's response as `shape`, or raise its error."""
    if isinstance(response, Error):
        raise response
    try:
        if response.status >= 400:
            error = from_dict(msgspec.json.decode(response.body, type=dict[str, Any]))
            error.message = f"{error.message} (on {node})"
            raise error
        return msgspec.json.decode(response.body, type=shape)
    except msgspec.DecodeError as error:
        text = f"cannot read the response from {node}: {error}"
        raise Corrupt(text, hint="check that both nodes run the same version of Headworks") from error
