"""The repository decides whether a platform is protected: takeovers, keys, damage, and the kinds of stores."""

import json
import os
import shlex
import shutil
import socket
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from headworks.config.secret_files import SecretFiles
from headworks.errors import Error, Unavailable
from headworks.host.offsite_status import BackupStatus, read_status, write_status
from headworks.operations.backup.progress import Progress
from headworks.operations.offsite import keys
from headworks.operations.offsite.kit import offsite_of, read_kit, restic_for
from headworks.operations.offsite.restic import Restic
from headworks.operations.offsite.verification import Unrepaired, Verification, damaged_among
from support import conda, seaweedfs
from support.cli import SLEEPER, Site, site
from support.debian_programs import unpacked
from support.http_proxy import PASSWORD, behind_proxy, http_proxy
from support.nginx import wrapper_in
from support.ports import free_port
from support.processes import started
from support.restic_repository import (
    corrupt,
    create_repository_for,
    largest_pack,
    password_of,
    weaken_key,
    weaken_key_on_s3,
)
from support.ssh_server import ssh_server
from support.waiting import wait_for

MANUAL = {"every": "36500d", "keep_for": "36500d"}
SCHEDULED = {"HEADWORKS_UNIT": "backup"}
KEY = "backup.admin.password"


def up(here: Site, units: str = SLEEPER, **settings: object) -> None:
    here.up(f"backup: {json.dumps({'to': f'{here.root}/repository', **MANUAL, **settings})}{units}")


def up_with_repository(here: Site, units: str = SLEEPER, **settings: object) -> None:
    """As `up`, with a cheap repository, for tests that are not about its creation."""
    up(here, units, **settings)
    create_repository_for(here.home, here.root / "repository")


def kit_of(here: Site, name: str = "kit") -> str:
    (here.root / name).write_text(here.hw("backup", "--kit").good().out)
    return str(here.root / name)


def conditions(here: Site) -> list[str]:
    return [item["id"] for item in here.hw("status", "--json").json["conditions"]]


def listed(here: Site, kit: str) -> list[dict]:
    return here.hw("restore", kit, "--list", "--json").good().json["backups"]


def forget_times(here: Site) -> None:
    """Make verification and retention due, as they are a day later."""
    status = read_status(here.home, BackupStatus)
    status.verified_at = status.surveyed_at = None
    write_status(here.home, status)


def add_reader(here: Site) -> str:
    """A large program and a program behind a symlink, as npm installs them."""
    (here.folder / "reader").write_bytes(b"#!/bin/sh\nexec sleep 86400\n" + os.urandom(1 << 20) + bytes(16 << 20))
    (here.folder / "node_modules/.bin").mkdir(parents=True)
    (here.folder / "node_modules/tool").write_text("#!/bin/sh\necho $PWD >> $1\nexec sleep 86400")
    (here.folder / "node_modules/.bin/tool").symlink_to("../tool")
    for name in ("reader", "node_modules/tool"):
        (here.folder / name).chmod(0o755)
    tool = ["./node_modules/.bin/tool", f"{here.root}/starts"]
    services = {"reader": {"command": ["./reader"], "ready": "spawned"}, "tool": {"command": tool, "ready": "spawned"}}
    return f"\nservices: {json.dumps(services)}"


def test_a_kit_recovers_a_platform_after_a_new_key_damage_and_the_return_of_the_lost_machine() -> None:
    with site() as lost, site() as new:
        up(lost, add_reader(lost), exclude="./*.iso")
        (lost.folder / "disk.iso").touch()
        with closing(sqlite3.connect(lost.folder / "plant.db")) as database:
            database.executescript("pragma journal_mode = wal; create table t as select 'in the WAL'")
            first = lost.hw("backup", "--json").good().json["snapshot"]
            weaken_key(lost.root / "repository", password_of(lost.home))
            largest_pack(lost.root / "repository").unlink()
            assert "repairing" in lost.hw("backup").good().err
        assert "replace your stored kit" in lost.hw("secret", "rotate", KEY).good().err
        weaken_key(lost.root / "repository", password_of(lost.home))
        assert "offsite:kit" in conditions(lost)
        kit = kit_of(lost)
        assert "offsite:kit" not in conditions(lost)
        lost.hw("backup", "--revoke").good()
        lost.hw("down").good()

        new.hw("restore", kit, "--at", first, "--into", str(new.root / "moved")).good()
        assert (new.root / "moved/reader").read_bytes() == (lost.folder / "reader").read_bytes()
        assert not (new.root / "moved/disk.iso").exists()
        with closing(sqlite3.connect(new.root / "moved/plant.db")) as database:
            assert database.execute("select * from t").fetchall() == [("in the WAL",)]
        owners = new.hw("backup", "--force", "--json").good().json["snapshot"]

        lost.hw("up", "-d").good()
        assert "another machine has taken over" in lost.hw("backup").err
        wait_for(lambda: "offsite:superseded" in conditions(lost), "the condition")
        assert listed(new, kit)[-1]["id"] == owners


@pytest.mark.slow
def test_a_proxied_service_never_starts_in_the_former_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    with site() as here:
        monkeypatch.setenv("PATH", wrapper_in(here.root))
        serve = f"pwd >> {here.root}/starts; exec python -m http.server --bind 127.0.0.1 $PORT"
        web = {"command": ["sh", "-c", serve], "proxy": free_port()}
        up_with_repository(here, f"\nservices: {json.dumps({'web': web})}")
        here.hw("backup").good()
        kit, moved = kit_of(here), here.root / "moved"
        here.hw("restore", kit, "--replace", "--into", str(moved), "--no-start").good()
        here.hw("up", "--wait", folder=here.root).good()
        first, *later = (here.root / "starts").read_text().split()
        assert first == str(here.folder) and set(later) == {str(moved)}


@pytest.mark.slow
def test_the_home_is_restored_even_if_the_directory_of_the_configuration_cannot_be_created() -> None:
    with site() as lost, site() as new:
        up_with_repository(lost)
        lost.hw("backup").good()
        kit = kit_of(lost)
        lost.hw("down").good()
        aside = lost.folder.rename(lost.root / "aside")
        lost.folder.touch()
        restored = new.hw("restore", kit)
        lost.folder.unlink()
        aside.rename(lost.folder)
        assert restored.code == 3 and "--into" in restored.err
        assert SecretFiles(new.home).copy(KEY) == SecretFiles(lost.home).copy(KEY)


@pytest.mark.slow
def test_restores_and_drills_ignore_a_superseded_machine_that_has_not_noticed_yet() -> None:
    with site() as lost, site() as new:
        up_with_repository(lost, every="1h")
        lost.hw("backup").good()
        kit = kit_of(lost)
        lost.hw("down").good()
        new.hw("restore", kit, "--no-start").good()
        owners = new.hw("backup", "--force", "--json").good().json["snapshot"]
        stale = [lost.hw("backup", "--json", env=SCHEDULED).good().json["snapshot"] for _ in range(2)]
        listing = new.hw("backup", "--list", "--json").good().json
        assert listing["backups"][-1]["id"] == owners and [cut["id"] for cut in listing["superseded"]] == stale
        assert new.hw("backup", "--drill", "--json").good().json["snapshot"] == owners
        assert new.hw("restore", kit, "--no-start", "--replace", "--json").good().json["snapshot"] == owners
        assert len(list(new.root.glob(".home.replaced-*/runtime"))) == 1

        status = read_status(lost.home, BackupStatus)
        status.listed_at -= 300
        write_status(lost.home, status)
        assert "taken over" in lost.hw("backup", env=SCHEDULED).err
        assert "taken over" in lost.hw("backup", "--revoke").err
        assert "taken over" in lost.hw("secret", "rotate", KEY).err


@pytest.mark.slow
def test_a_change_of_the_key_survives_an_interruption_at_each_step() -> None:
    with site() as here:
        up_with_repository(here)
        here.hw("backup").good()
        first_kit, repository = kit_of(here, "first"), here.root / "repository"
        keys.add_key(here.home, KEY, "killed before the secret was stored", print)
        weaken_key(repository, "killed before the secret was stored")
        here.hw("backup").good()
        SecretFiles(here.home).write(KEY, " changed by another node ", None)
        here.hw("backup", env=SCHEDULED).good()
        weaken_key(repository, password_of(here.home))
        assert "has not been printed" in here.hw("backup", "--revoke").err
        kit = kit_of(here)
        assert len(listed(here, first_kit)) == len(listed(here, kit)) == 3
        assert here.hw("backup", "--revoke", "--json").good().json["keys"] == 2
        assert "wrong password" in here.hw("restore", first_kit, "--list").err and listed(here, kit)

        key = next((repository / "keys").iterdir())
        key.rename(here.root / "key")
        for command in (("backup", "--kit"), ("secret", "set", KEY, "--generate")):
            refused = here.hw(*command)
            assert refused.code and not refused.out and "wrong password" in refused.err
        (here.root / "key").rename(key)
        assert offsite_of(here.home).restic.key == " changed by another node "


def test_scheduled_backups_find_damage_daily_and_mark_the_backups_that_are_lost() -> None:
    with site() as here:
        up_with_repository(here, every="1h")
        (here.folder / "data").write_bytes(os.urandom(2 << 20))
        first = here.hw("backup", "--json").good().json["snapshot"]
        kit = kit_of(here)
        (here.folder / "data").write_bytes(content := os.urandom(1 << 20))
        corrupt(largest_pack(here.root / "repository"))
        assert "repairing" not in here.hw("backup", env=SCHEDULED).good().err
        forget_times(here)
        assert "lost data of earlier backups" in here.hw("backup", env=SCHEDULED).good().err
        assert [cut["id"] for cut in listed(here, kit) if cut["damaged"]] == [first]
        wait_for(lambda: "offsite:damage" in conditions(here), "the condition")
        assert "lost data" not in here.hw("backup").good().err
        shutil.rmtree(here.folder)
        here.hw("restore", kit, "--replace", folder=here.root).good()
        assert (here.folder / "data").read_bytes() == content


@pytest.fixture(scope="module", params=["debian", "conda"])
def restic_path(request: pytest.FixtureRequest) -> str:
    return os.environ["PATH"] if request.param == "debian" else str(conda.installed("restic"))


def restic_in(directory: Path, path: str) -> Restic:
    env = {"PATH": path, "RESTIC_REPOSITORY": f"{directory}/repository", "RESTIC_PASSWORD": "key"}
    return Restic(env, "test", directory, ())


@pytest.fixture(scope="module")
def empty_repository(restic_path: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    restic = restic_in(tmp_path_factory.mktemp("empty"), restic_path)
    assert not restic.exists()
    restic.create()
    weaken_key(restic.local_path, restic.key)
    return restic.local_path


@pytest.fixture
def restic(restic_path: str, empty_repository: Path, tmp_path: Path) -> Restic:
    shutil.copytree(empty_repository, tmp_path / "repository")
    return restic_in(tmp_path, restic_path)


@pytest.mark.slow
@pytest.mark.parametrize("damage", ["missing", "truncated", "corrupt", "tree", "index"])
def test_after_a_repair_the_same_data_is_uploaded_again(restic: Restic, tmp_path: Path, damage: str) -> None:
    def upload() -> str:
        return restic.upload(tmp_path, ["file"], [], "", Progress()).snapshot

    (tmp_path / "file").write_bytes(content := os.urandom(1 << 20))
    first, pack = upload(), largest_pack(restic.local_path)
    if damage == "missing":
        pack.unlink()
    elif damage == "truncated":
        pack.chmod(0o600)
        os.truncate(pack, 1000)
    elif damage == "tree":
        next(path for path in restic.local_path.glob("data/*/*") if path != pack).unlink()
    elif damage == "index":
        index = next(restic.local_path.glob("index/*"))
        index.chmod(0o600)
        index.write_bytes(bytes(index.stat().st_size))
    else:
        corrupt(pack)
    with pytest.raises(Unrepaired):
        Verification(restic, Progress(), may_repair=False).run(10 << 20)
    assert Verification(restic, Progress(), may_repair=True).run(10 << 20)
    assert damaged_among(restic, [first]) == ([] if damage == "index" else [first])
    restic.restore(upload(), tmp_path / "restored", Progress())
    assert (tmp_path / "restored/file").read_bytes() == content


@pytest.mark.slow
def test_a_key_is_added_and_the_others_are_removed(restic: Restic) -> None:
    restic.add_key(" new ")
    weaken_key(restic.local_path, " new ")
    assert keys.is_outdated("key", restic.with_key(" new "))
    assert keys.remove_other_keys(restic.with_key(" new ")) == 1
    with pytest.raises(Error, match="wrong password"):
        restic.contact()


@pytest.mark.slow
def test_a_repository_on_s3_gets_a_new_key_and_is_repaired(tmp_path: Path) -> None:
    with seaweedfs.running() as endpoint:
        login = {"AWS_ACCESS_KEY_ID": seaweedfs.KEY, "AWS_SECRET_ACCESS_KEY": seaweedfs.SECRET}
        env = {"PATH": os.environ["PATH"], "RESTIC_REPOSITORY": f"s3:{endpoint}/lake/plant", "RESTIC_PASSWORD": "key"}
        restic = Restic(env | login, "test", tmp_path, ())
        assert not restic.exists()
        restic.create()
        s3 = seaweedfs.client(endpoint)
        weaken_key_on_s3(s3, "lake", "plant", "key")
        (tmp_path / "file").write_bytes(os.urandom(1 << 20))
        first = restic.upload(tmp_path, ["file"], [], "", Progress()).snapshot
        restic.add_key("new")
        weaken_key_on_s3(s3, "lake", "plant", "new")
        restic = restic.with_key("new")
        assert keys.remove_other_keys(restic) == 1

        packs = s3.list_objects_v2(Bucket="lake", Prefix="plant/data/")["Contents"]
        s3.delete_object(Bucket="lake", Key=max(packs, key=lambda pack: pack["Size"])["Key"])
        assert Verification(restic, Progress(), may_repair=True).run(0) and not restic.is_indexed([first])
        restic.upload(tmp_path, ["file"], [], "", Progress())
        assert not restic.check(10 << 20)


@pytest.mark.slow
def test_a_drill_fails_if_a_program_is_not_in_the_backup() -> None:
    with site() as here:
        units = add_reader(here) + "\ntasks: {nap: {command: [sleep, '1']}}"
        up_with_repository(here, units)
        here.hw("backup").good()
        assert list(here.hw("backup", "--drill", "--json").good().json["external_programs"]) == ["main/nap"]
        up(here, units, exclude="./node_modules/tool")
        here.hw("backup").good()
        assert "the program of tool" in " ".join(here.hw("backup", "--drill").err.split())


@contextmanager
def append_only_server(directory: Path, *options: str) -> Iterator[int]:
    port, rclone = free_port(), shutil.which("rclone") or str(unpacked("rclone") / "usr/bin/rclone")
    command = [rclone, "serve", "restic", "--append-only", "--cache-objects=false", f"--addr=127.0.0.1:{port}"]
    directory.mkdir()
    with started([*command, f"--config={os.devnull}", *options, str(directory)]):
        wait_for(lambda: socket.create_connection(("127.0.0.1", port)).close() or True, "the server")
        yield port


@pytest.mark.slow
def test_backups_work_with_an_append_only_server_and_a_private_ca(tmp_path: Path) -> None:
    ca, key, store = tmp_path / "ca.pem", tmp_path / "key.pem", tmp_path / "store"
    subject = ("-subj", "/CN=nas", "-addext", "subjectAltName=IP:127.0.0.1")
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", ca, *subject]
    subprocess.run(request, check=True, capture_output=True)
    with append_only_server(store, f"--cert={ca}", f"--key={key}") as port, site() as here, site() as trusted:
        up(here, to=f"rest:https://127.0.0.1:{port}/", env={"SSL_CERT_FILE": str(ca)}, append_only=True)
        (here.folder / "data").write_bytes(os.urandom(1 << 20))
        here.hw("backup").good()
        weaken_key(store, password_of(here.home))
        for _ in range(3):
            here.hw("backup").good()
        here.hw("secret", "rotate", KEY).good()
        weaken_key(store, password_of(here.home))
        kit = kit_of(here)
        assert "append-only" in here.hw("backup", "--revoke").err
        maintain = ("backup", "--maintain", kit, "--keep-for", "1s", "--repository", str(store), "--json")
        (result,) = trusted.hw(*maintain, "--revoke").good().json["repositories"]
        assert result == {"host": "test", "deleted": 1, "kept": 3, "revoked_keys": 1}

        largest_pack(store).unlink()
        failed = here.hw("backup")
        assert failed.code == 69 and "does not exist" in failed.err and "--maintain" in failed.err
        assert "nothing is deleted until" in trusted.hw(*maintain).good().err
        here.hw("backup").good()

        ca.rename(tmp_path / "elsewhere.pem")
        here.hw("restore", kit, "--replace").good()
        here.hw("backup", "--force").good()
        here.hw("backup", "--drill").good()

        old_kit = {name: value for name, value in json.loads(Path(kit).read_text()).items() if name != "attachments"}
        Path(kit).write_text(json.dumps(old_kit))
        here.hw("restore", kit, "--list", env={"SSL_CERT_FILE": str(tmp_path / "elsewhere.pem")}).good()


@pytest.mark.slow
def test_backups_and_the_kit_use_the_outbound_proxy_and_ca(tmp_path: Path) -> None:
    with (
        http_proxy(tmp_path) as proxy,
        append_only_server(tmp_path / "store", f"--cert={proxy.pem}", f"--key={proxy.pem}") as port,
        site() as here,
        site() as new,
    ):
        here.home.mkdir()
        SecretFiles(here.home).write("proxy", PASSWORD, None)
        url = behind_proxy(f"https://127.0.0.1:{port}/")
        up(here, f"\noutbound: {proxy.setting}", to=f"rest:{url}", append_only=True)
        here.hw("backup").good()
        weaken_key(tmp_path / "store", password_of(here.home))
        kit = kit_of(here)
        assert len(listed(new, kit)) == 1 and not read_kit(Path(kit)).attachments.missing


@pytest.mark.slow
def test_a_refused_deletion_and_a_missing_ca_are_reported(tmp_path: Path) -> None:
    """A recent restic exits with status 0 if it cannot delete a snapshot."""
    with append_only_server(tmp_path / "store") as port:
        env = {"RESTIC_REPOSITORY": f"rest:http://127.0.0.1:{port}/", "RESTIC_PASSWORD": "key"}
        env["PATH"] = str(conda.installed("restic"))
        restic = Restic(env, "test", tmp_path, ())
        restic.create()
        weaken_key(tmp_path / "store", restic.key)
        (tmp_path / "file").write_text("kept")
        with pytest.raises(Unavailable, match=r"refused to delete 1 of 1|403"):
            restic.forget([restic.upload(tmp_path, ["file"], [], "", Progress()).snapshot])
        with pytest.raises(Unavailable, match=r"lost\.pem"):
            Restic(env | {"RESTIC_CACERT": f"{tmp_path}/lost.pem"}, "test", tmp_path, ()).exists()


@pytest.mark.slow
def test_the_kit_of_an_sftp_repository_has_the_ssh_key(tmp_path: Path) -> None:
    """A wrapper gives the platform an SSH configuration, since ssh ignores HOME."""
    with ssh_server() as ssh, site() as here:
        identity, port = Path(ssh[ssh.index("-i") + 1]), ssh[ssh.index("-p") + 1]
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "unrelated"], check=True)
        (tmp_path / "known").write_text(f"[127.0.0.1]:{port} {identity.with_name('host.pub').read_text()}")
        settings = ["HostName 127.0.0.1", f"Port {port}", f"UserKnownHostsFile {tmp_path}/known", "IdentitiesOnly yes"]
        settings += [f"IdentityFile {tmp_path}/unrelated", f"IdentityFile {identity}"]
        (tmp_path / "config").write_text("\n".join(settings))
        (tmp_path / "ssh").write_text(f'#!/bin/sh\nexec {shlex.join([ssh[0], "-F", f"{tmp_path}/config"])} "$@"')
        (tmp_path / "ssh").chmod(0o755)
        up(here, to=f"sftp:nas:{tmp_path}/repository", env={"PATH": f"{tmp_path}:/usr/bin:/bin"})
        here.hw("backup").good()
        weaken_key(tmp_path / "repository", password_of(here.home))
        here.hw("secret", "rotate", KEY).good()
        weaken_key(tmp_path / "repository", password_of(here.home))
        kit = kit_of(here)
        attached = read_kit(Path(kit)).attachments
        assert attached.ssh.keys == (identity.read_text(),) and not attached.missing

        (tmp_path / "config").write_text(f"IdentityFile {tmp_path}/none")
        here.hw("restore", kit, "--replace").good()
        here.hw("backup", "--force").good()
        assert here.hw("backup", "--drill", "--json").good().json["not_in_kit"] == []
        with restic_for(read_kit(Path(kit)), print) as restic:
            assert len(restic.snapshots()) >= 2
