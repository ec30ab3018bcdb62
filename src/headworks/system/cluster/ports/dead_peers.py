"""Close nginx's connections with nodes that are unreachable or frozen.

Clients then reconnect to another instance, and quorum members release what they held for the node.

Clients cannot detect such a failure, because the local nginx acknowledges their keepalives, and nginx offers no
keepalive interval for upstream connections. Membership is no guide either: it is unknown while the cluster store is
unavailable, and a node whose system process is down still serves its ports. So the peers are probed directly.
The kernel of a frozen machine completes a handshake, so a probe also waits until nginx has closed the connection.

Used by `published_ports.py`.
"""

import asyncio
import errno
import os
import signal
import time
from collections.abc import Container, Mapping, Sequence
from contextlib import closing, suppress

from headworks.foundation.addresses import join_host_port
from headworks.host.process_log import log
from headworks.host.process_sockets import Descriptor, open_sockets, shut_down, unix_connections
from headworks.host.processes import process_tree

ESTABLISHED = "01"
PROBE_S = 3.0  # the interval and the timeout of probes
EDGE_PROBE_S, EDGE_INTERVAL_S = 15.0, 120.0  # a probe costs about 330 bytes
PROBES = 3  # consecutive failures that mark a peer as dead
SCAN_CPU_RATIO_MAX = 0.02  # scans become less frequent on a machine with very many sockets
UNREACHABLE = frozenset({errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ENETUNREACH, errno.ENETDOWN})
Peer = tuple[str, int]


async def disconnect_dead_peers(
    master_pid: int, node_ports: Container[int], incoming: Mapping[str, Peer] | None = None, *, edge: bool = False
) -> float:
    """Check each peer that nginx is connected to on one of `node_ports`, or through a socket path of `incoming`.

    Returns the delay until the next check.
    """
    by_peer, cpu_s = await asyncio.to_thread(_scan, master_pid, node_ports, incoming or {})
    timeout_s = EDGE_PROBE_S if edge else PROBE_S
    await asyncio.gather(*(_check(peer, connections, timeout_s) for peer, connections in by_peer.items()))
    return max(EDGE_INTERVAL_S if edge else PROBE_S, cpu_s / SCAN_CPU_RATIO_MAX)


def _scan(
    master_pid: int, node_ports: Container[int], incoming: Mapping[str, Peer]
) -> tuple[dict[Peer, list[Descriptor]], float]:
    """The connections of all workers, including those that drain after a reload, and the CPU time of the scan."""
    started_at = time.thread_time()
    workers = process_tree(master_pid) - {master_pid}
    by_peer: dict[Peer, list[Descriptor]] = {}
    for connection in open_sockets(workers, ESTABLISHED):
        if connection.tcp.peer_port in node_ports:
            by_peer.setdefault(connection.peer, []).append(connection.descriptor)
    for peer in set(incoming.values()):
        paths = {path for path, origin in incoming.items() if origin == peer}
        if accepted := unix_connections(workers, paths.__contains__):
            by_peer.setdefault(peer, []).extend(accepted)
    return by_peer, time.thread_time() - started_at


async def _check(peer: Peer, connections: Sequence[Descriptor], timeout_s: float) -> None:
    for _ in range(PROBES):
        next_at = time.monotonic() + timeout_s
        if not await _is_unreachable(peer, timeout_s):
            return
        await asyncio.sleep(next_at - time.monotonic())
    log(f"{join_host_port(*peer)} is unreachable; closing the connections to its published ports")
    await asyncio.to_thread(close_connections, connections)


async def _is_unreachable(peer: Peer, timeout_s: float) -> bool:
    try:
        async with asyncio.timeout(timeout_s):
            reader, writer = await asyncio.open_connection(*peer)
            with closing(writer):
                writer.write_eof()
                await reader.read(1)
    except OSError as error:  # local errors, such as EMFILE, say nothing about the peer
        return isinstance(error, TimeoutError) or error.errno in UNREACHABLE
    return False


def close_connections(connections: Sequence[Descriptor]) -> None:
    """Close these connections. If the kernel does not allow that, stop their workers, which nginx replaces."""
    stopped = set()
    for connection in connections:
        try:
            shut_down(connection)
        except OSError as error:
            if connection.pid not in stopped and connection.is_open():
                log(f"cannot close an individual connection ({error.strerror}); stopping nginx worker {connection.pid}")
                stopped.add(connection.pid)
                with suppress(ProcessLookupError):
                    os.kill(connection.pid, signal.SIGTERM)
