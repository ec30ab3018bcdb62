"""Behaviour specific to the etcd engine: backups, full databases, authentication and certificates.

Member failures are in `tests/faults/store/test_etcd_members.py`.
"""

import asyncio
import json
import subprocess
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.parse import quote

import pytest

from headworks.errors import Denied, Error, Unavailable
from headworks.store import Delete, Put, open_cluster
from headworks.store.errors import Compacted, HistoryLost, NotSent, Unknown
from headworks.store.etcd import changes as etcd_changes
from headworks.store.etcd import history as etcd_history
from headworks.store.etcd import identity
from headworks.store.etcd.address import EtcdAddress
from headworks.store.etcd.engine import Etcd
from headworks.store.etcd.gateway import ATTEMPT_S, Gateway
from headworks.store.etcd.messages import Range, StatusResponse
from support.etcd import Member, etcd_cluster
from support.kafka_cluster import make_certificates
from support.ports import free_port
from support.store import asynchronous, history, told, upto
from support.store_etcd import EtcdEngines, opened
from support.waiting import wait_for_async


@pytest.mark.parametrize("may_ask", [True, False])
@asynchronous
async def test_a_restored_snapshot_invalidates_watchers_of_the_lost_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, may_ask: bool
) -> None:
    """The restored cluster has the same name, address and id, and reuses revisions. Some versions reveal the log length
    only to administrators.
    """
    if not may_ask:

        async def refused(gateway: Gateway) -> StatusResponse:
            return StatusResponse()

        monkeypatch.setattr(identity, "status_of", refused)
    with etcd_cluster() as cluster:
        (member,) = cluster.members
        async with opened(cluster.address("plant")) as store:
            await store.put("/a", b"kept")
            lease = await store.lease(60)
            leader = await store.elect("work", lease)
            member.run("snapshot", "save", str(tmp_path / "snapshot"))
            for _ in range(3):
                lost = await store.put("/a", b"lost")
            before = (await store.status()).token
            changes = store.watch("/")
            assert (await anext(changes)).rev >= lost
            member.kill()
            member.restore(tmp_path / "snapshot")
            cluster.start()
            with pytest.raises(HistoryLost):
                await upto(changes, lost + 1000)
            with pytest.raises(HistoryLost):
                await anext(store.watch("/", since=before))
            now = (await store.status()).token
            assert (now.store_id, now.epoch) == (before.store_id, before.epoch + 1)
            assert now.rev < before.rev
            assert (await store.get("/a")).value == b"kept"
            assert told(await history(store))[0][1] == [("/a", b"kept")]
            await leader.resign()
            later = await store.elect("work", await store.lease(60))
            assert later.token > leader.token
        async with opened(cluster.address("plant")) as store:
            assert (await store.status()).token.epoch == now.epoch, "it is the same history for all who come later"


@asynchronous
async def test_a_store_that_was_deleted_begins_a_new_history(etcd_engines: EtcdEngines) -> None:
    """Otherwise nodes would read an empty store as an instruction to stop everything."""
    async with etcd_engines.open() as store:
        await store.put("/a", b"")
        before = (await store.status()).token
        changes = store.watch("/")
        await anext(changes)
        etcd_engines.cluster.members[0].run("del", "--prefix", f"/{etcd_engines.root}/")
        with pytest.raises(HistoryLost):
            await upto(changes, before.rev + 1000)
        assert (await store.status()).token.store_id != before.store_id


@asynchronous
async def test_platforms_share_a_cluster(etcd_engines: EtcdEngines) -> None:
    address = etcd_engines.cluster.address("${secret:root}")
    secrets = {"${secret:root}": etcd_engines.root}
    plants = [
        await open_cluster(address, f"/headworks/{name}", lambda text: text.replace(*next(iter(secrets.items()))))
        for name in ("north", "south")
    ]
    watches = [plant.watch("/") for plant in plants]
    revs = [await plant.create("/node/edge-1", b"%d" % at) for at, plant in enumerate(plants)]
    for at, plant in enumerate(plants):
        assert told(await upto(watches[at], revs[-1])) == [(revs[at], [("/node/edge-1", b"%d" % at)])]
        assert [entry.value for entry in (await plant.list("/")).entries] == [b"%d" % at]
        await plant.close()
    keys = etcd_engines.cluster.members[0].run("get", "--prefix", "--keys-only", f"/{etcd_engines.root}/headworks/")
    assert keys.split()[1:] == [f"/{etcd_engines.root}/headworks/{name}/node/edge-1" for name in ("north", "south")]


@asynchronous
async def test_a_watch_that_is_far_behind_waits_while_etcd_prepares_its_message(
    etcd_engines: EtcdEngines, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with etcd_engines.open() as store:
        start = str((await store.status()).token)
        puts = [Put(f"/a/{number}", b"1") for number in range(60)]
        done = await asyncio.gather(*(store.txn((), puts) for _ in range(100)))
    monkeypatch.setattr(etcd_changes, "SILENCE_S", 0.05)  # etcd needs longer
    async with etcd_engines.open() as store:
        batches = await upto(store.watch("/a", since=start), max(result.rev for result in done))
        assert sum(len(batch.events) for batch in batches) == 6000


@asynchronous
async def test_an_oversized_message_is_read_in_parts(
    etcd_engines: EtcdEngines, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with etcd_engines.open() as store:
        start = str((await store.status()).token)
        revisions = [await store.put(f"/a/{number}", bytes(250_000)) for number in range(24)]
    monkeypatch.setattr(etcd_changes, "MESSAGE_BYTES_MAX", 4 << 20)
    async with etcd_engines.open() as store:
        batches = await upto(store.watch("/a", since=start), revisions[-1])
        assert [batch.rev for batch in batches if batch.events] == revisions


@asynchronous
async def test_a_watch_reports_a_gap() -> None:
    """This process is blocked while the cluster restarts, changes and compacts."""
    with etcd_cluster() as cluster:
        (member,) = cluster.members
        async with opened(cluster.address("plant")) as store:
            changes = store.watch("/")
            await anext(changes)
            member.kill()
            cluster.start()
            for value in "123":
                member.run("put", "/plant/a", value)
            member.run("compact", str(json.loads(member.run("get", "/", "-w", "json"))["header"]["revision"]))
            with pytest.raises(Compacted):
                await upto(changes, 1000)
            changes = store.watch("/")
            rev = await store.put("/a", b"4")
            assert told(await upto(changes, rev)) == [(rev, [("/a", b"4")])]


@asynchronous
async def test_without_a_cluster_nothing_is_sent() -> None:
    with etcd_cluster() as cluster:
        async with opened(cluster.address("plant")) as store:
            cluster.members[0].kill()
            with pytest.raises(NotSent, match=r"cannot reach etcd at 127\.0\.0\.1"):
                await store.txn((), [Put("/a", b"")], timeout_s=0.3)
            cluster.start()
            await store.put("/a", b"")


@asynchronous
async def test_a_full_database_still_deletes_and_reads() -> None:
    with etcd_cluster(options=("--quota-backend-bytes", "3000000", "--backend-batch-limit", "1")) as cluster:
        async with opened(cluster.address("plant")) as store:
            changes = store.watch("/")
            for at in range(3):
                await store.put(f"/big/{at}", b"x" * 200_000)
            errors: list[Error] = []

            async def fill(writer: int) -> None:
                """With concurrent writes, etcd may report "no space" for a write that it has applied."""
                for at in range(1000):
                    try:
                        await store.put(f"/more/{writer}/{at}", b"x" * 200_000)
                    except Error as error:
                        errors.append(error)
                        assert isinstance(error, Unknown) or not (await store.get(f"/more/{writer}/{at}")).entry
                        return

            await asyncio.gather(*map(fill, range(16)))
            assert len(errors) == 16 and all("etcd database is full" in error.message for error in errors)
            assert await store.delete("/big/0")
            assert (await store.get("/big/1")).value == b"x" * 200_000
            rev = (await store.txn((), [Delete("/big/1")])).rev
            assert told(await upto(changes, rev))[-1] == (rev, [("/big/1", None)])
        async with opened(cluster.address("plant")) as store:
            assert (await store.get("/big/2")).value == b"x" * 200_000


@asynchronous
async def test_old_history_is_removed(etcd_engines: EtcdEngines, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unless the address disables it. By default, etcd keeps all history until it is full."""
    for name in ("RECORD_S", "HISTORY_S", "HISTORY_REVS", "FORGET_EVERY_S"):
        monkeypatch.setattr(etcd_history, name, 0)
    async with etcd_engines.open() as store:
        start = (await store.status()).token
        await store.put("/a", b"")

        async def is_forgotten() -> bool:
            return (await store.status()).compact_rev > start.rev

        await wait_for_async(is_forgotten, "old history to be removed")
    async with etcd_engines.open() as store:
        with pytest.raises(Compacted):
            await anext(store.watch("/", since=start))


PASSWORD = "open:sesame/4711@%"
QUICK_LOGIN = ("--bcrypt-cost", "4")


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("certificates")
    make_certificates(folder)
    sign = "openssl x509 -req -in client.csr -CA ca.pem -CAkey ca.key -subj /O=plant -out nameless.crt"
    subprocess.run(sign.split(), cwd=folder, check=True, capture_output=True)  # like client.crt, without a common name
    return folder


def enable_users(member: Member) -> None:
    for words in (
        ("user", "add", f"root:{PASSWORD}"),
        ("user", "grant-role", "root", "root"),
        ("role", "add", "plant"),
        ("role", "grant-permission", "plant", "--prefix=true", "readwrite", "/plant/"),
        ("user", "add", f"headworks:{PASSWORD}"),
        ("user", "grant-role", "headworks", "plant"),
        ("auth", "enable"),
    ):
        member.run(*words)
    member.login = (*member.login, "--user", f"root:{PASSWORD}")


@asynchronous
async def test_a_login_survives_enabling_authentication_and_a_restore(tmp_path: Path) -> None:
    """A token contains an index of etcd's log, which the restored cluster would wait to reach."""
    with etcd_cluster(options=QUICK_LOGIN) as cluster:
        (member,) = cluster.members
        async with opened(cluster.address("plant").replace("//", f"//headworks:{quote(PASSWORD, safe='')}@")) as store:
            lease = await store.lease(60, keep=False)
            await asyncio.gather(*(store.put(f"/{number}", b"1") for number in range(200)))
            enable_users(member)
            await lease.keep_alive()
            await store.put("/a", b"kept")
            member.run("snapshot", "save", str(tmp_path / "snapshot"))
            member.kill()
            member.restore(tmp_path / "snapshot")
            cluster.start()
            assert (await store.get("/a")).value == b"kept"
            lease.release()


@asynchronous
async def test_password_authentication_works(certificates: Path) -> None:
    """The user may do everything below the root of the store, and nothing else."""
    files = ("--cert-file", f"{certificates}/node.crt", "--key-file", f"{certificates}/node.key")
    with etcd_cluster(options=(*files, *QUICK_LOGIN), login=("--cacert", f"{certificates}/ca.pem")) as cluster:
        (member,) = cluster.members
        enable_users(member)
        plain = f"127.0.0.1:{member.port}/plant?ca={certificates}/ca.pem"
        address = f"etcd://headworks:{quote(PASSWORD, safe='')}@{plain}"
        async with opened(address) as store:
            lease = await store.lease(60)
            await store.put("/a", b"1", lease=lease.id)
            with suppress(Denied):  # newer versions require the root role
                await store.compact((await store.status()).rev)
            changes = store.watch("/")
            member.kill()
            cluster.start()  # all logins are lost
            rev = await store.put("/b", b"2")
            assert told(await upto(changes, rev))[-1] == (rev, [("/b", b"2")])
            for word in ("disable", "enable"):  # invalidates all logins, like expiry
                member.run("auth", word)
            await lease.keep_alive()  # newer versions refuse that, in another form than other requests
            await lease.revoke()
            assert [entry.key for entry in (await store.list("/")).entries] == ["/b"]
        for wrong, message in (
            (f"etcd://{plain}", "user name is empty"),
            (f"etcd://headworks:no@{plain}", "invalid user ID or password"),
            (address.replace("/plant?", "/other?"), "permission denied"),
        ):
            with pytest.raises(Denied, match=message) as refused:
                await Etcd.open(partial(str, wrong))
            assert PASSWORD not in str(refused.value)
        with pytest.raises(Denied, match="issuer certificate"):
            await Etcd.open(lambda: f"etcd://127.0.0.1:{member.port}/plant?tls=true")


@pytest.mark.slow
@asynchronous
async def test_server_only_member_certificates_are_refused_with_a_hint(certificates: Path, tmp_path: Path) -> None:
    """A member's gateway connects to the member as a client, with the member's certificate."""
    (tmp_path / "usage").write_text("subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth\n")
    sign = f"openssl x509 -req -in node.csr -CA ca.pem -CAkey ca.key -extfile {tmp_path}/usage -out server.crt"
    subprocess.run(sign.split(), cwd=certificates, check=True, capture_output=True)
    options, login, address = with_certificates(certificates, "server.crt")
    with etcd_cluster(options=options, login=login) as cluster, pytest.raises(Error) as refused:
        await Etcd.open(lambda: cluster.address("plant") + address)
    assert "clientAuth" in refused.value.hint, refused.value


@asynchronous
async def test_a_retry_that_the_deadline_cuts_short_does_not_hide_the_cause() -> None:
    async def drop_and_stop_listening(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server.close()
        writer.close()

    port = free_port()
    server = await asyncio.start_server(drop_and_stop_listening, "127.0.0.1", port)
    gateway = Gateway(lambda: EtcdAddress.parse(f"etcd://127.0.0.1:{port}/plant"), 1)
    with pytest.raises(Unavailable, match="the connection was lost"):
        await gateway.repeat("/v3/kv/range", Range(b"/a"), StatusResponse, ATTEMPT_S)


def with_certificates(folder: Path, of_member: str) -> tuple[list[str], list[str], str]:
    """The options of etcd, those of etcdctl, and the end of the address."""
    names = {"cert-file": of_member, "key-file": "node.key", "trusted-ca-file": "ca.pem"}
    files = [word for option, name in names.items() for word in (f"--{option}", f"{folder}/{name}")]
    ours = {"cacert": "ca.pem", "cert": "client.crt", "key": "client.key"}
    login = [word for option, name in ours.items() for word in (f"--{option}", f"{folder}/{name}")]
    address = f"?ca={folder}/ca.pem&certificate={folder}/client.crt&key={folder}/client.key"
    return [*files, "--client-cert-auth", *QUICK_LOGIN], login, address


@asynchronous
async def test_client_certificate_authentication_works(certificates: Path) -> None:
    options, login, ours = with_certificates(certificates, "node.crt")
    with etcd_cluster(options=options, login=login) as cluster:
        address = f"{cluster.address('plant')}?ca={certificates}/ca.pem"
        with_ours = cluster.address("plant") + ours
        async with opened(with_ours) as store:
            changes = store.watch("/")
            rev = await store.put("/a", b"1")
            assert told(await upto(changes, rev)) == [(rev, [("/a", b"1")])]
        with pytest.raises(Denied, match="certificate"):
            await Etcd.open(lambda: address)
        for words in (("user", "add", f"root:{PASSWORD}"), ("user", "grant-role", "root", "root"), ("auth", "enable")):
            cluster.members[0].run(*words)
        with_login = with_ours.replace("//", f"//root:{quote(PASSWORD, safe='')}@", 1)
        with pytest.raises(Denied, match="common name"):
            await Etcd.open(lambda: with_login)
        async with opened(with_login.replace("client.crt", "nameless.crt")) as store:
            assert (await store.get("/a")).value == b"1"
