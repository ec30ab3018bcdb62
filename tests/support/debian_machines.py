"""Isolated machines that share the host's programs but have their own disk, network, systemd and users.

They can reach only each other, directly or through a router that hides the second one. Their changes are kept in memory
and discarded.

    with debian_machines(tmp_path) as (first, second), traffic(first) as seen:
        first.run("/opt/kit/boot.sh")
    assert seen == {"tcp 443"}
"""

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from support.cli import HW
from support.debian_programs import fetched, unpacked
from support.processes import started
from support.systemd import systemd

ADDRESSES = "10.78.0.1", "10.78.0.2"
PYTHON = Path(f"/usr/local/bin/python3.{sys.version_info.minor}")
HIDDEN = "10.79.0.2"  # behind the router
ROUTER = """
ip address add 10.78.0.2/24 dev outside; ip address add 10.79.0.1/24 dev inside
ip link set outside up; ip link set inside up
echo 1 > /proc/sys/net/ipv4/ip_forward
nft 'add table ip router; add chain ip router out {type nat hook postrouting priority 100;}'
nft 'add rule ip router out oifname outside masquerade'
nft 'add chain ip router in {type filter hook input priority 0; policy drop;}'
nft 'add chain ip router through {type filter hook forward priority 0;}'
nft 'add rule ip router through iifname outside ct state != established drop'
"""
ONLY_443 = """
nft 'add table inet wall; add chain inet wall in {type filter hook input priority 0; policy drop;}'
nft 'add rule inet wall in iifname lo accept; add rule inet wall in ct state established accept'
nft 'add rule inet wall in tcp dport 443 accept'
"""
NFTABLES = "nftables", "libnftables1", "libnftnl11", "libjansson4", "libxtables12", "libmnl0", "libedit2"
ENVIRONMENT = ["env", "-i", "HOME=/root", "USER=root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]
LISTEN = """
import json, signal, socket, sys
seen = set()
signal.signal(signal.SIGTERM, lambda *_: sys.exit(print(json.dumps(sorted(seen)))))
cable = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
cable.bind(("eth0", 0))
print("begun", flush=True)
while True:
    frame = cable.recv(65535)
    packet = frame[14:]
    if frame[12:14] != b"\\x08\\x00":
        seen.add({b"\\x08\\x06": "arp", b"\\x86\\xdd": f"ip6 {packet[6]}"}.get(frame[12:14], frame[12:14].hex()))
        continue
    body = packet[(packet[0] & 15) * 4:]
    ports = sorted(int.from_bytes(body[at:at + 2]) for at in (0, 2))
    seen.add(f"{ {6: 'tcp', 17: 'udp'}.get(packet[9], packet[9]) } {ports[0]}")
"""
NEIGHBOURS = {"arp", "ip6 0", "ip6 58"}  # how machines of one network find each other


class Machine(NamedTuple):
    """An isolated machine. `root` is the host path of its disk."""

    name: str
    address: str
    inside: list[str]
    root: Path

    def start(self, *words: str) -> subprocess.Popen[str]:
        """Start a program on the machine, as root, in a new session."""
        command, pipe = [*self.inside, *ENVIRONMENT, *words], subprocess.PIPE
        return subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True, start_new_session=True)

    def run(self, script: str, code: int = 0) -> str:
        """Run a shell script and return its output. An unexpected exit status fails the test."""
        with self.start("sh", "-c", script) as process:
            out, err = process.communicate()
        assert process.returncode == code, f"{self.name}: exit {process.returncode}\n{out}\n{err}"
        return out + err


@contextmanager
def debian_machines(folder: Path, *, behind_router: bool = False) -> Iterator[tuple[Machine, Machine]]:
    """Two machines. Skips the test where they are unsupported."""
    with ExitStack() as stack:
        machines, pids = [], []
        for name, address in zip(
            ("node1", "node2"), (ADDRESSES[0], HIDDEN) if behind_router else ADDRESSES, strict=True
        ):
            (folder / name).mkdir()
            inside = stack.enter_context(systemd(folder / name))
            pids.append(next(word.partition("=")[2] for word in inside if word.startswith("--target=")))
            machines.append(Machine(name, address, inside, Path(f"/proc/{pids[-1]}/root")))
        if behind_router:
            stack.enter_context(_router(*pids))
        else:
            _cable(("eth0", pids[0]), ("eth0", pids[1]))
        for machine in machines:
            machine.run(f"hostname {machine.name}; ip address add {machine.address}/24 dev eth0; ip link set eth0 up")
            _add_python(machine)
        if behind_router:
            machines[0].run(f"ip route add default via {ADDRESSES[1]}")
            machines[1].run("ip route add default via 10.79.0.1")
        yield machines[0], machines[1]


@contextmanager
def debian_machine(folder: Path) -> Iterator[Machine]:
    """One machine without a network, with the `hw` under test."""
    with plain_machine(folder) as machine:
        yield with_hw(machine)


@contextmanager
def plain_machine(folder: Path, base: Path | str = "/") -> Iterator[Machine]:
    """One machine without a network or Headworks, with the files of the root file system `base`."""
    with systemd(folder, base) as inside:
        pid = next(word.partition("=")[2] for word in inside if word.startswith("--target="))
        machine = Machine("node1", "127.0.0.1", inside, Path(f"/proc/{pid}/root"))
        if base == "/":
            _add_python(machine)
        yield machine


def _add_python(machine: Machine) -> None:
    """Install the Python of the tests for all users, even if it is in /root. boot.sh needs it."""
    python = Path(sys.executable).resolve()
    machine.run(f"chmod o+x {shlex.join(map(str, python.parents))}")
    if python != PYTHON:
        machine.run(f"ln -sf {python} {PYTHON}")


def remove_python(machine: Machine) -> None:
    """Leave only the distribution's Python, which is too old for Headworks."""
    machine.run(f"rm -f /usr/local/bin/python3* /usr/bin/{PYTHON.name}")


def with_hw(machine: Machine) -> Machine:
    """Install the `hw` under test for all users, even if Python is in /root."""
    folders = {str(folder) for path in (HW, sys.base_prefix) for folder in Path(path).resolve().parents}
    machine.run(f"ln -sf {HW} /usr/local/bin/hw && chmod o+x {shlex.join(folders)}")
    return machine


def install(machine: Machine, *packages: str) -> None:
    """Unpack Debian packages on the machine without starting anything."""
    shutil.copytree(fetched(*packages), machine.root / "opt/debs", dirs_exist_ok=True)
    unpack = "dpkg-deb --fsys-tarfile $deb | tar -xC / --keep-directory-symlink; rm $deb"
    machine.run(f"set -e; for deb in /opt/debs/*.deb; do {unpack}; done")


def only_443(machine: Machine) -> None:
    """Add a firewall that admits only port 443."""
    shutil.copytree(unpacked(*NFTABLES), machine.root / "opt/nft", symlinks=True)
    machine.run(f"set -e; {_use_nft(Path('/opt/nft'))}; {ONLY_443}")


def nft(machine: Machine, rule: str) -> None:
    """Change the firewall of `only_443`."""
    machine.run(f"{_use_nft(Path('/opt/nft'))}; nft '{rule}'")


def _use_nft(folder: Path) -> str:
    """A script line that makes `nft` run the unpacked program."""
    return f"export PATH={folder}/usr/sbin:$PATH LD_LIBRARY_PATH=$(echo {folder}/usr/lib/*-linux-gnu)"


def _cable(*ends: tuple[str, str]) -> None:
    """Each end is a named interface in the network namespace of a process."""
    first, other = (["name", name, "netns", pid] for name, pid in ends)
    subprocess.run(["ip", "link", "add", *first, "type", "veth", "peer", *other], check=True)


@contextmanager
def _router(outside: str, inside: str) -> Iterator[None]:
    """A NAT router that silently drops unsolicited inbound packets."""
    script = f"{_use_nft(unpacked(*NFTABLES))}; {ROUTER}"
    with started(["unshare", "--net", "sh", "-c", "echo; exec sleep 86400"], stdout=subprocess.PIPE) as router:
        assert router.stdout is not None and router.stdout.readline()
        _cable(("eth0", outside), ("outside", str(router.pid)))
        _cable(("eth0", inside), ("inside", str(router.pid)))
        subprocess.run(["nsenter", "--net", f"--target={router.pid}", "sh", "-ec", script], check=True)
        yield


@contextmanager
def traffic(machine: Machine) -> Iterator[set[str]]:
    """Capture the machine's traffic, such as `tcp 443`. The result is complete when the block exits."""
    seen: set[str] = set()
    process = machine.start("python3", "-c", LISTEN)
    assert process.stdout is not None and process.stdout.readline() == "begun\n"
    try:
        yield seen
    finally:
        os.killpg(process.pid, signal.SIGTERM)
        seen |= set(json.loads(process.communicate()[0])) - NEIGHBOURS
