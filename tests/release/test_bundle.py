"""A bundle installs, updates and equips further nodes without Python or a network."""

import shlex
import shutil
import time
from functools import partial
from pathlib import Path

import pytest

from support.debian_machines import Machine, debian_machines
from support.debian_programs import fetched, unpacked
from support.release_artifacts import Build, check_load, pids, upload, write_app, write_load
from support.waiting import wait_for

pytestmark = pytest.mark.timeout(1800)
PREFIX = "~/.local/lib/headworks"
PORTABILITY = """
import bz2, ctypes, curses, decimal, lzma, os, sqlite3, ssl, sysconfig, uuid, xml.parsers.expat, zoneinfo
curses.setupterm("xterm")
assert "/usr/share/zoneinfo" in zoneinfo.TZPATH and zoneinfo.ZoneInfo("Europe/Berlin")
assert os.path.exists(sysconfig.get_config_var("INCLUDEPY") + "/Python.h")
server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
server.load_cert_chain("/srv/site.crt", "/srv/site.key")
up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
client = ssl.create_default_context().wrap_bio(down, up, server_hostname="site")
for side in [client, server.wrap_bio(up, down, server_side=True)] * 3:
    try:
        side.do_handshake()
    except ssl.SSLWantReadError:
        pass
assert client.getpeercert()
"""


def as_ann(machine: Machine, script: str, code: int = 0) -> str:
    return machine.run(f"runuser -u ann -- sh -ec {shlex.quote('cd; PATH=~/.local/bin:$PATH; ' + script)}", code)


def test_two_commands_start_the_pipeline_example(current: Build, servers: Path, bare: Machine) -> None:
    run = partial(as_ann, bare)
    bundle = upload(bare, current.bundle)
    shutil.copytree(servers, bare.root / "srv/packages")
    bare.run("rm /usr/bin/apt*")
    started_at = time.monotonic()
    run(f"sh {bundle}")
    installed_s = time.monotonic() - started_at
    core_mb = int(run(f"du -s -B1000000 --exclude=wheels {PREFIX}").split()[0])
    run(f"HEADWORKS_PACKAGES=/srv/packages hw up {PREFIX}/current/examples/pipeline --wait")
    print(f"core: {core_mb} MB; installed in {installed_s:.0f} s, running after {time.monotonic() - started_at:.0f} s")
    assert core_mb <= 200
    rows = "hw service exec db -- psql app_main -Atc 'select count(distinct key) from averages'"
    wait_for(lambda: int(run(rows)) == 3, "averages in PostgreSQL")
    wait_for(lambda: "boiler" in run("hw query 'select key from averages'"), "averages on S3", timeout_s=180)
    run("hw down")


def test_the_interpreter_uses_the_systems_certificates_zones_and_terminals(current: Build, bare: Machine) -> None:
    as_ann(bare, f"sh {upload(bare, current.bundle)} --prefix 'my programs'; hw --version")
    check = f"~ann/'my programs/current/bin/python' -c {shlex.quote(PORTABILITY)}"
    bare.run("cd /srv; openssl req -x509 -nodes -subj /CN=site -newkey rsa:2048 -keyout site.key -out site.crt")
    assert "CERTIFICATE_VERIFY_FAILED" in bare.run(check, 1)
    bare.run(f"install -D /srv/site.crt /etc/pki/tls/cert.pem; {check}")  # as on RHEL
    bare.run(f"rm -r /etc/pki; cp /srv/site.crt /usr/local/share/ca-certificates; update-ca-certificates; {check}")


def test_updates_keep_extras_and_running_units(current: Build, newer: Build, bare: Machine) -> None:
    run = partial(as_ann, bare)
    write_load(bare.root / "srv/load")
    run(f"sh {upload(bare, current.bundle)} --extras mqtt; hw up /srv/load --wait")
    before = pids(run)
    bundle = upload(bare, newer.bundle)
    assert "truncated" in run(f"head -c 9000000 {bundle} > short.run; ! hw self-update short.run")
    assert f"{newer.version} is running" in run(f"hw self-update {bundle} --healthy-for 2")
    run("~/.headworks/headworks/runtime/python/first/python -c 'import paho, headworks.streams.newer'")
    run("hw rollback headworks")
    advice = run(f"sh {bundle}").partition("to this version: ")[2].strip()
    assert "is running" in run(f"{advice} --healthy-for 2")
    run(f"{PREFIX}/current/bin/python -c 'import paho, headworks.streams.newer'")
    for number in range(4):  # old versions are deleted, except for the one that the counter runs
        run(f"sed '1,80s/{newer.version}/9.{number}/' {bundle} > next.run; sh next.run")
    kept = run(f"cd {PREFIX}/versions; find * -maxdepth 0 -type d | cut -d+ -f1").split()
    assert kept == [current.version, newer.version, "9.1", "9.2", "9.3"]
    check_load(run, "after the updates")
    assert pids(run) == before
    run("hw down; hw up -d")
    check_load(run, "after a restart")


@pytest.mark.parametrize("method", ["self-update", "installer"])
def test_an_update_replaces_an_older_python(method: str, previous: Build, current: Build, bare: Machine) -> None:
    run = partial(as_ann, bare)
    write_load(bare.root / "srv/load")
    write_app(bare.root / "srv/shop", "python")
    run(f"sh {upload(bare, previous.bundle)} --extras mqtt; hw up /srv/load --wait; hw deploy /srv/shop")
    before = pids(run)
    version = upload(bare, current.bundle)
    if method == "installer":
        run(f"sh {version}")
        version = f"{PREFIX}/current"
    assert "the interpreter changes from python3.13" in run(f"hw self-update {version} --healthy-for 2 2>&1")
    run("~/.headworks/headworks/runtime/python/first/python -c 'import paho, sys; assert sys.version_info > (3, 15)'")
    check_load(run, "on the newer Python")
    assert pids(run) == before
    run("hw run shop/write; hw down; hw up -d; hw run shop/write")
    check_load(run, "after a restart")
    run("hw rollback headworks; hw run shop/write")
    check_load(run, "after a rollback")


def test_switching_installations_keeps_apps_and_extras(current: Build, newer: Build, bare: Machine) -> None:
    run = partial(as_ann, bare)
    write_load(bare.root / "srv/load")
    write_app(bare.root / "srv/shop", "python")
    assert "unpacking" in run(f"sh {upload(bare, current.bundle)} --prefix ~/other")
    run("hw up /srv/load --wait && hw deploy /srv/shop")
    assert "no longer runs" in run(f"sh {upload(bare, newer.bundle)}")
    assert newer.version in run("hw self-update --installed --healthy-for 1s")
    with (bare.root / "srv/load/platform.yaml").open("a") as file:
        file.write("  publish: {from: numbers, to: 'mqtt://127.0.0.1:1883/numbers'}\n")
    run("hw up /srv/load -d && hw rollback headworks")
    run("~/other/current/bin/python -c 'import paho'")
    assert newer.version in run("hw self-update --installed")
    run("rm -r ~/other/versions && hw run shop/write")
    assert "no longer installed" in run("hw releases headworks")
    assert "install another version" in run("! hw rollback headworks")


def test_a_server_needs_neither_apt_nor_nginx(current: Build, bare: Machine) -> None:
    write_load(bare.root / "srv/load")
    output = bare.run(f"rm /usr/bin/apt* /usr/bin/dpkg*; sh {upload(bare, current.bundle)} --server /srv/load")
    assert "other nodes cannot join" in output
    before = pids(bare.run)
    bare.run("/opt/headworks/boot.sh")
    check_load(bare.run, "after a second run")
    assert pids(bare.run) == before
    assert not bare.run("find /opt/headworks ! -type l '(' ! -user root -o -perm /022 ')'")


@pytest.mark.parametrize("setup", ["", "--setup /srv/*.run"])
def test_nodes_are_added_and_updated(setup: str, current: Build, newer: Build, tmp_path: Path) -> None:
    with debian_machines(tmp_path) as (first, second):
        shutil.copytree(fetched("nginx", "nginx-common", "libnginx-mod-stream"), first.root / "srv/debs")
        first.run(f"sh {upload(first, current.bundle)} --server && ssh-keygen -q -t ed25519 -N '' -f /srv/key")
        shutil.copytree(unpacked("openssh-server", "libwrap0"), second.root / "opt/sshd", symlinks=True)
        shutil.copy(first.root / "srv/key.pub", second.root / "opt/keys")
        options = "-oHostKey=/opt/host -oAuthorizedKeysFile=/opt/keys -oUsePAM=no -oStrictModes=no"
        second.run(
            "rm /usr/bin/python3*; "
            "id sshd || useradd sshd; mkdir /run/sshd; ssh-keygen -qt ed25519 -N '' -f /opt/host; "
            f"LD_LIBRARY_PATH=$(echo /opt/sshd/usr/lib/*-linux-gnu) /opt/sshd/usr/sbin/sshd -f /dev/null {options}"
        )
        ssh = "ssh -i /srv/key -oStrictHostKeyChecking=no -oConnectionAttempts=10"
        first.run(f"hw node add root@{second.address} --ssh '{ssh}' {setup}")
        wait_for(lambda: first.run("hw node ls").split().count("up") == 2, "both nodes")
        if not setup:
            first.run(f"hw self-update {upload(first, newer.bundle)} --node every --healthy-for 2")
            assert newer.version in second.run("hw releases headworks")
