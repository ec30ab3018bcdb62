"""Points the leader ports of replicated services at their current leaders, and closes connections to former ones.

Each server asks the members itself, so routing needs neither the cluster store nor another node's system process. nginx
reaches the leader through a symbolic link (`nodes/published.py`), so a change needs no reload.

A leader keeps its route while it is silent, because only its probe may have failed. It loses the route when it denies
being the leader, or when another member confirms that it is.

Used by `published_ports.py`.
"""

import asyncio
import os
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path

from headworks.errors import Error
from headworks.foundation import files
from headworks.foundation.http_client import parse_response, request
from headworks.host.process_log import log
from headworks.host.process_sockets import unix_connections
from headworks.host.processes import process_tree
from headworks.model.recipes.provisions import LeaderRoute, RouteMember
from headworks.nodes.published import leader_link, member_socket
from headworks.system.cluster.ports.dead_peers import close_connections
from headworks.system.loop.tasks import repeat, start_task

CONFIRM_S = 0.5  # between probes of the leader
SEARCH_S = 0.1  # between probes of each member while a failover is likely
SEARCH_SLOW_S, SEARCH_SLOW_AFTER_S = 1.0, 30.0
SILENT_S = 1.0  # the other members are asked if the leader takes longer to respond
PROBE_TIMEOUT_S = 5.0
DENIED_S = 3.0  # connections outlast a shorter denial, which may be a hiccup of a busy leader
RESPONSE_BYTES_MAX = 1 << 16


class LeaderRoutes:
    """The routes of this node's nginx, whose sockets are in `directory`."""

    def __init__(self, directory: Path, nginx_pid: Callable[[], int | None]) -> None:
        self._directory, self._nginx_pid = directory, nginx_pid
        self._desired: Mapping[str, LeaderRoute] = {}
        self._wake = asyncio.Event()
        self._followers: dict[str, tuple[LeaderRoute, asyncio.Task[None]]] = {}

    def update(self, routes: Mapping[str, LeaderRoute]) -> None:
        """Replace the routes, which are listed by service."""
        if routes != self._desired:
            self._desired = routes
            self._wake.set()

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        try:
            await repeat(self._reconcile, self._wake)
        finally:
            for _, task in self._followers.values():
                task.cancel()

    async def _reconcile(self) -> None:
        for service, (route, task) in list(self._followers.items()):
            if route != self._desired.get(service):
                task.cancel()
                del self._followers[service]
        for service, route in self._desired.items():
            if service not in self._followers:
                follower = _Follower(service, route, self._directory, self._nginx_pid)
                self._followers[service] = route, start_task(follower.follow())


class _Follower:
    """Follows the leader of one service."""

    def __init__(self, service: str, route: LeaderRoute, directory: Path, nginx_pid: Callable[[], int | None]) -> None:
        self._service, self._route, self._directory, self._nginx_pid = service, route, directory, nginx_pid
        self._leader = next(filter(self._is_linked, route.members), None)  # as of before a restart
        self._confirmed_at = time.monotonic()
        self._denied_at = inf
        self._has_stale_connections = True

    async def follow(self) -> None:
        while True:
            try:
                await self._turn()
            except OSError as error:
                log(f"cannot route to the leader of {self._service}: {error}; retrying")
                await asyncio.sleep(SEARCH_SLOW_S)

    async def _turn(self) -> None:
        current = [member for member in self._route.members if not member.is_former]
        if len(current) == 1:
            await self._confirm(current[0])
            await asyncio.sleep(PROBE_TIMEOUT_S)
        elif self._leader is not None and await _is_leader(self._route, self._leader, SILENT_S):
            await self._confirm(self._leader)
            await asyncio.sleep(CONFIRM_S)
        else:
            await self._confirm(await self._search())

    async def _search(self) -> RouteMember:
        """Wait for a leader. Each member is asked at its own pace, so a silent one delays nothing."""
        searches = [asyncio.create_task(self._await_leadership(member)) for member in self._route.members]
        try:
            done, _ = await asyncio.wait(searches, return_when=asyncio.FIRST_COMPLETED)
            return done.pop().result()
        finally:
            for search in searches:
                search.cancel()

    async def _await_leadership(self, member: RouteMember) -> RouteMember:
        while not (is_leader := await _is_leader(self._route, member, PROBE_TIMEOUT_S)):
            if is_leader is False and member == self._leader:
                await self._deny()
            is_recent = time.monotonic() < self._confirmed_at + SEARCH_SLOW_AFTER_S
            await asyncio.sleep(SEARCH_S if is_recent else SEARCH_SLOW_S)
        return member

    async def _confirm(self, leader: RouteMember) -> None:
        self._confirmed_at = time.monotonic()
        self._denied_at = inf
        if not self._is_linked(leader):
            self._directory.mkdir(parents=True, exist_ok=True)
            for name, port in self._route.ports.items():
                files.link(self._directory / leader_link(port), member_socket(leader.ports[name]))
        if leader != self._leader:
            log(f"routing {self._service} to its member on {leader.node}")
            self._leader = leader
            self._has_stale_connections = True
        await self._disconnect([member for member in self._route.members if member != leader])

    async def _deny(self) -> None:
        self._denied_at = min(self._denied_at, time.monotonic())
        for port in self._route.ports.values():
            files.remove(self._directory / leader_link(port))
        if time.monotonic() > self._denied_at + DENIED_S:
            log(f"{self._service} has no leader")
            self._leader = None
            self._has_stale_connections = True
            await self._disconnect(self._route.members)

    def _is_linked(self, member: RouteMember) -> bool:
        with suppress(OSError):
            return all(
                os.readlink(self._directory / leader_link(port)) == member_socket(member.ports[name])
                for name, port in self._route.ports.items()
            )
        return False

    async def _disconnect(self, members: Sequence[RouteMember]) -> None:
        if self._has_stale_connections:
            paths = {str(self._directory / member_socket(port)) for item in members for port in item.ports.values()}
            await asyncio.to_thread(self._close, paths)
            self._has_stale_connections = False

    def _close(self, paths: Collection[str]) -> None:
        if (pid := self._nginx_pid()) is not None:
            close_connections(unix_connections(process_tree(pid) - {pid}, paths.__contains__))


async def _is_leader(route: LeaderRoute, member: RouteMember, timeout_s: float) -> bool | None:
    """None if the member does not respond."""
    try:
        async with asyncio.timeout(timeout_s):
            status, body = parse_response(await _get(member.probe_port, route.probe_path))
    except Error, OSError, EOFError, ValueError:
        return None
    return status == 200 and route.probe_text.encode() in body


async def _get(port: int, path: str) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(request("GET", path))
        response = b""
        while len(response) < RESPONSE_BYTES_MAX and (part := await reader.read(RESPONSE_BYTES_MAX)):
            response += part
        return response
    finally:
        writer.transport.abort()
