"""Edge nodes: idle traffic, false failures on a saturated link, and the cost of many connections.

    python benchmarks/edge_links.py idle         # beside an ordinary node, with the embedded store and with etcd
    python benchmarks/edge_links.py station      # three Modbus devices at 2 s, by the interval of the uplink
    python benchmarks/edge_links.py saturated    # 64 kbit/s, 5 % loss, 200 ms round trip, a queue of 1 s
    python benchmarks/edge_links.py fleet        # 200 simulated edge nodes with real tunnels

Needs root. Everything runs in private network namespaces, with nginx on port 443 in front of each server. The remote
nodes run a service and an uplink stage, and a server runs a task every 20 s.
"""

import argparse
import asyncio
import os
import random
import resource
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import machine
import psutil
from emulated_link import EmulatedLink, ip

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from headworks.client import Client
from headworks.errors import Unavailable
from headworks.home import Layout
from headworks.model.cluster.fleet import CHECK_INS, CheckIn
from headworks.nodes import calls, certificates, identity
from headworks.nodes import nginx as front
from headworks.store import Store
from headworks.store.remote import Remote
from headworks.system.cluster.edge.tunnels import keep_tunnel
from headworks.system.cluster.members import ALIVE, EDGE_ALIVE_S, NODES, Alive, Member, Members, last_seen, node_key
from headworks.system.cluster.mirror import Mirror, encode
from support import etcd, nginx
from support.cli import Site, site
from support.edge_nodes import deploy
from support.tunnels import wait_for_tunnel, with_openssh
from support.waiting import wait_for

SERVER = "10.9.0.1"
SETTLE_S = 35  # until pooled connections have closed
TASK = 'tasks: {tick: {command: ["true"], trigger: {every: 20s}, node: any}}'
SENSOR = """
topics: {{buffer: {{}}}}
services:
  probe: {{command: [sh, -c, "echo measured; exec sleep 86400"], ready: spawned, node: {0}}}
stages:
  uplink: {{from: buffer, to: "shared:readings", node: {0}}}
"""
STATION = """
topics: {{buffer: {{}}}}
stages:
  pumps:
    from: modbus://*?every=2s
    hosts: [pump-1=127.0.0.1:5020/1, pump-2=127.0.0.1:5020/2, pump-3=127.0.0.1:5020/3]
    fields: {{level: holding 0 int16 * 0.01, flow: holding 1 int16 * 0.1, amps: holding 2 int16 * 0.1}}
    to: buffer
    node: {0}
  uplink: {{from: buffer, to: "shared:{1}", node: {0}}}
"""
WINDOW = """
topics: {windowed: {}, means: {}}
stages:
  means: {from: windowed, to: means, window: 30s, sql: "select key, avg(level) as level from records group by key"}
"""
UPLINKS = {
    "unbatched": "readings",
    "minute": "readings?every=1m",
    "batched": "readings?every=5m",
    "windowed": "windowed?every=5m",
}
PUMPS = """
import random, socket, struct
listener = socket.create_server(("127.0.0.1", 5020))
while connection := listener.accept()[0]:
    while request := connection.recv(12):
        transaction, unit, function, count = struct.unpack(">H4xBB2xH", request)
        noise = (round(random.gauss(300, 10)) for _ in range(count))
        header = transaction, 0, 3 + 2 * count, unit, function, 2 * count
        connection.sendall(struct.pack(f">3H3B{count}H", *header, *noise))
"""
LOAD = """
import socket, sys, threading
def send(connection):
    while True: connection.sendall(bytes(4096))
address = sys.argv[2], int(sys.argv[3])
if sys.argv[1] == "listen":
    listener = socket.create_server(address)
    print(flush=True)
    connection = listener.accept()[0]
else:
    connection = socket.create_connection(address)
    print(flush=True)
threading.Thread(target=send, args=(connection,), daemon=True).start()
while connection.recv(65536): pass
"""


def token(server: Site, *, edge: bool) -> str:
    """A join token."""
    return str(Client(server.home).call("POST", "/v1/nodes/invitations", {"edge": edge}, timeout_s=60)["word"])


def start_servers(stack: ExitStack, count: int) -> Site:
    """Start a cluster, and return its first node."""
    sites = [stack.enter_context(site()) for _ in range(count)]
    for number, server in enumerate(sites, 1):
        ip(f"addr add 10.9.0.{number}/32 dev lo")
        address = f"10.9.0.{number}:443"
        options = "--node", f"s{number}", "--address", address, "--listen", f"127.0.0.1:{7000 + 10 * number}"
        if number == 1:
            server.up("topics: {readings: {}}")
            server.hw("node", "invite", *options).good()
        else:
            server.hw("node", "join", token(sites[0], edge=False), *options).good()
        settings = front.MachineSettings([address, f"127.0.0.1:{number}"], "", str(server.root), nginx.module())
        stack.enter_context(nginx.nginx(server.root, front.configuration(identity.load(server.home), settings), number))
    deploy(sites[0], "clock", TASK.replace("any", "[s1, s2]" if count > 1 else "s1")).good()
    return sites[0]


def start_remote_nodes(stack: ExitStack, server: Site, *edges: str) -> dict[str, tuple[Site, EmulatedLink]]:
    """Join edge nodes and an ordinary node, each behind its own link."""
    nodes = {}
    for number, name in enumerate((*edges, "ordinary"), 1):
        node, link = nodes[name] = stack.enter_context(site()), EmulatedLink(number)
        node.hw("node", "join", token(server, edge=name in edges), "--node", name, before=link.enter).good()
        if name == "ordinary":
            node.hw("node", "topics", "own", before=link.enter).good()
        deploy(server, name, SENSOR.format(name)).good()
        node.until("uplink", "ready")
        node.hw("topic", "produce", "buffer", name, before=link.enter).good()
    wait_for_tunnel(server, "edge")
    return nodes


def move_to_etcd(stack: ExitStack, server: Site) -> None:
    """Move the store to an etcd that all nodes can reach."""
    port = stack.enter_context(etcd.etcd_cluster()).members[0].port
    directory = server.root / "etcd"
    directory.mkdir()
    proxy = f"stream {{ server {{ listen 2379; proxy_pass 127.0.0.1:{port}; }} }}"
    text = f"load_module {nginx.module()}; pid {directory}/pid; error_log stderr; events {{}} {proxy}"
    stack.enter_context(nginx.nginx(directory, text, 2379))
    server.hw("store", "move", f"etcd://{SERVER}:2379/links").good()


def idle(stack: ExitStack, options: argparse.Namespace) -> None:
    """IP bytes in both directions, extrapolated to a day."""
    server = start_servers(stack, 3)
    links = [link for _, link in start_remote_nodes(stack, server, "edge").values()]
    for store in ("embedded", "etcd"):
        if store == "etcd":
            move_to_etcd(stack, server)
        time.sleep(min(SETTLE_S, options.seconds))
        for link in links:
            link.sent_bytes = [0, 0]
        time.sleep(options.seconds)
        edge, ordinary = (sum(link.sent_bytes) / options.seconds * 86400 / 1e6 for link in links)
        wait_for(lambda: all(seen.alive for seen in last_seen(server.home).values()), "all nodes")
        print(f"{store}: edge {edge:.1f} MB/day, ordinary {ordinary:.1f} MB/day, ratio {edge / ordinary:.3f}")


def station(stack: ExitStack, options: argparse.Namespace) -> None:
    """IP bytes in both directions, extrapolated to a day. Every value changes in every poll."""
    server = start_servers(stack, 1)
    deploy(server, "central", WINDOW).good()
    apps = {"idle": SENSOR.format("idle")} | {name: STATION.format(name, target) for name, target in UPLINKS.items()}
    links = {}
    for number, (name, units) in enumerate(apps.items(), 1):
        node = stack.enter_context(site())
        link = links[name] = EmulatedLink(number)
        pumps = stack.enter_context(subprocess.Popen([*link.enter, sys.executable, "-c", PUMPS]))
        stack.callback(pumps.kill)
        node.hw("node", "join", token(server, edge=True), "--node", name, before=link.enter).good()
        deploy(server, name, units).good()
        wait_for_tunnel(server, name)
    time.sleep(min(2 * SETTLE_S, options.seconds))
    for link in links.values():
        link.sent_bytes = [0, 0]
    time.sleep(options.seconds)
    for name, link in links.items():
        print(f"{name}: {sum(link.sent_bytes) / options.seconds * 86400 / 1e6:.1f} MB/day")
    print(server.hw("topic", "ls").out)


def saturated(stack: ExitStack, options: argparse.Namespace) -> None:
    """Count lost heartbeats while two bulk TCP connections fill each link in both directions."""
    server = start_servers(stack, 1)
    nodes = start_remote_nodes(stack, server, "edge", "edge-2", "edge-3")
    for number, (_, link) in enumerate([*nodes.values()] * 2):
        link.bits_per_s, link.loss, link.delay_s = 64_000, 0.05, 0.1
        for enter, role in (((), "listen"), (link.enter, "connect")):
            command = [*enter, sys.executable, "-c", LOAD, role, SERVER, str(9000 + number)]
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
            stack.callback(process.kill)
            process.stdout.readline()
    for node, link in nodes.values():
        node.hw("topic", "produce", "buffer", os.urandom(10_000).hex(), before=link.enter).good()
    for _, link in nodes.values():
        link.sent_bytes = [0, 0]
    failures, samples, deadline = Counter(), 0, time.monotonic() + options.seconds
    while time.monotonic() < deadline:
        failures.update((name, seen.since_at) for name, seen in last_seen(server.home).items() if not seen.alive)
        samples += 1
        time.sleep(0.2)
    for name, (_, link) in nodes.items():
        down, up = (8 * count / options.seconds / link.bits_per_s for count in link.sent_bytes)
        outages = [count / samples for (node, _), count in failures.items() if node == name]
        print(f"{name}: {len(outages)} false failures, down {sum(outages):.1%} of the time; load {down:.0%}/{up:.0%}")
    print(server.hw("topic", "ls").out)
    for words in (("ps", "--node", "edge"), ("logs", "probe@edge"), ("restart", "probe@edge")):
        started_at, result = time.monotonic(), server.hw(*words)
        print(f"hw {' '.join(words)}: status {result.code} after {time.monotonic() - started_at:.0f} s {result.err}")


async def enroll(server: Site, count: int) -> list[identity.Identity]:
    """Register edge nodes that have no processes."""
    own, nodes, address = identity.load(server.home), [], "127.0.0.1:9"
    authority, key = ((server.home / name).read_text() for name in (Layout.NODE_AUTHORITY, Layout.NODE_AUTHORITY_KEY))
    store = Store(Remote(partial(calls.connect, own, own.first_peer)))
    for name in (f"box-{number}" for number in range(count)):
        request = certificates.request(name)
        signed = certificates.sign(
            certificate=authority, key=key, request=request["request"], name=name, platform=own.platform, role="edge"
        )
        await store.put(node_key(name), encode(Member(address, signed["serial"], time.time(), edge=True)))
        node = own._replace(name=name, address=address, listen=address, serial=signed["serial"], edge=True)
        keys = identity.KeyFiles(signed["certificate"], request["key"], authority)
        nodes.append(identity.save(server.root / name, node, keys))
    await store.close()
    return nodes


async def check_in(store: Store, name: str) -> None:
    """Report the last contact every two minutes."""
    await asyncio.sleep(random.uniform(0, 120))
    while True:
        with suppress(Unavailable):
            await store.put(f"{CHECK_INS}/{name}", encode(CheckIn(time.time(), "", 0)))
        await asyncio.sleep(120)


async def simulate(node: identity.Identity) -> None:
    """The heartbeat, watches, check-ins and tunnel of an edge node."""
    store = Store(Remote(partial(calls.connect, node, node.first_peer), slow_link=True))
    members = Members(Path(node.home), node.name, store, lambda: Alive("", 0, 0.0), EDGE_ALIVE_S)
    prefixes = "/app", f"/share/{node.name}", "/awaited", "/reached", "/lease", "/serves", "/topics"
    mirrors = (Mirror(store, prefix, lambda _, value: value).follow() for prefix in prefixes)
    membership = members.stay_alive(), members.follow(NODES), members.follow(ALIVE)
    await asyncio.gather(*membership, *mirrors, keep_tunnel(node, node.first_peer), check_in(store, node.name))


async def fleet(stack: ExitStack, options: argparse.Namespace) -> None:
    """CPU and memory of all processes of one server, including nginx and sshd."""
    server = start_servers(stack, 1)
    roots = [psutil.Process(pid) for pid in (server.pid("boot"), int((server.root / "pid").read_text()))]

    async def measure(title: str) -> None:
        await asyncio.sleep(min(SETTLE_S, options.seconds))
        pids = [process.pid for root in roots for process in (root, *root.children(recursive=True))]
        before = machine.cost(pids).cpu_s
        await asyncio.sleep(options.seconds)
        share = (machine.cost(pids).cpu_s - before) / options.seconds
        alive = sum(seen.member.edge and seen.alive is not None for seen in last_seen(server.home).values())
        tunnels = sum(process.name() == "sshd" for process in psutil.Process(server.pid("system")).children())
        print(f"{title}, {alive} up, {tunnels} tunnels: {share:.1%} of a core, {machine.memory_mb(pids):.0f} MB")

    await measure("baseline")
    nodes = await enroll(server, options.edges)
    tasks = []
    for node in nodes:
        tasks.append(asyncio.create_task(simulate(node)))
        await asyncio.sleep(0.2)
    await measure("embedded")
    await asyncio.to_thread(move_to_etcd, stack, server)
    await measure("etcd")
    for task in filter(asyncio.Task.done, tasks):
        task.result()


def main() -> None:
    """Fetch the programs, then run one scenario in a new network namespace."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenario", choices=("idle", "station", "saturated", "fleet"))
    parser.add_argument("--seconds", type=int, default=300, help="length of each measurement")
    parser.add_argument("--edges", type=int, default=200)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.isolated:
        nginx.unpacked("nginx"), nginx.module(), etcd.program("etcd")
        with with_openssh():
            sys.exit(subprocess.call(["unshare", "--net", sys.executable, "-u", *sys.argv, "--isolated"]))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    ip("link set lo up")
    with ExitStack() as stack:
        if options.scenario == "fleet":
            asyncio.run(fleet(stack, options))
        else:
            {"idle": idle, "station": station, "saturated": saturated}[options.scenario](stack, options)
    print(machine.describe())


if __name__ == "__main__":
    main()
