"""`sudo ./boot.sh` on machines with a disk, a network and a systemd of their own."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

import pytest

from headworks.cli.exit_codes import Exit
from support import exclusive
from support.debian_machines import ONLY_443, Machine, debian_machines, traffic
from support.debian_programs import fetched, unpacked
from support.sizes import FIRST_SEED, size
from support.tidy import ROOT
from support.waiting import wait_for
from support.wheels import wheels

MACHINES = size("BOOT_SH_MACHINES", 1)
WHOLE_S = 30.0  # longer than a run takes
NGINX = "nginx", "nginx-common", "libnginx-mod-stream"
UNIT = "version: 1\nplatform: headworks\nservices: {own: {command: [sleep, '86321']}}\n"
NAME = "shop.example.com"
HOME = "var/lib/headworks"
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


@pytest.fixture(scope="module")
def kit(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """What people carry to a machine without internet."""
    python = subprocess.run(["/usr/bin/python3", "-V"], capture_output=True, text=True, check=False).stdout.split()
    if python[-1:] == [] or python[-1].split(".")[:2] != [str(part) for part in sys.version_info[:2]]:
        pytest.skip("the Python of this machine is another than that of the tests")
    folder = tmp_path_factory.mktemp("kit") / "kit"
    folder.mkdir()
    shutil.copy(ROOT / "boot.sh", folder)
    wheels(folder / "wheels")
    shutil.copytree(fetched(*NGINX), folder / "debs")
    return folder


@contextmanager
def pair(folder: Path, kit: Path, *, behind_router: bool = False) -> Iterator[tuple[Machine, Machine]]:
    with debian_machines(folder, behind_router=behind_router) as both:
        for machine in both:
            shutil.copytree(kit, machine.root / "opt/kit")
        yield both


def listening(machine: Machine) -> set[str]:
    """What other machines can connect to."""
    places = [line.split()[4] for line in machine.run("ss -Htuln").splitlines()]
    return {place for place in places if not place.startswith(("127.", "[::1]"))}


def added(machine: Machine) -> tuple[set[str], set[str]]:
    """The users, and the services that start with the machine."""
    here, there = (
        {line.partition(":")[0] for line in (root / "etc/passwd").open()} for root in (Path("/"), machine.root)
    )
    return there - here, set(os.listdir(machine.root / "etc/systemd/system/multi-user.target.wants"))


def nodes(machine: Machine) -> dict[str, str]:
    return {one["name"]: one["state"] for one in json.loads(machine.run("hw node ls --json"))["nodes"]}


def programs(machine: Machine) -> dict[str, int]:
    """The instances that run on this machine, with their pids."""
    units = json.loads(machine.run(f"hw ps --json --node {machine.name} 2>/dev/null"))["units"]
    return {f"{one['name']}.{one['instance'] or ''}".rstrip("."): one["pid"] for one in units if one["pid"]}


def interrupt(machine: Machine, word: str, file: str) -> None:
    """Kill the script, and all that it has started, as soon as it has made this file."""
    process = machine.start("/opt/kit/boot.sh", *word.split())
    wait_for(lambda: (machine.root / file).exists() or process.poll() is not None, file)
    os.killpg(process.pid, signal.SIGKILL)
    process.communicate()


@pytest.mark.long
def test_N1_N2_N3_N4_S3_two_machines_become_one_platform_through_one_port(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        with traffic(first) as seen:
            began = first.start("/opt/kit/boot.sh")
            interrupt(second, "--join x", "opt/headworks/env/bin/pip")
            told, errors = began.communicate()
            assert began.returncode == 0, errors
            line = told.splitlines()[-1].strip().removeprefix("sudo ")
            assert line.startswith("./boot.sh --join ")
            second.run(f"cd /opt/kit && {line} --label site=north")
            wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"}, "both nodes")
            assert nodes(second) == nodes(first)
        assert seen == {"tcp 443"}
        for machine in (first, second):
            assert listening(machine) == {"0.0.0.0:443", "[::]:443"}
            assert added(machine) == ({"headworks"}, {"headworks.service", "nginx-headworks.service"})

        again = first.run("/opt/kit/boot.sh") + second.run(f"cd /opt/kit && {line}")
        assert "installing" not in again and "--join" in again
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
    """S1 and S2: by its name and by its port, on both nodes; no request fails while its instances die."""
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
    """It is told what to add, and is not changed. With that addition it serves the node, too."""
    machine.run("systemctl disable --quiet --now nginx-headworks")
    begin = "load_module modules/ngx_stream_module.so; events {}"
    settings = machine.root / "etc/nginx/nginx.conf"
    settings.write_text(f"{begin} http {{ server {{ listen 443; }} }}")
    machine.run("ln -sfn /usr/lib/nginx/modules /usr/share/nginx/modules; nginx >/dev/null 2>&1")
    told = machine.run("hw install-nginx", code=Exit.UNMET)
    added = "\n".join(line.strip() for line in told.splitlines() if line.startswith("      "))
    assert "(nginx) has it" in told
    settings.write_text(f"{begin} {added}")
    machine.run("nginx -s reload")
    wait_for(lambda: "already" in machine.run("hw install-nginx"), "the way through the other server")
    assert nodes(machine) == {"node1": "up", "node2": "up"}


def the_platform_of_the_user_who_called_sudo(machine: Machine) -> None:
    """Root means it when there is no other, and makes it a service that runs as this user."""
    machine.run(f"systemctl disable --quiet --now headworks; mv /{HOME} /{HOME}.old")
    machine.run("useradd --create-home alice; sed s/headworks/plant/ /srv/own/platform.yaml > ~alice/platform.yaml")
    machine.run("su - alice -c 'hw up . -d'")
    machine.run("export SUDO_USER=alice; hw install-service && hw down && systemctl start headworks-plant")
    wait_for(lambda: machine.run("stat -c %U /proc/$(pgrep -x -f 'sleep 86321')") == "alice\n", "the service of alice")
    assert machine.run("find ~alice/.headworks ! -user alice") == ""


@pytest.mark.nightly
def test_N3_it_ends_the_same_wherever_it_was_killed(tmp_path: Path, kit: Path) -> None:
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


@pytest.mark.nightly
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
    if shutil.which("nft", path="/usr/sbin") is None:
        pytest.skip("needs the package nftables")
    for machine in (first, second):
        machine.run(f"set -e; {ONLY_443}")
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
    """Whether a browser gets each of several answers there."""
    ask = f"curl -skf -m 20 --resolve {NAME}:443:{machine.address} https://{NAME}/"
    return machine.run(f"set -e; for i in 1 2 3 4; do {ask}; done") == "shop" * 4


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_S3_N5_all_works_through_port_443_and_both_machines_serve_without_their_cable(
    tmp_path: Path, kit: Path
) -> None:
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
            wait_for(lambda: serves(second), "answers of the other machine")
        assert seen == {"tcp 443"}
        beats = tmp_path / "beats"
        beats.write_text("".join(lines_of(machine) for machine in (first, second)))
    found = exclusive.lives(beats)
    assert len({one.home for one in found}) == 2 and not list(exclusive.overlaps(found, "writer"))


def agree(first: Machine, second: Machine) -> bool:
    """Both are up, and each instance runs once. If not, the error says what they have."""
    states, running = [nodes(first), nodes(second)], [sorted(programs(first)), sorted(programs(second))]
    assert states == [{"node1": "up", "node2": "up"}] * 2, (states, running)
    assert sorted(running[0] + running[1]) == ["web.1", "web.2", "writer"], running
    return True


def lines_of(machine: Machine) -> str:
    """What `writer` has written there. Both machines have the same home, and the clock of this one."""
    text = (machine.root / HOME / "beats").read_text().rpartition("\n")[0]
    return f"{text}\n".replace(f"/{HOME}", machine.name)


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_a_machine_behind_a_router_is_a_node(tmp_path: Path, kit: Path) -> None:
    """It reaches the first one, which cannot reach it."""
    with pair(tmp_path, kit, behind_router=True) as (first, second):
        join(first, second)
        for release in ("1.0", "1.1"):
            deploy(first, release)
            assert all(len(programs(one).keys() - {"writer"}) == 1 for one in (first, second))
        assert "@node1" in second.run("hw ps")
        assert "cannot reach the node node2" in first.run("hw ps")
        assert all(wait_for(lambda one=one: serves(one), "answers") for one in (first, second))
        assert "node2 is empty" in first.run("hw node drain node2")
        assert not programs(second) and wait_for(lambda: serves(second), "answers of the other machine")
