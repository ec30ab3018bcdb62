"""A node's view of cluster membership. The store is embedded, and the nodes are tasks in one process."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest

from headworks.errors import Unavailable
from headworks.model.cluster.name_claims import CHOICES, CLAIMS, Choice, WaitingCopy, copy_id
from headworks.nodes.identity import Identity
from headworks.store import Store, open_store
from headworks.system.cluster.edge.name_claim import NameClaim
from headworks.system.cluster.members import ALIVE, NODES, Alive, Member, Members, node_key, update
from support.waiting import TIMEOUT_S, until

ALIVE_S = 2.0
EDGE = Member("127.0.0.1:7443", "0A", 1.0)


@asynccontextmanager
async def living(
    home: Path, name: str, store: Store, place: str = "", *, is_edge: bool = False
) -> AsyncIterator[Members]:
    """Run a node, and shut it down cleanly when the block exits."""
    home.mkdir(exist_ok=True)
    (home / "runtime/node").mkdir(parents=True, exist_ok=True)
    members = Members(home, name, store, lambda: Alive("1", 3, 0.0, place, place or name), ALIVE_S)
    if is_edge:
        members.claim = NameClaim(home, Identity(name, "plant", "", "", "first", "", EDGE.serial), store)
    tasks = [
        asyncio.create_task(coroutine)
        for coroutine in (members.follow(NODES), members.follow(ALIVE), members.stay_alive())
    ]
    try:
        yield members
    finally:
        for task in tasks:
            task.cancel()
        await members.leave()


def test_nodes_see_each_other_join_and_leave(tmp_path: Path) -> None:
    async def test() -> None:
        store = await open_store(tmp_path / "store")
        for name in ("first", "edge"):
            await update(store, name, lambda one: one, EDGE)
        async with living(tmp_path / "first", "first", store) as first:
            async with living(tmp_path / "edge", "edge", store) as edge:
                await until(lambda: first.is_up("edge") and edge.is_up("first"), "both to see each other")
                assert first.seen.keys() == edge.seen.keys() == {"first", "edge"}
                came_at = first.seen["edge"].since_at
            await until(lambda: not first.is_up("edge"), "the end of edge")
            assert first.seen["edge"].since_at > came_at
            removed: list[set[str]] = []
            first.on_change = removed.append
            await store.delete(node_key("edge"))
            await until(lambda: removed == [{"edge"}], "its removal")
        await store.close()

    asyncio.run(test())


def test_membership_is_cached_while_the_store_is_unavailable(tmp_path: Path) -> None:
    async def test() -> None:
        store = await open_store(tmp_path / "store")
        await update(store, "edge", lambda one: one, EDGE)
        async with living(tmp_path / "edge", "edge", store) as edge:
            await until(lambda: edge.is_up("edge"), "it to see itself")
        await store.close()
        later = Members(tmp_path / "edge", "edge", store, lambda: Alive("1", 0, 0.0))
        assert await later.is_member("edge", "0a") and not await later.is_member("edge", "0B")
        assert not await later.is_member("other", "0A")

    asyncio.run(test())


def test_a_copied_home_does_not_displace_its_node(tmp_path: Path) -> None:
    async def test() -> None:
        store = await open_store(tmp_path / "store")
        await update(store, "edge", lambda one: one, EDGE)
        async with living(tmp_path / "copy", "edge", store, "here") as copy:
            await until(lambda: copy.is_up("edge"), "the first to live")
            async with living(tmp_path / "edge", "edge", store, "there") as edge:
                await until(lambda: "a copy of this home is running as edge on here" in edge.trouble, "a warning")
                assert await edge.has_copy() and not await copy.has_copy()
                assert edge.may_be_copy() and not copy.may_be_copy()
                value = (await store.get(f"{ALIVE}/edge")).value
                assert value is not None and msgspec.json.decode(value, type=Alive).host == "here"
                await copy.leave()
                await until(lambda: not edge.trouble, "the other to take over")
                assert not edge.may_be_copy()
        await store.close()

    asyncio.run(test())


def test_a_clone_waits_through_restarts_until_it_is_chosen(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("headworks.system.cluster.members.CHALLENGE_S", 0.5)
    monkeypatch.setattr("headworks.system.cluster.edge.name_claim.POLL_S", 0.02)

    async def test() -> None:
        store = await open_store(tmp_path / "store")
        await update(store, "edge", lambda one: one, EDGE)

        def booted(home, boot):
            return living(tmp_path / home, "edge", store, f"{home}{boot}", is_edge=True)

        async def until_claims(expected):
            async with asyncio.timeout(TIMEOUT_S):
                while True:
                    claims = (
                        msgspec.json.decode(item.value, type=WaitingCopy) for item in (await store.list(CLAIMS)).entries
                    )
                    if [(claim.host, claim.is_rejected) for claim in claims] == expected:
                        return
                    await asyncio.sleep(0.02)

        async with booted("original", 1) as original:
            await until(original.connected_s, "the original")
            async with booted("clone", 1) as clone:
                await until_claims([("clone1", False)])
                await until(lambda: clone.claim.state, "the clone to record its claim")  # which follows the store
        await until_claims([])
        async with booted("clone", 2) as clone:
            await until_claims([("clone2", False)])
            assert await clone.has_copy() and not clone.is_up("edge")
            with pytest.raises(Unavailable, match="hw node choose edge"):
                clone.check_holds_name()
            async with booted("original", 2) as original:
                await until(original.connected_s, "the original, after its reboot")
                original.check_holds_name()
                choice = Choice(EDGE.serial, copy_id("clone2"), (copy_id("original2"),))
                await store.put(f"{CHOICES}/edge", msgspec.json.encode(choice))
                await store.delete(f"{ALIVE}/edge")
                await until_claims([("original2", True)])
                await until(clone.connected_s, "the clone")
                assert original.may_be_copy() and not clone.may_be_copy()
        await store.close()

    asyncio.run(test())
