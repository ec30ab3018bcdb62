"""After any stops, restarts and deployments on three nodes, each instance runs exactly once."""

import os
import random
import signal
import threading
import time

import pytest

from support.cli import Site
from support.machines import machines, power_off
from support.processes import with_environment
from support.sizes import FIRST_SEED, size
from support.waiting import wait_for

ROUNDS = size("NODE_FAULTS", 8)
APP = """
version: 2
app: shop
release: "{release}"
services:
  api: {{command: [sh, -c, ": {release}; exec sleep 86400"], node: any, instances: 3, ready: {{alive: 100ms}},
         upgrade: {{healthy_for: 100ms, smoke: [{{exec: [{test}]}}]}}}}
  each: {{command: [sleep, "86400"], node: every, ready: spawned, upgrade: {{healthy_for: 0s}}}}
  db: {{command: [sleep, "86400"], ready: spawned, upgrade: {{healthy_for: 0s}}}}
"""


WANTED = {"api.1": 1, "api.2": 1, "api.3": 1, "each": 3, "db": 1}  # on how many nodes


def deploy(machine: Site, number: int, test: str) -> int:
    folder = machine.root / "shop"
    folder.mkdir(exist_ok=True)
    (folder / "app.yaml").write_text(APP.format(release=f"1.{number}", test=test))
    return machine.hw("deploy", str(folder), "--timeout", "60").code


def running(machine: Site) -> set[str]:
    """Return the app's ready instances on a node, or none if its processes differ from its report."""
    units = machine.units()
    living = {
        candidate.pid
        for candidate in with_environment("HEADWORKS_HOME", str(machine.home))
        if "sleep" in candidate.cmdline()[:1]
    }
    if living != {candidate["pid"] for candidate in units.values() if candidate["pid"]}:
        return set()
    return {name for name, candidate in units.items() if candidate["app"] == "shop" and candidate["ready"]}


def places(nodes: list[Site]) -> dict[str, int]:
    counts: dict[str, int] = {}
    for node in nodes:
        for name in running(node):
            counts[name] = counts.get(name, 0) + 1
    return counts


@pytest.mark.slow
def test_each_instance_runs_once_after_any_faults() -> None:
    rng = random.Random(FIRST_SEED)
    with machines("first", "edge", "north") as nodes:
        assert deploy(nodes[0], 0, '"true"') == 0
        for number in range(1, ROUNDS + 1):
            done, working = [], list[threading.Thread]()
            for _ in range(rng.randint(1, 3)):
                node, action = (
                    rng.choice(nodes),
                    rng.choice(["kill", "power", "freeze", "deploy", "bad", "drain", "wait"]),
                )
                done.append((nodes.index(node), action))
                work = threading.Thread(target=fault, args=(node, action, number, rng))
                work.start()
                working.append(work)
                if rng.random() < 0.5:  # else the next fault comes meanwhile
                    work.join()
                else:
                    time.sleep(rng.uniform(0.0, 2.0))
            for work in working:
                work.join()
            for node in nodes:
                nodes[0].hw("node", "drain", ("first", "edge", "north")[nodes.index(node)], "--end")
            wait_for(lambda: places(nodes) == WANTED, f"rest after {done} in round {number}")
            releases = {str(app["release"]) for node in nodes for app in apps(node)}
            assert len(releases) == 1, (done, releases)


def apps(node: Site) -> list[dict[str, object]]:
    return [app for app in node.hw("app", "ls", "--json").json["apps"] if app["name"] == "shop"]


def fault(node: Site, what: str, number: int, rng: random.Random) -> None:
    if what == "kill":
        os.kill(node.pid("system"), signal.SIGKILL)
    elif what == "power":
        power_off(node)
        time.sleep(rng.choice((0.0, 2.0, 8.0)))
        node.hw("up", "-d").good()
    elif what == "freeze":
        pid = node.pid("system")
        os.kill(pid, signal.SIGSTOP)
        time.sleep(rng.choice((1.0, 8.0)))
        os.kill(pid, signal.SIGCONT)
    elif what == "deploy":
        deploy(node, number, '"true"')
    elif what == "bad":
        deploy(node, number + 1000, '"false"')
    elif what == "drain":
        node.hw("node", "drain", rng.choice(("first", "edge", "north")), "--timeout", "20")
