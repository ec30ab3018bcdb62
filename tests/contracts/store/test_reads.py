"""Listing entries: range boundaries and pagination."""

import pytest

from headworks.store import Put
from headworks.store.errors import InvalidTxn
from support.store import Engines, asynchronous


def keys(found: object) -> list[str]:
    return [entry.key for entry in found.entries]  # type: ignore[attr-defined]


@asynchronous
async def test_a_prefix_matches_only_keys_after_its_slash(engines: Engines) -> None:
    async with engines.open() as store:
        names = ["/a", "/a/", "/a-b", "/a/b", "/a/b/c", "/a/é", "/a/\U0001f600", "/a0", "/ab", "/b/a"]
        await store.txn((), [Put(name, name.encode()) for name in names if name != "/a/"])
        assert keys(await store.list("/a")) == ["/a/b", "/a/b/c", "/a/é", "/a/\U0001f600"]
        assert keys(await store.list("/a/b")) == ["/a/b/c"]
        assert keys(await store.list("/a/b/c")) == []
        assert keys(await store.list("/")) == sorted((name for name in names if name != "/a/"), key=str.encode)
        with pytest.raises(InvalidTxn):
            await store.list("/a/")


@asynchronous
async def test_paginated_reads_are_contiguous(engines: Engines) -> None:
    async with engines.open() as store:
        await store.txn((), [Put(f"/k/{at:02}", b"") for at in range(25)])
        page = await store.list("/k", limit=10)
        listed_keys = keys(page)
        while page.more:
            page = await store.list("/k", limit=10, after=listed_keys[-1])
            listed_keys += keys(page)
        assert listed_keys == [f"/k/{at:02}" for at in range(25)]
