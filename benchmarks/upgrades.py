"""The errors that clients see, and the time to roll back, when a web service gets good and bad releases under load.

    python benchmarks/upgrades.py                        # ours, circus and PM2: ten minutes
    python benchmarks/upgrades.py --peers --good 3 --bad 3

A release is a file that the program reads at startup. Bad releases crash immediately, respond incorrectly, or hang
before they listen. Headworks gets each with `hw deploy`, and its `app.yaml` declares a smoke test. The peers have no
notion of releases, so a script reloads, runs the same smoke test ten times, and on any failure restores the old release
and reloads again.
"""

import argparse
import itertools
import subprocess
import sys
import time
from pathlib import Path

import machine
from peers import Circus, Headworks, Peer, Pm2, Workspace
from reloads import WORKERS, CircusWeb, Clients, OurWeb, Pm2Web, Web, ask, serving
from tables import Results, Row, table

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.waiting import wait_for

BAD = {"crash": "crash at startup", "wrong": "wrong responses", "hang": "hang at startup"}
DEADLINE_S, TEST_S, TESTS = 4, 2, 10
PAUSE_S = 0.01  # of a client after each answer
ROLLED_BACK = 6  # exit code of `hw deploy`

SERVER = """import os, select, signal, socket, sys, time
release = open(os.path.join(os.path.dirname(os.path.abspath(sys.argv[0])), "release")).read()
if release.startswith("crash"):
    sys.exit(1)
if release.startswith("hang"):
    time.sleep(86400)
is_wrong = release.startswith("wrong")
ear = socket.socket(fileno=int(sys.argv[2]))
woken, wake = socket.socketpair()
wake.setblocking(False)
signal.set_wakeup_fd(wake.fileno())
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
    status = b"500 No" if is_wrong and b"/check" in asked else b"200 OK"
    taken.sendall(b"HTTP/1.1 " + status + b"\\r\\nConnection: close\\r\\n\\r\\n" + (b"no" if is_wrong else b"ok"))
    taken.close()
"""
NODE_SERVER = """const [, , , port] = process.argv
const release = require("fs").readFileSync(require("path").join(__dirname, "release"), "utf8")
if (release.startsWith("crash")) process.exit(1)
const isWrong = release.startsWith("wrong")
const server = require("http").createServer((asked, answer) => {
  answer.statusCode = isWrong && asked.url == "/check" ? 500 : 200
  answer.setHeader("Connection", "close").end(isWrong ? "no" : "ok")
})
if (release.startsWith("hang")) setInterval(() => {}, 1e6)
else server.listen(port, "127.0.0.1")
process.on("SIGINT", () => server.listening ? server.close(() => process.exit(0)) : process.exit(0))
"""
APP = """\
app: shop
services:
  web:
    command: [{python}, -IS, mark.py, polite, '3', '{mark}']
    instances: {count}
    listen: {{web: 'tcp://127.0.0.1:{port}'}}
    ready: {{http: 'http://127.0.0.1:{port}/', within: {test}s}}
    upgrade:
      healthy_for: 1s
      deadline: {deadline}s
      smoke: [{{http: 'http://127.0.0.1:{port}/check', failures: 1}}]
"""


class Reloaded(Web):
    """A service that is deployed by a script with a smoke test."""

    def write(self, workspace: Workspace) -> None:
        (workspace.folder / "release").write_text("good-0")
        super().write(workspace)

    def release(self, workspace: Workspace, name: str) -> None:
        """Deploy a release, and roll back if it fails."""
        before = (workspace.folder / "release").read_text()
        self._reload(workspace, name)
        if any(ask(self.port, "/check", TEST_S) != "ok" for _ in range(TESTS)):
            self._reload(workspace, before)

    def _reload(self, workspace: Workspace, name: str) -> None:
        (workspace.folder / "release").write_text(name)
        subprocess.run(self.swap(workspace), env=self.peer.environment(workspace), capture_output=True, check=False)


class OurUpgrades(OurWeb):
    """`hw deploy`."""

    program = SERVER

    def write(self, workspace: Workspace) -> None:
        (workspace.folder / "platform.yaml").write_text("platform: bench\n")
        app = workspace.folder / "shop"
        app.mkdir()
        (app / "mark.py").write_text(SERVER)
        given = {"port": self.port, "count": workspace.count, "test": TEST_S, "deadline": DEADLINE_S}
        (app / "app.yaml").write_text(APP.format(python=sys.executable, mark=workspace.child, **given))

    def begin(self, workspace: Workspace) -> None:
        wait_for(lambda: self.peer.first_daemon(workspace), "the platform")
        self.release(workspace, "good-0", (0,))

    def release(self, workspace: Workspace, name: str, codes: tuple[int, ...] = (0, ROLLED_BACK)) -> None:
        (workspace.folder / "shop/release").write_text(name)
        command = [Headworks.hw, "deploy", workspace.folder / "shop", "--release", name]
        done = subprocess.run(
            command, env=self.peer.environment(workspace), capture_output=True, text=True, check=False
        )
        if done.returncode not in codes:
            raise RuntimeError(f"{name}: {done.stderr.strip() or done.stdout.strip()}")


class CircusUpgrades(Reloaded, CircusWeb):
    """`circusctl reload`."""

    program = SERVER


class Pm2Upgrades(Reloaded, Pm2Web):
    """`pm2 reload`."""

    program = NODE_SERVER


KINDS: dict[type[Peer], type[OurUpgrades | Reloaded]] = {
    Headworks: OurUpgrades,
    Circus: CircusUpgrades,
    Pm2: Pm2Upgrades,
}


def is_back(web: Web, workspace: Workspace) -> bool:
    """Whether all instances run and respond correctly."""
    return len(workspace.children()) == WORKERS and all(ask(web.port) == "ok" for _ in range(2 * TESTS))


def measure(web: OurUpgrades | Reloaded, good: int, bad: int, clients: int, found: Results) -> None:
    """First the good releases, then the bad ones."""
    with serving(web) as workspace:
        for word, names in (("good", ["good"] * good), ("bad", list(itertools.islice(itertools.cycle(BAD), bad)))):
            with Clients(web.port, clients, PAUSE_S) as asking:
                for number, name in enumerate(names, 1):
                    begun = time.perf_counter()
                    web.release(workspace, f"{name}-{number}")
                    wait_for(lambda: is_back(web, workspace), f"good answers after {name}-{number}")
                    found.add({name: time.perf_counter() - begun})
            found.add({f"{word} {key}": asking[key] for key in ("asked", "failed", "wrong")})
            found.add({f"{word} slowest": asking["slowest_s"]})


ROWS = (
    Row("good failed", "{good} good releases: failed requests", "{:.0f}", compared=False),
    Row("good asked", "… total requests", "{:,.0f}", compared=False),
    Row("good", "… time per deployment", "{:.1f} s"),
    Row("good slowest", "… slowest request", "{:.2f} s"),
    Row("bad failed", "{bad} bad releases: failed requests", "{:.0f}", compared=False),
    Row("bad wrong", "… wrong responses", "{:,.0f}"),
    Row("bad asked", "… total requests", "{:,.0f}", compared=False),
    Row("bad slowest", "… slowest request", "{:.2f} s"),
    *(Row(kind, f"time to roll back: {words}", "{:.1f} s") for kind, words in BAD.items()),
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    names = ["circus", "PM2"]
    parser.add_argument("--peers", nargs="*", choices=names, default=names)
    parser.add_argument("--good", type=int, default=20, help="releases")
    parser.add_argument("--bad", type=int, default=10)
    parser.add_argument("--clients", type=int, default=4)
    tools = Path(__file__).resolve().parent.parent / "build" / "peers"
    parser.add_argument("--tools", type=Path, default=tools, help="where the peers are installed, and kept")
    options = parser.parse_args()
    print(f"{machine.describe()}, instances: {WORKERS}, clients: {options.clients}\n", flush=True)
    results, shortfalls = [], []
    for kind, web in KINDS.items():
        peer = kind(options.tools.resolve())
        if kind is not Headworks and peer.name not in options.peers:
            continue
        try:
            results.append(Results(f"{peer.name} {peer.install()}"))
            print(peer.name, file=sys.stderr, flush=True)
            measure(web(peer, "polite"), options.good, options.bad, options.clients, results[-1])
        except (RuntimeError, OSError, AssertionError, subprocess.SubprocessError) as error:
            shortfalls.append(f"{peer.name}: {error}")
    print(table(ROWS, results, good=options.good, bad=options.bad))
    for line in shortfalls:
        print(f"\n* {line}")


if __name__ == "__main__":
    main()
