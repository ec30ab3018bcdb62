"""Transactions of many clients that compete for one entry lose no update."""

import asyncio
import random

import pytest

from headworks.store import CreateRev, Delete, Put, Store
from support.sizes import size
from support.store import Engines

CLIENTS, INCREMENTS = 50, size("STORE_INCREMENTS", 1)
PAUSE_S = 0.05 + INCREMENTS / 2000  # after a conflict; a long run would otherwise consist of lost attempts


async def increment(store: Store) -> int:
    """Only the creation of an entry can be compared, so each value is a new entry that replaces the last one. The
    result is the number of conflicts.
    """
    for tries in range(1, 10_000):
        (entry,) = (await store.list("/counter")).entries
        value = int(entry.value) + 1
        replace = Delete(entry.key), Put(f"/counter/{value % 2}", b"%d" % value)
        if (await store.txn((CreateRev(entry.key, entry.create_rev),), replace)).ok:
            return tries - 1
        await asyncio.sleep(random.uniform(0, PAUSE_S * min(tries, 20)))
    raise AssertionError("a client never gets its turn")


@pytest.mark.timeout(60 + 3 * INCREMENTS)
def test_fifty_clients_increment_one_counter(engines: Engines) -> None:
    async def client(store: Store) -> int:
        return sum([await increment(store) for _ in range(INCREMENTS)])

    async def count() -> list[int]:
        async with engines.open() as store:
            await store.put("/counter/0", b"0")
            conflicts = sum(await asyncio.gather(*(client(store) for _ in range(CLIENTS))))
            print(f"{conflicts} conflicts")
            return [int(entry.value) for entry in (await store.list("/counter")).entries]

    assert asyncio.run(count()) == [CLIENTS * INCREMENTS]
