"""Migration of the cluster store under writes and elections, with the migrating process crashing at any step.

One location is always authoritative, no acknowledged write is lost, and no leader writes after its successor. The
engines are in memory, so many scenarios run at once. tests/system/cluster/ uses real servers.
"""

import asyncio
import random
from collections.abc import AsyncGenerator
from contextlib import suppress
from itertools import pairwise
from typing import Any

import msgspec
import pytest

from headworks.errors import Error
from headworks.store import Put, Store, follower, lease, move
from headworks.store.engine import Engine
from headworks.store.errors import Unknown
from headworks.store.follower import StoreFollower
from headworks.store.kept_lease import boottime
from headworks.store.movable import Movable
from headworks.store.move import Journey
from headworks.store.move_state import StoreEndpoint
from headworks.store.prefixed import PrefixedEngine
from headworks.store.types import Batch, Limits, Token
from support.sizes import seeds, size
from support.store import asynchronous
from support.store_memory import LIMITS, Deaf, Memory

WORLDS = size("STORE_MOVES", 24)
AT_ONCE = 24  # more would compete for the CPU, and leases would expire
NODES, MOVES, BUSY_S = 3, 4, 2.0
LEASE_S = 0.5
STEPS = ("sealed", "copied", "moved", "")
SMALL: Limits = msgspec.structs.replace(LIMITS, lease_ttl_s_min=0.05)


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(move, "SEAL_S", LEASE_S)
    monkeypatch.setattr(move, "LATE_S", 2 * LEASE_S)
    monkeypatch.setattr(follower, "RETRY_S", 0.05)
    monkeypatch.setattr(lease, "MARGIN_S_MIN", 0.05)


class Mortal:
    """One process's view of an engine. After the process dies, its tasks end at their next request."""

    def __init__(self, engine: Engine) -> None:
        self._engine, self.limits, self.is_dead = engine, engine.limits, False

    def __getattr__(self, name: str) -> Any:
        async def call(*given: Any) -> Any:
            if self.is_dead:
                raise asyncio.CancelledError
            return await getattr(self._engine, name)(*given)

        return call

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return self._engine.watch(prefix, since)


class World:
    """Nodes, and the engines that can host their store."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.engines: dict[str, Memory] = {address: Memory(limits=SMALL) for address in ("", "a", "b")}
        self.nodes = [StoreFollower(StoreEndpoint(), self._open) for _ in range(NODES)]
        self.confirmed: dict[str, bytes] = {}
        self.led: list[tuple[int, str]] = []  # revisions of what leaders wrote, with their tokens
        self.held: dict[float, tuple[str, float]] = {}  # start time: holder and end time
        self.moves = 0

    def raw(self, address: str) -> Engine:
        return PrefixedEngine(self.engines[address], "/shared")

    async def _open(self, place: StoreEndpoint) -> Engine:
        await asyncio.sleep(self.random.uniform(0, 0.02))
        return (Deaf if self.random.random() < 0.7 else Movable)(self.raw(place.address))

    async def write(self, node: StoreFollower, name: str) -> None:
        """Write each value once; the outcome may be indeterminate."""
        store = Store(node.engine)
        for number in range(10**6):
            key, value = f"/{name}/{self.random.randrange(200)}", b"%d" % number
            try:
                await store.put(key, value)
                self.confirmed[key] = value
            except Unknown:
                self.confirmed.pop(key, None)
            except Error:
                pass  # nothing was written
            await asyncio.sleep(self.random.uniform(0, 0.01))

    async def lead(self, node: StoreFollower) -> None:
        store = Store(node.engine)
        while True:
            with suppress(Error):
                own = await store.lease(LEASE_S)
                leader = await store.elect("leader", own)
                for _ in range(self.random.randrange(1, 100)):
                    done = await leader.txn((), [Put("/leader", leader.token.encode())])
                    if not done.ok:
                        break
                    self.led.append((done.rev, leader.token))
                    await asyncio.sleep(self.random.uniform(0, 0.01))
                await own.revoke()
            await asyncio.sleep(0.01)

    async def hold(self, node: StoreFollower, name: str) -> None:
        """Run a critical section under a lease."""
        store = Store(node.engine)
        while True:
            with suppress(Error):
                held = await store.lease(LEASE_S)
                await store.create("/lock", name.encode(), lease=held.id)
                since = boottime()
                is_short = self.random.random() < 0.5
                while held.is_alive() and not (is_short and boottime() > since + LEASE_S):
                    self.held[since] = (name, boottime())
                    await asyncio.sleep(0.005)
                self.held[since] = (name, min(boottime(), held.deadline()) if held.is_alive() else held.deadline())
                if held.is_alive():
                    await held.revoke()
            await asyncio.sleep(0.01)

    async def move(self, number: int) -> None:
        """A node moves the store; its process may die at one of the steps."""
        node, step = self.random.choice(self.nodes), self.random.choice(STEPS)
        store_location = node.place
        address = self.random.choice([candidate for candidate in self.engines if candidate != store_location.address])
        old, new = Mortal(Movable(self.raw(store_location.address))), Mortal(self.raw(address))

        def reached(what: str) -> None:
            old.is_dead = new.is_dead = what == step

        journey = Journey(f"{number}", store_location, StoreEndpoint(store_location.number + 1, address))
        with suppress(Error, asyncio.CancelledError):
            await move.move(old, new, journey, reached)
            self.moves += 1

    async def run(self) -> list[str]:
        """Run the scenario and return its violations."""
        work = [item.run() for item in self.nodes]
        work += [
            self.write(item, f"n{at}") for at, item in enumerate(self.nodes[:2])
        ]  # the last one only renews a lease
        work += [self.lead(item) for item in self.nodes[:2]]
        work += [self.hold(item, f"n{at}") for at, item in enumerate(self.nodes[1:])]
        running = [asyncio.create_task(item) for item in work]
        for number in range(MOVES):
            await asyncio.sleep(self.random.uniform(0, BUSY_S / MOVES))
            await self.move(number)
        await asyncio.sleep(3 * LEASE_S)  # the seal of a dead process vanishes
        for item in running[NODES:]:
            item.cancel()
        await asyncio.sleep(0.2)
        wrong = await self._check()
        for item in running:
            item.cancel()
        await asyncio.gather(*running, return_exceptions=True)
        return wrong

    async def _check(self) -> list[str]:
        places = {str(candidate.place.number) + candidate.place.address for candidate in self.nodes}
        if len(places) > 1:
            return [f"nodes are at {places}"]
        contents = {entry.key: entry.value for entry in (await Store(self.nodes[0].engine).list("/")).entries}
        wrong = [f"{key} was lost" for key, value in self.confirmed.items() if contents.get(key) != value]
        tokens = [token for _, token in sorted(self.led)]
        wrong += ["a leader wrote after a later one"] if tokens != sorted(tokens) else []
        times = sorted((since, until, name) for since, (name, until) in self.held.items())
        return wrong + [
            f"{candidate} and {other} held it" for candidate, other in pairwise(times) if other[0] < candidate[1]
        ]


@pytest.mark.parametrize("first", range(0, WORLDS, AT_ONCE))
@asynchronous
async def test_a_move_leaves_one_authoritative_store_after_any_crash(first: int) -> None:
    worlds = {seed: World(seed) for seed in seeds(min(WORLDS, first + AT_ONCE))[first:]}
    outcomes = await asyncio.gather(*(world.run() for world in worlds.values()))
    assert {seed: wrong[:3] for seed, wrong in zip(worlds, outcomes, strict=True) if wrong} == {}
    assert sum(world.moves for world in worlds.values()) > len(worlds) / 5
    assert sum(len({token for _, token in world.led}) for world in worlds.values()) > len(worlds)
    assert sum(len(world.held) for world in worlds.values()) > len(worlds)
