"""Clients that generate load on a store and record their history for `store_history.check`.

The workloads are `transact` (reads, writes, compares, watches), `hold` (leases) and `lead` (elections). A client's
number determines its actions, so failures are reproducible. `others` are additional connections to the same store,
among which the clients are divided.
"""

import asyncio
import itertools
import random
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from itertools import chain, repeat

from headworks.errors import Conflict, Error, Unavailable
from headworks.store import CreateRev, Delete, Get, List, NotExists, Op, Put, Store, Token, TxnResult
from headworks.store.errors import LeaseNotFound, Unknown
from headworks.store.kept_lease import boottime
from headworks.store.types import Grant, KeepAlive, Txn
from support.store_history import Call, History, Leased, Term, Watched

GROUPS = ("/k/1", "/k/2")
PAUSE_S = 0.02  # after an error: a server that was killed starts again meanwhile
KEYS = tuple(f"{group}/{name}" for group in GROUPS for name in "abc")
Calls = int | Callable[[int], bool]  # per client: a count, or a predicate on the operation number


async def transact(
    store: Store, *others: Store, clients: int = 6, calls: Calls = 30, patience_s: float = 60.0
) -> History:
    """Mixed traffic with three kinds of watchers. `patience_s` is the time for watches to catch up at the end."""
    history = History()
    token = (await store.status()).token
    end: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    stores = itertools.cycle((store, *others))
    followers = [
        asyncio.create_task(_follow(next(stores), history, prefix, token, end, rest)) for prefix, rest in _WATCHES
    ]
    await asyncio.gather(*(mix(next(stores), history, f"c{number}", calls) for number in range(clients)))
    last = await _last(store)
    end.set_result(last.rev)
    await _last(store)  # wakes watches that caught up before `end` was set
    _, late = await asyncio.wait(followers, timeout=patience_s)
    for follower in late:
        follower.cancel()
    await asyncio.gather(*followers, return_exceptions=True)
    for follower in followers:
        if not follower.cancelled():
            follower.result()
    history.watches.extend(Watched("/k", last.rev - 1) for _ in late)
    assert not late or patience_s < 60, "a watch did not arrive"
    return history


async def _last(store: Store) -> TxnResult:
    """A write that ends all watches; it may take some attempts while the server of the store is killed."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return await store.txn((), [Put(f"{group}/end", group.encode()) for group in GROUPS])
        except Unavailable:
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(0.1)


# prefix, and after how many batches the watcher starts again from its last token (0: never)
_WATCHES = (("/", 0), ("/k/1", 0), ("/k/2", 5), ("/k", 3))


async def _follow(
    store: Store, history: History, prefix: str, place: Token, end: asyncio.Future[int], rest: int
) -> None:
    while not end.done() or place.rev < end.result():
        seen = Watched(prefix, place.rev)
        history.watches.append(seen)
        async with aclosing(store.watch(prefix, since=place)) as changes:
            async for batch in changes:
                seen.batches.append(batch)
                place = batch.token
                if (rest and len(seen.batches) > rest) or (end.done() and place.rev >= end.result()):
                    break


async def mix(store: Store, history: History, name: str, calls: Calls, pause_s: float = 0.0) -> None:
    """One client that reads, compares and writes the few keys that all others use, too."""
    chance = random.Random(name)
    known: dict[str, int] = {}  # key: at which revision this client believes that it was created
    for number in range(calls) if isinstance(calls, int) else itertools.takewhile(calls, itertools.count()):
        if pause_s:
            await asyncio.sleep(pause_s)
        value = f"{name}.{number}".encode()
        key, other = chance.sample(KEYS, 2)
        match chance.randrange(8):
            case 0 | 1:
                if fetched := await recorded(history, name, Get(key), store.get(key)):
                    known[key] = fetched.entry.create_rev if fetched.entry else 0
            case 2:
                if listed := await recorded(history, name, List(GROUPS[0]), store.list(GROUPS[0])):
                    known |= {entry.key: entry.create_rev for entry in listed.entries}
            case 3 | 4:
                compare = CreateRev(key, known.get(key, 0))
                await _txn(store, history, name, Txn((compare,), (Put(key, value),), (Get(key),)))
            case 5:
                ops: tuple[Op, ...] = (Put(key, value), Delete(other), List("/none"))
                await _txn(store, history, name, Txn((), ops))
            case 6:
                await _txn(store, history, name, Txn((), (Put(key, value), Put(other, value + b"+"))))
            case 7:
                await _txn(
                    store, history, name, Txn((NotExists(key),), (Put(key, value),), (Delete(other), Get(GROUPS[0])))
                )


async def _txn(store: Store, history: History, name: str, txn: Txn):  # type: ignore[no-untyped-def]
    return await recorded(history, name, txn, store.txn(txn.cmp, txn.then, txn.orelse, timeout_s=60.0))


async def recorded(history: History, name: str, asked, doing: Awaitable):  # type: ignore[no-untyped-def, type-arg]
    """Await a request and record its outcome."""
    call = Call(name, asked, time.monotonic())
    history.calls.append(call)
    try:
        call.answer = await doing
        call.outcome = "ok"
    except Error as error:
        call.outcome = "unknown" if isinstance(error, Unknown) else "failed"
        await asyncio.sleep(PAUSE_S)
    call.answered_at = time.monotonic()
    return call.answer


async def hold(store: Store, *others: Store) -> History:
    """Renew leases for a while, and then let them expire."""
    history = History()

    stores = (store, *others)

    async def one(number: int) -> bool:
        store = stores[number % len(stores)]
        prefix = f"/leased/{number}"
        since = (await store.status()).token  # its watches may still have to learn of the end of an earlier lease
        async with aclosing(store.watch(prefix, since=since)) as changes:
            granted = await store.engine.lease(Grant(0.6))
            held = Leased(granted.lease, granted.ttl_s, 0.0, 0.0)
            try:
                await store.txn((), [Put(f"{prefix}/{name}", b"%d" % number, granted.lease) for name in "abc"])
                for _ in range(6):  # much longer than the half second by which etcd may end a lease late
                    sent_at = boottime()
                    await store.engine.lease(KeepAlive(granted.lease))
                    held.kept_at = sent_at
                    await asyncio.sleep(0.2)
            except LeaseNotFound:  # the machine stalled; earlier renewals still count
                if not held.kept_at:
                    return False
            async with asyncio.timeout(60):
                async for batch in changes:
                    if any(event.deleted for event in batch.events):
                        break
            held.gone_at = boottime()
            async with asyncio.timeout(60):
                while (await store.list(prefix)).entries:
                    await asyncio.sleep(0.02)
            history.leases.append(held)
            return True

    async def until_held(number: int) -> None:
        while not await one(number):
            pass

    await asyncio.gather(*(until_held(number) for number in range(4)))
    return history


async def lead(store: Store) -> History:
    """Candidates that take turns. The first term is long, so that a second leader shows even on a slow engine."""
    history, lengths_s = History(), chain([0.5], repeat(0.002))

    async def stand() -> None:
        lease = await store.lease(60)
        for _ in range(4):
            try:
                async with asyncio.timeout(60):
                    leader = await store.elect("work", lease)
            except Conflict:
                continue
            term = Term(leader.token, time.monotonic(), 0.0)
            await asyncio.sleep(next(lengths_s))
            term.ended_at = time.monotonic()
            history.terms.append(term)
            await leader.resign()
        await lease.revoke()

    await asyncio.gather(*(stand() for _ in range(3)))
    return history
