"""How a node treats an existing store, and moves that copy nothing. tests/properties/store/ covers other moves."""

import asyncio

import pytest

from headworks.errors import Conflict, Refused, Unavailable
from headworks.store import Store
from headworks.store.engine import Engine
from headworks.store.errors import LeaseNotFound
from headworks.store.follower import StoreFollower
from headworks.store.movable import Movable
from headworks.store.move import Journey, move, rename
from headworks.store.move_state import Origin, Seal, StoreEndpoint, StoreState, next_step
from headworks.store.prefixed import PrefixedEngine
from headworks.store.types import Grant, KeepAlive
from support.store import asynchronous
from support.store_memory import Deaf, Memory

HERE, OLD, NEW = StoreEndpoint(2, "b"), StoreEndpoint(1, "a"), StoreEndpoint(3, "c")


def origin(place: StoreEndpoint) -> Origin:
    return Origin(place, "store", 1, 0, 1)


@pytest.mark.parametrize(
    ("found", "does"),
    [
        (StoreState(origin(HERE)), "use"),
        (StoreState(origin(HERE), Seal("m", "copying", NEW)), "use"),
        (StoreState(origin(HERE), Seal("m", "moved", NEW)), "go to c with m"),
        (StoreState(origin(StoreEndpoint(5, "b.example"))), "go to b.example"),
        (StoreState(origin(HERE), Seal("came", "filling", OLD), "came"), "unseal"),
        (StoreState(origin(HERE), Seal("other", "filling", NEW), "other"), "go to c"),
        (StoreState(), "it is empty or was restored from a backup that predates the first move"),
        (StoreState(origin(OLD)), "it was restored from a backup that predates the last move"),
        (StoreState(origin(OLD), Seal("m", "moved", HERE)), "it has moved to b"),
    ],
)
def test_the_next_move_step_depends_on_the_store_at_the_known_address(found: StoreState, does: str) -> None:
    step = next_step(HERE, "came", found)
    goes = f"go to {step.place}{f' with {step.move}' if step.move else ''}"
    assert (step.problem or ("unseal" if step.unseal else "use" if step.use else goes)) == does


@asynchronous
async def test_a_store_that_has_another_address_is_not_copied() -> None:
    server = Memory()

    async def at(place: StoreEndpoint) -> Engine:
        if place.address == "gone":
            raise Unavailable("cannot reach gone")
        return Movable(PrefixedEngine(server, "/plant"))

    await move(
        Movable(Memory()), PrefixedEngine(server, "/plant"), Journey("1", StoreEndpoint(), StoreEndpoint(1, "a"))
    )
    follower = StoreFollower(StoreEndpoint(1, "a"), at)
    running = asyncio.create_task(follower.run())
    store = Store(follower.engine)
    await store.put("/x", b"1")
    assert not await move(await at(OLD), PrefixedEngine(server, "/plant"), Journey("2", OLD, HERE))
    await rename(PrefixedEngine(server, "/plant"), HERE)
    await follower.arrived(HERE, 10)
    assert (await store.get("/x")).value == b"1" and follower.place == HERE
    await rename(PrefixedEngine(server, "/plant"), StoreEndpoint(3, "gone"))
    with pytest.raises(Unavailable, match="cannot reach gone"):
        await follower.arrived(StoreEndpoint(3), 0.5)
    running.cancel()


@asynchronous
async def test_a_renewal_detects_that_the_store_moved_and_moved_back() -> None:
    """The engine reports this only once: later requests succeed, since the address is the same."""
    home, away, back = Memory(), Memory(), StoreEndpoint(2)

    async def at(_: StoreEndpoint) -> Engine:
        return Deaf(PrefixedEngine(home, "/plant"))

    follower = StoreFollower(StoreEndpoint(), at)
    running = asyncio.create_task(follower.run())
    await follower.arrived(StoreEndpoint(), 10)
    granted = await follower.engine.lease(Grant(60))
    await asyncio.sleep(0.1)  # the follower looks once more when its watch has begun
    await move(Movable(PrefixedEngine(home, "/plant")), away, Journey("1", StoreEndpoint(), OLD))
    await move(Movable(away), PrefixedEngine(home, "/plant"), Journey("2", OLD, back))
    with pytest.raises(LeaseNotFound):
        await follower.engine.lease(KeepAlive(granted.lease))
    await follower.arrived(back, 10)
    assert follower.place == back
    running.cancel()


@asynchronous
async def test_the_store_of_another_platform_is_left_alone() -> None:
    local, server = Movable(Memory()), Memory()
    await Store(PrefixedEngine(server, "/plant")).put("/node/a", b"1")
    with pytest.raises(Refused, match="holds the store of another platform with the same name"):
        await move(local, PrefixedEngine(server, "/plant"), Journey("1", StoreEndpoint(), OLD))
    assert (await Store(PrefixedEngine(server, "/plant")).get("/node/a")).value == b"1"
    await Store(local).put("/x", b"2")  # it stays where it is
    await move(local, PrefixedEngine(server, "/plant"), Journey("2", StoreEndpoint(), OLD, replace=True))
    assert (await Store(Movable(PrefixedEngine(server, "/plant"))).get("/x")).value == b"2"
    with pytest.raises(Conflict, match="another move has just completed"):
        await move(local, PrefixedEngine(Memory(), "/plant"), Journey("3", StoreEndpoint(), OLD))
