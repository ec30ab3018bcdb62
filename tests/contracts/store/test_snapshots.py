"""Snapshots are consistent while the store is being written."""

import asyncio

from headworks.store import Delete, Put
from headworks.store.snapshot import PAGE, take_snapshot
from support.store import Engines, asynchronous


@asynchronous
async def test_a_snapshot_has_whole_transactions_and_no_leased_keys(engines: Engines) -> None:
    async with engines.open() as store:
        filler = {f"/m/{index}": b"" for index in range(PAGE)}
        await store.txn((), [Put(key, b"") for key in (*filler, "/a/0", "/z/0")])
        lease = await store.lease(60)
        await store.put("/leased", b"", lease=lease.id)

        async def rename_first_and_last_key() -> None:
            for step in range(20):
                puts = [Put(f"/{end}/{step + 1}", b"") for end in "az"]
                await store.txn((), [*puts, *(Delete(f"/{end}/{step}") for end in "az")])
                await asyncio.sleep(0)

        writer = asyncio.create_task(rename_first_and_last_key())
        while not writer.done():
            first, *middle, last = sorted((await take_snapshot(store.engine)).entries)
            assert (first.replace("a", "z"), middle) == (last, sorted(filler))
            await asyncio.sleep(0)
        await writer
        await lease.revoke()
