"""Three nodes on this machine, of which everything is killed or stopped in turn: no exclusive service ever lives twice,
and each planned time is run once. At night the same with PostgreSQL, so that the leader fails, too; then that server
crashes or is replaced by its standby, disks fill up, and clocks differ.
"""

from __future__ import annotations

import math
import random
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import psutil
import pytest

from support import exclusive
from support.cli import Site
from support.disks import fill
from support.fake_time import FakeClock
from support.machines import machines, power_off
from support.postgresql import Server, postgresql, program
from support.processes import with_environment
from support.sizes import FIRST_SEED, size
from support.waiting import wait_for

ROUNDS = size("NODE_ROUNDS", 16)
TOGETHER = 8  # rounds in a row; then all units have to run again
WRITERS, TASKS = ("w1", "w2", "w3", "w4"), ("t1", "t2")
LEASE_S = 3.0
APP = """
version: 1
app: shop
release: "1"
env: {{BEATS: {file}}}
services:
{services}
tasks:
{tasks}
"""
SERVICE = """
  {name}:
    command: [python3, -IS, beats.py, "1e9"]
    node: any
    exclusive: true
    lease: 3s
    ready: spawned
    restart: {{backoff_max: 1s}}
    upgrade: {{healthy_for: 100ms}}
"""
TASK = """
  {name}:
    command: [python3, -IS, beats.py, "0.05"]
    node: any
    trigger: {{every: 1s, missed: all, overlap: buffer_all}}
"""


def deploy(machine: Site, file: Path) -> None:
    folder = machine.root / "shop"
    folder.mkdir()
    (folder / "beats.py").write_text(exclusive.PROGRAM)
    services = "".join(SERVICE.format(name=name) for name in WRITERS)
    tasks = "".join(TASK.format(name=name) for name in TASKS)
    (folder / "app.yaml").write_text(APP.format(file=file, services=services, tasks=tasks))
    machine.hw("deploy", str(folder)).good()


class Trouble:
    """Does something to one node after the other, without waiting for what came of it."""

    def __init__(self, nodes: list[Site]) -> None:
        self.nodes, self.random = nodes, random.Random(FIRST_SEED)
        self.done: list[str] = []
        self.stopped: dict[Site, tuple[float, list[psutil.Process]]] = {}  # until when

    def round(self) -> None:
        free = [node for node in self.nodes if node not in self.stopped]
        if free:
            node, kind = self.choose(free)
            self.done.append(f"{time.clock_gettime(time.CLOCK_BOOTTIME):.2f} {kind.__name__} {node.home}")
            kind(node)
        time.sleep(self.random.uniform(0.1, 0.6))
        self.go_on(time.monotonic())

    def choose(self, free: list[Site]) -> tuple[Site, Callable[[Site], None]]:
        edges = [node for node in free if node is not self.nodes[0]]  # the first one stops all others, too
        node = self.random.choice(edges if edges and self.random.random() < 0.85 else free)
        return node, self.random.choice(self.kinds()[:2] if node is self.nodes[0] else self.kinds())

    def kinds(self) -> list[Callable[[Site], None]]:
        return [self.stop_system, self.kill_system, self.kill_boot, self.stop_boot, self.stop_node, self.lose_power]

    def go_on(self, now: float) -> None:
        """Continue what was stopped for long enough."""
        for node, (until, processes) in list(self.stopped.items()):
            if until <= now:
                _signal(processes, signal.SIGCONT)
                del self.stopped[node]

    def kill_boot(self, node: Site) -> None:
        _process(node, "system")  # that starts the next one
        boot = _process(node, "boot")
        boot.kill()
        boot.wait()

    def kill_system(self, node: Site) -> None:
        _process(node, "boot")
        _process(node, "system").kill()

    def stop_boot(self, node: Site) -> None:
        self._stop(node, _process(node, "boot"))

    def stop_system(self, node: Site) -> None:
        self._stop(node, _process(node, "system"))

    def stop_node(self, node: Site) -> None:
        units = with_environment("HEADWORKS_HOME", str(node.home))
        self._stop(node, *units, _process(node, "boot"), _process(node, "system"))  # the units are the first to go on

    def _stop(self, node: Site, *processes: psutil.Process) -> None:
        _signal(processes, signal.SIGSTOP)
        self.stopped[node] = time.monotonic() + self.random.choice((0.5, LEASE_S)), [*processes]

    def lose_power(self, node: Site) -> None:
        power_off(node)
        node.hw("up", "-d").good()


class ServerTrouble(Trouble):
    """With the store on a server, any node may fail. `clocks`: those of the nodes."""

    def __init__(self, nodes: list[Site], server: Server, clocks: dict[Site, FakeClock]) -> None:
        super().__init__(nodes)
        self.server, self.clocks = server, clocks

    def choose(self, free: list[Site]) -> tuple[Site, Callable[[Site], None]]:
        more = self.crash_server, self.replace_server, self.fill_disk, self.advance_clock, self.stay_off
        return self.random.choice(free), self.random.choice([*self.kinds(), *more])

    def lose_power(self, node: Site, for_s: float = 0.0) -> None:
        power_off(node)
        time.sleep(for_s)
        node.hw("up", "-d", env=self.clocks[node].environment).good()

    def stay_off(self, node: Site) -> None:
        self.lose_power(node, 8.0)  # another one leads then

    def crash_server(self, _: Site) -> None:
        self.server.kill()
        self.server.start()

    def replace_server(self, _: Site) -> None:
        """It comes back as a standby that is promoted: on another timeline, which makes another epoch of the store."""
        self.server.kill()
        (self.server.folder / "data/standby.signal").touch()
        self.server.start()
        promote = program("psql"), self.server.url("plant"), "-c", "SELECT pg_promote()"
        subprocess.run(promote, check=True, capture_output=True)

    def fill_disk(self, node: Site) -> None:
        fill(node.home / "filler")
        time.sleep(self.random.choice((0.5, LEASE_S)))
        (node.home / "filler").unlink()

    def advance_clock(self, node: Site) -> None:
        self.clocks[node].advance(2)


def _process(node: Site, name: str) -> psutil.Process:
    """It may just be started again."""
    return wait_for(lambda: psutil.Process(node.pid(name)), f"{name} of {node.home}")


def _signal(processes: Iterable[psutil.Process], number: int) -> None:
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.send_signal(number)


def test_exclusive_units_never_overlap_and_planned_times_are_run_once() -> None:
    with machines("first", "edge-1", "edge-2") as nodes:
        file = nodes[0].root / "beats"
        deploy(nodes[0], file)
        nodes[0].hw("node", "drain", "edge-2").good()  # what moves in order must not overlap either
        assert not any(unit["pid"] for unit in nodes[2].units().values())
        nodes[0].hw("node", "drain", "edge-2", "--end").good()
        check(Trouble(nodes), file)


def test_an_exclusive_service_that_ends_on_a_full_disk_comes_back_on_another_node() -> None:
    def pids(node: Site) -> dict[str, int]:
        return {name: one["pid"] for name, one in node.units().items() if name in WRITERS and one["pid"]}

    with machines("first", "edge", disk="size=64m,mode=700") as (first, edge):
        file = first.root / "beats"
        deploy(first, file)
        (ended, pid), (healthy, other) = wait_for(lambda: len(found := pids(edge)) == 2 and found).items()
        fill(edge.home / "filler")
        wait_for(lambda: "nothing can be written down on edge" in first.hw("status").out)  # by the runs of its task
        psutil.Process(pid).kill()
        wait_for(lambda: ended in pids(first), f"{ended} to start on the first node")
        assert psutil.pid_exists(other) and healthy not in pids(first)
        (edge.home / "filler").unlink()
        wait_for(lambda: ended not in edge.units() and pids(edge) == {healthy: other})
        lives = exclusive.lives(file)
        assert not list(exclusive.overlaps(lives, ended)) and not any(exclusive.repeated(lives, one) for one in TASKS)


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_the_same_while_leaders_postgresql_disks_and_clocks_fail() -> None:
    with ExitStack() as closing:
        server = closing.enter_context(postgresql())
        nodes = closing.enter_context(machines("first", "edge-1", "edge-2", disk="size=64m,mode=700"))
        nodes[0].hw("store", "move", server.url("plant")).good()
        trouble = ServerTrouble(nodes, server, {node: FakeClock(node.root / "clock") for node in nodes})
        for number, node in enumerate(nodes):
            trouble.clocks[node].advance(5 * number)
            trouble.lose_power(node)
        deploy(nodes[0], nodes[0].root / "beats")
        check(trouble, nodes[0].root / "beats")


def check(trouble: Trouble, file: Path) -> None:
    """Make the trouble, and read what the programs have written meanwhile."""
    try:
        for _ in range(0, ROUNDS, TOGETHER):
            for _ in range(TOGETHER):
                trouble.round()
            trouble.go_on(math.inf)
            now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            wait_for(partial(_all_run, file, now), "all units to run again")
    except AssertionError:
        print(*(trouble.nodes[0].hw(*words).out for words in (("ps",), ("node", "ls"))), sep="\n")
        raise
    finally:
        trouble.go_on(math.inf)
        print(*trouble.done, sep="\n")
    found = exclusive.lives(file)
    told = [line for node in trouble.nodes for line in node.hw("events", "--kind", "RunFailed").out.splitlines()]
    for unit in WRITERS:
        assert not list(exclusive.overlaps(found, unit))
    for unit in TASKS:
        assert not exclusive.repeated(found, unit)
        lives = [one for one in found if one.unit == unit]
        seen = {datetime.fromisoformat(one.nominal_at).timestamp() for one in lives}
        lost = [at for at in range(int(min(seen)), int(max(seen))) if at not in seen]
        runs = {one.run for one in lives}
        unknown = {line.split()[2] for line in told if f"shop/{unit}#" in line and "end unknown" in line} - runs
        assert len(lost) <= len(unknown), (lost, unknown)


def _all_run(file: Path, since: str) -> bool:
    now, found = time.clock_gettime(time.CLOCK_BOOTTIME), exclusive.lives(file)
    return all(_has_run(found, name, since, now) for name in (*WRITERS, *TASKS))


def _has_run(found: list[exclusive.Life], unit: str, since: str, now: float) -> bool:
    """Whether a service lives, or a task was run for a time since then."""
    mine = [one for one in found if one.unit == unit]
    return any(one.nominal_at > since or (one.nominal_at == "0" and one.last > now - 0.5) for one in mine)
