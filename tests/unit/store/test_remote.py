"""A remote store whose connection is lost or slow, or whose peer speaks another protocol version."""

import asyncio
import itertools
import shutil
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

import msgspec
import pytest

from headworks.errors import Unavailable
from headworks.store import Batch, Delete, List, NotExists, Put, Store, remote
from headworks.store.errors import HistoryLost, NotSent, TooLarge, Unknown
from headworks.store.messages import AskStatus, Hello, Stop, Transact, encode
from headworks.store.prefixed import PrefixedEngine
from headworks.store.remote import Remote
from headworks.store.types import Get, Grant, KeepAlive, Txn, TxnResult
from support import store_workload
from support.store import Engines, asynchronous, history, quick_folder, told, upto
from support.store_history import check
from support.store_remote import (
    Cut,
    HeldLine,
    Line,
    NewerLine,
    RawClient,
    SlowLine,
    Wrap,
    connected,
    connecting,
    serving,
)
from support.waiting import until


@pytest.fixture(autouse=True)
def quick_reconnects(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote, "RECONNECT_S_MIN", 0.01)


class Site:
    """A store, and the socket on which it is served. `ends`: why connections ended."""

    def __init__(self, store: Store, socket: Path) -> None:
        self.store = store
        self.socket = socket
        self.ends: list[str] = []

    @asynccontextmanager
    async def client(self, wrap: Wrap = Line) -> AsyncIterator[Store]:
        store = Store(Remote(connecting(self.socket, wrap)))
        try:
            yield store
        finally:
            await store.close()


@asynccontextmanager
async def served(wrap: Wrap = Line) -> AsyncIterator[Site]:
    with quick_folder() as folder:
        async with Engines("below", folder).open() as store:
            site = Site(store, folder / "sock")
            async with serving(store.engine, site.socket, site.ends, wrap):
                yield site


async def put_and_look(site: Site, client: Store, key: str, value: bytes) -> str:
    """The outcome of a put as its client sees it. A read right afterwards must be final."""
    try:
        await client.txn((), [Put(key, value)])
        outcome = "done"
    except Unknown:
        outcome = "unknown"
    stored_entry = (await client.get(key)).entry
    assert stored_entry is not None or outcome == "unknown"
    await asyncio.sleep(0)
    later = (await site.store.get(key)).entry
    assert later == stored_entry
    assert later is None or (later.version, later.value) == (1, value), "it was written twice"
    return outcome if stored_entry else f"{outcome}, not there"


@pytest.mark.parametrize("end", ["client", "server"])
@asynchronous
async def test_a_write_has_a_consistent_outcome_after_a_disconnect_at_any_step(end: str) -> None:
    """A value of several parts, and a cut before and after each message of the first connection."""
    cuts: list[Cut] = [Cut(10_000)]
    value = b"x" * 50_000

    def wrap(connection: object) -> Line:
        return cuts[-1](connection)  # type: ignore[return-value]

    async with served(wrap if end == "server" else Line) as site:
        outcomes: Counter[str] = Counter()
        for step in itertools.count():
            cuts.append(Cut(step))
            async with site.client(wrap if end == "client" else Line) as client:
                outcomes[await put_and_look(site, client, f"/a/{step}", value)] += 1
            if not cuts[-1].done:
                break
        assert step > 8
        assert outcomes["done"] > 1, "a connection that is lost before the write is sent does no harm"
        assert outcomes["unknown"], "the answer was lost"


@asynchronous
async def test_reads_survive_a_lost_connection_at_any_step() -> None:
    async with served() as site:
        for at in range(5):
            await site.store.put(f"/a/{at}", b"x" * 30_000)
        for step in itertools.count():
            async with site.client(cut := Cut(step)) as client:
                assert len((await client.list("/a")).entries) == 5
            if not cut.done:
                break
        assert step > 8


@asynchronous
async def test_busy_clients_survive_repeated_disconnects() -> None:
    """The same checks as for every engine, with a cut after some messages; the last connection is whole."""
    steps = iter([11, 40, 23, 5, 17, 30])

    def wrap(connection: object) -> Line:
        return Cut(next(steps, 1_000_000))(connection)  # type: ignore[return-value]

    async with served() as site, site.client(wrap) as client:
        seen = await store_workload.transact(client)
        assert check(seen, await history(site.store)) == []
        assert {call.outcome for call in seen.calls} >= {"ok", "unknown"}
        assert len(site.ends) > 2


@asynchronous
async def test_an_in_flight_write_is_not_applied_after_a_later_read() -> None:
    """The network delays a write. The client reconnects, and its read does not find the value."""
    lines: list[HeldLine] = []

    def wrap(connection: object) -> HeldLine:
        lines.append(HeldLine(connection))
        return lines[-1]

    async with served(wrap) as site, site.client() as client:
        await client.put("/a", b"1")
        lines[0].open.clear()
        putting = asyncio.create_task(client.put("/a", b"2"))
        engine = client.engine
        assert isinstance(engine, Remote)
        assert engine._connection is not None
        await until(lambda: lines[0].is_holding, "the write to be in transit")
        await engine._connection._link._connection.close()
        with pytest.raises(Unknown, match="the connection was lost"):
            await putting
        assert (await client.get("/a")).value == b"1"
        lines[0].open.set()
        await asyncio.sleep(0.05)
        assert (await client.get("/a")).value == b"1", "the old write came after the read"
        assert "the client reconnected" in site.ends


class SlowToWrite(PrefixedEngine):
    """Simulates a slow disk."""

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        await asyncio.sleep(0.3)
        return await super().txn(txn, timeout_s + 60)


@asynchronous
async def test_a_read_waits_for_a_write_that_took_too_long() -> None:
    async with served() as site:
        engine = SlowToWrite(site.store.engine, "/slow")
        async with serving(engine, slow := site.socket.with_name("slow")):
            client = Store(Remote(connecting(slow)))
            lease = await client.engine.lease(Grant(30))
            with pytest.raises(Unknown, match="no response within 0\\.1 s"):
                await client.txn((), [Put("/a", b"1")], timeout_s=0.1)
            reading = asyncio.create_task(client.get("/a"))
            assert (await client.engine.lease(KeepAlive(lease.lease))).lease == lease.lease
            assert not reading.done(), "leases do not wait"
            assert (await reading).value == b"1"
            await client.close()


class Forgetful(PrefixedEngine):
    """The first watch gets one batch and then nothing, not even a bookmark."""

    watches = 0

    async def _follow(self, changes: AsyncGenerator[Batch]) -> AsyncGenerator[Batch]:
        self.watches += 1
        first = self.watches == 1
        async with aclosing(super()._follow(changes)) as batches:
            async for batch in batches:
                yield batch
                if first:
                    await asyncio.Event().wait()


@asynchronous
async def test_a_stalled_watch_is_reestablished(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote, "POLL_S", 0.02)
    async with served() as site:
        engine = Forgetful(site.store.engine, "/part")
        async with serving(engine, socket := site.socket.with_name("part")):
            client = Store(Remote(connecting(socket)))
            changes = client.watch("/a")
            await anext(changes)
            rev = await client.put("/a/b", b"1")
            assert told(await upto(changes, rev)) == [(rev, [("/a/b", b"1")])]
            assert engine.watches >= 2
            await client.close()


@asynchronous
async def test_an_unreachable_store_is_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote, "READ_S_MAX", 0.2)
    attempts = 0

    async def connect() -> Line:
        nonlocal attempts
        attempts += 1
        raise ConnectionRefusedError("connection refused")

    store = Store(Remote(connect, "the store of first"))
    with pytest.raises(NotSent, match=r"cannot use the store of first: connection refused \(nothing was changed"):
        await store.txn((), [Put("/a", b"")], timeout_s=0.2)
    with pytest.raises(Unavailable, match="cannot use the store of first: connection refused"):
        await store.get("/a")
    assert 3 < attempts < 9, "the pauses grow"
    waiting = asyncio.create_task(store.txn((), [Put("/a", b"")]))
    watching = asyncio.create_task(anext(store.watch("/a"), None))
    await asyncio.sleep(0)
    await store.close()
    with pytest.raises(NotSent, match="the connection is closed"):
        await waiting
    assert await watching is None
    with pytest.raises(NotSent, match="the connection is closed"):
        await store.get("/a")


@asynchronous
async def test_closing_leaves_no_write_without_an_outcome() -> None:
    async with served() as site:
        async with site.client() as client:
            await client.put("/a", b"1")
            writing = [asyncio.create_task(client.txn((), [Put("/a", b"2")])) for _ in range(200)]
            await asyncio.sleep(0)
        outcomes = await asyncio.gather(*writing, return_exceptions=True)
        assert all(isinstance(outcome, Unknown | NotSent) or not isinstance(outcome, Exception) for outcome in outcomes)
        entry = (await site.store.get("/a")).entry
        assert entry is not None
        assert entry.version - 1 <= sum(not isinstance(outcome, NotSent) for outcome in outcomes)
        assert (await site.store.get("/a")).rev, "the store itself stays open"


@asynchronous
async def test_immediately_cancelled_requests_leak_nothing() -> None:
    """Sends more requests than the in-flight limit."""
    async with served() as site, site.client() as client:
        await client.put("/a", b"1")
        for _ in range(100):
            asking = [asyncio.create_task(client.get("/a")) for _ in range(50)]
            await asyncio.sleep(0)
            for task in asking:
                task.cancel()
            await asyncio.gather(*asking, return_exceptions=True)
        assert (await client.get("/a")).value == b"1"
        assert not site.ends


@asynchronous
async def test_leases_survive_a_large_response_on_a_slow_link() -> None:
    async with served() as site:
        for at in range(8):
            await site.store.put(f"/a/{at}", b"x" * 100_000)
        async with site.client(SlowLine) as client:
            lease = (await client.engine.lease(Grant(30))).lease
            listing = asyncio.create_task(client.list("/a"))
            waits_s = []
            while not listing.done():
                started = asyncio.get_running_loop().time()
                await client.engine.lease(KeepAlive(lease))
                waits_s.append(asyncio.get_running_loop().time() - started)
                await asyncio.sleep(0.05)
            assert len((await listing).entries) == 8
            assert len(waits_s) > 4
            assert sorted(waits_s)[len(waits_s) // 2] < 0.8, "800 KB take 2 s on this line"


@asynchronous
async def test_a_thousand_watches_continue_after_a_lost_connection() -> None:
    async with served() as site, site.client() as client:
        rev = await client.put("/w/0", b"")
        watches = [client.watch(f"/w/{at % 10}") for at in range(1000)]
        await asyncio.gather(*map(anext, watches))
        revs = []
        for turn in range(3):
            revs += [await site.store.put(f"/w/{at}/{turn}", b"") for at in range(10)]
            engine = client.engine
            assert isinstance(engine, Remote)
            await client.status()  # so it is connected again
            engine._connection._link._connection.connection.transport.abort()  # type: ignore[union-attr]
        delivered = await asyncio.gather(*(upto(watch, revs[-10 + at % 10]) for at, watch in enumerate(watches)))
        for at, batches in enumerate(delivered):
            assert [batch.rev for batch in batches] == revs[at % 10 :: 10]
        assert rev < revs[0]
        assert len(site.ends) >= 2
        await asyncio.gather(*(watch.aclose() for watch in watches))


@asynchronous
async def test_both_ends_ignore_unknown_fields() -> None:
    async with served() as site, site.client(NewerLine) as client:
        seen = await store_workload.transact(client, clients=3)
        assert check(seen, await history(site.store)) == []
        assert {call.outcome for call in seen.calls} == {"ok"}
        lease = await client.lease(30)
        leader = await client.elect("work", lease)
        assert (await leader.txn((), [Put("/a", b"")])).ok
        await lease.revoke()


@asynchronous
async def test_unknown_operations_are_refused_by_name() -> None:
    async with served() as site, site.client() as client:
        raw = RawClient(await connected(site.socket))
        await raw.send({"type": "Hello", "client": "raw"})
        assert (await raw.answers(1))[1][1] is None
        put = {"type": "Put", "key": "/a", "value": b"1"}
        guarded = {"cmp": [{"type": "ValueIs", "key": "/a", "value": b""}], "then": [put]}
        await raw.send(
            {"type": "Merge", "key": "/a"},
            {"type": "Transact", "txn": guarded, "timeout_s": 1.0},
            {"type": "Transact", "txn": {"then": [put, {"type": "Append", "key": "/b"}]}, "timeout_s": 1.0},
            {"type": "Get", "key": "/a"},
        )
        answers = await raw.answers(4)
        messages = [answers[stream][1]["message"] for stream in (1, 2, 3)]
        assert messages == [
            f"cannot execute {name}: this node does not support the operation"
            for name in ("Merge", "ValueIs", "Append")
        ]
        assert answers[4][0]["entry"] is None, "nothing was written"
        await raw.connection.close()
        assert (await client.get("/a")).entry is None


BAD = {
    "text": ("hello", "unexpected text message"),
    "no MessagePack": (b"\xc1", "malformed message"),
    "another shape": (msgspec.msgpack.encode({"a": 1}), "malformed message"),
    "no greeting": (
        msgspec.msgpack.encode([(1, encode(Get("/a")))]),
        "Hello must be sent exactly once, as the first request",
    ),
    "two greetings": (
        msgspec.msgpack.encode([(at, encode(Hello("x"))) for at in (1, 2)]),
        "Hello must be sent exactly once",
    ),
    "a field is missing": (msgspec.msgpack.encode([(1, msgspec.msgpack.encode({"type": "Hello"}))]), "`client`"),
    "a broken request": (msgspec.msgpack.encode([(1, b"\xc1")]), "malformed request"),
    "a broken pulse": (msgspec.msgpack.encode([(0, b"\xc1")]), "malformed heartbeat"),
    "a number": (msgspec.msgpack.encode([(1, encode(Hello("x"))), (2, encode(KeepAlive(2**64 - 1)))]), "out of range"),
    "no number": (msgspec.msgpack.encode([(1, encode(Hello("x"))), (2, encode(Grant(float("nan"))))]), "out of range"),
    "one stream twice": (
        msgspec.msgpack.encode([(1, encode(Hello("x"))), (2, encode(Get("/a"))), (2, encode(Get("/a")))]),
        "stream 2 is in use",
    ),
    "too many requests": (
        msgspec.msgpack.encode([(1, encode(Hello("x"))), *((at, encode(AskStatus())) for at in range(2, 9000))]),
        "too many concurrent requests",
    ),
    "too long": (b"\0" * 300_000, "message too large"),
}


@pytest.mark.parametrize("name", BAD)
@asynchronous
async def test_a_malformed_message_closes_its_connection_only(name: str) -> None:
    message, reason = BAD[name]
    async with served() as site, site.client() as client:
        await client.put("/a", b"1")
        raw = await connected(site.socket)
        await raw.send(message)
        async with asyncio.timeout(60):
            await raw.wait_closed()
        assert raw.protocol.close_code == 1002
        assert reason in (raw.protocol.close_reason or "")
        await until(lambda: site.ends)
        assert (await client.get("/a")).value == b"1"
        assert len(site.ends) == 1, "the other client is still connected"


@asynchronous
async def test_the_server_does_not_rely_on_client_validation() -> None:
    async with served() as site:
        raw = RawClient(await connected(site.socket))
        await raw.send({"type": "Hello", "client": "raw"})
        await raw.answers(1)
        requests = [
            Transact(Txn(then=(Put("no/path", b""),)), 1.0),
            Transact(Txn(then=tuple(Delete(f"/{at}") for at in range(65))), 1.0),
            Transact(Txn(cmp=(NotExists("/a//b"),)), 1.0),
            List("/a/"),
            List("/a", limit=0),
            Get("/../secret"),
            Grant(1e9),
            Stop(99),
        ]
        for request in requests:
            await raw.connection.send(msgspec.msgpack.encode([(1, encode(request))]))
            if not isinstance(request, Stop):
                _, error, *_ = (await raw.answers(1))[1]
                assert error["kind"] == "Refused", request
        assert (await site.store.status()).rev == 0
        await raw.connection.close()


@asynchronous
async def test_long_responses_are_refused_and_long_batches_shortened() -> None:
    async with served() as site, site.client() as client:
        for at in range(64):
            await site.store.put(f"/a/{at:02}", b"x" * 262_144)
        with pytest.raises(TooLarge, match="page by page"):
            await client.list("/a")
        with pytest.raises(Unknown, match="cannot send a response"):
            await client.txn((), [Put("/b", b""), List("/a")])
        assert (await client.get("/b")).entry is not None
        assert len((await client.list("/a", limit=30)).entries) == 30
        changes = client.watch("/a")
        deleted = await client.txn((), [Delete(f"/a/{at:02}") for at in range(64)])
        (batch,) = await upto(changes, deleted.rev)
        assert [event.key for event in batch.events] == [f"/a/{at:02}" for at in range(64)]
        assert all(event.deleted and event.prev is None for event in batch.events), "16 MiB of previous values"


@asynchronous
async def test_a_watch_ends_when_the_store_returns_to_an_earlier_state() -> None:
    """After its host is restored from a snapshot, the store reuses revisions for different changes."""
    with quick_folder() as folder:
        now, before, socket = folder / "now", folder / "before", folder / "sock"
        async with Engines("sqlite", now).open() as store:
            await store.put("/a", b"1")
        shutil.copytree(now, before)
        client = Store(Remote(connecting(socket)))
        async with Engines("sqlite", now).open() as store, serving(store.engine, socket):
            changes = client.watch("/")
            for value in (b"2", b"3"):
                await upto(changes, await client.put("/a", value))
        async with Engines("sqlite", before).open() as store, serving(store.engine, socket):
            with pytest.raises(HistoryLost, match="it has reverted to an earlier revision"):
                await anext(changes)
            assert (await client.get("/a")).value == b"1"
            changes = client.watch("/")
            rev = await store.put("/a", b"4")
            assert told(await upto(changes, rev)) == [(rev, [("/a", b"4")])]
            await client.close()
