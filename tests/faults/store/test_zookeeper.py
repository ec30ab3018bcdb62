"""The ZooKeeper store: manual reads and edits, logins, lost responses, restored snapshots and killed members."""

import asyncio
import itertools
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
from kazoo.exceptions import ConnectionLoss
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

from headworks.errors import Denied, Refused, Unavailable
from headworks.store import Delete, Put, Store, open_cluster
from headworks.store.errors import Compacted, HistoryLost
from headworks.store.zookeeper import history as past
from headworks.store.zookeeper import housekeeper, log, session, write_priority
from headworks.store.zookeeper.engine import Zookeeper, ZookeeperOptions
from headworks.store.zookeeper.housekeeper import Housekeeper
from headworks.store.zookeeper.log import DIRECTORY
from headworks.store.zookeeper.sequencer import Sequencer
from support import store_workload
from support.kafka_cluster import PASSWORD, USER
from support.sizes import size
from support.store import LEASE_TTL_S_MIN, asynchronous, history, told, upto
from support.store_history import check
from support.store_mutants import MUTANTS, Mutant, lying
from support.store_zookeeper import ZookeeperEngines
from support.waiting import wait_for_async
from support.zookeeper import Ensemble, zookeeper
from support.zookeeper_line import Line, Loss, line

CALLS = size("ZOOKEEPER_CALLS", 40)  # of each of six clients, while members are killed
LIARS = MUTANTS[:: size("ZOOKEEPER_MUTANTS_STEP", 5)]


@pytest.fixture(scope="module")
def server() -> Iterator[Ensemble]:
    with zookeeper(secure=True) as server:
        yield server


@pytest.fixture(scope="module")
def ensemble() -> Iterator[Ensemble]:
    with zookeeper(members=3) as ensemble:
        yield ensemble


@pytest.fixture
def engines(server: Ensemble) -> ZookeeperEngines:
    return ZookeeperEngines(server)


# The readable tree.


@pytest.mark.slow
@asynchronous
async def test_zookeepers_own_client_shows_the_entries(server: Ensemble) -> None:
    """For entries written by real nodes, see tests/system/cluster/test_store_servers.py."""
    store = await open_cluster(server.url(), "/headworks/plant")
    app = "/headworks/plant/app/murmur"
    shown = {"deploy/murmur-0.1.zip": b"sha256:1f", "version/murmur-0.1": b'{"state": "running"}'}
    shown |= {"processes/zk-01": b"edge-1", "upgrade/from": b"0.1", "upgrade/to": b"0.2"}
    await store.txn((), [Put(f"/app/murmur/{name}", value) for name, value in shown.items()])
    listed = await asyncio.to_thread(server.run, "ls", "-R", app)
    paths = {line.removeprefix(app) for line in listed.splitlines() if line.startswith("/")}
    assert paths == {"", "/deploy", "/version", "/processes", "/upgrade", *(f"/{name}" for name in shown)}
    value = await asyncio.to_thread(server.run, "get", f"{app}/version/murmur-0.1")
    assert value.splitlines()[-1] == '{"state": "running"}'
    await store.close()


def tree(engines: ZookeeperEngines) -> dict[str, bytes]:
    """The readable tree: paths and their data."""
    contents: dict[str, bytes] = {}
    with engines.client() as client:
        folders = [engines.root]
        while folders:
            folder = folders.pop()
            for name in client.get_children(folder):
                if not name.startswith("."):
                    folders.append(f"{folder}/{name}")
                    contents[folders[-1].removeprefix(engines.root)] = client.get(folders[-1])[0]
    return contents


@asynchronous
async def test_the_znode_tree_mirrors_the_store(engines: ZookeeperEngines) -> None:
    """Parent znodes are created with their first entry and deleted with their last."""
    async with engines.open() as store:
        await store.txn((), [Put("/a/b/c", b"1"), Put("/a", b"2"), Put("/a/😀 100%", b"3")])
        assert tree(engines) == {"/a": b"2", "/a/b": b"", "/a/b/c": b"1", "/a/%F0%9F%98%80 100%25": b"3"}
        await store.txn((), [Delete("/a"), Delete("/a/😀 100%"), Put("/.store/head", b"4")])
        assert tree(engines) == {"/a": b"", "/a/b": b"", "/a/b/c": b"1"}, "the folder of the store itself is left alone"
        await store.delete("/a/b/c")
        assert tree(engines) == {}


@pytest.mark.slow
@asynchronous
async def test_the_store_survives_manual_changes_to_the_tree(engines: ZookeeperEngines) -> None:
    async with engines.open() as store:
        await store.txn((), [Put("/a/b/1", b"1"), Put("/a/b/2", b"2"), Put("/c", b"3")])
        with engines.client() as client:
            client.delete(f"{engines.root}/a", recursive=True)
            client.create(f"{engines.root}/c/note", b"mine")
            client.create(f"{engines.root}/d/e", b"mine", makepath=True)
            client.set(f"{engines.root}/c", b"wrong")
        assert [entry.value for entry in (await store.list("/")).entries] == [b"1", b"2", b"3"]
        await store.txn((), [Put("/a/b/1", b"4"), Delete("/a/b/2"), Delete("/c"), Put("/d/e", b"5")])
        others = {"/c": b"", "/c/note": b"mine"}
        assert tree(engines) == {"/a": b"", "/a/b": b"", "/a/b/1": b"4", "/d": b"", "/d/e": b"5", **others}


# Logins.


@asynchronous
async def test_a_login_protects_the_znodes_that_it_writes(server: Ensemble) -> None:
    options = ZookeeperOptions(timeout_s=30.0)
    login = f"{USER}:{PASSWORD}@"
    for number, query in enumerate(("", "?auth=sasl")):
        path = f"/logins/{number}"
        for url in (server.url(path, login) + query, server.tls_url(path, login) + query.replace("?", "&")):
            store = Store(await Zookeeper.open(partial(str, url), options))
            await store.put("/a", b"1")
            await store.close()
        for url in (server.url(path), server.url(path, f"{USER}:wrong@") + query):
            with pytest.raises(Denied, match=r"^cannot "):
                await Zookeeper.open(partial(str, url), options)


@pytest.mark.slow
@asynchronous
async def test_a_login_added_too_late_is_reported(server: Ensemble, caplog: pytest.LogCaptureFixture) -> None:
    """ZooKeeper gives a znode its permissions when it is created."""
    login = f"{USER}:{PASSWORD}@"
    for path, first in (("/late/yes", ""), ("/late/no", login)):
        caplog.clear()
        for url in (server.url(path, first), server.url(path, login)):
            await (await Zookeeper.open(partial(str, url))).close()
        assert ("was created without authentication" in caplog.text) == (not first)


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/plant", ""])
@asynchronous
async def test_a_path_prepared_by_an_administrator_is_usable(engines: ZookeeperEngines, path: str) -> None:
    """The user owns this path, and may create or delete nothing beside it."""
    with engines.client() as client:
        acl = [make_digest_acl(USER, PASSWORD, all=True)]
        client.ensure_path(engines.root)
        client.create(engines.root + (path or "/headworks"), acl=acl)
        client.set_acls(engines.root, [make_acl("world", "anyone", read=True, admin=True)])
        try:
            store = await open_cluster(engines.server.url(engines.root + path, f"{USER}:{PASSWORD}@"), "/headworks/a")
            await store.put("/a", b"1")
            assert await store.delete("/a")
            await store.put("/a", b"2")
            assert (await store.get("/a")).value == b"2"
            await store.close()
            with pytest.raises(Denied, match="denied access"):
                await open_cluster(engines.server.url(f"{engines.root}/other", f"{USER}:{PASSWORD}@"), "/headworks/a")
        finally:
            client.set_acls(engines.root, OPEN_ACL_UNSAFE)


@pytest.mark.slow
@asynchronous
async def test_only_the_ca_in_the_address_is_trusted(
    server: Ensemble, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The machine trusts the CA that signed the server's certificate."""
    ours, other = f"{server.folder}/ca.pem", f"{tmp_path}/other.pem"
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -keyout key -out"
    subprocess.run([*make.split(), other], cwd=tmp_path, check=True, capture_output=True)
    monkeypatch.setenv("SSL_CERT_FILE", ours)
    url = server.tls_url("/authority")
    store = Store(await Zookeeper.open(lambda: url.replace(f"ca={ours}", "tls=true"), ZookeeperOptions(timeout_s=30.0)))
    await store.close()
    with pytest.raises(Unavailable, match=r"certificate of 127\.0\.0\.1 was rejected \(.*(issuer|self.signed)"):
        await Zookeeper.open(lambda: url.replace(ours, other) + "&check_host=false", ZookeeperOptions(timeout_s=1.5))
    with pytest.raises(Refused, match="cannot use the certificates for ZooKeeper: No such file"):
        await Zookeeper.open(lambda: url.replace(ours, f"{tmp_path}/absent.pem"))


@pytest.mark.slow
@asynchronous
async def test_an_unresponsive_server_is_reported() -> None:
    with pytest.raises(Unavailable, match=r"no response from ZooKeeper within 0.2 s .*127\.0\.0\.1:1 and"):
        await Zookeeper.open(lambda: "zookeeper://127.0.0.1:1", ZookeeperOptions(timeout_s=0.2))


# Network failures.


@asynccontextmanager
async def far(engines: ZookeeperEngines) -> AsyncIterator[tuple[Store, Line]]:
    """A node with its own network link."""
    async with line(engines.server.ports[1]) as way:
        store = Store(await Zookeeper.open(lambda: f"zookeeper://127.0.0.1:{way.port}{engines.root}"))
        try:
            yield store, way
        finally:
            await store.close()


@pytest.mark.parametrize("loss", Loss)
@asynchronous
async def test_a_write_is_applied_once_when_its_response_is_lost(engines: ZookeeperEngines, loss: Loss) -> None:
    async with far(engines) as (store, way):
        await store.put("/a", b"0")
        way.loses = loss
        rev = await store.put("/a", b"1")
        assert way.breaks == 1
        assert told(await history(store)) == [(rev - 1, [("/a", b"0")]), (rev, [("/a", b"1")])]


@pytest.mark.slow
@asynchronous
async def test_a_blind_retry_after_a_lost_response_would_write_twice(
    engines: ZookeeperEngines, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Validates the fault injection of the previous test."""

    async def look_away(*_: object) -> bool:
        return False

    monkeypatch.setattr(Sequencer, "_was_done", look_away)
    async with far(engines) as (store, way):
        await store.put("/a", b"0")
        way.loses = Loss.ANSWER
        await store.put("/a", b"1")
        assert [value for _, value in told(await history(store))] == [[("/a", b"0")], [("/a", b"1")], [("/a", b"1")]]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
@asynchronous
async def test_a_client_that_gives_up_is_replaced(engines: ZookeeperEngines, monkeypatch: pytest.MonkeyPatch) -> None:
    """kazoo's thread exits on a response that it cannot parse. The request is still applied exactly once."""

    def misunderstand(*_: object) -> None:
        raise RuntimeError("xids do not match")

    monkeypatch.setattr(session, "RESTART_S", 0.05)
    async with engines.open() as store:
        rev = await store.put("/a", b"0")
        store.engine._session._client._connection._read_socket = misunderstand  # type: ignore[attr-defined]
        assert await store.put("/a", b"1") == rev + 1
        assert len(await history(store)) == 2


@pytest.mark.slow
@pytest.mark.parametrize("commits_per_read", [log.COMMITS_PER_READ, 16])
@asynchronous
async def test_a_high_latency_node_is_not_starved(
    engines: ZookeeperEngines, monkeypatch: pytest.MonkeyPatch, commits_per_read: int
) -> None:
    """With 16 commits for each round trip it reads more slowly than the other node writes."""
    monkeypatch.setattr(log, "COMMITS_PER_READ", commits_per_read)
    monkeypatch.setattr(write_priority, "HOLD_S_MAX", 60.0)  # on a busy machine
    async with engines.open() as near, far(engines) as (store, way):
        way.delay_s = 0.02
        writing = asyncio.create_task(asyncio.sleep(0))

        async def write() -> int:
            for number in itertools.count():
                await near.txn((), (Put("/near", b"%d" % number),), timeout_s=60)
                if writing.done():
                    return number
            raise AssertionError

        others = asyncio.create_task(write())
        writing = asyncio.create_task(store.txn((), (Put("/far", b"1"),), timeout_s=60))
        await writing
        await store.txn((), (Put("/far", b"2"),), timeout_s=60)
        assert await others > 0


@pytest.mark.slow
@asynchronous
async def test_a_node_that_was_too_slow_for_its_turn_takes_another(
    engines: ZookeeperEngines, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another node writes before each of its attempts, unless it has the turn; and once in spite of that."""
    monkeypatch.setattr(write_priority, "TURN_S", 0.01)
    async with engines.open() as near, engines.open() as slow:
        line = slow.engine._session  # type: ignore[attr-defined]
        multi, turns, attempts = line.multi, 0, 0

        async def overtaken(changes: list[session.Change]) -> object:
            nonlocal turns, attempts
            if getattr(changes[0], "data", b"") == b"taken":
                turns += 1
            elif any(change.path.endswith("/slow") for change in changes) and turns < 2 and attempts < 20:
                attempts += 1
                await near.put("/near", b"%d" % attempts)
            return await multi(changes)

        monkeypatch.setattr(line, "multi", overtaken)
        await slow.txn((), (Put("/slow", b"1"),), timeout_s=60)
        assert (turns, attempts) == (2, write_priority.ATTEMPTS_MAX + 1)


# Compaction.


@pytest.fixture
def tidy(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make housekeeping frequent and retention short."""
    monkeypatch.setattr(housekeeper, "CLEAN_EVERY_S", 0.05)
    monkeypatch.setattr(housekeeper, "CHECKPOINT_REVS", 10)
    for name, value in {"KEEP_S": 0.5, "KEEP_REVS": 5, "MARK_EVERY_S": 0.0, "RECENT_REVS": 3}.items():
        monkeypatch.setattr(past, name, value)


def stored(engines: ZookeeperEngines, folder: str) -> list[str]:
    """Return the store's data outside the readable tree."""
    with engines.client() as client:
        return sorted(client.get_children(f"{engines.root}/{DIRECTORY}/{folder}"))


@pytest.mark.slow
@pytest.mark.usefixtures("tidy")
@asynchronous
async def test_compaction_removes_history_and_keeps_the_state(engines: ZookeeperEngines) -> None:
    """A new process begins with a checkpoint. All this is more than fits into one request to ZooKeeper."""
    values = [bytes([number]) * 250_000 for number in range(8)]
    async with engines.open() as store:
        start = (await store.status()).token
        for _ in range(3):  # the log has the old values, too
            for number, value in enumerate(values):
                await store.put(f"/large/{number}", value)
            await store.txn((), [Put("/large/0", values[0][:190_000]), Put("/large/1", values[1][:190_000])])
        await wait_for_async(lambda: log_is_short(engines), "the housekeeper")
        with pytest.raises(Compacted) as gone:
            await anext(store.watch("/large", since=start))
        assert gone.value.detail["compact_rev"] > 0
        async with engines.open() as new:
            assert (await new.list("/")).entries == (await store.list("/")).entries
            rev = await new.put("/large/0", b"")
            assert [batch.rev for batch in await history(store, "/large", rev - 1)] == [rev]
    assert stored(engines, "leases") == []


async def log_is_short(engines: ZookeeperEngines) -> bool:
    checkpoints = {name.rpartition("-")[0] for name in stored(engines, "parts") if name.startswith("checkpoint")}
    return len(stored(engines, "log")) < 10 and len(checkpoints) == 1


@pytest.mark.slow
@pytest.mark.usefixtures("tidy")
@asynchronous
async def test_a_node_reloads_everything_after_a_long_disconnection(engines: ZookeeperEngines) -> None:
    async with engines.open() as near, far(engines) as (store, way):
        await store.put("/a/0", b"")
        changes = store.watch("/a")
        assert (await anext(changes)).events == ()
        way.cut()
        for number in range(30):
            await near.put(f"/a/{number % 9}", b"%d" % number)
        await wait_for_async(lambda: log_is_short(engines), "the housekeeper")
        way.restore()
        with pytest.raises(Compacted):
            await upto(changes, (await near.status()).rev)
        assert (await store.list("/")).entries == (await near.list("/")).entries


# An older state.


@pytest.mark.slow
@asynchronous
async def test_a_restored_snapshot_starts_a_new_history(
    engines: ZookeeperEngines, monkeypatch: pytest.MonkeyPatch
) -> None:
    """ZooKeeper refuses clients that are ahead of it, without giving the reason. Meanwhile a new node reuses the same
    revisions, including that of the leader election.
    """
    monkeypatch.setattr(session, "ALONE_S", 0.2)
    server = engines.server
    backup = server.folder / "backup"
    async with far(engines) as (store, way):
        lease = await store.lease(60)
        kept = await store.put("/a", b"kept")
        changes = store.watch("/a")
        shutil.copytree(server.data(1), backup)
        leader = await store.elect("work", lease)
        await upto(changes, await store.put("/a", b"lost"))
        lost = (await store.status()).token
        way.cut()
        server.kill(1)
        shutil.rmtree(server.data(1))
        backup.rename(server.data(1))
        await asyncio.to_thread(server.start, 1)
        async with engines.open() as new:
            following = await new.elect("work", await new.lease(60))
            assert following.guard() == leader.guard()
            await new.put("/a", b"new")
            way.restore()
            with pytest.raises(HistoryLost):
                await upto(changes, kept + 10)
            now = (await store.status()).token
            assert (now.store_id, now.epoch) == (lost.store_id, lost.epoch + 1)
            assert now.rev > lost.rev
            assert (await leader.txn((), [Put("/a", b"wrong")])).ok is False
            assert (await store.get("/a")).value == b"new"
            following = await new.elect("work", following.lease)
            assert following.token > leader.token
            assert (await following.txn((), [Put("/a", b"right")])).ok


# Members that are killed.


@asynccontextmanager
async def killing(ensemble: Ensemble) -> AsyncIterator[list[int]]:
    """Kill one member after the other, the leader too, and start it again. Gives the list of those killed."""
    killed: list[int] = []

    async def kill() -> None:
        for member in itertools.cycle(ensemble.ports):
            await asyncio.to_thread(ensemble.kill, member)
            killed.append(member)
            await asyncio.to_thread(ensemble.start, member)
            await asyncio.sleep(0.3)

    task = asyncio.create_task(kill())
    try:
        yield killed
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await asyncio.to_thread(ensemble.start, *(ensemble.ports.keys() - ensemble.running))


async def seen_faults(ensemble: Ensemble, workload: str, **more: int) -> list[str]:
    """Return the consistency violations of a workload on two nodes."""
    engines = ZookeeperEngines(ensemble)
    async with engines.open() as first, engines.open() as other:
        stores = (first,) if workload == "lead" else (first, other)
        return check(await getattr(store_workload, workload)(*stores, **more), await history(other))


async def is_caught(ensemble: Ensemble, mutant: type[Mutant]) -> bool:
    """Return whether the same checks detect a faulty engine."""
    engines = ZookeeperEngines(ensemble)
    options = ZookeeperOptions(lease_ttl_s_min=LEASE_TTL_S_MIN)
    more = {"patience_s": 5.0} if mutant.workload == "transact" else {}
    async with engines.open() as honest:
        store = Store(await lying(mutant, Zookeeper).open(lambda: ensemble.url(engines.root), options))
        try:
            return bool(check(await getattr(store_workload, mutant.workload)(store, **more), await history(honest)))
        finally:
            await store.close()


@pytest.mark.slow
@asynchronous
async def test_histories_stay_consistent_while_members_crash(ensemble: Ensemble) -> None:
    """Faulty engines are detected too: a sample by default, and all in the nightly run."""
    async with killing(ensemble) as killed:
        violations, caught = await asyncio.gather(
            asyncio.gather(
                seen_faults(ensemble, "transact", calls=CALLS),
                seen_faults(ensemble, "hold"),
                seen_faults(ensemble, "lead"),
            ),
            asyncio.gather(*(is_caught(ensemble, mutant) for mutant in LIARS)),
        )
    assert violations == [[], [], []]
    assert killed
    assert [mutant.__name__ for mutant, is_it in zip(LIARS, caught, strict=True) if not is_it] == []


@pytest.mark.slow
@asynchronous
async def test_a_store_closes_while_its_housekeeper_loses_the_connection(
    ensemble: Ensemble, monkeypatch: pytest.MonkeyPatch
) -> None:
    turns, is_cleaning = list[Housekeeper](), asyncio.Event()

    async def clean(housekeeper: Housekeeper) -> None:
        turns.append(housekeeper)
        is_cleaning.set()
        try:
            await asyncio.Event().wait()
        finally:
            if len(turns) == 1:
                raise ConnectionLoss

    monkeypatch.setattr(Housekeeper, "_clean", clean)
    async with ZookeeperEngines(ensemble).open():
        await is_cleaning.wait()
    assert "store housekeeper" not in {task.get_name() for task in asyncio.all_tasks()}
