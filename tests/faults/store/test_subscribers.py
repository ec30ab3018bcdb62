"""A thousand subscribers on three nodes receive a thousand changes while the leading server fails."""

import asyncio
import os
from contextlib import aclosing, suppress

import pytest

from headworks.errors import Error
from headworks.store import NotExists, Put, Store
from support.store_servers import NODES, servers

SUBSCRIBERS = CHANGES = 1000
AWAY_EVERY = 10  # of the subscribers, each tenth leaves before the fault and returns at the end
LOSSES = {
    "embedded": "kill the first node",
    "postgresql": "fail over",
    "etcd": "kill the leader",
    "zookeeper": "kill the leader",
}


async def write(store: Store, numbers: range) -> None:
    """Write each change exactly once, even if a response is lost."""
    for number in numbers:
        while True:
            with suppress(Error):
                await store.txn((NotExists(key := f"/news/{number}"),), (Put(key, b"%d" % number),), timeout_s=2.0)
                break
            await asyncio.sleep(0.1)


async def read(store: Store, since: str, numbers: range) -> str:
    """Assert that exactly these changes come next, and return the following token."""
    expected = iter(numbers)
    async with aclosing(store.watch("/news", since=since)) as changes:
        async for batch in changes:
            for event in batch.events:
                number = int(event.entry.value)
                assert number == next(expected)
                if number == numbers[-1]:
                    return str(batch.token)
    raise AssertionError("the watch has ended")


@pytest.mark.slow
@pytest.mark.parametrize("engine", LOSSES if os.environ.get("STORE_NOTIFIED") == "all" else ["etcd"])
@pytest.mark.timeout(900)
def test_each_subscriber_gets_each_change_once_and_in_order(engine: str) -> None:
    asyncio.run(notify(engine))


async def notify(engine: str) -> None:
    async with servers(engine, 0) as running, asyncio.TaskGroup() as tasks:
        stores = [await running.open(node) for node in range(NODES)]
        start, written = str((await stores[0].status()).token), asyncio.Event()

        async def subscribe(store: Store, pauses_at: int) -> None:
            token = await read(store, start, range(pauses_at))
            if pauses_at < CHANGES:
                await written.wait()
                await read(store, token, range(pauses_at, CHANGES))

        for number in range(SUBSCRIBERS):
            tasks.create_task(subscribe(stores[number % NODES], CHANGES if number % AWAY_EVERY else CHANGES // 4))
        await write(stores[0], range(CHANGES // 2))
        await asyncio.gather(running.faults[LOSSES[engine]](0.0), write(stores[1], range(CHANGES // 2, CHANGES)))
        written.set()
