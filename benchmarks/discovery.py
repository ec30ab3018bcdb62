"""Discovery: how quickly another node sees a new instance of a service, and drops a dead one.

    python benchmarks/discovery.py                 # about a minute
    python benchmarks/discovery.py --starts 3

Two real nodes run on this machine, each behind its own nginx. A service with `publish: {name: …}` starts on the second
node, records when it listens, and is then killed without a restart. On the first node, which publishes a service of its
own, a browser requests the name and a program lists the app's processes in the cluster store. Finally, the second node
receives SIGSTOP to mimic a power cut.
"""

import argparse
import http.client
import os
import signal
import socket
import ssl
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median

import machine
import psutil

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from headworks.client import Client
from headworks.nodes import nginx as front
from headworks.nodes.identity import load
from support.cli import Site, site
from support.nginx import module, nginx, three_ports, wrapper_in
from support.ports import free_port
from support.processes import end
from support.waiting import wait_for

NAME = "shop.example.com"
ROWS = (
    "instance listens → routed",
    "… listed",
    "instance killed → route removed",
    "… unlisted",
    "node fails → route removed",
    "… unlisted",
)
WEB = """
import os, socket, sys, time
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
with open(sys.argv[2], "w") as file:
    print(os.getpid(), time.monotonic(), file=file)
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"].replace("@", "\\0", 1))
while True:
    with server.accept()[0] as line:
        line.recv(4096)
        line.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\n")
"""
APP = """
app: shop
services:
  web:
    command: [python3, -IS, web.py, "{port}", {root}/web]
    node: edge
    ready: {{notify: 30s}}
    restart: {{policy: never}}
    publish: {{port: {port}, name: {name}}}
    upgrade: {{healthy_for: 100ms}}
  other: {{command: [sleep, "86400"], node: first, ready: spawned, publish: {other}, upgrade: {{healthy_for: 100ms}}}}
"""


@contextmanager
def two_nodes() -> Iterator[tuple[Site, Site, int]]:
    """The nodes, and the port at which browsers reach the first one."""
    with ExitStack() as closing:
        first, edge, ports = closing.enter_context(site()), closing.enter_context(site()), (free_port(), free_port())
        os.environ["PATH"] = wrapper_in(first.root)
        first.up()
        for node, name, port in zip((first, edge), ("first", "edge"), ports, strict=True):
            node_options = "--node", name, "--address", f"127.0.0.1:{port}", "--listen", f"127.0.0.1:{three_ports()}"
            words = ("invite",) if node is first else ("join", first.hw("node", "invite", "--json").good().json["word"])
            node.hw("node", *words, *node_options).good()
            identity, folder = load(str(node.home)), node.root / "front"
            assert identity is not None
            folder.mkdir()
            text = front.configuration(
                identity, front.MachineSettings([f"127.0.0.1:{port}"], "", str(folder), module())
            )
            closing.enter_context(nginx(folder, text, port))
        (first.folder / "shop").mkdir()
        (first.folder / "shop/web.py").write_text(WEB)
        app = APP.format(port=free_port(), other=free_port(), name=NAME, root=first.root)
        (first.folder / "shop/app.yaml").write_text(app)
        first.hw("deploy", str(first.folder / "shop")).good()
        yield first, edge, ports[0]


class Seeker:
    """A client that discovers services on one node."""

    def __init__(self, node: Site, port: int) -> None:
        self._client, self._port = Client(node.home), port
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname, self._tls.verify_mode = False, ssl.CERT_NONE

    def _connect(self) -> ssl.SSLSocket:
        return self._tls.wrap_socket(socket.create_connection(("127.0.0.1", self._port), 10), server_hostname=NAME)

    def answers(self) -> bool:
        connection = http.client.HTTPConnection(NAME)
        with self._connect() as connection.sock:
            connection.request("GET", "/")
            return connection.getresponse().status == 200

    def is_unknown(self) -> bool:
        """Whether nginx has no instance to try for the name."""
        try:
            self._connect().close()
        except ssl.SSLError as error:
            return "UNRECOGNIZED_NAME" in str(error)
        return False

    def is_listed(self) -> bool:
        entries = self._client.call("GET", "/v1/store", prefix="/shared/app/shop/processes")["entries"]
        return any(entry["key"].endswith("/web@edge") for entry in entries)

    def times(self, happen: Callable[[], object], *, lives: bool) -> list[float]:
        """The times at which the name and the list reflect a change."""

        def when(holds: Callable[[], bool]) -> float:
            wait_for(holds, "the first node to follow")
            return time.monotonic()

        with ThreadPoolExecutor() as threads:
            both = self.answers if lives else self.is_unknown, lambda: self.is_listed() == lives
            results = threads.map(when, both)
            happen()
            return list(results)


def measure(starts: int) -> Iterator[tuple[int, float]]:
    """The number of a row, and seconds."""
    with two_nodes() as (first, edge, port):
        seeker, note = Seeker(first, port), first.root / "web"
        seeker.times(lambda: None, lives=True)
        for _ in range(starts):
            pid, killed_at = int(note.read_text().split()[0]), time.monotonic()
            gone = seeker.times(lambda pid=pid: os.kill(pid, signal.SIGKILL), lives=False)  # type: ignore[misc]
            yield from enumerate((at - killed_at for at in gone), 2)
            results = seeker.times(lambda: Client(edge.home).ask("start", ["shop/web"]), lives=True)
            yield from enumerate(max(0.0, at - float(note.read_text().split()[1])) for at in results)
        boot = psutil.Process(edge.pid("boot"))
        processes, failed_at = [boot, *boot.children(recursive=True)], time.monotonic()
        try:
            gone = seeker.times(lambda: [process.suspend() for process in processes], lives=False)
        finally:
            end(processes)
        yield from enumerate((at - failed_at for at in gone), 4)


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--starts", type=int, default=50)
    results = defaultdict(list)
    for row, seconds in measure(max(options.parse_args().starts, 1)):
        results[row].append(seconds)
    print(f"{machine.describe()}\n\n| seen from another node | samples | median | longest |\n|---|---|---|---|")
    for row, title in enumerate(ROWS):
        longest = f"{max(results[row]):.2f} s"
        print(f"| {title} | {len(results[row])} | {median(results[row]):.2f} s | {longest} |")


if __name__ == "__main__":
    main()
