"""`sudo ./boot.sh` on machines with a disk, a network and a systemd of their own."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

import pytest

from headworks.exit_codes import Exit
from headworks.host.cgroups.delegation import holder_name
from support import conda, exclusive
from support.debian_machines import Machine, debian_machines, only_443, traffic
from support.debian_programs import fetched, unpacked
from support.node_topics import WRITER, lines
from support.postgresql import program
from support.recovery_steps import follow_manual
from support.sizes import FIRST_SEED, size
from support.systemd import PURGE_SERVERS, systemd
from support.tidy import ROOT
from support.waiting import wait_for
from support.wheels import package_index, tiny_wheel, wheels

MACHINES = size("BOOT_SH_MACHINES", 1)
WHOLE_S = 30.0  # longer than a run takes
NGINX = "nginx", "nginx-common", "libnginx-mod-stream"
SSHD = "openssh-server", "openssh-client", "openssh-sftp-server", "libwrap0", "runit-helper"
INSTALLATION = (ROOT / "docs/installation.md").read_text()
EXTRAS = re.findall(r"wheels './headworks\[(.*)]'", INSTALLATION)[0].split(",")
UNIT = "version: 1\nplatform: headworks\nservices: {own: {command: [sleep, '86321']}}\n"
NAME = "shop.example.com"
HOME = "var/lib/headworks"
PLATFORM = "/etc/headworks/platform.yaml"
AS_NODE = "runuser -u headworks --"
PSQL = "psql -XAt -h /tmp -U postgres"
STOP = "stop: {signal: INT}"  # of PostgreSQL, which then does not wait for its clients
REPOSITORY = """
cd /opt/sources && rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*
for file in *.deb; do
    dpkg-deb --field $file
    printf 'Filename: %s\\nSize: %s\\nSHA256: %.64s\\n\\n' $file $(stat -c %s $file) "$(sha256sum $file)"
done > Packages
echo 'deb [trusted=yes] copy:/opt/sources ./' > /etc/apt/sources.list
"""
CLIENTS = """
import json, psycopg, threading
from concurrent.futures import ThreadPoolExecutor

ADDRESS, all_there = "postgresql://plant:secret@127.0.0.1:6432/", threading.Barrier(200, timeout=100)
connecting = threading.Semaphore(20)

def connect(name, **options):
    with connecting:
        return psycopg.connect(ADDRESS + name, autocommit=True, **options)

def ordinary(number):
    with connect("plant") as database:
        all_there.wait()
        for again in range(10):  # after five times psycopg prepares it
            assert database.execute("SELECT %s + 1", [number]).fetchone() == (number + 1,)
        assert database.execute("SELECT count(*) FROM pg_prepared_statements").fetchone() == (1,)
        return database.execute("SELECT pg_backend_pid()").fetchone()

def as_the_platform(_):
    with connect("headworks", prepare_threshold=None) as database:
        found = database.execute("SELECT pg_backend_pid()").fetchone()
        all_there.wait()
        return found

with ThreadPoolExecutor(200) as threads:
    print(json.dumps([len(set(threads.map(client, range(200)))) for client in (ordinary, as_the_platform)]))
"""
SHOP = f"""
version: 1
platform: headworks
services:
  web:
    command: [python3, web.py]
    instances: 3
    listen: {{http: "tcp://127.0.0.1:8080"}}
    publish: {{port: 8080, name: {NAME}}}
"""
WEB = """
import socket
from http.server import BaseHTTPRequestHandler, HTTPServer

class Shop(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"shop")

server = HTTPServer(("", 0), Shop, bind_and_activate=False)
server.socket = socket.socket(fileno=3)
server.serve_forever()
"""
APP = f"""
version: 1
app: shop
release: "%s"
env: {{BEATS: /{HOME}/beats, VERSION: "%s"}}
services:
  web:
    command: [python3, web.py]
    node: any
    instances: 2
    listen: {{http: "tcp://127.0.0.1:8080"}}
    publish: {{port: 8080, name: {NAME}}}
    upgrade: {{healthy_for: 100ms}}
  writer:
    command: [python3, -IS, beats.py, "1e9"]
    node: any
    exclusive: true
    upgrade: {{healthy_for: 100ms}}
"""
NUMBERS = f"""
version: 1
platform: headworks
topics: {{numbers: {{}}}}
services:
  writer: {{command: [python, /srv/own/writer.py, numbers], directory: /{HOME}, ready: spawned}}
"""


@pytest.fixture(scope="module")
def kit(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The offline installation kit."""
    python = subprocess.run(["/usr/bin/python3", "-V"], capture_output=True, text=True, check=False).stdout.split()
    if python[-1:] == [] or python[-1].split(".")[:2] != [str(part) for part in sys.version_info[:2]]:
        pytest.skip("the Python of this machine is another than that of the tests")
    folder = tmp_path_factory.mktemp("kit") / "kit"
    folder.mkdir()
    shutil.copy(ROOT / "boot.sh", folder)
    wheels(folder / "wheels", EXTRAS)
    shutil.copytree(fetched(*NGINX), folder / "debs")
    return folder


@contextmanager
def pair(folder: Path, kit: Path, *, behind_router: bool = False) -> Iterator[tuple[Machine, Machine]]:
    with debian_machines(folder, behind_router=behind_router) as both:
        for machine in both:
            shutil.copytree(kit, machine.root / "opt/kit")
        yield both


def listening(machine: Machine) -> set[str]:
    """Return the listeners that other machines can reach."""
    places = [line.split()[4] for line in machine.run("ss -Htuln").splitlines()]
    return {location for location in places if not location.startswith(("127.", "[::1]"))}


def added(machine: Machine) -> tuple[set[str], set[str]]:
    """The users, and the services that start with the machine."""
    here, there = (
        {line.partition(":")[0] for line in (root / "etc/passwd").open()} for root in (Path("/"), machine.root)
    )
    return there - here, set(os.listdir(machine.root / "etc/systemd/system/multi-user.target.wants"))


def packages(root: Path) -> set[str]:
    """Return the installed packages."""
    listed = ["dpkg-query", f"--admindir={root}/var/lib/dpkg", "-Wf", "${Package} ${db:Status-Status}\n"]
    lines = subprocess.run(listed, capture_output=True, text=True, check=True).stdout.splitlines()
    return {line.split()[0] for line in lines if line.endswith(" installed")}


def is_minimal(machine: Machine) -> None:
    """The machine has what docs/installation.md and docs/clusters/network.md list, and nothing else."""
    named = set(re.findall(r"`(.*?)`", re.findall(r"\| packages \|(.*?);", INSTALLATION)[0]))
    before, after = packages(Path("/")), packages(machine.root)
    assert named <= after and after - before <= named | {"nginx-common"}, "that one is a part of nginx"
    sockets = {line.split()[4] for line in machine.run("ss -Htuln").splitlines()}
    assert sockets == {"0.0.0.0:443", "[::]:443", "127.0.0.1:7443"}
    assert added(machine) == ({"headworks"}, {"headworks.service", "nginx-headworks.service"})
    running = machine.run("systemctl list-units --type=service --state=running --plain --no-legend")
    assert {line.split()[0] for line in running.splitlines()} == {*added(machine)[1], holder_name(f"/{HOME}")}


def nodes(machine: Machine) -> dict[str, str]:
    return {node["name"]: node["state"] for node in json.loads(machine.run("hw node ls --json"))["nodes"]}


def programs(machine: Machine, app: str = "") -> dict[str, int]:
    """The instances that run on this machine, with their pids."""
    units = json.loads(machine.run(f"hw ps --json --node {machine.name} 2>/dev/null"))["units"]
    own = [unit for unit in units if unit["pid"] and app in ("", unit["app"])]
    return {f"{unit['name']}.{unit['instance'] or ''}".rstrip("."): unit["pid"] for unit in own}


def interrupt(machine: Machine, word: str, file: str) -> None:
    """Kill the script, and all that it has started, as soon as it has made this file."""
    process = machine.start("/opt/kit/boot.sh", *word.split())
    wait_for(lambda: (machine.root / file).exists() or process.poll() is not None, file)
    os.killpg(process.pid, signal.SIGKILL)
    process.communicate()


@pytest.mark.slow
def test_a_standalone_server_becomes_an_edge_node(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        for process in [machine.start("/opt/kit/boot.sh") for machine in (first, second)]:
            _, errors = process.communicate()
            assert process.returncode == 0, errors
        join = "/opt/kit/boot.sh --join " + first.run("hw node invite --edge -o name 2>/dev/null").strip()
        assert "a different cluster" in second.run(join, code=Exit.CONFLICT)
        assert "node: joined" in second.run(f"hw node rm node2 && {join}")
        for command in (join, "/opt/kit/boot.sh"):
            assert "already joined" in second.run(command)
        assert "as the platform's user, headworks" in first.run("hw backup /etc/backup.tar.gz", code=1)


def test_two_machines_become_one_platform_through_one_port(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        with traffic(first) as seen:
            began = first.start("/opt/kit/boot.sh")
            interrupt(second, "--join x", "opt/headworks/env/bin/pip")
            output, errors = began.communicate()
            assert began.returncode == 0, errors
            line = output.splitlines()[-1].strip().removeprefix("sudo ")
            assert line.startswith("./boot.sh --join ")
            second.run(f"cd /opt/kit && {line} --label site=north")
            wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"}, "both nodes")
            assert nodes(second) == nodes(first)
        assert seen == {"tcp 443"}
        for machine in (first, second):
            is_minimal(machine)
        assert f"clients: {','.join(EXTRAS)}\n" in output
        assert json.loads(first.run("hw ps --json"))["units"] == [], "a new node runs nothing but the platform"

        again = first.run("/opt/kit/boot.sh") + second.run(f"cd /opt/kit && {line}")
        assert "installing" not in again and "--join" in again
        assert "already joined" in second.run("/opt/headworks/boot.sh"), "as after an upgrade of the machine"
        assert nodes(first) == {"node1": "up", "node2": "up"}

        assert "sudo hw" in first.run("setpriv --reuid=nobody --clear-groups hw ps", code=Exit.DENIED)
        a_service_that_all_reach(first, second)
        site = second.root / "srv/own"
        site.mkdir()
        (site / "platform.yaml").write_text(UNIT)
        second.run("cd /srv/own && hw up . -d")
        wait_for(lambda: "headworks" in second.run("stat -c %U /proc/$(pgrep -x -f 'sleep 86321')"), "the unit")
        for machine in (first, second):
            assert machine.run(f"find /{HOME} ! -user headworks") == "", "the platform cannot use files of root"
        the_port_of_another_web_server(second)
        the_platform_of_the_user_who_called_sudo(second)


def a_service_that_all_reach(first: Machine, second: Machine) -> None:
    """The service is reachable by name and port on both nodes; no request fails while its instances die."""
    folder = first.root / "etc/headworks"
    (folder / "platform.yaml").write_text(SHOP)
    (folder / "web.py").write_text(WEB)
    first.run("hw up /etc/headworks -d")
    by_name = f"curl -skf -m 20 --resolve {NAME}:443:%s https://{NAME}/"
    for machine in (first, second):
        for ask in ("curl -sf http://127.0.0.1:8080/", by_name % first.address, by_name % second.address):
            wait_for(lambda machine=machine, ask=ask: "shop" in machine.run(ask), ask)
    asking = second.start("sh", "-ec", f"for i in $(seq 30); do {by_name % first.address} > /dev/null; done")
    for _ in range(3):
        first.run(f"kill -9 {min(programs(first).values())}; sleep 0.2")
    asking.communicate()
    assert asking.returncode == 0, "a request failed"


def the_port_of_another_web_server(machine: Machine) -> None:
    """Another web server is left unchanged. With the suggested configuration, it also serves the node."""
    machine.run("systemctl disable --quiet --now nginx-headworks")
    begin = "load_module modules/ngx_stream_module.so; events {}"
    settings = machine.root / "etc/nginx/nginx.conf"
    settings.write_text(f"{begin} http {{ server {{ listen 443; }} }}")
    machine.run("ln -sfn /usr/lib/nginx/modules /usr/share/nginx/modules; nginx >/dev/null 2>&1")
    output = machine.run("hw install-nginx", code=Exit.UNMET)
    added = "\n".join(line.strip() for line in output.splitlines() if line.startswith("      "))
    assert re.search(r"it is in use by .*\(nginx\)", output)
    settings.write_text(f"{begin} {added}")
    machine.run("nginx -s reload")
    wait_for(lambda: "already" in machine.run("hw install-nginx"), "the way through the other server")
    assert nodes(machine) == {"node1": "up", "node2": "up"}


def the_platform_of_the_user_who_called_sudo(machine: Machine) -> None:
    """Root defaults to the sudo user's platform, and installs it as a service that runs as that user."""
    machine.run(f"systemctl disable --quiet --now headworks; mv /{HOME} /{HOME}.old")
    machine.run("useradd --create-home alice; sed s/headworks/plant/ /srv/own/platform.yaml > ~alice/platform.yaml")
    machine.run("su - alice -c 'hw up . -d'")
    machine.run("export SUDO_USER=alice; hw install-service && hw down && systemctl start headworks-plant")
    wait_for(lambda: machine.run("stat -c %U /proc/$(pgrep -x -f 'sleep 86321')") == "alice\n", "the service of alice")
    assert machine.run("find ~alice/.headworks ! -user alice") == ""


@pytest.mark.slow
def test_the_first_machine_installs_from_a_clone_and_provisions_the_next(tmp_path: Path, kit: Path) -> None:
    """A directory stands in for the package index, which lacks one of the clients."""
    with debian_machines(tmp_path) as (first, second):
        clone = first.root / "opt/clone"
        subprocess.run(["git", "clone", "--quiet", "--depth=1", f"file://{ROOT}", str(tmp_path / "clone")], check=True)
        shutil.copytree(tmp_path / "clone", clone, symlinks=True)
        shutil.copy(ROOT / "boot.sh", clone)
        shutil.copytree(kit / "debs", clone / "debs")
        package_index(tmp_path / "index", set(EXTRAS) - {"kafka"})
        tiny_wheel(tmp_path / "index", "click", "999", {})  # unusable, and not in the lock
        next(tmp_path.glob("index/python_etcd-*.whl")).unlink()  # it is published only as a source archive
        download = ["download", "-q", "--no-deps", "--use-pep517", "-c", "constraints.txt", "-d", tmp_path / "index"]
        packages = ["--no-binary=python-etcd", "python-etcd", "setuptools", "wheel"]
        subprocess.run([sys.executable, "-m", "pip", *download, *packages], cwd=ROOT, check=True)
        shutil.copytree(tmp_path / "index", first.root / "opt/index")
        command = "cd /opt/clone && PIP_NO_INDEX=1 PIP_FIND_LINKS=/opt/index ./boot.sh 2>/dev/null"
        assert "missing clients: kafka\n" in first.run(command)
        again = first.run(command)
        assert "installing" not in again
        unneeded = shutil.ignore_patterns("env", "installed")
        shutil.copytree(first.root / "opt/headworks", second.root / "opt/kit", ignore=unneeded)
        second.run("rm /opt/kit/wheels/python_etcd-*")
        output = second.run(f"cd /opt/kit && {again.splitlines()[-1].strip().removeprefix('sudo ')}")
        assert "missing clients: kafka patroni\n" in output
        wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"}, "both nodes")


def package(folder: Path, name: str, version: str = "9.0-1", postinst: str = "", **fields: str) -> None:
    """Create an empty Debian package in this directory."""
    about = {"Package": name, "Version": version, "Architecture": "all", "Maintainer": "a", "Description": "a"} | fields
    control = folder / "source/DEBIAN"
    control.mkdir(parents=True)
    control.chmod(0o755)
    (control / "control").write_text("".join(f"{key}: {value}\n" for key, value in about.items()))
    if postinst:
        (control / "postinst").write_text(f"#!/bin/sh\n{postinst}\n")
        (control / "postinst").chmod(0o755)
    file = folder / f"{name}_{version}_{about['Architecture']}.deb"
    subprocess.run(["dpkg-deb", "-Znone", "--build", control.parent, file], capture_output=True, check=True)
    shutil.rmtree(control.parent)


@contextmanager
def bare(folder: Path) -> Iterator[Machine]:
    """A machine without package sources, and boot.sh with empty directories."""
    with systemd(folder) as inside:
        pid = next(word.partition("=")[2] for word in inside if word.startswith("--target="))
        machine = Machine("bare", "127.0.0.1", inside, Path(f"/proc/{pid}/root"))
        machine.run("rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/* /etc/pip.conf")
        machine.run("mkdir -p /opt/kit/debs /opt/kit/wheels")
        shutil.copy(ROOT / "boot.sh", machine.root / "opt/kit")
        yield machine


def versions(machine: Machine) -> set[str]:
    """The packages that are installed, also in part."""
    listed = machine.run("dpkg-query -Wf '${Package} ${Version} ${db:Status-Status}\\n'").splitlines()
    return {line for line in listed if not line.endswith(("not-installed", "config-files"))}


def installed_files(machine: Machine) -> str:
    """The paths that an installation would create. Some may already exist on the host, whose files are visible."""
    return machine.run("find /etc/systemd/system /opt -maxdepth 3 -name nginx.service -o -name headworks | sort")


def is_refused(machine: Machine, reason: str) -> None:
    before, files = versions(machine), installed_files(machine)
    output = machine.run("/opt/kit/boot.sh", code=1)
    assert versions(machine) == before
    assert "cannot install the packages nginx libnginx-mod-stream\n" in output and "hint: " in output
    assert reason in output, output
    assert installed_files(machine) == files


def test_incompatible_packages_change_nothing(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        debs = machine.root / "opt/kit/debs"
        package(debs, "libnginx-mod-stream", Depends="nginx")
        package(debs, "nginx", Depends="libc6 (>= 99)")
        machine.run("mkdir -p /opt/checkout/src/headworks")  # as on a host that has the source there
        is_refused(machine, "nginx : Depends: libc6 (>= 99)")


@pytest.mark.slow
def test_a_bare_machine_keeps_nothing_of_the_hosts_nginx(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        before = versions(machine)
        shutil.copytree(fetched(*NGINX), machine.root / "opt/debs")
        machine.run("DEBIAN_FRONTEND=noninteractive dpkg -i /opt/debs/*.deb")
        machine.run("rm /lib/systemd/system/nginx.service")  # the units of the host are hidden
        machine.run(PURGE_SERVERS)
        assert versions(machine) == before
        is_refused(machine, "nginx")


@pytest.mark.slow
def test_rerunning_boot_sh_repairs_files_that_a_power_cut_emptied(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (machine, _):
        machine.run("/opt/kit/boot.sh && systemctl stop headworks nginx-headworks")
        machine.run("truncate -s0 /etc/systemd/system/*headworks.service /etc/headworks/nginx.conf")
        assert machine.run("! hw doctor empty-files").count("is empty") == 3
        machine.run(f"find /opt/headworks /{HOME}/runtime/boot/modules -type f -exec truncate -s0 {{}} +")
        machine.run("systemctl daemon-reload && /opt/kit/boot.sh && hw doctor empty-files package-files boot-copy")
        is_minimal(machine)


@pytest.mark.slow
def test_packages_of_other_machines_and_broken_ones_change_nothing(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        debs = machine.root / "opt/kit/debs"
        package(machine.root / "opt", "library", "1.0-1")
        machine.run("dpkg -i /opt/library_*.deb")
        package(debs, "library", "2.0-1")
        package(debs, "libnginx-mod-stream", Depends="nginx")
        cases = {
            "nginx_9.0-1_m68k.deb is not built for ": {"Architecture": "m68k"},
            "nginx : Depends: nginx-common": {"Depends": "nginx-common"},
            "it would replace library 1.0-1 with 2.0-1": {"Depends": "library (>= 2)"},
            "will be REMOVED:\n    library\n": {"Conflicts": "library"},
            "the port is taken": {"postinst": "echo the port is taken; exit 1"},
        }
        for reason, fields in cases.items():
            package(debs, "nginx", **fields)
            is_refused(machine, reason)
            machine.run("rm /opt/kit/debs/nginx_*")
        (debs / "nginx_9.0-1_all.deb").write_bytes(b"!<arch>\n")
        is_refused(machine, "nginx_9.0-1_all.deb is corrupt")


@pytest.mark.slow
def test_only_needed_packages_are_installed_also_after_a_kill(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        debs = machine.root / "opt/kit/debs"
        for name in ("needed", "enough"):
            package(machine.root / "opt", name, "1.0-1")
            package(debs, name, "1.0-2")
        machine.run("dpkg -i /opt/*.deb")
        before = versions(machine)
        package(debs, "other")
        package(debs, "nginx", postinst="[ -e /begun ] || { touch /begun; sleep 600; }", Depends="needed (>= 1.0-2)")
        package(debs, "libnginx-mod-stream", Depends="nginx, enough")
        interrupt(machine, "", "begun")
        machine.run("for pid in $(pgrep -x dpkg); do kill -9 $pid; done")  # apt gives it a session of its own
        machine.run("dpkg --remove --force-depends nginx; dpkg --unpack /opt/kit/debs/libnginx-mod-stream_*")
        assert "has no compatible Headworks wheel" in machine.run("/opt/kit/boot.sh", code=1)
        new = {"needed 1.0-2 installed", "nginx 9.0-1 installed", "libnginx-mod-stream 9.0-1 installed"}
        assert versions(machine) ^ before == new | {"needed 1.0-1 installed"}
        assert machine.run("find /etc/systemd/system /opt/headworks -name nginx.service -o -name masked") == ""


@pytest.mark.slow
def test_nginx_stays_masked_if_the_administrator_has_masked_it(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        for name in ("nginx", "libnginx-mod-stream"):
            package(machine.root / "opt/kit/debs", name)
        machine.run("systemctl mask nginx")
        for _ in ("installs the packages", "finds them"):
            assert "has no compatible Headworks wheel" in machine.run("/opt/kit/boot.sh", code=1)
            assert machine.run("readlink /etc/systemd/system/nginx.service").strip() == "/dev/null"


@pytest.mark.slow
def test_the_packages_that_the_manual_fetches_are_enough_without_internet(tmp_path: Path) -> None:
    fetched(*NGINX)  # skips where there are no package sources
    command = re.findall(r"^mkdir debs.*?download$", INSTALLATION, re.DOTALL | re.MULTILINE)[0]
    subprocess.run(["sh", "-ec", command], cwd=tmp_path, capture_output=True, check=True)
    (tmp_path / "disk").mkdir()
    with bare(tmp_path / "disk") as machine:
        shutil.copytree(tmp_path / "debs", machine.root / "opt/kit/debs", dirs_exist_ok=True)
        machine.run("apt-get -y remove python3-pip-whl python3-setuptools-whl python3-lib2to3")
        machine.run("dpkg-query -Wf '${Package} ' 'libpython3.[0-9][0-9]' 'libpython3.*t64' | xargs apt-get -y remove")
        before = versions(machine)
        output = machine.run("/opt/kit/boot.sh", code=1)
        assert "\npackages: python3" in output and "has no compatible Headworks wheel" in output, output
        changed = {line.split()[0] for line in before - versions(machine)}
        assert all("python3" in name for name in changed), changed
        machine.run("apt-get check")


@pytest.mark.slow
def test_a_different_kind_of_machine_downloads_compatible_packages(tmp_path: Path, kit: Path) -> None:
    """Directories stand in for the package sources and the package index."""
    with debian_machines(tmp_path) as (machine, _):
        own, sources, index = (machine.root / "opt" / name for name in ("kit", "sources", "index"))
        shutil.copytree(kit, own)
        (own / "debs").rename(sources)
        package(own / "debs", "nginx", Depends="libc6 (>= 99)")
        machine.run(REPOSITORY)
        index.mkdir()
        tiny_wheel(index, "msgspec", "999", {})  # unusable, and not in the lock
        foreign = {"msgspec": "cp399-cp399-linux_x86_64", "fastavro": "cp311-abi3-linux_m68k", "kazoo": "py2-none-any"}
        for name, tag in foreign.items():
            wheel = next(own.glob(f"wheels/{name}-*"))
            if name != "kazoo":
                shutil.copy(wheel, index)
            wheel.rename(wheel.with_name("-".join([*wheel.name.split("-")[:2], f"{tag}.whl"])))
        output = machine.run("PIP_NO_INDEX=1 PIP_FIND_LINKS=/opt/index /opt/kit/boot.sh")
        assert "missing clients: zookeeper\n" in output and "-py2-none-any.whl is not built for Python" in output
        assert nodes(machine) == {"node1": "up"}
        kept = machine.root / "opt/headworks"
        assert set(os.listdir(kept / "debs")) == set(os.listdir(kit / "debs")), "the next machine gets what fits"
        assert set(os.listdir(kept / "wheels")) == {n for n in os.listdir(kit / "wheels") if not n.startswith("kazoo")}

        assert "installing" not in machine.run("cd /opt/headworks && rm installed && ./boot.sh >/dev/null && ./boot.sh")
        state = "find /opt/headworks -type f ! -name '*.pyc' -printf '%p %T@\\n' | sort"
        before = machine.run(state)
        next(own.glob("wheels/click-*")).write_bytes(b"PK")
        output = machine.run("PIP_INDEX_URL=http://127.0.0.1:9/ /opt/kit/boot.sh", code=1)
        assert "-cp399-cp399-linux_x86_64.whl is not built for Python" in output and "-any.whl is corrupt" in output, (
            output
        )
        assert "Headworks was not changed" in output
        assert machine.run(state) == before and nodes(machine) == {"node1": "up"}


@pytest.mark.slow
def test_boot_sh_converges_wherever_it_was_killed(tmp_path: Path, kit: Path) -> None:
    moments = Random(FIRST_SEED)
    for number in range(MACHINES):
        folder = tmp_path / str(number)
        folder.mkdir()
        with pair(folder, kit) as both:
            for machine in both:
                for _ in range(3):
                    process, after_s = machine.start("/opt/kit/boot.sh"), moments.uniform(0, WHOLE_S)
                    print(f"{machine.name} of {number}: killed after {after_s:.2f} s")
                    with suppress(subprocess.TimeoutExpired):
                        process.communicate(timeout=after_s)
                    with suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)
                    process.communicate()
                machine.run("/opt/kit/boot.sh && dpkg --audit && systemctl is-active headworks nginx-headworks")
                assert nodes(machine) == {machine.name: "up"}
                assert listening(machine) == {"0.0.0.0:443", "[::]:443"}


@pytest.mark.slow
def test_one_command_sets_up_a_bare_machine_over_ssh(tmp_path: Path, kit: Path) -> None:
    """With the key of the user who has called sudo."""
    server = unpacked("openssh-server", "libwrap0")
    with pair(tmp_path, kit) as (first, second):
        first.run("/opt/kit/boot.sh; useradd --create-home ann")
        first.run("su ann -c 'ssh-keygen -q -t ed25519 -N \"\" -f ~/.ssh/id_ed25519'")
        shutil.copytree(server, second.root / "opt/sshd", symlinks=True)
        shutil.copy(first.root / "home/ann/.ssh/id_ed25519.pub", second.root / "opt/keys")
        options = "-oHostKey=/opt/host -oAuthorizedKeysFile=/opt/keys -oUsePAM=no -oStrictModes=no"
        second.run(
            "rm -r /opt/kit; id sshd || useradd sshd; mkdir /run/sshd; ssh-keygen -q -t ed25519 -N '' -f /opt/host; "
            f"LD_LIBRARY_PATH=$(echo /opt/sshd/usr/lib/*-linux-gnu) /opt/sshd/usr/sbin/sshd -f /dev/null {options}"
        )
        wait_for(lambda: "0.0.0.0:22" in listening(second), "the ssh server")
        ssh = "ssh -oStrictHostKeyChecking=no"
        first.run(f"SUDO_USER=ann hw node add root@{second.address} --ssh '{ssh}' --label site=north")
        wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"}, "both nodes")
        assert "site=north" in second.run("hw node ls")


def join(first: Machine, second: Machine) -> None:
    """Both become nodes, behind firewalls that let in port 443 only."""
    for machine in (first, second):
        only_443(machine)
    line = first.run("/opt/kit/boot.sh 2>&1").splitlines()[-1].strip().removeprefix("sudo ")
    second.run(f"cd /opt/kit && {line}")
    wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"} == nodes(second), "both nodes")


def deploy(machine: Machine, release: str) -> None:
    folder = machine.root / "srv/shop"
    folder.mkdir(exist_ok=True)
    for name, text in {"app.yaml": APP % (release, release), "web.py": WEB, "beats.py": exclusive.PROGRAM}.items():
        (folder / name).write_text(text)
    machine.run("hw deploy /srv/shop")


def serves(machine: Machine) -> bool:
    """Return whether several consecutive requests all get a response."""
    ask = f"curl -skf -m 20 --resolve {NAME}:443:{machine.address} https://{NAME}/"
    return machine.run(f"set -e; for i in 1 2 3 4; do {ask}; done") == "shop" * 4


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_cluster_works_through_port_443_and_serves_during_a_partition(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        with traffic(first) as seen:
            join(first, second)
            deploy(first, "1.0")
            first.run("hw node drain node1; hw node drain node1 --end")
            deploy(second, "1.1")
            first.run("hw restart shop/web && hw logs && hw events && hw why shop/writer && hw status")
            assert all(wait_for(lambda one=one: serves(one), "answers") for one in (first, second))
            assert "writer" in programs(second) and len(programs(first)) == 1
            second.run("ip link set eth0 down")
            assert serves(first) and serves(second)
            wait_for(lambda: programs(first).keys() == {"web.1", "web.2", "writer"}, "the replacements")
            assert serves(first) and serves(second) and "writer" not in programs(second)
            second.run("ip link set eth0 up")
            wait_for(lambda: agree(first, second), "one place for each instance")
            wait_for(lambda: list(programs(second, "shop")) == ["web.2"] and agree(first, second), "its instance back")
            wait_for(lambda: serves(second), "answers of the other machine")
        assert seen == {"tcp 443"}
        beats = tmp_path / "beats"
        beats.write_text("".join(lines_of(machine) for machine in (first, second)))
    lifetimes = exclusive.lives(beats)
    assert len({one.home for one in lifetimes}) == 2 and not list(exclusive.overlaps(lifetimes, "writer"))


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_records_pass_port_443_exactly_once_across_a_partition(
    tmp_path: Path,
    kit: Path,
) -> None:
    with pair(tmp_path, kit) as (first, second):
        site, acknowledged = second.root / "srv/own", second.root / HOME / "acknowledged"
        with traffic(first) as seen:
            join(first, second)
            site.mkdir()
            (site / "platform.yaml").write_text(NUMBERS)
            (site / "writer.py").write_text(WRITER)
            second.run("hw up /srv/own -d")
            wait_for(lambda: len(lines(acknowledged)) > 20, "records")
            second.run("ip link set eth0 down")
            wait_for(
                lambda: "the topics on node1 are unavailable: cannot reach" in second.run("hw status || true"),
                "the reason",
            )
            before = len(lines(acknowledged))
            second.run("ip link set eth0 up")
            wait_for(lambda: len(lines(acknowledged)) > before + 20, "more records")
            (second.root / HOME / "enough").touch()
            wait_for((second.root / HOME / "done").exists, "the last record")
            for machine in (first, second):
                assert machine.run("hw topic tail numbers --from earliest --raw").split() == lines(acknowledged)
                assert listening(machine) == {"0.0.0.0:443", "[::]:443"}
        assert seen == {"tcp 443"} and not (second.root / HOME / "data").exists()


def agree(first: Machine, second: Machine) -> bool:
    """Check that both nodes are up and each instance runs once; report their state otherwise."""
    states, running = [nodes(first), nodes(second)], [sorted(programs(machine, "shop")) for machine in (first, second)]
    assert states == [{"node1": "up", "node2": "up"}] * 2, (states, running)
    assert sorted(running[0] + running[1]) == ["web.1", "web.2", "writer"], running
    return True


def lines_of(machine: Machine) -> str:
    """Return the output of `writer`. Both machines use the same home path and the host's clock."""
    text = (machine.root / HOME / "beats").read_text().rpartition("\n")[0]
    return f"{text}\n".replace(f"/{HOME}", machine.name)


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_machine_behind_a_router_can_join(tmp_path: Path, kit: Path) -> None:
    """The new node can reach the first node, but not vice versa."""
    with pair(tmp_path, kit, behind_router=True) as (first, second):
        join(first, second)
        for release in ("1.0", "1.1"):
            deploy(first, release)
            assert all(len(programs(one).keys() - {"writer"}) == 1 for one in (first, second))
        assert "@node1" in second.run("hw ps")
        assert "cannot reach node node2" in first.run("hw ps")
        assert all(wait_for(lambda one=one: serves(one), "answers") for one in (first, second))
        assert "node2 is empty" in first.run("hw node drain node2")
        assert not programs(second) and wait_for(lambda: serves(second), "answers of the other machine")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_servers_recover_from_a_lost_first_node_as_documented(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        roles = {"main": first, "east": second, "west": first}  # two machines play the three nodes of the manual

        def run(name: str, command: str) -> str:
            if command.startswith("hw node rm west"):  # as the stand-in for `main`, it may still list east
                first.run("hw node rm east || :")
            return roles[name].run(f"cd /opt/kit; {command.removeprefix('sudo ')}")

        def recover(procedure: str) -> None:
            follow_manual(procedure, run)
            wait_for(lambda: nodes(first) == {"east": "up", "west": "up"} == nodes(second), "both nodes")
            wait_for(lambda: serves(first) and serves(second), "the published service")
            assert not any((machine.root / "root/.headworks").exists() for machine in (first, second))

        for machine in (first, second):
            only_443(machine)
        token = first.run("/opt/kit/boot.sh --node west 2>&1").split()[-1]
        second.run(f"/opt/kit/boot.sh --join {token} --node east")
        deploy(first, "1.0")
        shutil.copytree(first.root / "srv/shop", second.root / "opt/kit/shop")
        first.run("cd /tmp && hw backup plant.tar.gz && install -m 600 plant.tar.gz /opt/kit")
        first.run(f"systemctl stop headworks nginx-headworks && rm -r /{HOME} /etc/headworks")
        recover("server-backup")
        recover("no-backup")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_restored_server_gets_its_programs_and_nginx_without_the_store(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (node, _):
        shutil.copytree(conda.channel("restic"), node.root / "opt/packages")
        shutil.copy(conda.installed("etcd") / "etcd", node.root / "opt/etcd")
        node.run("rm -f /usr/bin/restic; systemd-run --unit store /opt/etcd && /opt/kit/boot.sh")
        node.run("hw store move etcd://127.0.0.1:2379")
        offline = "HEADWORKS_PACKAGES=/opt/packages"
        node.run(f"echo 'backup: {{to: /srv/repository}}' >> {PLATFORM} && {offline} hw apply {PLATFORM}")
        node.run(f"systemctl stop headworks nginx-headworks store && rm -r /{HOME}/runtime/packages")
        assert "a join token needs the cluster store" in node.run(f"{offline} /opt/kit/boot.sh")
        node.run(f"systemctl is-active nginx-headworks && /{HOME}/runtime/packages/restic/bin/restic version")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_one_command_recovers_a_server_whose_user_has_another_id(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (lost, new):
        lost.run("/opt/kit/boot.sh && install -d -o headworks -m 777 /srv/repository")
        lost.run(f"echo 'backup: {{to: /srv/repository}}' >> {PLATFORM} && hw apply {PLATFORM}")
        lost.run("hw store put /user/plan saved && hw backup && hw backup --kit > /srv/kit && systemctl stop headworks")
        shutil.copytree(lost.root / "srv", new.root / "srv", dirs_exist_ok=True)
        new.run(f"useradd --uid 4321 --user-group --home-dir /{HOME} headworks && chown -R headworks /srv/repository")
        for options in ("", "--replace"):
            new.run(f"/opt/kit/boot.sh --restore /srv/kit {options}")
            assert new.run("hw store get /user/plan").strip() == "saved"
            new.run("systemctl is-active headworks nginx-headworks && hw store put /user/plan later")
        new.run("hw backup --force")
        assert "already been restored" in new.run("/opt/kit/boot.sh --restore /srv/kit")


def blocks(page: str, after: str = "") -> list[str]:
    """The fenced blocks of a page of the manual, as root types them."""
    text = (ROOT / "docs" / page).read_text()
    code_blocks = re.findall(r"^```\w*\n(.*?)^```", text[text.index(after) :], re.DOTALL | re.MULTILINE)
    return [re.sub(r"sudo -u (\w+)", r"runuser -u \1 --", block) for block in code_blocks]


@pytest.mark.slow
def test_git_push_and_tunnels_go_through_port_443_with_known_keys_only(tmp_path: Path, kit: Path) -> None:
    allow, settings = blocks("deployment/apps.md", "### Through port 443")[:2]
    with pair(tmp_path, kit) as (node, laptop), traffic(node) as seen:
        next((node.root / "opt/kit/wheels").glob("kazoo-*")).unlink()  # a client that is missing stops nothing
        shutil.copytree(fetched(*SSHD), node.root / "opt/kit/debs", dirs_exist_ok=True)
        node.run("rm -f /usr/sbin/policy-rc.d")  # with it, as in images for containers, packages start no services
        only_443(node)
        assert "missing clients: zookeeper\n" in node.run("/opt/kit/boot.sh --ssh")
        laptop.run("useradd -m ann; su ann -c 'cd; for k in .ssh/id_ed25519 other; do mkdir -p .ssh; "
                   "ssh-keygen -q -t ed25519 -N \"\" -f $k; done'")  # fmt: skip
        home = laptop.root / "home/ann"
        shutil.copy(home / ".ssh/id_ed25519.pub", node.root)
        host_key = node.run(f"set -e; {allow}")
        (home / ".ssh/config").write_text(
            settings.replace("plant-7.example.com", node.address).replace("plant-7", "node1")
        )

        def ann(script: str, code: int = 0) -> str:
            return laptop.run(f"su ann -c {shlex.quote(f'cd ~/shop && {script}')}", code)

        (home / "shop").mkdir()
        (home / "shop/app.yaml").write_text(SHOP.replace("platform: headworks", "app: shop"))
        (home / "shop/web.py").write_text(WEB)
        laptop.run("touch ~ann/.ssh/known_hosts; chown -R ann: ~ann")
        url = json.loads(node.run("hw git-remote shop --json"))["url"]
        ann("git init -qb main && git add . && git -c user.name=A -c user.email=a@b commit -qm a")
        ann(f"git remote add plant {url}")
        for known in ("", f"node1 {(home / 'other.pub').read_text()}"):
            (home / ".ssh/known_hosts").write_text(known)
            assert "Host key verification failed" in ann("git push plant main", 128)
        (home / ".ssh/known_hosts").write_text(f"node1 {host_key}")
        stranger = "GIT_SSH_COMMAND='ssh -oBatchMode=yes -oIdentitiesOnly=yes -i ~/other' git push plant main"
        assert "Permission denied" in ann(stranger, 128) and not programs(node)
        assert "remote: deployed shop" in ann("git push plant main")
        ann("ssh headworks@node1 hw upgrade shop --wait")
        assert ann("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | ssh -W 127.0.0.1:8080 headworks@node1").endswith("shop")
    assert seen == {"tcp 443"}


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_postgresql_coordinates_through_pgbouncer_and_port_443(tmp_path: Path, kit: Path) -> None:
    """Follows docs/clusters/pgbouncer.md, with a standby. The second machine joins after the store has moved."""
    with pair(tmp_path, kit) as (first, second), traffic(first) as seen:
        for machine in (first, second):
            only_443(machine)
        line = first.run("/opt/kit/boot.sh 2>&1").splitlines()[-1].strip().removeprefix("sudo ")
        first.run(f"{AS_NODE} {program('initdb')} -N -U postgres --auth-host=scram-sha-256 /{HOME}/data")
        apply(first, with_pgbouncer(first, 5432, 6432))
        second.run(f"cd /opt/kit && {line}")
        wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"} == nodes(second), "both nodes")
        assert "the cluster store is at postgresql://127.0.0.1:6432/headworks" in second.run("hw node ls")
        deploy(first, "1.0")
        assert programs(second), "what was asked for at one node runs at the other"
        (second.root / "opt/clients.py").write_text(CLIENTS)
        session, transaction = json.loads(second.run("/opt/headworks/env/bin/python /opt/clients.py"))
        print(f"200 clients used {session} connections of the server with sessions, {transaction} with transactions")
        assert session <= 20 and transaction <= 5

        first.run("hw stop pgbouncer")
        second.run("systemctl restart headworks")
        wait_for(lambda: "has been unavailable" in second.run("hw node ls || :"), "the loss of the store")
        first.run("hw start pgbouncer")
        wait_for(lambda: agree(first, second), "both nodes, and one place for each instance")

        copy = f"{program('pg_basebackup')} -h 127.0.0.1 -U postgres -NR -c fast -D /{HOME}/data"
        second.run(f"PGPASSWORD=secret {AS_NODE} {copy}")
        with_pgbouncer(second, 5433, 6433)
        first.run(f"sed -i s/:6432/:6432,127.0.0.1:6433/ {PLATFORM}; hw apply /etc/headworks")
        second.run("hw store put /shared/user/before 1")
        sent = first.run(f"{PSQL} -c 'SELECT pg_current_wal_lsn()'").strip()
        wait_for(lambda: "t" in second.run(f"{PSQL} -p 5433 -c \"SELECT pg_last_wal_replay_lsn() >= '{sent}'\""), "WAL")
        first.run("hw stop database5432 pgbouncer")
        second.run(f"{PSQL} -p 5433 -c 'SELECT pg_promote()' && hw restart standby-pool")
        wait_for(lambda: first.run("hw store put /shared/user/after 2") is not None, "the promoted standby")
        assert second.run("hw store get /shared/user/before; hw store get /shared/user/after") == "12"
        wait_for(lambda: agree(first, second), "both nodes, and one place for each instance")
    assert seen == {"tcp 443"}


def apply(machine: Machine, lines: str) -> None:
    """Add them to its platform.yaml."""
    file = machine.root / PLATFORM.lstrip("/")
    file.write_text((file.read_text() if file.exists() else "version: 1\nplatform: headworks\n") + lines)
    machine.run("hw up /etc/headworks --wait")


def with_pgbouncer(machine: Machine, server: int, port: int) -> str:
    """PostgreSQL and PgBouncer run there as published services. The result: the lines that move the store."""
    _, users, settings, service, store = blocks("clusters/pgbouncer.md")
    package = unpacked("pgbouncer", "libc-ares2")
    shutil.copy(package / "usr/sbin/pgbouncer", machine.root / "usr/sbin")
    shutil.copy(next(package.glob("usr/lib/*/libcares.so.2")), machine.root / "usr/lib")
    options = f"-D, /{HOME}/data, -p, '{server}', -k, /tmp, -c, fsync=off, -c, dynamic_shared_memory_type=sysv"
    database = f"{{command: [{program('postgres')}, {options}], publish: {server}, {STOP}}}"
    apply(machine, f"services:\n  database{server}: {database}\n")
    wait_for(lambda: machine.run(f"{PSQL} -p {server} -c 'SELECT 1'"), "PostgreSQL")
    if server == 5432:
        statements = "CREATE USER plant PASSWORD 'secret'; ALTER USER postgres PASSWORD 'secret'"
        machine.run(f'{PSQL} -c "{statements}" -c "CREATE DATABASE plant OWNER plant ENCODING UTF8 TEMPLATE template0"')
        machine.run("echo secret | " + blocks("clusters/external-store.md", "On a server set up by")[0])
    else:
        service = service.replace("pgbouncer:", "standby-pool:")
    machine.run(f"export PGHOST=/tmp PGPORT={server}; {users}")
    settings = settings.replace("6432", str(port)).replace("host=127.0.0.1", f"host=127.0.0.1 port={server}")
    (machine.root / "etc/headworks/pgbouncer.ini").write_text(settings)
    apply(machine, service.removeprefix("services:\n").replace("6432", str(port)))
    return store
