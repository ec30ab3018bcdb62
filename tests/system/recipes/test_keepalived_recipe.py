"""`use: keepalived` and a Mosquitto on each server, with the real programs in separate network namespaces."""

import json
import os
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import psutil
import pytest

from headworks.config.recipes.recipe import SHIPPED
from headworks.home import Layout
from headworks.nodes import nginx as front
from headworks.nodes.identity import load
from support import conda
from support.cli import Site
from support.debian_programs import unpacked
from support.machines import power_off
from support.nginx import module, wrapper_in
from support.recipes import deploy, service_site
from support.shipped_recipes import service_of
from support.waiting import TIMEOUT_S, wait_for

ADDRESS = "10.78.0.100"
MEMBER = sys.executable, "-S", str(SHIPPED / "keepalived/member.py")
SETTINGS = {"ADDRESS": ADDRESS, "CHECKS": "http://:8000", "INTERFACE": "", "ROUTER_ID": "", "MEMBER_ID": "1"}
needs_namespaces = pytest.mark.skipif(
    os.geteuid() != 0 or not Path("/usr/sbin/keepalived").exists(), reason="needs root and keepalived"
)


class Host:
    """A network namespace."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack, self.enter = stack, ()
        holder = self.start("unshare", "--net", "sh", "-c", "echo; exec sleep 86400", stdout=subprocess.PIPE)
        assert holder.stdout.readline()
        self.pid, self.enter = holder.pid, ("nsenter", "--net", f"--target={holder.pid}")

    def start(self, *command: str, **options) -> subprocess.Popen[bytes]:
        process = self._stack.enter_context(subprocess.Popen([*self.enter, *command], **options))
        self._stack.callback(process.terminate)
        self._stack.callback(send_to_tree, process.pid, signal.SIGCONT)
        return process

    def run(self, script: str) -> str:
        command = [*self.enter, "sh", "-ec", script]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=True).stdout

    @property
    def has_address(self) -> bool:
        return ADDRESS in self.run("ip -4 address")


def send_to_tree(pid: int, number: int) -> None:
    with suppress(psutil.NoSuchProcess):
        for process in (psutil.Process(pid), *psutil.Process(pid).children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                process.send_signal(number)


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as closing:
        yield closing


@pytest.fixture
def network(stack: ExitStack) -> list[Host]:
    """A switch, which also is the client, and two servers."""
    switch, *servers = hosts = [Host(stack) for _ in range(3)]
    switch.run("ip link add switch up type bridge; ip address add 10.78.0.254/24 dev switch")
    for number, server in enumerate(servers, 1):
        switch.run(f"ip link add port{number} up master switch type veth peer name eth0 netns {server.pid}")
        server.run(f"ip link set lo up; ip address add 10.78.0.{number}/24 dev eth0; ip link set eth0 up")
    return hosts


class Member:
    """The recipe's script and a web server, without a platform."""

    def __init__(self, host: Host, home: Path) -> None:
        self.host, self._home = host, home
        identity = {"CLUSTER_ID": uuid.uuid4().hex, "MEMBERS": "1 self", "PLATFORM_HOME": str(home)}
        self._env = SETTINGS | identity | {"PATH": f"/usr/sbin:{os.defpath}"}
        (home / Layout.NODE_MEMBERS).parent.mkdir(parents=True)
        self.web = host.start(sys.executable, "-m", "http.server", "-d", str(home), stderr=subprocess.DEVNULL)
        self.process = host.start(*MEMBER, "run", env=self._env)

    def drain(self, *, draining: bool) -> None:
        (self._home / Layout.NODE_MEMBERS).write_text(json.dumps({"self": {"member": {"draining": draining}}}))

    def problem(self, check: str = "synced") -> str:
        command = [*self.host.enter, *MEMBER, check]
        done = subprocess.run(command, env=self._env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        return done.stderr if done.returncode else ""


def await_holder(holder: Member, other: Member) -> None:
    wait_for(lambda: holder.host.has_address and not other.host.has_address, "the address to move")


def await_sync(*members: Member) -> None:
    wait_for(lambda: not any(member.problem() for member in members), "the members to be in sync")


@needs_namespaces
@pytest.mark.slow
def test_the_virtual_ip_follows_a_healthy_server(network: list[Host], tmp_path: Path) -> None:
    switch, *hosts = network
    members = [Member(host, tmp_path / str(host.pid)) for host in hosts]
    await_sync(*members)
    first, second = sorted(members, key=lambda member: not member.host.has_address)

    first.drain(draining=True)
    await_holder(second, first)
    await_sync(first, second)
    second.web.send_signal(signal.SIGSTOP)  # a drained server is better than a broken one
    await_holder(first, second)
    assert "the check http://:8000 fails" in second.problem()
    first.drain(draining=False)
    second.web.send_signal(signal.SIGCONT)
    await_sync(first, second)

    send_to_tree(first.process.pid, signal.SIGSTOP)
    await_holder(second, first)
    wait_for(lambda: "does not respond" in first.problem("alive"), "the failed health check")
    send_to_tree(first.process.pid, signal.SIGCONT)
    await_sync(first, second)

    drop_vrrp = "add chain bridge test filter { type filter hook forward priority 0; }"
    switch.run(f"nft 'add table bridge test; {drop_vrrp}; add rule bridge test filter ip protocol 112 drop'")
    wait_for(lambda: "2 machines have" in first.problem(), "the split brain")
    switch.run("nft delete table bridge test")
    await_sync(first, second)

    for member in members:
        member.process.terminate()
        assert member.process.wait(TIMEOUT_S) == 0 and not member.host.has_address


def join(stack: ExitStack, hosts: list[Host]) -> list[Site]:
    """The nodes a and b, each behind its front nginx."""
    sites = [stack.enter_context(service_site()) for _ in hosts]
    for number, (name, node, host) in enumerate(zip("ab", sites, hosts, strict=True), 1):
        node.hw = partial(node.hw, before=host.enter)
        options = "--node", name, "--address", f"10.78.0.{number}:443", "--listen", "127.0.0.1:7443"
        if node is sites[0]:
            node.up()
            token = node.hw("node", "invite", "--json", *options).good().json["word"]
        else:
            node.hw("node", "join", token, *options).good()
        settings = front.MachineSettings([f"10.78.0.{number}:443"], "", str(node.root), module())
        (file := node.root / "nginx.conf").write_text(front.configuration(load(node.home), settings))
        program = str(unpacked("nginx") / "usr/sbin/nginx")
        host.start(program, "-e", "stderr", "-c", str(file), "-g", "daemon off; user root;")
    return sites


@needs_namespaces
@pytest.mark.slow
def test_a_device_reaches_the_shared_topic_through_either_server(
    network: list[Host], stack: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", wrapper_in(tmp_path))
    device, *hosts = network
    a, b = join(stack, hosts)
    service_of("mosquitto")
    a.hw("secret", "set", "sensor", "--generate").good()
    hub = {
        "env": {"EXTRA_ACCOUNTS": "sensor ${secret:sensor}", "ACCOUNT_TOPICS": "sensor #"},
        "vars": {"config": "listener 1883"},
    }
    front_door = {"use": "keepalived", "vars": {"address": ADDRESS, "checks": "mqtt://:1883"}}
    services = {"hub": {"use": "mosquitto", **hub}, "front": front_door}
    a.up(f"services: {json.dumps({name: service | {'nodes': ['a', 'b']} for name, service in services.items()})}")
    stage = 'stages: {sensors: {from: "service:hub/plant/#", to: raw, node: %s}}'
    (source := a.root / "pinned").mkdir()
    (source / "app.yaml").write_text(f"app: pinned\n{stage % 'a'}")
    validated = a.hw("validate", str(source))
    assert "reads only one of the brokers" in validated.out + validated.err
    deploy(a, "plant", stage % "every").good()
    password = (a.home / "secrets/sensor").read_text().strip()
    client = conda.installed("mosquitto=2") / "mosquitto_pub"

    def publish_through(host: Host, payload: str) -> None:
        wait_for(lambda: [item for item in hosts if item.has_address] == [host], "the address to move")
        device.run(f"{client} -h {ADDRESS} -u sensor -P {password} -q 1 -t plant/boiler -m {payload}")
        wait_for(lambda: payload in a.hw("topic", "tail", "raw", "--raw").out, "the record")

    for node in (a, b):
        wait_for(lambda node=node: "subscribed" in node.hw("logs", "plant/sensors").out, "the subscription")
    a.hw("stop", "hub").good()
    publish_through(hosts[1], "first")
    wait_for(lambda: "the check mqtt://:1883 fails" in a.hw("status").out, "the condition")
    a.hw("start", "hub").good()
    wait_for(lambda: a.hw("status").code == 0, "the recovery")
    assert "keepalived-check" not in a.hw("logs", "hub").out and "not authorised" not in a.hw("logs", "hub").out
    power_off(b)
    publish_through(hosts[0], "second")
    assert a.hw("topic", "tail", "raw", "--raw").out.split() == ["first", "second"]


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"ADDRESS": "10.78.0.100/24"}, "cannot use `vars.address`"),
        ({"CHECKS": ""}, "cannot use `vars.checks`"),
        ({"CHECKS": "ftp://:21"}, "cannot use `vars.checks`"),
        ({"CHECKS": "http://:99999"}, "cannot use `vars.checks`"),
        ({"ADDRESS": "127.0.0.1"}, "this server's own address"),
        ({"INTERFACE": "missing0"}, "cannot find a network interface"),
        ({"INTERFACE": "lo", "ROUTER_ID": "256"}, "cannot use `vars.router_id`"),
    ],
)
@needs_namespaces
def test_invalid_settings_are_rejected(stack: ExitStack, settings: dict[str, str], message: str) -> None:
    (host := Host(stack)).run("ip link set lo up")
    env = SETTINGS | settings | {"CLUSTER_ID": "test", "PATH": f"/usr/sbin:{os.defpath}"}
    command = [*host.enter, *MEMBER, "run"]
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 1 and message in done.stderr
