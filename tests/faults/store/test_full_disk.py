"""On a full disk, writes fail definitively and nothing is lost. The store recovers when space is freed."""

import asyncio
import os
import resource
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.store import Delete, Put, Store, open_store
from headworks.store.errors import DiskFull, QuotaExceeded, Unknown
from headworks.store.sqlite.engine import Options, Sqlite
from support.disks import filling, mounted
from support.store import asynchronous, quick_folder
from support.waiting import wait_for_async

VALUE = os.urandom(40_000)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A disk of 4 MB of its own."""
    with mounted(tmp_path, "size=4m"):
        yield tmp_path


async def fill(store: Store, start: int) -> tuple[dict[str, bytes], set[str]]:
    """Put until the disk is full. Return the acknowledged and the indeterminate writes."""
    known: dict[str, bytes] = {}
    unknown: set[str] = set()
    for at in range(start, start + 1000):
        key = f"/{at}"
        try:
            await store.txn((), [Put(key, VALUE), Put(f"{key}/2", b"%d" % at)], timeout_s=60.0)
            known |= {key: VALUE, f"{key}/2": b"%d" % at}
        except Unknown:
            unknown |= {key, f"{key}/2"}
            return known, unknown
        except Unavailable:
            return known, unknown
    raise AssertionError("the disk was never full")


async def is_intact(store: Store, known: dict[str, bytes], unknown: set[str]) -> None:
    contents = {entry.key: entry.value for entry in (await store.list("/")).entries}
    assert {key: value for key, value in contents.items() if key not in unknown} == known
    assert len(unknown & contents.keys()) in (0, 2, 4), "a transaction is whole or absent"


@asynchronous
async def test_a_full_disk_loses_nothing_and_is_survived(small_disk: Path) -> None:
    ballast = small_disk / "ballast"
    ballast.write_bytes(b"x" * 1_500_000)
    store = await open_store(small_disk / "store")
    known, unknown = await fill(store, 0)
    await is_intact(store, known, unknown)
    with pytest.raises(Unavailable):
        await store.txn((), [Put("/big/1", VALUE), Put("/big/2", VALUE), Put("/big/3", VALUE)], timeout_s=60.0)
    ballast.unlink()

    async def writes() -> bool:
        await store.put("/room", b"again")
        return True

    await wait_for_async(writes, "the store to write again")
    known["/room"] = b"again"
    await is_intact(store, known, unknown)
    more, unknown_too = await fill(store, 1000)
    await is_intact(store, known | more, unknown | unknown_too)
    await store.close()
    again = await open_store(small_disk / "store")
    await is_intact(again, known | more, unknown | unknown_too)
    await again.close()


@asynchronous
async def test_headroom_lasts_while_the_disk_stays_full(small_disk: Path) -> None:
    store = await open_store(small_disk / "store", headroom_bytes=512 << 10)
    for number in range(2):
        await store.put(f"/{number}", b"")
    with filling(small_disk / "filler"):
        for number in range(500):  # ten times the size of the disk, with history
            await store.put("/state", b"%d" % number + VALUE)
    entry = (await store.get("/state")).entry
    assert entry is not None and entry.value == b"499" + VALUE
    await store.close()


@asynchronous
async def test_a_large_write_that_does_not_fit_does_not_fail_small_writes() -> None:
    with quick_folder() as folder:
        engine = await Sqlite.open(folder)
        store = Store(engine)
        await store.put("/a", b"1")
        engine._db.execute("PRAGMA max_page_count = 60")
        small = [asyncio.create_task(store.put(f"/small/{at}", b"1")) for at in range(5)]
        big = asyncio.create_task(store.put("/big", bytes(200_000)))
        small += [asyncio.create_task(store.put(f"/small/{at}", b"1")) for at in range(5, 10)]
        with pytest.raises(DiskFull):
            await big
        assert len({await result for result in small}) == 10
        assert (await store.get("/big")).entry is None
        engine._db.execute("PRAGMA max_page_count = 100000")
        await store.put("/big", bytes(200_000))
        await store.close()


@asynchronous
async def test_the_quota_stops_growth_only_and_heals_itself() -> None:
    with quick_folder() as folder:
        store = Store(await Sqlite.open(folder, Options(quota_bytes=1_000_000)))
        with pytest.raises(QuotaExceeded):
            for at in range(1000):
                await store.put(f"/a/{at}", VALUE)
        lease = await store.lease(30)
        await lease.revoke()
        assert (await store.txn((), [Delete(entry.key) for entry in (await store.list("/a")).entries])).rev > 5

        async def writes() -> bool:
            await store.put("/room", b"again")
            return True

        await wait_for_async(writes, "room after the delete")
        await store.close()


@asynchronous
async def test_a_failed_commit_is_indeterminate_until_a_read_resolves_it() -> None:
    """A temporary file size limit fails the write in the middle of the commit."""
    with quick_folder() as folder:
        store = await open_store(folder)
        await store.put("/a", b"1")
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, ((folder / "store.sqlite-wal").stat().st_size + 5000, limits[1]))
        try:
            with pytest.raises(Unknown):
                await store.put("/b", VALUE)
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        before = (await store.get("/b")).entry
        await store.put("/b", VALUE)
        entry = (await store.get("/b")).entry
        assert entry is not None
        assert entry.version == (1 if before is None else 2)
        await store.close()
