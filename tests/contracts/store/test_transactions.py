"""The effects, responses and errors of transactions: sections 1.1 to 1.3 of the store's contract."""

import pytest

from headworks.errors import Conflict
from headworks.store import (
    Compare,
    CreateRev,
    Delete,
    Get,
    GetResult,
    LeaseIs,
    List,
    ListResult,
    NotExists,
    Op,
    Put,
    Store,
)
from headworks.store.errors import InvalidTxn, LeaseConflict, TooLarge
from support.store import Engines, asynchronous, history, told


@asynchronous
async def test_only_changes_increment_the_revision(engines: Engines) -> None:
    async with engines.open() as store:
        first = await store.put("/a", b"1")
        again = await store.put("/a", b"1")
        assert again > first, "the same value again is a change"
        assert (await store.txn((), [Delete("/missing")])).rev == again
        assert (await store.txn((), [Get("/a"), List("/")])).rev == again
        assert (await store.txn([NotExists("/a")], [Put("/b", b"")])).rev == again
        assert (await store.status()).rev == again
        assert told(await history(store)) == [(first, [("/a", b"1")]), (again, [("/a", b"1")])]


@asynchronous
async def test_versions_restart_at_one_after_a_delete(engines: Engines) -> None:
    async with engines.open() as store:
        created = await store.put("/a", b"1")
        changed = await store.put("/a", b"2")
        entry = (await store.get("/a")).entry
        assert entry is not None
        assert (entry.create_rev, entry.mod_rev, entry.version, entry.value) == (created, changed, 2, b"2")
        assert await store.delete("/a")
        assert (await store.get("/a")).entry is None
        again = await store.put("/a", b"3")
        entry = (await store.get("/a")).entry
        assert entry is not None
        assert (entry.create_rev, entry.mod_rev, entry.version) == (again, again, 1)


async def _states(store: Store) -> dict[str, int]:
    """Keys in every state a compare can meet: create_rev, 0 when there is none."""
    await store.put("/old", b"x")
    await store.put("/old", b"v")
    await store.put("/gone", b"v")
    await store.delete("/gone")
    await store.put("/back", b"x")
    await store.delete("/back")
    await store.put("/back", b"v")
    outcomes = {}
    for key in ("/old", "/gone", "/back", "/never"):
        entry = (await store.get(key)).entry
        outcomes[key] = entry.create_rev if entry else 0
    return outcomes


@asynchronous
async def test_every_comparison_is_correct_for_every_key_state(engines: Engines) -> None:
    async with engines.open() as store:
        for key, create_rev in (await _states(store)).items():
            expected: list[tuple[Compare, bool]] = [
                (NotExists(key), create_rev == 0),
                (LeaseIs(key, 0), True),
                (LeaseIs(key, 5), False),
            ]
            expected += [(CreateRev(key, create_rev + delta), delta == 0) for delta in (-1, 0, 1)]
            for compare, holds in expected:
                assert (await store.txn([compare])).ok is holds, compare
        assert (await store.txn([NotExists("/never"), NotExists("/old")])).ok is False, "all compares must hold"


@asynchronous
async def test_a_transaction_returns_the_results_of_the_chosen_branch(engines: Engines) -> None:
    async with engines.open() as store:
        await store.txn((), [Put("/d", b"1"), Put("/k", b"old")])
        ops: list[Op] = [
            Get("/other"),
            Put("/k", b"new"),
            Delete("/none"),
            Delete("/d"),
            Delete("/k2"),
            List("/e"),
        ]
        done = await store.txn([NotExists("/none")], ops, [Put("/wrong", b"")])
        assert done.ok
        result, put, nothing, deleted, _, listed = done.results
        assert isinstance(result, GetResult)
        assert result.entry is None
        assert (put, nothing, deleted) == (1, 0, 1)
        assert isinstance(listed, ListResult)
        assert listed.entries == ()
        other = await store.txn([NotExists("/k")], [Put("/wrong", b"")], [Get("/k")])
        assert not other.ok
        assert isinstance(other.results[0], GetResult)
        assert other.results[0].value == b"new"
        assert (await store.get("/wrong")).entry is None


@asynchronous
async def test_reads_in_a_transaction_come_before_its_writes(engines: Engines) -> None:
    async with engines.open() as store:
        await store.put("/a/1", b"1")
        done = await store.txn((), [Put("/b/1", b"2"), List("/a"), Get("/a/1")])
        listed, get_result = done.results[1:]
        assert isinstance(listed, ListResult)
        assert isinstance(get_result, GetResult)
        assert [entry.value for entry in listed.entries] == [b"1"]
        assert get_result.value == b"1"
        assert listed.rev == get_result.rev < done.rev


@pytest.mark.parametrize(
    "ops",
    [
        [Put("/a", b"1"), Put("/a", b"2")],
        [Put("/a", b"1"), Delete("/a")],
        [Put("/a", b"1"), Get("/a")],
        [Delete("/a/b"), List("/a")],
        [Put("relative", b"")],
        [Put("/a/", b"")],
        [Put("/a//b", b"")],
        [Put("/a/../b", b"")],
        [Put("/a\n", b"")],
        [Put("/" + "x" * 201, b"")],
        [Put("/a" * 17, b"")],
        [Put("/_cs/mine", b"")],
        [List("/a", limit=0)],
    ],
)
@asynchronous
async def test_invalid_transactions_change_nothing(engines: Engines, ops: list[Op]) -> None:
    async with engines.open() as store:
        before = (await store.status()).rev
        with pytest.raises(InvalidTxn, match=r"^cannot "):
            await store.txn((), [Put("/fine", b""), *ops])
        assert (await store.status()).rev == before


@asynchronous
async def test_adjacent_keys_do_not_overlap(engines: Engines) -> None:
    async with engines.open() as store:
        await store.txn((), [Put("/a", b"1"), Put("/a-b", b"2"), Put("/a0", b"3"), Put("/a/b", b"4")])
        done = await store.txn((), [Put("/b", b"5"), Delete("/a-b"), List("/a"), Get("/a0")])
        assert done.results[:2] == (1, 1)
        assert [entry.key for entry in (await store.list("/")).entries] == ["/a", "/a/b", "/a0", "/b"]


@asynchronous
async def test_transaction_limits_are_exact(engines: Engines) -> None:
    async with engines.open() as store:
        limits = store.limits
        await store.put("/v", b"x" * limits.value_bytes_max)
        assert (await store.get("/v")).value == b"x" * limits.value_bytes_max
        with pytest.raises(TooLarge):
            await store.put("/v", b"x" * (limits.value_bytes_max + 1))
        await store.txn((), [Delete(f"/{at}") for at in range(limits.ops_max)])
        with pytest.raises(TooLarge):
            await store.txn((), [Delete(f"/{at}") for at in range(limits.ops_max + 1)])
        longest = "/" + "/".join(["k" * 170, "k" * 170, "k" * 169])
        assert len(longest) == 512
        await store.put(longest, b"")
        with pytest.raises(InvalidTxn):
            await store.put(longest + "k", b"")
        assert (await store.list("/" + "k" * 170)).entries[0].key == longest


@asynchronous
async def test_the_maximum_number_of_puts_commits_as_one_revision(engines: Engines) -> None:
    async with engines.open() as store:
        many = min(5000, store.limits.ops_max)
        done = await store.txn((), [Put(f"/many/{at}", b"%d" % at) for at in range(many)])
        batches = await history(store, "/many")
        assert [(batch.rev, len(batch.events)) for batch in batches] == [(done.rev, many)]


@asynchronous
async def test_the_write_shortcuts_work(engines: Engines) -> None:
    async with engines.open() as store:
        await store.create("/a", b"1")
        with pytest.raises(Conflict, match="exists"):
            await store.create("/a", b"2")
        assert (await store.get("/a")).value == b"1"
        assert await store.delete("/a") is True
        assert await store.delete("/a") is False
        lease = await store.lease(30)
        await store.put("/leased", b"1", lease=lease.id)
        with pytest.raises(LeaseConflict):
            await store.put("/leased", b"2")
        await store.put("/leased", b"2", lease=lease.id)
        await lease.revoke()
