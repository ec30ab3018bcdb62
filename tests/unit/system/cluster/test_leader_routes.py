"""A leader port follows the leader of a replicated service, through a real nginx."""

import asyncio
import re
import socket
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import pytest

from headworks.home import Layout
from headworks.model.recipes.provisions import LeaderRoute, RouteMember
from headworks.nodes.published import Ports, configuration
from headworks.system.cluster.ports import leader_routes
from headworks.system.cluster.ports.leader_routes import LeaderRoutes
from headworks.system.cluster.ports.nginx_control import NginxControl
from support.nginx import Greeter, module, nginx, running, three_ports
from support.nodes import Authority
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

RESPONSES = {"leader": b"200 OK\r\n\r\nprimary", "elected": b"200 OK\r\n\r\nreplica", "standby": b"503 No\r\n\r\n"}


class Service:
    """Members that greet with their names. Their probes respond as in `roles`, and hang for any other role."""

    def __init__(self, home: Path, closing: AsyncExitStack) -> None:
        self.roles = {"a": "leader", "b": "standby"}
        self.port, self.directory, self._closing = free_port(), home / Layout.NGINX_FOLDER, closing
        members = tuple(RouteMember(name, {"primary": free_port()}, free_port()) for name in self.roles)
        self.route = LeaderRoute({"primary": self.port}, members, "/primary", "primary")
        self._identity = Authority().node(home, "first", f"127.0.0.1:{three_ports()}")

    async def start(self) -> None:
        for member in self.route.members:
            self._closing.enter_context(running(Greeter(member.ports["primary"], member.node.encode())))
            server = await asyncio.start_server(partial(self._respond, member.node), "127.0.0.1", member.probe_port)
            self._closing.callback(server.close)
        (self.directory / "temporary").mkdir(parents=True)
        ports = Ports(self._identity, {}, frozenset(), {}, {}, module(), routes=(self.route,), is_fronted=False)
        self._closing.enter_context(nginx(self.directory, configuration(ports), self.port))
        self.follow()

    def follow(self) -> None:
        """Start routing, as a new system process does."""
        routes = LeaderRoutes(self.directory, NginxControl(self.directory).pid)
        routes.update({"db": self.route})
        self.routing = asyncio.create_task(routes.follow())
        self._closing.callback(self.routing.cancel)

    async def _respond(self, name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await reader.readline()
            if response := RESPONSES.get(self.roles[name]):
                writer.write(b"HTTP/1.0 " + response)
            else:
                await reader.read()
        finally:
            writer.close()

    async def connect(self, greeting: bytes) -> socket.socket:
        """Wait until a new connection gets this greeting."""

        def attempt() -> socket.socket | None:
            client = socket.create_connection(("127.0.0.1", self.port), TIMEOUT_S)
            if client.recv(1) == greeting:
                return client
            client.close()
            return None

        return self._closing.enter_context(await asyncio.to_thread(wait_for, attempt))


def run(directory: Path, scenario: Callable[[Service], Awaitable[None]]) -> None:
    async def main() -> None:
        async with AsyncExitStack() as closing:
            service = Service(directory / "home", closing)
            await service.start()
            await scenario(service)

    asyncio.run(main())


@pytest.fixture(autouse=True)
def quick_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("CONFIRM_S", "SILENT_S", "DENIED_S"):
        monkeypatch.setattr(leader_routes, name, 0.05)


@pytest.mark.parametrize("old_role", ["standby", "frozen"])
def test_connections_to_a_former_leader_are_closed(short_path: Path, old_role: str) -> None:
    async def scenario(service: Service) -> None:
        client = await service.connect(b"a")
        service.roles = {"a": old_role, "b": "leader"}
        assert await asyncio.to_thread(client.recv, 1) == b""
        await service.connect(b"b")

    run(short_path, scenario)


def test_a_silent_leader_keeps_its_connections_across_a_restart(short_path: Path) -> None:
    async def scenario(service: Service) -> None:
        client = await service.connect(b"a")
        service.roles["a"] = "frozen"
        service.routing.cancel()
        service.follow()
        await asyncio.sleep(0.5)
        await service.connect(b"a")
        client.sendall(b"open")
        assert client.recv(10) == b"open"

    run(short_path, scenario)


def test_without_a_leader_no_client_reaches_a_standby(short_path: Path) -> None:
    async def scenario(service: Service) -> None:
        client = await service.connect(b"a")
        service.roles = {"a": "standby", "b": "elected"}
        assert await asyncio.to_thread(client.recv, 1) == b""
        await service.connect(b"")
        service.roles["b"] = "leader"
        await service.connect(b"b")

    run(short_path, scenario)


def test_without_a_front_nginx_only_the_leader_port_is_bound(short_path: Path) -> None:
    identity = Authority().node(short_path / "home", "first", "127.0.0.1:7443")
    route = LeaderRoute({"primary": 5435}, (RouteMember("a", {"primary": 5432}, 8008),), "/primary")
    text = configuration(Ports(identity, {}, frozenset(), {}, {}, routes=(route,), is_fronted=False))
    assert re.findall(r"listen 127\.0\.0\.1:(\d+)", text) == ["5435"]
