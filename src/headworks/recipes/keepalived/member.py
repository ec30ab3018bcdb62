"""Runs keepalived for one member of a floating address. Standard library only.

The members elect the holder by VRRP, without the cluster store. All have the same priority, less a penalty for a
drained node and for each failed check. So the address moves only to a better server, and stays somewhere even if a
check fails everywhere.

    run      starts keepalived, and repeats the checks
    alive    succeeds if keepalived and the checks are making progress
    synced   succeeds if this server could take the address, and exactly one server has it
"""

import http.client
import ipaddress
import json
import os
import pwd
import shutil
import signal
import socket
import ssl
import struct
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from typing import NoReturn
from urllib.parse import SplitResult, urlsplit

PRIORITY, DRAIN_PENALTY, CHECK_PENALTY = 250, 10, 20
CHECKS_MAX = 10
CHECK_EVERY_S, CHECK_TIMEOUT_S = 1.0, 2.0
FAILURES_TOLERATED = 1
STALE_S = 10  # the checks or keepalived are frozen
LIFETIME_S, RENEW_EVERY_S = 5, 1.0  # of the address
DEFAULT_PORTS = {"http": 80, "https": 443, "mqtt": 1883, "mqtts": 8883}
MQTT_CONNECT = b"\x10\x1c\x00\x04MQTT\x04\x02\x00\x05\x00\x10keepalived-check"
MQTT_CONNACK, MQTT_DISCONNECT = b"\x20", b"\xe0\x00"
ETH_P_ARP, ARP_REQUEST, ARP_REPLY, ARP_WAIT_S = 0x0806, 1, 2, 0.5
ARP = struct.Struct("!HHBBH6s4s6s4s")
CAP_NET_ADMIN, CAP_NET_RAW = 12, 13
# These files change every second, so they are kept in memory.
RUNTIME = Path(f"/dev/shm/keepalived-{os.getuid()}-{os.environ['CLUSTER_ID']}-{os.environ['MEMBER_ID']}")


def fail(message: str) -> NoReturn:
    sys.exit(message)


def uptime_s() -> int:
    return int(Path("/proc/uptime").read_text().partition(".")[0])


def read(name: str) -> str:
    try:
        return (RUNTIME / name).read_text().strip()
    except FileNotFoundError:
        return ""


def write(name: str, value: object) -> None:
    (RUNTIME / f"{name}.new").write_text(f"{value}\n")
    (RUNTIME / f"{name}.new").replace(RUNTIME / name)


def floating_address() -> ipaddress.IPv4Address:
    try:
        return ipaddress.IPv4Address(os.environ["ADDRESS"])
    except ValueError:
        fail("cannot use `vars.address`: write an unused IPv4 address of the servers' network, such as 192.0.2.10")


def find_interface(address: ipaddress.IPv4Address) -> str:
    """The interface that is configured, or else the one whose network contains the address."""
    listing = subprocess.run(["ip", "-json", "-4", "address"], capture_output=True, check=True).stdout
    matches = []
    for link in json.loads(listing):
        for entry in link.get("addr_info", ()):
            assigned = ipaddress.IPv4Interface((entry["local"], entry["prefixlen"]))
            if assigned.ip != address:
                is_match = link["ifname"] == os.environ["INTERFACE"] or (
                    not os.environ["INTERFACE"] and address in assigned.network and not address.is_loopback
                )
                matches += [link["ifname"]] if is_match else []
            elif entry["prefixlen"] != address.max_prefixlen:
                fail(f"cannot use {address}: it is this server's own address")
    if not matches:
        fail(f"cannot find a network interface for {address}: check `vars.address` and `vars.interface`")
    return str(matches[0])


def router_id(address: ipaddress.IPv4Address) -> int:
    text = os.environ["ROUTER_ID"] or str(address.packed[-1] or 1)
    if not (text.isdecimal() and 1 <= int(text) <= 255):
        fail("cannot use `vars.router_id`: write a number from 1 to 255")
    return int(text)


def parse_checks() -> list[SplitResult]:
    usage = f"list 1 to {CHECKS_MAX} URLs, such as `https://shop.example.com mqtt://:1883`"
    try:
        checks = [urlsplit(text) for text in os.environ["CHECKS"].split()]
        are_valid = all(url.scheme in DEFAULT_PORTS and url.port != 0 and "@" not in url.netloc for url in checks)
    except ValueError:
        are_valid = False
    if not are_valid or not 1 <= len(checks) <= CHECKS_MAX:
        fail(f"cannot use `vars.checks`: {usage}")
    return checks


def process_status(pid: int) -> dict[str, str]:
    return dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())


def require_capabilities() -> None:
    status = process_status(os.getpid())
    if not all(int(status["CapEff"], 16) >> capability & 1 for capability in (CAP_NET_ADMIN, CAP_NET_RAW)):
        fail(
            "cannot manage an address without CAP_NET_ADMIN and CAP_NET_RAW: add "
            "`AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW` with `systemctl edit headworks`, and restart it"
        )


def problem_of(url: SplitResult) -> str:
    """Send a request to this server, whatever the URL's host. A handshake would also succeed with a frozen server."""
    try:
        connection = socket.create_connection(("127.0.0.1", url.port or DEFAULT_PORTS[url.scheme]), CHECK_TIMEOUT_S)
        if url.scheme.endswith("s"):
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE  # all servers have the same certificate, so moving would not help
            connection = context.wrap_socket(connection, server_hostname=url.hostname)
        with closing(connection):
            problem = mqtt_problem(connection) if url.scheme.startswith("mqtt") else http_problem(connection, url)
    except (OSError, ValueError, http.client.HTTPException) as error:
        problem = str(error) or type(error).__name__
    return problem and f"the check {url.geturl()} fails: {problem}"


def mqtt_problem(connection: socket.socket) -> str:
    """A rejected login shows that the broker works."""
    connection.sendall(MQTT_CONNECT)
    if not connection.recv(4).startswith(MQTT_CONNACK):
        return "no MQTT response"
    with suppress(OSError):
        connection.sendall(MQTT_DISCONNECT)
    return ""


def http_problem(connection: socket.socket, url: SplitResult) -> str:
    client = http.client.HTTPConnection(url.hostname or "localhost", url.port)
    client.sock = connection
    target = (url.path or "/") + (f"?{url.query}" if url.query else "")
    client.request("GET", target, headers={"User-Agent": "keepalived-check", "Connection": "close"})
    with client.getresponse() as response:
        return f"status {response.status}" if response.status >= http.HTTPStatus.INTERNAL_SERVER_ERROR else ""


def is_drained() -> bool:
    """Reads the node's saved member list, which needs neither the system process nor the cluster store."""
    members = (line.split() for line in os.environ["MEMBERS"].splitlines())
    node = next(fields[1] for fields in members if fields[0] == os.environ["MEMBER_ID"])
    try:
        seen = json.loads(Path(os.environ["PLATFORM_HOME"], "runtime/node/members.json").read_bytes())
        return bool(seen[node]["member"].get("draining"))
    except OSError, ValueError, KeyError:
        return False


class Checks:
    """Publishes the penalty for keepalived, and the reasons for `synced`."""

    def __init__(self, urls: list[SplitResult]) -> None:
        self._urls, self._pool = urls, ThreadPoolExecutor(len(urls))
        self._failures = [FAILURES_TOLERATED] * len(urls)  # a new member has to pass first
        self._summary = ""

    def run_once(self) -> None:
        results = list(self._pool.map(problem_of, self._urls))
        self._failures = [count + 1 if result else 0 for count, result in zip(self._failures, results, strict=True)]
        problems = [result for count, result in zip(self._failures, results, strict=True) if count > FAILURES_TOLERATED]
        drained = is_drained()
        summary = "; ".join(problems + ["the node is drained"] * drained) or "all checks pass"
        if summary != self._summary:
            self._summary = summary
            print(summary, flush=True)
            write("penalty", CHECK_PENALTY * len(problems) + DRAIN_PENALTY * drained)
            write("problem", "" if drained else "; ".join(problems))
        write("checked_until", uptime_s() + STALE_S)


def configuration(address: ipaddress.IPv4Address, interface: str) -> str:
    return f"""\
global_defs {{
    vrrp_version 3
    vrrp_garp_master_refresh 10
    script_user {pwd.getpwuid(os.getuid()).pw_name}
    max_auto_priority -1
    vrrp_notify_fifo {RUNTIME}/events
}}
track_file penalty {{
    file {RUNTIME}/penalty
    weight -1
}}
vrrp_instance address {{
    interface {interface}
    virtual_router_id {router_id(address)}
    priority {PRIORITY}
    advert_int 1
    virtual_ipaddress {{
        {address}/32
    }}
    track_file {{
        penalty
    }}
}}
"""


class Lease:
    """Gives the address a lifetime, and renews it while keepalived is the master and makes progress.

    If the server's processes freeze or are killed, the kernel removes the address, and so stops answering the ARP
    requests that are meant for the next holder. A track script could do this only with the right to change groups.
    """

    def __init__(self, address: ipaddress.IPv4Address, interface: str) -> None:
        self._target = [f"{address}/32", "dev", interface]
        self._lock, self._state = threading.Lock(), "INIT"

    def enter(self, state: str) -> None:
        with self._lock:
            self._state = state
            if state == "MASTER":
                self._renew()
            else:
                subprocess.run(["ip", "address", "delete", *self._target], capture_output=True, check=False)
            write("state", state)

    def follow_state(self) -> None:
        """Read lines such as `INSTANCE "address" MASTER 250`."""
        with open(os.open(RUNTIME / "events", os.O_RDWR)) as events:
            for line in events:
                if (state := line.split()[2]) in ("MASTER", "BACKUP", "FAULT", "STOP"):
                    self.enter(state)

    def follow_progress(self) -> None:
        """keepalived wakes for each advertisement that it sends or receives, unless its interface is down."""
        previous = ""
        while True:
            time.sleep(RENEW_EVERY_S)
            with self._lock:
                if self._state == "STOP":
                    return
                wakeups = vrrp_wakeups()
                if wakeups not in ("", previous) or self._state == "FAULT":
                    write("progressed_at", uptime_s())
                    if self._state == "MASTER":
                        self._renew()
            previous = wakeups

    def _renew(self) -> None:
        lifetime = ["valid_lft", str(LIFETIME_S), "preferred_lft", str(LIFETIME_S)]
        subprocess.run(["ip", "address", "change", *self._target, *lifetime], check=False)


def vrrp_wakeups() -> str:
    try:
        return process_status(int(read("vrrp.pid")))["voluntary_ctxt_switches"]
    except OSError, ValueError:
        return ""


def run() -> None:
    address, checks = floating_address(), Checks(parse_checks())
    interface = find_interface(address)
    settings = configuration(address, interface)
    require_capabilities()
    shutil.rmtree(RUNTIME, ignore_errors=True)
    RUNTIME.mkdir(mode=0o700)  # fails if another user has taken the name
    os.mkfifo(RUNTIME / "events")
    write("keepalived.conf", settings)
    lease = Lease(address, interface)
    lease.enter("INIT")
    checks.run_once()
    for follow in (lease.follow_state, lease.follow_progress):
        threading.Thread(target=follow, daemon=True).start()
    options = ["--dont-fork", "--dont-respawn", "--log-console", "--no-syslog", "--vrrp"]
    paths = [f"--use-file={RUNTIME}/keepalived.conf", f"--pid={RUNTIME}/pid", f"--vrrp_pid={RUNTIME}/vrrp.pid"]
    env = {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"}
    keepalived = subprocess.Popen(["keepalived", *options, *paths], env=env)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: keepalived.terminate())
    try:
        while keepalived.poll() is None:
            checks.run_once()
            with suppress(subprocess.TimeoutExpired):
                keepalived.wait(CHECK_EVERY_S)
    finally:
        keepalived.terminate()
        lease.enter("STOP")
        shutil.rmtree(RUNTIME, ignore_errors=True)
    sys.exit(1 if keepalived.returncode else 0)


def alive() -> None:
    if read("state") in ("", "INIT"):
        fail("keepalived has not started")
    if uptime_s() > int(read("progressed_at") or 0) + STALE_S:
        fail("keepalived does not respond")
    if uptime_s() > int(read("checked_until") or 0):
        fail("the checks do not complete")


def other_holders(address: ipaddress.IPv4Address, interface: str) -> set[str]:
    """The hardware addresses that answer an ARP probe (RFC 5227)."""
    holders = set()
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ARP)) as link:
        link.bind((interface, ETH_P_ARP))
        probe = ARP.pack(1, 0x0800, 6, 4, ARP_REQUEST, link.getsockname()[4], bytes(4), bytes(6), address.packed)
        link.sendto(probe, (interface, ETH_P_ARP, 0, 0, b"\xff" * 6))
        deadline = time.monotonic() + ARP_WAIT_S
        with suppress(TimeoutError):
            while (left_s := deadline - time.monotonic()) > 0:
                link.settimeout(left_s)
                *_, operation, hardware, sender, _, _ = ARP.unpack(link.recv(ARP.size).ljust(ARP.size, b"\0"))
                if operation == ARP_REPLY and sender == address.packed:
                    holders.add(hardware.hex(":"))
    return holders


def synced() -> None:
    alive()
    if problem := read("problem"):
        fail(problem)
    address, state = floating_address(), read("state")
    if state not in ("MASTER", "BACKUP"):
        fail(f"keepalived is in the state {state}; check the network interface")
    count = len(other_holders(address, find_interface(address))) + (state == "MASTER")
    if count == 0:
        fail(f"no server has {address}; another VRRP router may use the same `router_id`")
    if count > 1:
        fail(f"{count} machines have {address}; allow VRRP (IP protocol 112) between the servers")


if __name__ == "__main__":
    {"run": run, "alive": alive, "synced": synced}[sys.argv[1]]()
