"""Reloads under load: the number of failed requests while a web service is replaced repeatedly.

    python benchmarks/reloads.py                  # 20 swaps: four minutes
    python benchmarks/reloads.py --swaps 500      # an hour

The supervisor holds the socket (`listen:` in Headworks), so connections queue until they are accepted. The server is
written in both Python and JavaScript, since PM2 shares sockets only among Node programs. One variant drains its
requests on the stop signal; the other exits immediately, which drops requests in flight under any supervisor. Each
request uses a new connection. A swap lasts until the reload command returns. For Headworks that is at least 5 s, the
time that the first new process must run before the second is replaced. Peers make few swaps, since they are slow.
"""

import argparse
import json
import multiprocessing
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path
from typing import Any

import machine
from peers import Circus, Headworks, Peer, Pm2, Workspace
from tables import Results, Row, table

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.ports import free_port
from support.waiting import wait_for

WORKERS = 2  # of the service
ANSWER_S_MAX = 10.0  # after that a request has failed
PEER_SWAPS_MAX = 10

SERVER = """import os, select, signal, socket, sys
ear = socket.socket(fileno=int(sys.argv[2]))
woken, wake = socket.socketpair()
wake.setblocking(False)
signal.set_wakeup_fd(wake.fileno())
if sys.argv[1] == "polite":
    signal.signal(signal.SIGTERM, lambda *_: None)
ear.setblocking(False)
while woken not in select.select([ear, woken], [], [])[0]:
    try:
        taken = ear.accept()[0]
    except BlockingIOError:  # another worker was quicker
        continue
    taken.setblocking(True)
    asked = b""
    while b"\\r\\n\\r\\n" not in asked and (more := taken.recv(4096)):
        asked += more
    taken.sendall(b"HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\nConnection: close\\r\\n\\r\\nok")
    taken.close()
"""
NODE_SERVER = """const [, , manner, port] = process.argv
const server = require("http").createServer((_, answer) => answer.setHeader("Connection", "close").end("ok"))
server.listen(port, "127.0.0.1")
if (manner == "polite") process.on("SIGINT", () => server.close(() => process.exit(0)))
"""


class Web:
    """The configuration and reload command of the service under one supervisor."""

    name, program = "mark.py", SERVER  # the first identifies its processes

    def __init__(self, peer: Peer, manner: str) -> None:
        self.peer, self.manner, self.port = peer, manner, free_port()

    def write(self, workspace: Workspace) -> None:
        raise NotImplementedError

    def begin(self, workspace: Workspace) -> None:
        """Finish the setup after the supervisor has started."""

    def swap(self, workspace: Workspace) -> list[str | Path]:
        raise NotImplementedError


class OurWeb(Web):
    """`listen:` and `hw restart`."""

    def write(self, workspace: Workspace) -> None:
        command = f"[{sys.executable}, -IS, {workspace.child}, {self.manner}, '3']"
        more = f"ready: spawned, instances: {workspace.count}, listen: {{web: 'tcp://127.0.0.1:{self.port}'}}"
        text = f"platform: bench\nservices:\n  web: {{command: {command}, {more}}}\n"
        (workspace.folder / "platform.yaml").write_text(text)

    def swap(self, workspace: Workspace) -> list[str | Path]:
        return [Headworks.hw, "restart", "web"]


class CircusWeb(Web):
    """A socket of its own, and `circusctl reload`."""

    def write(self, workspace: Workspace) -> None:
        (workspace.folder / "circus.ini").write_text(f"""
[circus]
endpoint = ipc://{workspace.folder}/endpoint
pubsub_endpoint = ipc://{workspace.folder}/pubsub
[socket:web]
host = 127.0.0.1
port = {self.port}
backlog = 4096
[watcher:web]
cmd = {sys.executable} -IS {workspace.child} {self.manner} $(circus.sockets.web)
numprocesses = {workspace.count}
use_sockets = True
copy_env = True
""")

    def swap(self, workspace: Workspace) -> list[str | Path]:
        ask = [self.peer.tools / "bin" / "circusctl", "--endpoint", f"ipc://{workspace.folder}/endpoint"]
        return [*ask, "reload", "web", "--waiting"]


class Pm2Web(Web):
    """Its cluster mode, and `pm2 reload`."""

    name, program = "mark.js", NODE_SERVER

    def write(self, workspace: Workspace) -> None:
        app = {"name": "web", "script": str(workspace.child), "args": f"{self.manner} {self.port}"}
        apps = [{**app, "exec_mode": "cluster", "instances": workspace.count}]
        (workspace.folder / "apps.json").write_text(json.dumps({"apps": apps}))

    def swap(self, workspace: Workspace) -> list[str | Path]:
        return [self.peer.tools / "node_modules/.bin/pm2", "reload", "web"]


KINDS: dict[type[Peer], type[Web]] = {Headworks: OurWeb, Circus: CircusWeb, Pm2: Pm2Web}


def ask(port: int, path: str = "/", answer_s: float = ANSWER_S_MAX) -> str:
    """Send one request on a new connection. Returns `ok`, `wrong` for an unexpected response, or `failed`."""
    answer = b""
    try:
        with socket.create_connection(("127.0.0.1", port), answer_s) as connection:
            connection.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            while more := connection.recv(4096):
                answer += more
    except OSError:
        return "failed"
    if answer.startswith(b"HTTP/1.1 200 ") and answer.endswith(b"\r\n\r\nok"):
        return "ok"
    return "wrong" if answer.startswith(b"HTTP/1.1 ") and b"\r\n\r\n" in answer else "failed"


def client(port: int, pause_s: float, going: Synchronized[int], counts: Mapping[str, Any]) -> None:
    """Send requests until stopped, pausing after each response."""
    while going.value:
        begun = time.perf_counter()
        answer = ask(port)
        taken_s = time.perf_counter() - begun
        with counts["asked"].get_lock():
            counts["asked"].value += 1
            if answer != "ok":
                counts[answer].value += 1
            counts["slowest_s"].value = max(counts["slowest_s"].value, taken_s)
        time.sleep(pause_s)


class Clients:
    """Client processes and their request counts."""

    def __init__(self, port: int, count: int, pause_s: float = 0.0) -> None:
        self.going = multiprocessing.Value("l", 1)
        self.counts = {name: multiprocessing.Value("d", 0.0) for name in ("asked", "failed", "wrong", "slowest_s")}
        given = (port, pause_s, self.going, self.counts)
        self._all = [multiprocessing.Process(target=client, args=given, daemon=True) for _ in range(count)]

    def __getitem__(self, name: str) -> float:
        return float(self.counts[name].value)

    def __enter__(self) -> Clients:
        for process in self._all:
            process.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.going.value = 0
        for process in self._all:
            process.join()


@contextmanager
def serving(web: Web) -> Iterator[Workspace]:
    """Start the service under its supervisor, and wait until it responds."""
    folder = Path(tempfile.mkdtemp(prefix="hw-bench-"))
    workspace = Workspace(folder, folder / web.name, WORKERS)
    workspace.child.write_text(web.program)
    web.write(workspace)
    try:
        web.peer.up(workspace)
        web.begin(workspace)
        wait_for(lambda: ask(web.port) == "ok" and len(workspace.children()) == WORKERS, "an answer")
        yield workspace
    finally:
        web.peer.down(workspace)
        shutil.rmtree(folder, ignore_errors=True)


def measure(peer: Peer, manner: str, swaps: int, requests: int, clients: int) -> dict[str, float]:
    """Reload until both the number of swaps and the number of requests are reached."""
    web = KINDS[type(peer)](peer, manner)
    with serving(web) as workspace, Clients(web.port, clients) as asking:
        before, done, begun = workspace.children(), 0, time.perf_counter()
        while done < swaps or asking["asked"] < requests:
            command = subprocess.run(
                web.swap(workspace), env=peer.environment(workspace), capture_output=True, text=True, check=False
            )
            if command.returncode:
                raise RuntimeError(f"{manner}, swap {done + 1}: {(command.stderr or command.stdout).strip()}")
            done += 1
        taken_s = time.perf_counter() - begun
        wait_for(lambda: not before & workspace.children(), "the last swap")
    results = {"failed": asking["failed"] + asking["wrong"], "swaps": done, "requests": asking["asked"],
             "swap": taken_s / done, "slowest": asking["slowest_s"] * 1e3}  # fmt: skip
    return {f"{manner} {key}": value for key, value in results.items()}


ROWS = tuple(
    Row(f"{manner} {key}", title.format(manner=words), form, compared=False)
    for manner, words in (("polite", "graceful shutdown"), ("abrupt", "immediate exit"))
    for key, title, form in (
        ("failed", "{manner}: failed requests", "{:.0f}"),
        ("requests", "… total requests", "{:,.0f}"),
        ("swaps", "… reloads", "{:.0f}"),
        ("swap", "… time per reload", "{:.2f} s"),
        ("slowest", "… slowest request", "{:,.0f} ms"),
    )
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    names = [kind.name for kind in KINDS if kind is not Headworks]
    parser.add_argument("--peers", nargs="*", choices=names, default=names)
    parser.add_argument("--swaps", type=int, default=20, help=f"ours; a peer makes at most {PEER_SWAPS_MAX}")
    parser.add_argument("--requests", type=int, default=0, help="at least so many to us, with more swaps if need be")
    parser.add_argument("--clients", type=int, default=8)
    tools = Path(__file__).resolve().parent.parent / "build" / "peers"
    parser.add_argument("--tools", type=Path, default=tools, help="where the peers are installed, and kept")
    options = parser.parse_args()
    print(f"{machine.describe()}, clients: {options.clients}\n", flush=True)
    results, shortfalls = [], []
    for kind in (kind for kind in KINDS if kind is Headworks or kind.name in options.peers):
        peer, ours = kind(options.tools.resolve()), kind is Headworks
        try:
            results.append(Results(f"{peer.name} {peer.install()}"))
            for manner in ("polite", "abrupt"):
                print(f"{peer.name}, {manner}", file=sys.stderr, flush=True)
                full = ours and manner == "polite"
                swaps, requests = (options.swaps, options.requests) if full else (min(PEER_SWAPS_MAX, options.swaps), 0)
                results[-1].add(measure(peer, manner, swaps, requests, options.clients))
        except (RuntimeError, OSError, AssertionError, subprocess.SubprocessError) as error:
            shortfalls.append(f"{peer.name}: {error}")
    print(table(ROWS, results))
    for line in shortfalls:
        print(f"\n* {line}")


if __name__ == "__main__":
    main()
