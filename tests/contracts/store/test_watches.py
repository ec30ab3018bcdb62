"""Watches are ordered, exactly-once, atomic and resumable; they report gaps and isolate slow consumers."""

import asyncio
from collections import defaultdict

import msgspec
import pytest

from headworks.store import Batch, Delete, Put, Store, Token
from headworks.store.errors import Compacted, HistoryLost
from headworks.store.watches import QUEUE_BATCHES_MAX
from support.store import Engines, asynchronous, history, told, upto


@asynchronous
async def test_a_watch_delivers_whole_revisions_in_operation_order(engines: Engines) -> None:
    async with engines.open() as store:
        await store.put("/a/before", b"")
        changes = store.watch("/a")
        first = await store.txn((), [Put("/a/2", b"2"), Put("/b", b""), Put("/a/1", b"1"), Put("/a", b"")])
        second = await store.txn((), [Delete("/a/1"), Put("/a/2", b"3")])
        third = await store.txn((), [Delete("/a/2"), Delete("/a/before")])
        received = await upto(changes, third.rev)
        assert told(received) == [
            (first.rev, [("/a/2", b"2"), ("/a/1", b"1")]),
            (second.rev, [("/a/1", None), ("/a/2", b"3")]),
            (third.rev, [("/a/2", None), ("/a/before", None)]),
        ]
        created, changed = received[0].events[0], received[1].events[1]
        assert (created.deleted, created.entry.version) == (False, 1)
        assert created.prev is None
        assert changed.entry.version == 2
        assert changed.prev == created.entry
        deleted = received[1].events[0]
        assert (deleted.entry.mod_rev, deleted.entry.version) == (second.rev, 0)
        assert deleted.prev is not None
        assert deleted.prev.value == b"1"


@asynchronous
async def test_a_watch_resumes_from_any_token(engines: Engines) -> None:
    async with engines.open() as store:
        start = (await store.status()).token
        revs = [await store.put(f"/a/{at}", b"%d" % at) for at in range(10)]
        for at, rev in enumerate(revs[:10]):
            changes = store.watch("/a", since=str(Token(start.store_id, start.epoch, rev)))
            revs.append(await store.put("/a/last", b"%d" % at))
            assert [batch.rev for batch in await upto(changes, revs[-1])] == revs[at + 1 :]
            await changes.aclose()


@asynchronous
async def test_a_watch_waits_for_a_future_revision(engines: Engines) -> None:
    async with engines.open() as store:
        now = (await store.status()).token
        changes = store.watch("/", since=Token(now.store_id, now.epoch, now.rev + 3))
        watcher = asyncio.create_task(upto(changes, now.rev + 5))
        revs = [now.rev]
        while revs[-1] < now.rev + 5:
            await asyncio.sleep(0)
            revs.append(await store.put("/a", b""))
        assert [batch.rev for batch in await watcher] == [rev for rev in revs if rev > now.rev + 3]


@asynchronous
async def test_an_idle_prefix_gets_bookmarks_and_survives_compaction(engines: Engines) -> None:
    async with engines.open() as store:
        changes = store.watch("/silent")
        assert await anext(changes) == Batch((await store.status()).token)
        for at in range(20):
            await store.put("/loud", b"%d" % at)
        rev = (await store.status()).rev
        async with asyncio.timeout(60):
            while (mark := await anext(changes)).rev < rev:  # bookmarks arrive at any time
                assert mark.events == ()
        assert mark.events == ()
        await changes.aclose()
        await store.compact(mark.rev)
        changes = store.watch("/silent", since=str(mark.token))
        rev = await store.put("/silent/a", b"")
        assert told(await upto(changes, rev)) == [(rev, [("/silent/a", b"")])]


@asynchronous
async def test_compacted_history_is_reported_as_a_gap(engines: Engines) -> None:
    async with engines.open() as store:
        start = (await store.status()).token
        revs = [await store.put("/a/b", b"%d" % at) for at in range(5)]
        revs.append((await store.txn((), [Delete("/a/b")])).rev)
        await store.compact(revs[2])
        changes = store.watch("/a", since=Token(start.store_id, start.epoch, revs[2]))
        assert [batch.rev for batch in await upto(changes, revs[5])] == revs[3:]
        with pytest.raises(Compacted) as gone:
            await anext(store.watch("/a", since=Token(start.store_id, start.epoch, revs[1])))
        assert gone.value.detail["compact_rev"] == revs[2]


@asynchronous
async def test_a_token_of_another_history_is_refused(engines: Engines) -> None:
    async with engines.open() as store:
        await store.put("/a", b"1")
        lost = (await store.status()).token
        async with engines.open_restored(store) as restored:
            now = (await restored.status()).token
            assert now.store_id == lost.store_id
            assert now.epoch > lost.epoch
            with pytest.raises(HistoryLost):
                await anext(restored.watch("/", since=lost))
            with pytest.raises(HistoryLost):
                await anext(restored.watch("/", since=Token("another", now.epoch, 0)))


@asynchronous
async def test_load_then_follow_misses_nothing_under_writes(engines: Engines) -> None:
    async def write(store: Store) -> int:
        for at in range(200):
            rev = (await store.txn((), [Put(f"/a/{at % 7}", b"%d" % at), Delete(f"/a/{(at + 3) % 7}")])).rev
        return rev

    async def follow(store: Store, writer: asyncio.Task[int]) -> None:
        token = (await store.status()).token
        listing = await store.list("/a")
        changes = store.watch("/a", since=msgspec.structs.replace(token, rev=listing.rev))
        state = {entry.key: entry for entry in listing.entries}
        rev = await writer
        for batch in await upto(changes, rev):
            assert batch.rev > listing.rev
            for event in batch.events:
                assert event.prev == state.pop(event.key, None), "the follower's state is the store's"
                if not event.deleted:
                    state[event.key] = event.entry
        await changes.aclose()
        assert sorted(state.values(), key=lambda entry: entry.key) == list((await store.list("/a")).entries)

    async with engines.open() as store:
        writer = asyncio.create_task(write(store))
        await asyncio.gather(*(follow(store, writer) for _ in range(5)))


@asynchronous
async def test_a_slow_reader_loses_nothing_and_delays_no_other(engines: Engines) -> None:
    async with engines.open() as store:
        slow, quick = store.watch("/a"), store.watch("/a")
        await anext(slow)  # it is live now, and then does not read
        await anext(quick)
        received: list[Batch] = []

        async def read(last: int) -> None:
            received.extend(await upto(quick, last))

        for start in range(0, 1500, 500):
            done = await asyncio.gather(*(store.put(f"/a/{at}", b"%d" % at) for at in range(start, start + 500)))
            await read(max(done))
        expected = told(await history(store, "/a"))
        assert len(expected) == 1500 > QUEUE_BATCHES_MAX
        assert told(received) == expected
        assert told(await upto(slow, max(done))) == expected


@asynchronous
async def test_a_thousand_watchers_receive_the_same_events(engines: Engines) -> None:
    """Each of 1,000 watchers gets every event below its prefix, once, in order; they join while writes continue."""
    async with engines.open() as store:
        prefixes = ["/w", *(f"/w/{at}" for at in range(49))]
        start = (await store.status()).token
        writes = 300
        last = asyncio.get_running_loop().create_future()

        async def watch(prefix: str) -> tuple[str, list[Batch]]:
            changes = store.watch(prefix, since=start)
            delivered: list[Batch] = []
            async for batch in changes:
                if batch.events:
                    delivered.append(batch)
                if last.done() and batch.rev >= last.result():
                    break
            await changes.aclose()
            return prefix, delivered

        watchers = [asyncio.create_task(watch(prefixes[at % 50])) for at in range(1000)]
        for at in range(writes):
            rev = (await store.txn((), [Put(f"/w/{(at + part) % 49}/{part}", b"%d" % at) for part in range(3)])).rev
        last.set_result(rev + 1)
        await store.txn((), [Put(f"{prefix}/end", b"") for prefix in prefixes])

        by_prefix: dict[str, list[list[Batch]]] = defaultdict(list)
        for prefix, delivered in await asyncio.gather(*watchers):
            by_prefix[prefix].append(delivered)
        for prefix, all_found in by_prefix.items():
            expected = await history(store, prefix, start.rev)
            assert len(all_found) == 20
            assert all(delivered == expected for delivered in all_found), prefix
        assert len(by_prefix["/w"][0]) == writes + 1


@asynchronous
async def test_closing_ends_the_watches(engines: Engines) -> None:
    async with engines.open() as store:
        rev = await store.put("/a/1", b"")
        changes = store.watch("/a")
        assert (await anext(changes)).rev == rev
        waiting = asyncio.create_task(anext(changes, None))
        await asyncio.sleep(0)
        await store.close()
        assert await waiting is None
