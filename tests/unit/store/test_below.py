"""A view of part of a store can neither read nor write outside that part."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from headworks.store import Delete, Get, GetResult, List, ListResult, Put, Store
from headworks.store.errors import InvalidTxn, NotSent
from headworks.store.prefixed import PrefixedEngine
from support.store import Engines, asynchronous, quick_folder, told, upto


@asynccontextmanager
async def opened() -> AsyncIterator[tuple[Store, Store]]:
    """The whole store, which has entries around the part, and the part."""
    with quick_folder() as folder:
        async with Engines("embedded", folder).open() as whole:
            around = ["/a", "/part", "/part-b/a", "/part0", "/partial", "/z/part/a"]
            await whole.txn((), [Put(key, b"outside") for key in around])
            yield whole, Store(PrefixedEngine(whole.engine, "/part"))


@asynchronous
async def test_keys_outside_the_prefix_are_invisible() -> None:
    async with opened() as (whole, part):
        assert (await part.list("/")).entries == ()
        changes = part.watch("/")
        await whole.txn((), [Put("/part/a", b"1"), Put("/a", b"2"), Put("/part", b"3"), Put("/partial", b"4")])
        await whole.put("/part0", b"5")
        rev = await part.put("/b", b"6")
        assert [events for _, events in told(await upto(changes, rev))] == [[("/a", b"1")], [("/b", b"6")]]
        done = await part.txn((), [Get("/a"), Get("/partial"), Delete("/part")])
        fetched, nothing, deleted = done.results
        (listed,) = (await part.txn((), [List("/")])).results
        assert isinstance(fetched, GetResult) and isinstance(nothing, GetResult) and isinstance(listed, ListResult)
        assert (fetched.value, nothing.entry, deleted) == (b"1", None, 0)
        assert [entry.key for entry in listed.entries] == ["/a", "/b"]
        assert [entry.key for entry in (await part.list("/", after="/a")).entries] == ["/b"]
        assert (await whole.get("/part/b")).value == b"6"


@pytest.mark.parametrize("key", ["/../a", "/./a", "..", "", "/", "a"])
@asynchronous
async def test_no_key_escapes_the_prefix(key: str) -> None:
    async with opened() as (whole, part):
        before = (await whole.status()).rev
        with pytest.raises(InvalidTxn):
            await part.put(key, b"")
        assert (await whole.status()).rev == before


@asynchronous
async def test_elections_are_scoped_to_the_prefix() -> None:
    async with opened() as (whole, part):
        lease = await whole.lease(60)
        first = await whole.elect("work", lease, info=b"whole")
        second = await part.elect("work", lease, info=b"part")
        assert (await whole.get("/part/_cs/elect/work")).value == b"part"
        await first.resign()
        assert (await second.txn((), [Put("/a", b"")])).ok
        await lease.revoke()
        assert not (await second.txn((), [Put("/a", b"")])).ok


@asynchronous
async def test_a_prefixed_view_cannot_compact_the_whole_store() -> None:
    async with opened() as (whole, part):
        start = (await whole.status()).token
        rev = await whole.put("/a", b"new")
        await part.compact(rev)
        assert told(await upto(whole.watch("/", since=start), rev)) == [(rev, [("/a", b"new")])]


@asynchronous
async def test_closing_a_prefixed_view_leaves_the_store_open() -> None:
    async with opened() as (whole, part):
        changes = part.watch("/")
        await anext(changes)
        waiting = asyncio.create_task(anext(changes, None))
        await asyncio.sleep(0)
        await part.close()
        with pytest.raises(NotSent, match="closed"):
            await part.get("/a")
        await whole.put("/part/a", b"")
        assert await waiting is None
