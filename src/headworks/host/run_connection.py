"""Connects to a specific run on a port that other runs also accept on.

Instances of a unit share their `listen:` sockets, and the first to accept gets the connection. The probe therefore
connects, looks up which process accepted, and retries until it is the checked run. Each attempt doubles the number of
concurrent connections, so that while one process is busy, others accept. After `CONNECTIONS_MAX` connections, the run
counts as unresponsive.

Used by `probe.py`. Read next: `port_owners.py`.
"""

import asyncio
import socket
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import Any, Literal

from headworks.foundation.durations import backoff_s
from headworks.foundation.procfs import tcp_sockets
from headworks.host.port_owners import CheckedRun, Processes

CONNECTIONS_MAX = 100
BACKOFF_S, BACKOFF_S_MAX = 0.001, 0.05  # backoff between checks for the accepting process
UNACCEPTED = frozenset({"01", "03"})  # TCP states of a connection that is still in the backlog, without an inode

Address = tuple[str, int]
Whose = Literal["run", "other", "pending", "unknown"]


async def connect(addresses: Sequence[Address]) -> socket.socket:
    """A connection to the first of these addresses that accepts one."""
    first_error: OSError | None = None
    for host_port in addresses:
        for family, address in await _addresses(*host_port):
            connection = socket.socket(family, socket.SOCK_STREAM)
            connection.setblocking(False)
            try:
                await asyncio.get_running_loop().sock_connect(connection, address)
                return connection
            except OSError as error:
                connection.close()
                first_error = first_error or error
            except BaseException:
                connection.close()
                raise
    raise first_error or OSError("the host has no address")


async def _addresses(host: str, port: int) -> list[tuple[int, Any]]:
    with suppress(ValueError):  # a numeric address needs no thread for the lookup
        return [(socket.AF_INET6 if ip_address(host).version == 6 else socket.AF_INET, (host, port))]
    results = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return [(family, address) for family, _, _, _, address in results]


async def connect_to_run(checked: CheckedRun, addresses: Sequence[Address], timeout_s: float) -> socket.socket:
    """A connection that the run has accepted. Raises OSError with a message when there is none."""
    processes, connections, opened, batch_size = Processes(checked), list[socket.socket](), 0, 1
    try:
        while opened < CONNECTIONS_MAX:
            for _ in range(min(batch_size, CONNECTIONS_MAX - opened)):
                first = opened % len(addresses)  # so that each of several addresses gets a turn
                async with asyncio.timeout(timeout_s):
                    connections.append(await connect([*addresses[first:], *addresses[:first]]))
                opened += 1
            if (connection := await _first_accepted(processes, connections, timeout_s)) is not None:
                connections.remove(connection)
                return connection
            batch_size *= 2
    finally:
        for connection in connections:
            connection.close()
    raise OSError(f"all {opened} connections were accepted by processes outside this run")


async def _first_accepted(
    processes: Processes, connections: list[socket.socket], timeout_s: float
) -> socket.socket | None:
    """The first of these connections that the run accepts; None when other processes accept all of them."""
    loop = asyncio.get_running_loop()
    deadline, tries = loop.time() + timeout_s, 0
    while connections:
        owners = dict(zip(connections, await asyncio.to_thread(_owners, processes, list(connections)), strict=True))
        for owner in ("run", "unknown"):
            for connection in connections:
                if owners[connection] == owner:
                    return connection
        for connection in [connection for connection in connections if owners[connection] == "other"]:
            connection.close()
            connections.remove(connection)
        if connections and loop.time() > deadline:
            raise OSError(f"no process accepted a connection within {timeout_s:g} s")
        tries += 1
        await asyncio.sleep(backoff_s(tries, BACKOFF_S, BACKOFF_S_MAX) if connections else 0)
    return None


def _owners(processes: Processes, connections: Sequence[socket.socket]) -> list[Whose]:
    """Which process accepted each of these connections. Reads files: call it in a thread."""
    table = {(tcp.port, tcp.peer_port): tcp for tcp in tcp_sockets()}
    owners: list[Whose] = []
    for connection in connections:
        server_side = None
        with suppress(OSError):  # already closed
            server_side = table.get((connection.getpeername()[1], connection.getsockname()[1]))
        if server_side is not None and server_side.inode:
            is_own = processes.has(server_side.inode)
            owners.append("unknown" if is_own is None else "run" if is_own else "other")
        else:
            owners.append("pending" if server_side is not None and server_side.state in UNACCEPTED else "unknown")
    return owners
