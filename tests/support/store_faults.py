"""A long run on one engine, in which three nodes write and watch through a sequence of faults.

    report = await run("etcd", FaultPlan(events=1_000_000, faults=200))

An event is a change to one key. Each watcher must receive, once and in order, every event that was acknowledged to a
writer or seen by another watcher. All responses also go through the checks of `store_history.py`, with the first
watcher's events as the log. A final listing of all entries must match that log.

The servers and the faults are in `store_servers.py`; benchmarks/store_faults.py is the command.
"""

import asyncio
import gc
import itertools
import random
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from headworks.errors import Error
from headworks.store import Batch, Delete, List, Op, Put, Store, Token, TxnResult
from headworks.store.errors import Compacted, HistoryLost
from headworks.store.kept_lease import boottime
from headworks.store.types import Grant, Txn
from headworks.store.validation import below
from support.store_history import History, Leased, Watched, check
from support.store_mutants import Mutant
from support.store_servers import LINE_FAULTS, NODES, Servers, servers
from support.store_workload import mix, recorded

KEYS = [f"/many/{folder}/{name}" for folder in range(4) for name in range(100)]
MANY_OPS, FEW_OPS = (32, 64), (1, 3)  # of a write, while events are wanted and otherwise
TIMEOUT_S = 2.0  # for a write: many faults last longer
PAUSE_S = 0.02  # between two requests of a client
PATIENCE_S = 180.0  # for the nodes to work again after a fault
SECONDS = (0.2, 0.2, 0.5, 0.5, 1.0, 1.0, 2.0)  # for which a fault lasts
LONG_EVERY, LONG_S = 23, 16.0  # longer than every timeout of the engines
# Per node: the prefix, and the number of batches after which it resumes from its token (0: never).
WATCHES = (("/", 0), ("/", 50), ("/many/1", 7))


class FaultPlan(NamedTuple):
    """The minimum numbers of events and faults. `in_pairs` combines each server fault with a network fault."""

    events: int
    faults: int
    in_pairs: bool = False
    seed: int = 0


@dataclass
class Report:
    """`unknown`: writes whose response was lost. `findings`: other violations."""

    version: str = ""
    events: int = 0
    writes: int = 0
    unknown: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    lost: int = 0
    duplicated: int = 0
    reordered: int = 0
    findings: list[str] = field(default_factory=list)
    seconds: float = 0.0

    @property
    def is_good(self) -> bool:
        return not (self.lost or self.duplicated or self.reordered or self.findings)


class Traffic:
    """The clients of all nodes. They write many keys at once until there are `wanted` events."""

    def __init__(self, stores: list[Store], start: Token) -> None:
        self.stores = stores
        self.history = History(watches=[Watched(prefix, start.rev) for prefix, _ in WATCHES])
        self.places = [start] * NODES
        self.written_revs = [start.rev] * NODES
        self.events = self.wanted = 0
        self.is_over = False
        self.findings: list[str] = []
        self._ended_at: dict[int, float] = {}  # of leases

    async def write(self, node: int, name: str) -> None:
        """Puts and deletes, each value once."""
        chance = random.Random(name)
        values = (f"{name}.{number}".encode() for number in itertools.count())
        while not self.is_over:
            keys = chance.sample(KEYS, chance.randint(*MANY_OPS if self.events < self.wanted else FEW_OPS))
            await self.txn(node, [Put(key, next(values)) if chance.random() < 0.9 else Delete(key) for key in keys])
            await asyncio.sleep(chance.uniform(0, 2 * PAUSE_S))

    async def txn(self, node: int, ops: list[Op]) -> TxnResult | None:
        """One write. Returns None if it failed or its response was lost."""
        writing = self.stores[node].txn((), ops, timeout_s=TIMEOUT_S)
        done: TxnResult | None = await recorded(self.history, f"n{node}", Txn(then=tuple(ops)), writing)
        if done:
            self.written_revs[node] = max(self.written_revs[node], done.rev)
        return done

    async def abandon_leases(self) -> None:
        """Let leases expire, so that the store also generates events itself."""
        for number in itertools.takewhile(lambda _: not self.is_over, itertools.count()):
            node, asked_at = number % NODES, boottime()
            with suppress(Error):
                granted = await self.stores[node].engine.lease(Grant(2.0))
                keys = [f"/leased/{number}/{name}" for name in "abc"]
                if await self.txn(node, [Put(key, key.encode(), granted.lease) for key in keys]):
                    self.history.leases.append(Leased(granted.lease, granted.ttl_s, asked_at, 0.0))
            await asyncio.sleep(0.5)

    async def follow(self, node: int) -> None:
        """Watch until cancelled. After a reported gap the watch continues, and the skipped events count as lost."""
        (prefix, rest), seen = WATCHES[node], self.history.watches[node]
        while True:
            try:
                async with aclosing(self.stores[node].watch(prefix, since=str(self.places[node]))) as changes:
                    async for batch in changes:
                        seen.batches.append(batch)
                        self.places[node] = batch.token
                        if node == 0:
                            self._count(batch)
                        if rest and len(seen.batches) % rest == 0:
                            break
            except (Compacted, HistoryLost) as gap:
                self.findings.append(f"the watch of node {node} at {self.places[node]}: {gap.message}")
                await asyncio.sleep(1)
                with suppress(Error):
                    self.places[node] = (await self.stores[node].status()).token

    def _count(self, batch: Batch) -> None:
        self.events += len(batch.events)
        for event in batch.events:
            if event.deleted and event.prev and event.prev.lease:
                self._ended_at.setdefault(event.prev.lease, boottime())

    async def recovered(self, fault: str) -> None:
        """Wait until each node has written again, and its watch has caught up."""
        rev = max(self.written_revs)
        await self.until(lambda: min(*self.written_revs, *(token.rev for token in self.places)) > rev, fault)

    async def until(self, is_so: Callable[[], bool], what: str) -> None:
        """Raises on timeout."""
        deadline = time.monotonic() + PATIENCE_S
        while not is_so():
            assert time.monotonic() < deadline, f"stuck ({what}): written {self.written_revs}, watched {self.places}"
            await asyncio.sleep(0.02)

    async def finish(self) -> None:
        """After the clients have stopped, wait for lease expiry, read all entries, and let the watches catch up."""
        async with asyncio.timeout(PATIENCE_S):
            while (await self.stores[0].list("/leased")).entries:
                await asyncio.sleep(0.2)
            listed = await recorded(self.history, "n0", List("/"), self.stores[0].list("/"))
            for number in itertools.count():
                if min(token.rev for token in self.places) > listed.rev:
                    break
                await self.stores[0].put("/many/1/end", b"end%d" % number)
                await asyncio.sleep(PAUSE_S)
        for held in self.history.leases:
            held.gone_at = self._ended_at.get(held.lease, boottime())
        for watch in self.history.watches:  # they were not ended at the same revision
            while watch.batches and watch.batches[-1].rev > listed.rev:
                watch.batches.pop()


def acknowledged(history: History) -> Iterator[tuple[int, str]]:
    """The revision and key of each acknowledged change."""
    for call in history.calls:
        if isinstance(call.asked, Txn) and isinstance(call.answer, TxnResult):
            ops = call.asked.then if call.answer.ok else call.asked.orelse
            for op, result in zip(ops, call.answer.results, strict=True):
                if isinstance(op, Put | Delete) and result:
                    yield call.answer.rev, op.key


def count_events(history: History, report: Report) -> None:
    """Count the total, lost, duplicated and reordered events over all watchers."""
    events = set(acknowledged(history))
    revs_of_values: dict[bytes, int] = {}
    written_again = set()
    for batch in (batch for watch in history.watches for batch in watch.batches):
        for event in batch.events:
            events.add((batch.rev, event.key))
            if not event.deleted and revs_of_values.setdefault(event.entry.value, batch.rev) != batch.rev:
                written_again.add((batch.rev, event.key))
    report.events, report.duplicated = len(events), len(written_again)
    for watch in history.watches:
        start, end = below(watch.prefix)
        missing = {event for event in events if start <= event[1] < end}
        newest = watch.after_rev
        for batch in watch.batches:
            for event in batch.events:
                if (batch.rev, event.key) not in missing:
                    report.duplicated += 1
                elif batch.rev < newest:
                    report.reordered += 1
                missing.discard((batch.rev, event.key))
            newest = max(newest, batch.rev)
        report.lost += len(missing)


def _in_turn(names: list[str], chance: random.Random) -> Iterator[str]:
    """Each kind in turn, in an order that changes."""
    while True:
        yield from chance.sample(sorted(names), len(names))


async def _disturb(found: Servers, traffic: Traffic, plan: FaultPlan, tell: Callable[[str], None]) -> list[str]:
    """The events are spread over the faults."""
    of_servers = [name for name in found.faults if name not in LINE_FAULTS]
    kinds = [of_servers, list(LINE_FAULTS)] if plan.in_pairs else [list(found.faults)]
    turns, done = -(-plan.faults // len(kinds)), list[str]()
    await traffic.recovered("the start")
    for turn, *names in zip(
        range(1, turns + 1), *(_in_turn(fault_kind, found.chance) for fault_kind in kinds), strict=False
    ):
        due = plan.events * turn // turns
        traffic.wanted = due + 5 * plan.events // turns
        seconds = found.chance.choice(SECONDS) if turn % LONG_EVERY else LONG_S
        await asyncio.gather(*(found.faults[name](seconds) for name in names))
        done += names
        await traffic.recovered(", ".join(names))
        await traffic.until(lambda due=due: traffic.events >= due, "events")  # type: ignore[misc]
        tell(f"fault {len(done)} ({', '.join(names)}), {traffic.events} events, {len(traffic.findings)} gaps")
        gc.freeze()  # collecting the recorded history would pause the nodes for seconds
    return done


async def run(
    engine: str, plan: FaultPlan, liar: type[Mutant] | None = None, tell: Callable[[str], None] = lambda _: None
) -> Report:
    """`liar` is a mutant for the second node's engine."""
    begun_at = time.monotonic()
    async with servers(engine, plan.seed) as running_servers:
        stores = [await running_servers.open(node, liar if node == 1 else None) for node in range(NODES)]
        traffic = Traffic(stores, (await stores[0].status()).token)
        try:
            async with asyncio.TaskGroup() as tasks:
                watches = [tasks.create_task(traffic.follow(node)) for node in range(NODES)]
                clients = [tasks.create_task(traffic.abandon_leases())]
                for node, store in enumerate(stores):
                    mixing = mix(store, traffic.history, f"c{node}", lambda _: not traffic.is_over, 2 * PAUSE_S)
                    writing = (traffic.write(node, f"w{node}{name}") for name in "ab")
                    clients += map(tasks.create_task, (mixing, *writing))
                names = await _disturb(running_servers, traffic, plan, tell)
                traffic.is_over = True
                await asyncio.wait(clients)
                await traffic.finish()
                for watch in watches:
                    watch.cancel()
        finally:
            gc.unfreeze()
    history, report = traffic.history, Report(running_servers.version, faults=Counter(names))
    outcomes = Counter(call.outcome for call in history.calls if isinstance(call.asked, Txn))
    report.writes, report.unknown = outcomes["ok"], outcomes["unknown"]
    count_events(history, report)
    report.findings = traffic.findings + check(history, [batch for batch in history.watches[0].batches if batch.events])
    report.seconds = time.monotonic() - begun_at
    return report
