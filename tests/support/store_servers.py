"""Production-like servers for each engine, three nodes with separate links, and the faults to inject.

All servers sync to disk. A fault is a coroutine that returns once everything is running again.

Read next: `store_faults.py`, which generates the load.
"""

import asyncio
import json
import os
import random
import signal
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

from websockets.asyncio.client import connect

from headworks.store import Store
from headworks.store.etcd.engine import Etcd
from headworks.store.postgresql.engine import Postgresql
from headworks.store.remote import Remote
from headworks.store.zookeeper.engine import Zookeeper
from support.etcd import Member, etcd_cluster
from support.pgbouncer import pgbouncer
from support.postgresql import USER, postgresql
from support.relay import Relay, relay
from support.store_mutants import Mutant, lying
from support.waiting import wait_for
from support.zookeeper import zookeeper

NODES = 3
LINE_FAULTS = ("cut a node off", "silence a node's line", "lose a node's answers")
TESTS = Path(__file__).parents[1]
Fault = Callable[[float], Awaitable[None]]  # takes its duration in seconds


class Servers:
    """`lines`: the links of each node. `faults`: by name. `version`: the server version."""

    engine: type[Any]
    version = ""

    def __init__(self, running: AsyncExitStack, chance: random.Random) -> None:
        self.running, self.chance = running, chance
        self.lines: list[list[Relay]] = []
        self.faults: dict[str, Fault] = dict(zip(LINE_FAULTS, (self._cut, self._silence, self._lose), strict=True))

    async def start(self) -> None:
        """Start the servers, and add their faults."""
        raise NotImplementedError

    async def connect(self, engine: type[Any], node: int) -> Any:
        """The engine of one node."""
        raise NotImplementedError

    async def open(self, node: int, liar: type[Mutant] | None = None) -> Store:
        """Open the store from one node."""
        store = Store(await self.connect(lying(liar, self.engine) if liar else self.engine, node))
        self.running.push_async_callback(store.close)
        return store

    async def lay_lines(self, goals: Sequence[int | Path], nodes: int = NODES) -> None:
        """Each node prefers another server."""
        for node in range(nodes):
            first = node % len(goals)
            ordered = (*goals[first:], *goals[:first])
            self.lines.append([await self.running.enter_async_context(relay(goal)) for goal in ordered])

    def hosts(self, node: int) -> str:
        """The servers as one node addresses them."""
        return ",".join(f"127.0.0.1:{line.port}" for line in self.lines[node])

    def folder(self) -> Path:
        """A temporary directory on disk."""
        return Path(self.running.enter_context(tempfile.TemporaryDirectory(prefix="hw-store-")))

    async def _disturb(self, seconds: float, *steps: Callable[[Relay], None]) -> None:
        lines = self.chance.choice(self.lines)
        for step in steps:
            for line in lines:
                step(line)
            await asyncio.sleep(seconds / len(steps))
        for line in lines:
            line.restore()

    async def _cut(self, seconds: float) -> None:
        await self._disturb(seconds, Relay.cut)

    async def _silence(self, seconds: float) -> None:
        await self._disturb(seconds, lambda line: line.hold("requests", "answers"))

    async def _lose(self, seconds: float) -> None:
        await self._disturb(seconds, lambda line: line.hold("answers"), Relay.cut)


async def frozen(send: Callable[[signal.Signals], object], seconds: float) -> None:
    """Suspend a process temporarily."""
    send(signal.SIGSTOP)
    try:
        await asyncio.sleep(seconds)
    finally:
        send(signal.SIGCONT)


class FirstNode(Servers):
    """A process with the embedded store, which it serves as the first node does."""

    engine = Remote

    async def start(self) -> None:
        self._folder = self.folder()
        await asyncio.to_thread(self._start)
        self.running.callback(self._kill)
        await self.lay_lines([self._folder / "sock"])
        self.faults["kill the first node"] = self._restart
        self.faults["freeze the first node"] = lambda seconds: frozen(self._process.send_signal, seconds)

    async def connect(self, engine: type[Any], node: int) -> Any:
        plain: dict[str, Any] = {"compression": None, "ping_interval": None, "open_timeout": None, "proxy": None}

        async def connected() -> Any:
            return await connect(f"ws://{self.hosts(node)}/", close_timeout=1, **plain)

        return engine(connected)

    def _start(self) -> None:
        command = [sys.executable, "-m", "support.store_remote", str(self._folder), str(self._folder / "sock")]
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join((str(TESTS), *sys.path))}
        with (self._folder / "log").open("ab") as log:
            self._process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, env=environment, cwd=TESTS)
        assert self._process.stdout and self._process.stdout.readline() == b"open\n"
        self._process.stdout.close()

    def _kill(self) -> None:
        self._process.kill()
        self._process.wait()

    async def _restart(self, _: float) -> None:
        self._kill()
        await asyncio.to_thread(self._start)


class PostgresqlPair(Servers):
    """A primary and a synchronous standby. Two nodes name both; the third goes through PgBouncer, which has a single
    connection to a proxy that follows the primary.
    """

    engine = Postgresql

    async def start(self) -> None:
        settings = ("-c", "max_wal_size=128MB", "-c", "wal_keep_size=256MB", "-c", "wal_retrieve_retry_interval=100")
        self.primary = self.running.enter_context(postgresql(settings))
        self.primary.url("plant")
        self.version = self.primary.ask("SHOW server_version").split()[0]
        await (await Postgresql.open(lambda: self.primary.url("plant"))).close()
        self.primary.ask("UPDATE headworks.meta SET lossless_failover = true", "plant")
        self.primary.ask("ALTER SYSTEM SET synchronous_standby_names = '*'")
        self.primary.ask("SELECT pg_reload_conf()")
        self.standby = self.running.enter_context(postgresql(settings, self.primary))
        await self.lay_lines([self.primary.port, self.standby.port], NODES - 1)
        self._proxy = await self.running.enter_async_context(relay(self.primary.port))
        self._pool = self.running.enter_context(pgbouncer(self._proxy.port))
        await self.lay_lines([self._pool.port], 1)
        self.faults |= {
            "kill the primary": lambda _: asyncio.to_thread(self._restart, self.primary),
            "kill the standby": lambda _: asyncio.to_thread(self._restart, self.standby),
            "kill PgBouncer": lambda _: asyncio.to_thread(self._restart_pool),
            "end all sessions": lambda _: asyncio.to_thread(self._end_sessions),
            "freeze the primary": self._freeze,
            "fail over": self._fail_over,
        }

    async def connect(self, engine: type[Any], node: int) -> Any:
        return await engine.open(lambda: f"postgresql://{USER}@{self.hosts(node)}/plant")

    def _restart(self, server: Any) -> None:
        server.kill(signal.SIGKILL)
        server.start()

    def _restart_pool(self) -> None:
        self._pool.kill()
        self._pool.start()

    def _end_sessions(self) -> None:
        self.primary.ask("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'plant'")

    async def _freeze(self, seconds: float) -> None:
        with self.primary.paused():
            await asyncio.sleep(seconds)

    async def _fail_over(self, _: float) -> None:
        await asyncio.to_thread(self.primary.kill)
        self.primary, self.standby = self.standby, self.primary
        await asyncio.to_thread(self.primary.promote)
        self._proxy.goal = self.primary.port
        await asyncio.to_thread(self.standby.copy, self.primary)
        await asyncio.to_thread(self.standby.start)


class EtcdMembers(Servers):
    """A three-member etcd cluster."""

    engine = Etcd

    async def start(self) -> None:
        self._cluster = self.running.enter_context(etcd_cluster(3, ("--unsafe-no-fsync=false",)))
        self.version = self._status(self._cluster.members[0])["version"]
        await self.lay_lines([member.port for member in self._cluster.members])
        self.faults |= {
            "kill the leader": lambda _: asyncio.to_thread(lambda: self._restart(self._member(leads=True))),
            "kill a follower": lambda _: asyncio.to_thread(lambda: self._restart(self._member(leads=False))),
            "kill all members": lambda _: asyncio.to_thread(self._restart, *self._cluster.members),
            "freeze the leader": partial(self._freeze, leads=True),
            "freeze a follower": partial(self._freeze, leads=False),
        }

    async def connect(self, engine: type[Any], node: int) -> Any:
        return await engine.open(lambda: f"etcd://{self.hosts(node)}/plant")

    def _status(self, member: Member) -> Any:
        return json.loads(member.run("endpoint", "status", "-w", "json"))[0]["Status"]

    def _member(self, *, leads: bool) -> Member:
        def fits(member: Member) -> bool:
            status = self._status(member)
            return bool(status["leader"] == status["header"]["member_id"]) == leads

        members = self.chance.sample(self._cluster.members, 3)
        return wait_for(lambda: next(filter(fits, members)), "a leader of etcd")

    def _restart(self, *members: Member) -> None:
        for member in members:
            member.kill()
        self._cluster.start()

    async def _freeze(self, seconds: float, *, leads: bool) -> None:
        await frozen((await asyncio.to_thread(self._member, leads=leads)).signal, seconds)


class ZookeeperMembers(Servers):
    """A three-member ZooKeeper ensemble."""

    engine = Zookeeper

    async def start(self) -> None:
        self._ensemble = self.running.enter_context(zookeeper(3, folder=self.folder()))
        self.version = self._ensemble.version()
        await self.lay_lines(list(self._ensemble.ports.values()))
        self.faults |= {
            "kill the leader": lambda _: asyncio.to_thread(lambda: self._restart(self._member(leads=True))),
            "kill a follower": lambda _: asyncio.to_thread(lambda: self._restart(self._member(leads=False))),
            "kill all members": lambda _: asyncio.to_thread(self._restart, *self._ensemble.ports),
            "freeze the leader": partial(self._freeze, leads=True),
            "freeze a follower": partial(self._freeze, leads=False),
        }

    async def connect(self, engine: type[Any], node: int) -> Any:
        return await engine.open(lambda: f"zookeeper://{self.hosts(node)}/plant")

    def _member(self, *, leads: bool) -> int:
        leader = wait_for(self._ensemble.leader, "a leader of ZooKeeper")
        return leader if leads else self.chance.choice(sorted(self._ensemble.running - {leader}))

    def _restart(self, *members: int) -> None:
        self._ensemble.kill(*members)
        self._ensemble.start(*members)

    async def _freeze(self, seconds: float, *, leads: bool) -> None:
        await frozen(partial(self._ensemble.signal, await asyncio.to_thread(self._member, leads=leads)), seconds)


SERVERS: dict[str, type[Servers]] = {
    "embedded": FirstNode,
    "postgresql": PostgresqlPair,
    "etcd": EtcdMembers,
    "zookeeper": ZookeeperMembers,
}


@asynccontextmanager
async def servers(engine: str, seed: int) -> AsyncIterator[Servers]:
    """The running servers of an engine."""
    async with AsyncExitStack() as running:
        running_servers = SERVERS[engine](running, random.Random(seed))
        await running_servers.start()
        yield running_servers
