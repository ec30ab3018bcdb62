"""Failover: the time from a node's failure until its programs run on another node.

    python benchmarks/failover.py                      # 100 failures with each store: ten minutes
    python benchmarks/failover.py --failures 5 --stores embedded

Real nodes on this machine run an ordinary and a singleton service, with the default lease of 6 s. At a random moment,
all processes of the hosting node receive SIGSTOP. This mimics a power cut: connections stay open, and peers are not
notified. Time is measured from the signal to the start that each program records. The node is then killed and
restarted, and the other node fails next.

The embedded store is hosted by a third node that never fails. With PostgreSQL there are two nodes and the leader fails,
so failover includes an election. Several platforms run concurrently, since they mostly wait.
"""

import argparse
import math
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import median

import machine
import psutil

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from headworks.client import Client
from support.cli import Site
from support.machines import machines
from support.postgresql import postgresql
from support.processes import end
from support.waiting import wait_for

RENEWED_S = 2.0  # the lease renewal interval; a failure occurs at a random point in it
STORES = {"embedded": "embedded store", "postgresql": "PostgreSQL, leader failure"}
UNITS = {"api": "service", "writer": "exclusive service"}
PROGRAM = 'read now _ < /proc/uptime; echo "$HEADWORKS_HOME $now" >> "$1"; exec sleep 86400\n'
APP = """
app: shop
services:
  api:
    command: [sh, started.sh, {root}/api]
    node: [a, b]
    ready: spawned
    upgrade: {{healthy_for: 100ms}}
  writer:
    command: [sh, started.sh, {root}/writer]
    node: [a, b]
    exclusive: true
    ready: spawned
    upgrade: {{healthy_for: 100ms}}
"""


def deploy(node: Site) -> None:
    """Both services run on the node `a`."""
    folder = node.root / "shop"
    folder.mkdir()
    (folder / "started.sh").write_text(PROGRAM)
    (folder / "app.yaml").write_text(APP.format(root=node.root))
    node.hw("node", "drain", "b").good()
    node.hw("deploy", str(folder)).good()
    node.hw("node", "drain", "b", "--end").good()


def fail(node: Site, other: Site, root: Path) -> dict[str, float]:
    """By unit, the seconds until it has started on the other node."""
    boot = psutil.Process(node.pid("boot"))
    processes = [boot, *boot.children(recursive=True)]
    failed_at = time.clock_gettime(time.CLOCK_BOOTTIME)
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.suspend()

    def started_at(unit: str) -> float:
        home, at = (root / unit).read_text().splitlines()[-1].split()
        return float(at) if home == str(other.home) and float(at) > failed_at else 0.0

    try:
        return {unit: wait_for(lambda unit=unit: started_at(unit), unit) - failed_at for unit in UNITS}  # type: ignore[misc]
    finally:
        end(processes)


def has_both(node: Site) -> bool:
    """Whether both services run on a node."""
    units = node.units()
    return all(units.get(unit, {}).get("pid") for unit in UNITS)


def has_release(node: Site) -> bool:
    """Whether a node has prepared a release of the app."""
    return bool(Client(node.home).call("GET", "/v1/apps/shop/releases")["releases"]) and any(
        (node.home / "modules/shop/version").glob("[!.]*")
    )


def is_back(node: Site, other: Site) -> bool:
    """Whether a node is up and has stopped the units that moved to the other one."""
    states = {entry["state"] for entry in Client(other.home).call("GET", "/v1/nodes")["nodes"]}
    return states == {"up"} and not any(entry["app"] == "shop" for entry in node.units().values())


def platform(store: str, failures: int) -> list[dict[str, float]]:
    """Measure a series of failovers on one platform."""
    with ExitStack() as closing:
        server = closing.enter_context(postgresql(())) if store == "postgresql" else None
        nodes = closing.enter_context(machines(*(() if server else ("first",)), "a", "b"))
        if server is not None:
            nodes[0].hw("store", "move", server.url("plant")).good()
        deploy(nodes[0])
        results, (node, other) = [], nodes[-2:]
        wait_for(lambda: has_release(other), "the other node to fetch the release")  # else it dies with the first one
        for _ in range(failures):
            time.sleep(random.uniform(0, RENEWED_S))
            if not has_both(node):
                sys.exit("the services have moved without a failure: is this machine too busy to renew leases?")
            results.append(fail(node, other, nodes[0].root))
            node.hw("up", "-d").good()
            wait_for(lambda node=node, other=other: is_back(node, other), "the return of the node")  # type: ignore[misc]
            node, other = other, node
        return results


def row(title: str, seconds: list[float]) -> str:
    """A line of the table."""
    p99 = sorted(seconds)[math.ceil(0.99 * len(seconds)) - 1]
    cells = f"{median(seconds):.1f} s", f"{p99:.1f} s", f"{max(seconds):.1f} s"
    return f"| {title} | {' | '.join(cells)} |"


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--failures", type=int, default=100)
    options.add_argument("--platforms", type=int, default=3, help="side by side, for each store")
    options.add_argument("--stores", nargs="+", choices=STORES, default=list(STORES))
    given = options.parse_args()
    many = min(given.platforms, given.failures)
    parts = [len(range(number, given.failures, many)) for number in range(many)]
    with ThreadPoolExecutor(many * len(given.stores)) as threads:
        working = {store: [threads.submit(platform, store, part) for part in parts] for store in given.stores}
    print(f"{machine.describe()}\n\n| {given.failures} failures each | median | p99 | longest |")
    print("|---|---|---|---|")
    for store, futures in working.items():
        results = [result for future in futures for result in future.result()]
        for unit, title in UNITS.items():
            print(row(f"{STORES[store]}: {title}", [result[unit] for result in results]))


if __name__ == "__main__":
    main()
