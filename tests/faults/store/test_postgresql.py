"""The cluster store on PostgreSQL while its server is killed, loses connections, or loses commits."""

import asyncio
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from urllib.parse import quote

import psycopg
import pytest

from headworks.errors import Unavailable
from headworks.store import Put, Store
from headworks.store.errors import Compacted, HistoryLost, NotSent, Unknown
from headworks.store.kept_lease import boottime
from headworks.store.postgresql import connections, follower
from headworks.store.postgresql.engine import TABLES, Postgresql, PostgresqlOptions
from headworks.store.postgresql.requests import end_request
from support import store_workload
from support.pgbouncer import pgbouncer
from support.ports import free_port
from support.postgresql import USER, postgresql
from support.relay import relay
from support.sizes import size
from support.store import LEASE_TTL_S_MIN, asynchronous, history, upto
from support.store_history import History, Watched, check
from support.store_mutants import MUTANTS, DropsBatches, Mutant, ReadsStale, lying
from support.store_postgresql import PostgresqlEngines
from support.waiting import until, wait_for_async

DAILY = (ReadsStale, DropsBatches)
KILLS = size("STORE_KILLS", 2)


@asynchronous
async def test_histories_stay_consistent_while_the_server_is_killed(postgresql_engines: PostgresqlEngines) -> None:
    """Two nodes, whose server dies by `kill -9` or ends all their connections, again and again."""
    engines, over = postgresql_engines, asyncio.Event()

    def goes_on(number: int) -> bool:
        return number < 50 * KILLS or not over.is_set()

    async with engines.open() as store, engines.open() as other:
        async with asyncio.TaskGroup() as tasks:
            working = tasks.create_task(store_workload.transact(store, other, clients=8, calls=goes_on))
            for turn in range(KILLS):
                rev = (await store.status()).rev
                await wait_for_async(partial(is_beyond, store, rev + 30), "clients to write")
                await asyncio.to_thread(end_connections if turn % 2 else restart, engines)
            over.set()
        seen = working.result()
        assert check(seen, await history(store)) == []
    outcomes = {outcome: sum(call.outcome == outcome for call in seen.calls) for outcome in ("ok", "failed", "unknown")}
    assert outcomes["ok"] > 30 * KILLS
    assert outcomes["failed"] + outcomes["unknown"] > 0, "no client noticed"


async def is_beyond(store: Store, rev: int) -> bool:
    return (await store.status()).rev > rev


def end_connections(engines: PostgresqlEngines) -> None:
    engines.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'headworks'")


def restart(engines: PostgresqlEngines) -> None:
    engines.server.kill(signal.SIGKILL)
    engines.server.start()


@contextmanager
def stopped(engines: PostgresqlEngines) -> Iterator[Path]:
    """Yield the data directory while the server is stopped."""
    engines.server.kill(signal.SIGINT)
    yield engines.server.folder / "data"
    engines.server.start()


def backup(engines: PostgresqlEngines) -> Callable[[], None]:
    """Dump the database, and return a function that restores it."""
    dump = engines.dump()
    return lambda: engines.load(b"DROP SCHEMA headworks CASCADE;" + dump)


def snapshot(engines: PostgresqlEngines) -> Callable[[], None]:
    """Copy the files of the server. To the server itself the copy looks as if nothing had happened since."""
    with stopped(engines) as data:
        copy = data.with_name("copy")
        subprocess.run(("cp", "-a", data, copy), check=True)

    def restore() -> None:
        with stopped(engines) as data:
            shutil.rmtree(data)
            copy.rename(data)

    return restore


def promotion(engines: PostgresqlEngines) -> Callable[[], None]:
    """Make the server a standby and then the primary, as after the loss of another one."""

    def promote() -> None:
        with stopped(engines) as data:
            (data / "standby.signal").touch()
        engines.execute("SELECT pg_promote()")

    return promote


@pytest.mark.parametrize("replacement", [backup, snapshot, promotion])
@asynchronous
async def test_the_store_reports_lost_commits(
    postgresql_engines: PostgresqlEngines, replacement: Callable[[PostgresqlEngines], Callable[[], None]]
) -> None:
    """Running nodes detect the loss, and never confuse the new history with the old one."""
    engines = postgresql_engines
    async with engines.open() as store:
        await store.put("/a", b"old")
        replace = await asyncio.to_thread(replacement, engines)
        await wait_for_async(store.status, "the server")
        lease = await store.lease(60)
        leader = await store.elect("work", lease)
        lost = (await store.status()).token
        changes = store.watch("/")
        await anext(changes)
        await asyncio.to_thread(replace)
        with pytest.raises(HistoryLost):
            async with asyncio.timeout(60):
                async for batch in changes:
                    assert not batch.events, "only bookmarks may precede the error"
        now = (await store.status()).token
        assert now.store_id == lost.store_id
        assert now.epoch == lost.epoch + 1
        assert now.rev > lost.rev + 1000
        with pytest.raises(HistoryLost):
            await anext(store.watch("/", since=lost))
        assert (await store.get("/a")).value == b"old"
        if replacement is not promotion:
            assert (await leader.txn((), [Put("/a", b"new")])).ok is False, "its election is among the lost commits"
            following = await store.elect("work", await store.lease(60))
            assert following.token > leader.token
        changes = store.watch("/")
        rev = await store.put("/a", b"new")
        assert [batch.rev for batch in await upto(changes, rev)] == [rev]
        lease.release()


@contextmanager
def absent_standby(engines: PostgresqlEngines) -> Iterator[None]:
    """Make each commit wait for a missing synchronous standby."""
    engines.execute("ALTER SYSTEM SET synchronous_standby_names = 'absent'")
    try:
        engines.execute("SELECT pg_reload_conf()")
        engines.execute("CHECKPOINT")  # commits wait once the process that does this has read the setting
        yield
    finally:
        engines.execute("ALTER SYSTEM RESET synchronous_standby_names")
        engines.execute("SELECT pg_reload_conf()")


@pytest.mark.slow
@pytest.mark.parametrize("setting", ["synchronous_commit=off", "synchronous_commit=local", "client_min_messages=error"])
@asynchronous
async def test_a_commit_that_a_failover_may_undo_is_indeterminate(
    postgresql_engines: PostgresqlEngines, setting: str
) -> None:
    """An operator cancels the wait for an unresponsive standby. No session setting hides that."""
    engines = postgresql_engines
    waiting = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    async with engines.open(f"{engines.database}?options=-c{quote(setting)}") as store:
        with absent_standby(engines):
            writing = asyncio.create_task(store.put("/a", b"1"))
            await until(lambda: writing.done() or engines.execute(waiting), "the commit to wait")
            with pytest.raises(Unknown, match="standby"):
                await writing
        assert (await store.get("/a")).value == b"1"


@pytest.mark.slow
@asynchronous
async def test_requests_for_leases_do_not_pile_up_behind_an_absent_standby(
    postgresql_engines: PostgresqlEngines,
) -> None:
    """A session that waits for the standby does not notice that its client has given up."""
    engines = postgresql_engines
    busy = "SELECT pid FROM pg_stat_activity WHERE application_name = 'headworks' AND wait_event IS NOT NULL"
    busy += " AND wait_event_type <> 'Client'"
    async with engines.open() as store:
        lease = await store.lease(60, keep=False)
        with absent_standby(engines):
            for _ in range(4):
                for ask in (partial(store.lease, 60), lease.keep_alive):
                    with pytest.raises(TimeoutError):
                        await asyncio.wait_for(ask(), 0.1)
            with pytest.raises(NotSent, match="timed out waiting for a lock") as locked:
                await store.lease(60)
            assert len(engines.execute(locked.value.hint.partition(": ")[2])) == 2, "a grant and a renewal"
            await until(lambda: len(engines.execute(busy)) == 2, "the other sessions to end")
        await lease.keep_alive()
        lease.release()


@pytest.mark.slow
@asynchronous
async def test_a_failover_that_loses_nothing_changes_nothing() -> None:
    """New connections do not try the old primary first, because a dead host would delay each of them."""
    with postgresql() as old, postgresql(primary=old) as new:
        old.ask("ALTER SYSTEM SET synchronous_standby_names = '*'")
        old.ask("SELECT pg_reload_conf()")
        async with relay(old.port) as line:
            url = f"postgresql://{USER}@127.0.0.1:{line.port},127.0.0.1:{new.port}/postgres"
            store = Store(await Postgresql.open(lambda: url))
            await until(lambda: old.ask("SELECT sync_state FROM pg_stat_replication") == "sync", "the standby")
            old.ask("UPDATE headworks.meta SET lossless_failover = true")
            leader = await store.elect("work", await store.lease(60))
            start = (await store.status()).token
            revs = [await store.put("/a", b"1")]
            changes = store.watch("/", since=start)
            old.kill()
            new.promote()
            new.ask("ALTER SYSTEM RESET synchronous_standby_names")
            new.ask("SELECT pg_reload_conf()")
            await wait_for_async(store.status, "the new primary")
            before = line.connections
            _, done, *_ = await asyncio.gather(store.get("/a"), leader.txn((), [Put("/a", b"2")]), store.get("/a"))
            assert done.ok and line.connections == before
            assert [batch.rev for batch in await upto(changes, done.rev)] == [*revs, done.rev]
            assert (await store.status()).token.epoch == start.epoch
            leader.lease.release()
            await store.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    "old_is", ["gone", *(pytest.param(mode, marks=pytest.mark.slow) for mode in ("standby", "read-only"))]
)
@asynchronous
async def test_failover_works_behind_pgbouncer(old_is: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """PgBouncer accepts logins without its server, and reports the server's state as of the first login."""
    monkeypatch.setattr(connections, "RESPONSE_TIMEOUT_S", 1.0)
    with (
        postgresql() as old,
        postgresql(primary=old) as new,
        pgbouncer(old.port, 3) as first,
        pgbouncer(new.port, 3) as second,
    ):
        url = f"postgresql://{USER}@127.0.0.1:{second.port},127.0.0.1:{first.port}/postgres?connect_timeout=2"
        store = Store(await Postgresql.open(lambda: url))
        await asyncio.gather(store.put("/a", b"1"), store.get("/a"), store.get("/a"))
        await until(lambda: new.ask("SELECT count(*) FROM pg_tables WHERE tablename = 'lease'") == "1", "the standby")
        if old_is == "read-only":
            old.ask("ALTER SYSTEM SET default_transaction_read_only = on")
            old.ask("SELECT pg_reload_conf()")
        else:
            old.kill()
        new.promote()
        if old_is == "standby":  # this process has not noticed the outage
            old.copy(new)
            old.start()
        await wait_for_async(partial(store.put, "/a", b"2"), "the new primary")
        assert new.ask("SELECT encode(value, 'escape') FROM headworks.entry") == "2"
        await store.close()


@pytest.mark.slow
@asynchronous
async def test_an_address_without_a_primary_is_refused() -> None:
    with postgresql() as primary, postgresql(primary=primary) as standby:
        for hosts in (f"127.0.0.1:{standby.port}", f"127.0.0.1:{standby.port},127.0.0.1:{free_port()}"):
            with pytest.raises(Unavailable, match=rf"127\.0\.0\.1:{standby.port} is a standby"):
                await Postgresql.open(partial(str, f"postgresql://{USER}@{hosts}/postgres"))


@pytest.mark.slow
@asynchronous
async def test_a_commit_that_the_server_abandons_is_indeterminate() -> None:
    """The fsync of the commit fails, but the server recovers the commit from its WAL after a restart."""
    strace = shutil.which("strace") or pytest.skip("strace not installed")
    with postgresql(settings=("-c", "wal_writer_delay=10s")) as server:
        store = Store(await Postgresql.open(lambda: server.url("postgres")))
        await asyncio.gather(store.put("/a", b"1"), store.get("/a"), store.get("/a"))
        pids = server.ask("SELECT pid FROM pg_stat_activity WHERE application_name = 'headworks'").split()
        command = (strace, "-o", "/dev/null", "-e", "inject=fdatasync:error=ENOSPC", *(f"-p{pid}" for pid in pids))
        with subprocess.Popen(command, stderr=subprocess.PIPE) as tracer:
            assert tracer.stderr and all(b"attached" in tracer.stderr.readline() for _ in pids)
            try:
                with pytest.raises(Unknown):
                    await store.put("/a", b"2")
            finally:
                tracer.terminate()

        async def is_found() -> bool:
            """Other sessions live a moment longer than the one that has failed, and see the old value."""
            return (await store.get("/a")).value == b"2"

        await wait_for_async(is_found, "the server to recover the commit")
        await store.close()


@pytest.mark.slow
@pytest.mark.alone
@asynchronous
async def test_a_frozen_server_blocks_no_node(
    postgresql_engines: PostgresqlEngines, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Requests time out even if their callers do not wait. When the server resumes, nothing is lost, and lease timers
    restart because their holders could not renew them.
    """
    engines = postgresql_engines
    monkeypatch.setattr(connections, "RESPONSE_TIMEOUT_S", 0.5)
    monkeypatch.setattr(follower, "ABSENT_S", 1.0)
    async with engines.open(f"{engines.database}?connect_timeout=1") as store:
        lease = await store.lease(1.0, keep=False)
        await store.put("/leased", b"", lease=lease.id)
        changes = store.watch("/")
        await anext(changes)
        begun_at = boottime()
        with engines.server.paused():
            with pytest.raises(Unknown):
                await store.txn((), [Put("/a", b"1")], timeout_s=0.1)
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.1):
                    await store.get("/a")
            with pytest.raises(Unavailable, match=r"no response within 0\.5 s|timeout expired"):
                await store.get("/a")
            assert boottime() - begun_at < 4.0, "the driver waits for no farewell"
            with pytest.raises(NotSent):  # it was still connecting
                await store.txn((), [Put("/b", b"1")], timeout_s=0.1)
        assert (await store.get("/leased")).entry
        rev = await store.put("/a", b"2")
        assert [batch.events[0].key for batch in await upto(changes, rev)] in (["/a"], ["/a", "/a"])
        lease.release()


@pytest.mark.slow
@asynchronous
async def test_a_node_has_few_connections(postgresql_engines: PostgresqlEngines) -> None:
    engines = postgresql_engines
    async with engines.open() as store:
        start = (await store.status()).token
        revs = [await store.put(f"/{number}", b"") for number in range(20)]
        watches = [upto(store.watch("/", since=start), revs[-1]) for _ in range(200)]
        writes = [store.put(f"/{number}", b"") for number in range(20)]
        outcomes = await asyncio.gather(*watches, *writes, *(store.get("/1") for _ in range(200)), store.lease(60))
        assert all([batch.rev for batch in batches][:20] == revs for batches in outcomes[:200])
        ((count,),) = engines.execute("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'headworks'")
        assert count <= 5
        outcomes[-1].release()


@pytest.mark.slow
@asynchronous
async def test_the_holder_of_the_store_lock_is_identified(postgresql_engines: PostgresqlEngines) -> None:
    engines = postgresql_engines
    async with engines.open() as store:
        with psycopg.connect(engines.url()) as session:
            session.execute("SELECT * FROM headworks.meta FOR UPDATE")
            with pytest.raises(NotSent, match="timed out waiting for a lock") as locked:
                await store.txn((), [Put("/a", b"")], timeout_s=20.0)
            question = locked.value.hint.partition(": ")[2]
            assert engines.execute(question) == [(session.info.backend_pid, "SELECT * FROM headworks.meta FOR UPDATE")]
        await store.put("/a", b"")


@pytest.mark.slow
@asynchronous
async def test_old_history_is_compacted(postgresql_engines: PostgresqlEngines) -> None:
    async with postgresql_engines.open(history_s=0.2, history_revs=10) as store:
        start = (await store.status()).token
        revs = [await store.put("/a", b"") for _ in range(30)]

        async def is_forgotten() -> bool:
            return (await store.status()).compact_rev == revs[-1] - 10

        await wait_for_async(is_forgotten, "the history to be short")
        with pytest.raises(Compacted):
            await anext(store.watch("/", since=start))
        left = postgresql_engines.execute("SELECT min(rev) FROM headworks.history")
        assert left == [(revs[-1] - 9,)]


@pytest.mark.slow
@asynchronous
async def test_leases_need_no_common_clock(postgresql_engines: PostgresqlEngines) -> None:
    """One node's clock is an hour ahead and runs faster. Both nodes expire leases."""
    engines = postgresql_engines
    async with (
        engines.open(clock=lambda: boottime() * 0.996) as slow,
        engines.open(clock=lambda: boottime() * 1.004 + 3600) as fast,
    ):
        seen = await store_workload.hold(slow, fast)
        assert len(seen.leases) == 4
        assert check(seen, await history(slow)) == []
        assert check(History(), await history(fast)) == []


@pytest.mark.slow
@asynchronous
async def test_holders_get_time_to_reconnect_after_an_outage(postgresql_engines: PostgresqlEngines) -> None:
    """The first node to reach a new primary must not expire the leases of those that still wait for the old one."""
    now, polls = 0.0, 0

    def clock() -> float:
        nonlocal polls
        polls += 1
        return now

    async def advance(*steps_s: float) -> None:
        nonlocal now, polls
        for step_s in steps_s:
            now, polls = now + step_s, 0
            await until(lambda: polls >= 2, "a complete poll")  # noqa: B023

    async with postgresql_engines.open(clock=clock) as store:
        waiting, reconnected = await store.lease(600, keep=False), await store.lease(600, keep=False)
        await store.put("/waiting", b"", lease=waiting.id)
        await store.put("/reconnected", b"", lease=reconnected.id)
        postgresql_engines.execute("UPDATE headworks.lease SET ttl_s = 6")  # on `clock`, but not for the holder
        await advance(0, 10)
        await reconnected.keep_alive()
        await advance(0, *[3] * 6)
        assert [entry.key for entry in (await store.list("/")).entries] == ["/waiting"]
        await advance(3, 3)
        assert not (await store.list("/")).entries
        waiting.release()
        reconnected.release()


@pytest.mark.slow
@asynchronous
async def test_a_last_moment_heartbeat_renews_its_lease(postgresql_engines: PostgresqlEngines) -> None:
    """A node has decided to expire the lease, but its request arrives after the next heartbeat."""
    async with postgresql_engines.open() as store:
        lease = await store.lease(60, keep=False)
        await store.put("/a", b"", lease=lease.id)
        for is_renewed in (True, False):
            ((beat,),) = postgresql_engines.execute("SELECT beat FROM headworks.lease")
            if is_renewed:
                await lease.keep_alive()
            await store.engine._writer.do(partial(end_request, lease.id, beat), 0, 60.0)  # type: ignore[attr-defined]
            assert bool((await store.get("/a")).entry) == is_renewed
        lease.release()


GATE = 4711  # a lock that the test holds
END = "UPDATE headworks.meta m SET rev = place.rev"
SLOW = {END: f"PERFORM pg_advisory_xact_lock({GATE}) WHERE jobs::text LIKE '%/slow%'; {END}"}
SEQUENCE = {
    "FROM headworks.meta FOR UPDATE;": "FROM headworks.meta; place.rev := nextval('numbers');",
    "(place.epoch, place.rev) < (seen_epoch, seen_rev)": "false",
    "SET rev = place.rev WHERE m.rev <> place.rev": "SET rev = greatest(m.rev, place.rev)",
}


@pytest.mark.slow
@pytest.mark.parametrize(("changes", "is_right"), [(SLOW, True), (SLOW | SEQUENCE, False)], ids=["lock", "sequence"])
@asynchronous
async def test_revisions_are_in_the_order_of_commits(
    postgresql_engines: PostgresqlEngines, changes: dict[str, str], is_right: bool
) -> None:
    """One commit begins before another and ends after it. With numbers from a sequence, a watch would miss it."""
    engines = postgresql_engines
    tables = TABLES.read_text()
    for old, new in changes.items():
        assert tables.count(old) == 1, old
        tables = tables.replace(old, new)
    with engines.another_database() as database:
        engines.load(b"CREATE SEQUENCE numbers INCREMENT 1000;" + tables.encode(), database)
        async with engines.open(database) as store, engines.open(database) as other:
            seen = Watched("/", (await store.status()).rev)
            watch = store.watch("/")
            waiting = f"SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = '{database}'"

            async def overtake() -> None:
                seen.batches += await upto(watch, await store.put("/quick", b"2"))

            with psycopg.connect(engines.url(database)) as gate:
                gate.execute("SELECT pg_advisory_xact_lock(%s)", (GATE,))
                slow = asyncio.create_task(other.put("/slow", b"1"))
                await until(lambda: engines.execute(waiting), "the slow commit")
                quick = asyncio.create_task(overtake())
                await until(lambda: quick.done() or len(engines.execute(waiting)) > 1, "the quick one to end or wait")
            await asyncio.gather(slow, quick)
            seen.batches += await upto(watch, await store.put("/last", b"3"))
            faults = check(History(watches=[seen]), await history(store))
    assert [fault[:2] for fault in faults] == ([] if is_right else ["C6"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "mutant",
    [pytest.param(mutant, marks=() if mutant in DAILY else pytest.mark.slow, id=mutant.__name__) for mutant in MUTANTS],
)
@asynchronous
async def test_faulty_engines_are_detected(postgresql_engines: PostgresqlEngines, mutant: type[Mutant]) -> None:
    """Connections are terminated during the run."""
    engines = postgresql_engines
    engine = await lying(mutant, Postgresql).open(engines.url, PostgresqlOptions(lease_ttl_s_min=LEASE_TTL_S_MIN))
    async with engines.open() as honest:
        store = Store(engine)
        try:
            if mutant.workload == "transact":
                working = asyncio.create_task(store_workload.transact(store, patience_s=3.0))
                await wait_for_async(partial(is_beyond, honest, 20), "clients to write")
                await asyncio.to_thread(end_connections, engines)
                seen = await working
            else:
                seen = await getattr(store_workload, mutant.workload)(store)
        finally:
            await store.close()
        assert check(seen, await history(honest))
