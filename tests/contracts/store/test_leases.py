"""Leases expire atomically, never early and with bounded delay. Also covers leader election."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

import pytest

from headworks.store import Batch, CreateRev, Get, GetResult, Lease, Put, Store
from headworks.store.election import election_key
from headworks.store.errors import LeaseNotFound, TooLarge
from headworks.store.kept_lease import boottime
from headworks.store.types import Grant, KeepAlive, Revoke
from support.store import LEASE_TTL_S_MIN, Engines, asynchronous, told, upto
from support.waiting import wait_for_async


async def hold(store: Store, ttl_s: float, *ops: Put) -> tuple[int, float]:
    """Return a lease with these entries and its request time. Retries if this machine stalled beyond the TTL."""
    while True:
        asked_at = boottime()
        granted = await store.engine.lease(Grant(ttl_s))
        try:
            await store.txn((), [Put(op.key, op.value, granted.lease) for op in ops])
        except LeaseNotFound:
            continue
        return granted.lease, asked_at


async def until_gone(changes: AsyncGenerator[Batch], key: str) -> tuple[float, Batch]:
    """Return the time at which the deletion was observed, and all keys deleted with it."""
    async with asyncio.timeout(60), aclosing(changes):
        async for batch in changes:
            if any(event.key == key and event.deleted for event in batch.events):
                return boottime(), batch
    raise AssertionError(f"{key} was never deleted")


@asynchronous
async def test_a_lease_lasts_at_least_the_requested_ttl(engines: Engines) -> None:
    async with engines.open() as store:
        assert LEASE_TTL_S_MIN <= (await store.engine.lease(Grant(0.001))).ttl_s <= store.limits.lease_ttl_s_min
        granted = await store.engine.lease(Grant(7.5))
        assert 7.5 <= granted.ttl_s <= 8, "some engines count whole seconds"
        assert (await store.engine.lease(KeepAlive(granted.lease))).ttl_s == granted.ttl_s


@asynchronous
async def test_leased_keys_expire_together_and_not_before_the_ttl(engines: Engines) -> None:
    async with engines.open() as store:
        changes = store.watch("/x")
        await store.put("/x/stays", b"")
        lease, asked_at = await hold(store, 0.4, Put("/x/b", b""), Put("/x/a", b""), Put("/x/c", b""))
        gone_at, batch = await until_gone(changes, "/x/b")
        assert gone_at >= asked_at + 0.4
        assert told([batch])[0][1] == [("/x/a", None), ("/x/b", None), ("/x/c", None)]
        assert [entry.key for entry in (await store.list("/x")).entries] == ["/x/stays"]
        for ask in (KeepAlive(lease), Revoke(lease)):
            with pytest.raises(LeaseNotFound):
                await store.engine.lease(ask)
        with pytest.raises(LeaseNotFound):
            await store.put("/x/late", b"", lease=lease)


@asynchronous
async def test_each_heartbeat_renews_the_full_ttl(engines: Engines) -> None:
    async with engines.open() as store:
        changes = store.watch("/")
        lease, sent_at = await hold(store, 1.0, Put("/x", b""))
        for _ in range(4):
            await asyncio.sleep(0.3)
            beat_at = boottime()
            try:
                await store.engine.lease(KeepAlive(lease))
            except LeaseNotFound:
                break  # this machine stalled beyond the TTL; the rest must still hold
            sent_at = beat_at
        gone_at, _ = await until_gone(changes, "/x")
        assert gone_at >= sent_at + 1.0


@asynchronous
async def test_revoking_a_lease_deletes_its_keys(engines: Engines) -> None:
    async with engines.open() as store:
        lease = await store.lease(30)
        await store.txn((), [Put("/x/1", b"", lease.id), Put("/x/2", b"", lease.id), Put("/x/3", b"")])
        await store.put("/x/2", b"plain", lease=lease.id)
        rev = (await store.txn((), [Put("/x/1", b"plain")])).rev
        changes = store.watch("/x")
        await lease.revoke()
        ((gone_rev, gone),) = told(await upto(changes, rev + 1))
        assert gone_rev > rev
        assert gone == [("/x/2", None)], "a plain Put takes the key from the lease"
        assert lease.lost.is_set()
        await lease.revoke()


@asynchronous
async def test_a_lease_has_a_limit_of_keys(engines: Engines) -> None:
    async with engines.open() as store:
        lease = await store.lease(60)
        most, at_once = store.limits.lease_keys_max, store.limits.ops_max
        for start in range(0, most, at_once):
            await store.txn((), [Put(f"/x/{at}", b"", lease.id) for at in range(start, min(most, start + at_once))])
        await store.put("/x/0", b"again", lease=lease.id)
        with pytest.raises(TooLarge):
            await store.put("/one-more", b"", lease=lease.id)
        await lease.revoke()


@asynchronous
async def test_the_holder_detects_lease_expiry_first(engines: Engines) -> None:
    """Without heartbeats, a local timer sets `lost` before the store may act. A late heartbeat does not clear it."""
    async with engines.open() as store:
        asked_at = boottime()
        lease = await store.lease(1.0, keep=False)
        assert lease.deadline() <= boottime() + 0.5
        assert lease.deadline() >= asked_at + 0.5
        async with asyncio.timeout(60):
            await lease.lost.wait()
        assert boottime() >= lease.deadline()
        try:
            await lease.keep_alive()
        except LeaseNotFound:
            pass  # this machine stalled, so the lease expired
        assert not lease.is_alive()


@asynchronous
async def test_a_renewed_lease_outlives_its_ttl(engines: Engines) -> None:
    async with engines.open() as store:
        lease = await store.lease(4.0)  # long enough to miss a beat on a busy machine
        first = lease.deadline()
        while lease.deadline() < first + 3.5 and not lease.lost.is_set():  # the third beat, after the ttl
            await asyncio.sleep(0.05)
        assert not lease.lost.is_set()
        await lease.revoke()


@asynchronous
async def test_successive_leaders_get_increasing_fencing_tokens(engines: Engines) -> None:
    """Three candidates, thirty terms: one leader at a time, and each token greater than the last."""
    async with engines.open() as store:
        tokens: list[str] = []
        leading = 0

        async def stand(rank: int) -> None:
            nonlocal leading
            lease = await store.lease(60)
            for _ in range(10):
                leader = await store.elect("work", lease, info=b"%d" % rank)
                leading += 1
                assert leading == 1
                assert leader.is_leader()
                tokens.append(leader.token)
                assert (await leader.txn((), [Put("/led-by", leader.token.encode())])).ok
                leading -= 1
                await leader.resign()
                assert not leader.is_leader()
            await lease.revoke()

        await asyncio.gather(*(stand(rank) for rank in range(3)))
        assert len(tokens) == 30
        assert tokens == sorted(set(tokens))


@asynchronous
async def test_a_deposed_leader_is_refused_by_the_store(engines: Engines) -> None:
    async with engines.open() as store:
        old_lease, new_lease = await store.lease(60), await store.lease(60)
        old = await store.elect("work", old_lease, info=b"old")
        coming = asyncio.create_task(store.elect("work", new_lease, info=b"new"))
        held = await store.get(election_key("work"))
        assert held.value == b"old"
        assert (await store.elect("work", old_lease)).token == old.token, "the leader may ask again"
        # Simulate lease expiry that the old leader has not noticed.
        await store.engine.lease(Revoke(old_lease.id))
        new = await coming
        assert new.token > old.token
        assert old.is_leader(), "it cannot know yet"
        assert (await old.txn((), [Put("/work", b"old")])).ok is False
        assert (await new.txn((), [Put("/work", b"new")])).ok is True
        assert (await store.get("/work")).value == b"new"
        await old.resign()
        done = await store.txn([new.guard()], [Get(election_key("work"))])
        assert done.ok, "resigning late takes nothing from the new leader"
        assert isinstance(done.results[0], GetResult)
        assert done.results[0].value == b"new"
        assert isinstance(new.guard(), CreateRev)
        for lease in (old_lease, new_lease):
            lease.release()


@asynchronous
async def test_a_lost_lease_cannot_lead(engines: Engines) -> None:
    async with engines.open() as store:
        lease: Lease = await store.lease(60)
        await lease.revoke()
        with pytest.raises(LeaseNotFound):
            await store.elect("work", lease)


@asynchronous
async def test_a_candidate_whose_lease_ends_stops_waiting(engines: Engines) -> None:
    async with engines.open() as store:
        leading, waiting = await store.lease(60), await store.lease(60)
        await store.elect("work", leading)
        candidate = asyncio.create_task(store.elect("work", waiting))

        async def waits() -> bool:
            return bool(waiting.lost._waiters)  # type: ignore[attr-defined]

        await wait_for_async(waits, "the candidate to wait")
        await waiting.revoke()
        with pytest.raises(LeaseNotFound):
            await candidate
        leading.release()


@asynchronous
async def test_a_put_under_a_missing_lease_is_refused(engines: Engines) -> None:
    """Such a key would stay for ever."""
    async with engines.open() as store:
        lease = await store.lease(60, keep=False)
        await lease.revoke()
        for unknown in (lease.id, lease.id ^ 2):
            with pytest.raises(LeaseNotFound):
                await store.put("/a", b"", lease=unknown)
        assert (await store.get("/a")).entry is None
