"""The faults for `node_checker.py`, injected in sequence without waiting for their effects."""

import math
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

import psutil

from headworks.host.boot_process import hello
from support import exclusive, node_checker
from support.cables import Cables
from support.cli import Site
from support.disks import fill
from support.fake_time import FakeClock
from support.machines import power_off
from support.node_checker import LEASE_S, TASKS, Restore, notes, now, until_all_run
from support.postgresql import USER, Server, program
from support.processes import with_environment
from support.sizes import FIRST_SEED
from support.waiting import wait_for

NAMES = "first", "edge-1", "edge-2"
GONE_S = 8.0  # long enough for instances to fail over and a new leader to be elected
NEWER = "today"  # the app that a copy of the store does not have
Fault = Callable[[Site], None]


class Trouble:
    """Injects kills and freezes. `restores` is input for the checker."""

    def __init__(self, nodes: list[Site]) -> None:
        self.nodes, self.root, self.random = nodes, nodes[0].root, random.Random(FIRST_SEED)
        self.done: list[str] = []
        self.restores: list[Restore] = []
        self.lasting: dict[Site, tuple[float, Callable[[], None]]] = {}  # the deadline and the repair

    def series(self, rounds: int) -> None:
        """Inject this many faults, and wait until all units run again."""
        for _ in range(rounds):
            if len(self.lasting) == len(self.nodes):
                self.rest()
            node, kind = self.choose([node for node in self.nodes if node not in self.lasting])
            self.tell(f"{kind.__name__} {NAMES[self.nodes.index(node)]}")
            kind(node)
            time.sleep(self.random.uniform(0.1, 0.6))
            self.go_on(now())
        self.rest()
        until_all_run(self.root, self.nodes)

    def tell(self, text: str) -> None:
        self.done.append(f"{now():.2f} {text}")

    def choose(self, free: list[Site]) -> tuple[Site, Fault]:
        edges = [node for node in free if node is not self.nodes[0]]  # the first one stops all others, too
        node = self.random.choice(edges if edges and self.random.random() < 0.85 else free)
        return node, self.random.choice(self.kinds()[:2] if node is self.nodes[0] else self.kinds())

    def kinds(self) -> list[Fault]:
        return [self.stop_system, self.kill_system, self.kill_boot, self.stop_boot, self.stop_node, self.lose_power]

    def go_on(self, at: float) -> None:
        """End the faults that have lasted for long enough."""
        for node, (until, end) in list(self.lasting.items()):
            if until <= at:
                del self.lasting[node]
                end()

    def rest(self) -> None:
        """Wait for the end of all faults."""
        while self.lasting:
            time.sleep(0.1)
            self.go_on(now())

    def end(self) -> None:
        self.go_on(math.inf)

    def kill_boot(self, node: Site) -> None:
        _process(node, "system")  # that starts the next one
        boot = _process(node, "boot")
        boot.kill()
        boot.wait()

    def kill_system(self, node: Site) -> None:
        """Only while boot responds: Linux kills a boot that is suspended beyond a lease, and one of the two must
        survive.
        """
        wait_for(lambda: hello(node.home), f"boot of {node.home} to answer")
        _process(node, "system").kill()

    def stop_boot(self, node: Site) -> None:
        _process(node, "system")  # that starts the next one, if Linux kills this one for its leases
        self._stop(node, _process(node, "boot"))

    def stop_system(self, node: Site) -> None:
        self._stop(node, _process(node, "system"))

    def stop_node(self, node: Site) -> None:
        units = with_environment("HEADWORKS_HOME", str(node.home))
        self._stop(node, *units, _process(node, "boot"), _process(node, "system"))  # the units resume first

    def _stop(self, node: Site, *processes: psutil.Process) -> None:
        _signal(processes, signal.SIGSTOP)
        self.lasting[node] = now() + self.random.choice((0.5, LEASE_S)), partial(_signal, processes, signal.SIGCONT)

    def lose_power(self, node: Site) -> None:
        _process(node, "boot")
        power_off(node)
        self.power_on(node)

    def power_on(self, node: Site) -> None:
        node.hw("up", "-d").good()


class AllTrouble(Trouble):
    """Each kind of fault in turn, on any node. The nodes have small disks, skewed clocks and breakable links."""

    def __init__(self, nodes: list[Site], cables: Cables) -> None:
        super().__init__(nodes)
        self.cables, self.clocks = cables, {node: FakeClock(node.root / "clock") for node in nodes}
        self._coming: list[Fault] = []
        for number, node in enumerate(nodes):
            self.clocks[node].advance(2 * number)
            self.lose_power(node)

    def kinds(self) -> list[Fault]:
        return [*super().kinds(), self.stay_off, self.unplug, self.fill_disk, self.advance_clock, self.move_leader]

    def choose(self, free: list[Site]) -> tuple[Site, Fault]:
        self._coming = self._coming or self.random.sample(self.kinds(), len(self.kinds()))
        return self.random.choice(free), self._coming.pop()

    def power_on(self, node: Site) -> None:
        node.hw("up", "-d", env=self.clocks[node].environment).good()

    def stay_off(self, node: Site) -> None:
        _process(node, "boot")
        power_off(node)
        self.lasting[node] = now() + GONE_S, partial(self.power_on, node)

    def unplug(self, node: Site) -> None:
        self.cables.unplug(node)
        self.lasting[node] = now() + self.random.choice((LEASE_S, GONE_S)), partial(self.cables.plug, node)

    def fill_disk(self, node: Site) -> None:
        fill(node.home / "filler")
        self.lasting[node] = now() + self.random.choice((LEASE_S, GONE_S)), (node.home / "filler").unlink

    def advance_clock(self, node: Site) -> None:
        self.clocks[min(self.nodes, key=lambda one: self.clocks[one].now())].advance(5)  # the last one is the first

    def move_leader(self, node: Site) -> None:
        raise NotImplementedError

    def copy(self) -> Callable[[], str]:
        """Back up the store. The returned function restores it, and returns the home that was restored with it."""
        raise NotImplementedError

    def day(self, rounds: int) -> None:
        """A backup, a new app, faults, and tasks that move. Then the backup is restored, and accepted."""
        first, copied_at, restore = self.nodes[0], now(), self.copy()
        node_checker.deploy(first, self.root, NEWER, str(len(self.restores)))
        self.series(rounds)
        self._move_a_task()
        self.tell("restore")
        home, restored_at = restore(), now()
        keeping = [node for node in self.nodes if str(node.home) != home]
        for node in keeping:
            told = f"{NAMES[self.nodes.index(node)]} is ignoring the cluster store"
            wait_for(lambda told=told: told in first.hw("node", "ls").err, told)  # type: ignore[misc]
        time.sleep(LEASE_S)  # an operator is not faster
        accepted_at, homes = now(), {str(node.home) for node in keeping}
        wait_for(
            lambda: homes == {note.home for note in notes(self.root) if note.unit == NEWER and note.at > accepted_at}
        )
        for node in self.random.sample(keeping, len(keeping)):
            first.hw("node", "accept", NAMES[self.nodes.index(node)]).good()
        wait_for(lambda: not any(NEWER in node.units() for node in self.nodes), "the end of the newer app")
        self.restores.append(Restore(copied_at, restored_at, accepted_at, now(), home))
        until_all_run(self.root, self.nodes)

    def _move_a_task(self) -> None:
        """Make the backup's node or tenure of a task outdated."""
        last = [life for life in exclusive.lives(self.root / "beats") if life.unit == TASKS[0]][-1]
        name = NAMES[[str(node.home) for node in self.nodes].index(last.home)]
        self.tell(f"drain {name}")
        self.nodes[0].hw("node", "drain", name).good()
        self.nodes[0].hw("node", "drain", name, "--end").good()
        until_all_run(self.root, self.nodes)


class FirstNodeTrouble(AllTrouble):
    """The first node hosts the store."""

    _is_copied = False

    def kinds(self) -> list[Fault]:
        return [*super().kinds(), self.fill_disk_of_store]

    def choose(self, free: list[Site]) -> tuple[Site, Fault]:
        node, fault = super().choose(free)
        if self._is_copied and fault == self.move_leader:  # nodes refuse a backup from before a move
            self._coming.insert(0, fault)
            return node, self.fill_disk_of_store
        return node, fault

    def fill_disk_of_store(self, _: Site) -> None:
        self.rest()
        self.fill_disk(self.nodes[0])

    def move_leader(self, _: Site) -> None:
        """Move the store, and with it leadership, to another node and back."""
        self.rest()
        for node in (self.random.choice(self.nodes[1:]), self.nodes[0]):
            until_all_run(self.root, self.nodes)
            node.hw("store", "move", "embedded").good()

    def copy(self) -> Callable[[], str]:
        first, file = self.nodes[0], self.root / f"{len(self.restores)}.tar"
        first.hw("backup", str(file)).good()
        self._is_copied = True

        def restore() -> str:
            self._is_copied = False
            power_off(first)
            for path in first.home.iterdir():
                shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
            first.hw("restore", str(file)).good()
            self.power_on(first)
            return str(first.home)

        return restore


class ServerTrouble(AllTrouble):
    """PostgreSQL hosts the store, with a synchronous standby. One address follows the primary."""

    def __init__(self, nodes: list[Site], cables: Cables, primary: Server, standby: Server) -> None:
        self.primary, self.standby, self._port = primary, standby, cables.line(None, primary.port)
        primary.url("plant")
        primary.ask("ALTER SYSTEM SET synchronous_standby_names = '*'")
        primary.ask("SELECT pg_reload_conf()")
        nodes[0].hw("store", "move", f"postgresql://{USER}@127.0.0.1:{self._port}/plant").good()
        super().__init__(nodes, cables)

    def kinds(self) -> list[Fault]:
        return [*super().kinds(), self.crash_server, self.fail_over, self.lose_node_and_primary]

    def move_leader(self, _: Site) -> None:
        self.rest()
        key = "/shared/_cs/elect/leader"
        name = wait_for(lambda: self.nodes[0].hw("store", "get", key).good().out, "a leader")
        self.stay_off(self.nodes[NAMES.index(name)])

    def crash_server(self, _: Site) -> None:
        self.primary.kill()
        self.primary.start()

    def fail_over(self, _: Site) -> None:
        """The standby's new timeline starts a new store epoch."""
        self.primary.kill()
        self.primary, self.standby = self.standby, self.primary
        self.primary.promote()
        self.primary.ask("ALTER SYSTEM SET synchronous_standby_names = '*'")
        self.primary.ask("SELECT pg_reload_conf()")
        self.cables.goals[self._port] = self.primary.port
        self.standby.copy(self.primary)
        self.standby.start()

    def lose_node_and_primary(self, node: Site) -> None:
        """Simulate the loss of a machine with both, until its instances have failed over."""
        self.stay_off(node)
        self.fail_over(node)
        self.lasting[node] = now() + 2 * GONE_S, self.lasting[node][1]

    def copy(self) -> Callable[[], str]:
        """With the commands of docs/clusters/external-store.md."""
        dump = program("pg_dump"), "--schema=headworks", self.primary.url("plant")
        saved = subprocess.run(dump, check=True, capture_output=True).stdout

        def restore() -> str:
            psql = program("psql"), "--single-transaction", "--set=ON_ERROR_STOP=1", self.primary.url("plant")
            subprocess.run(psql, input=b"DROP SCHEMA headworks CASCADE;\n" + saved, check=True, capture_output=True)
            return ""

        return restore


def _process(node: Site, name: str) -> psutil.Process:
    """The process may be restarting while its pid file still refers to a zombie."""

    def living() -> psutil.Process | None:
        process = psutil.Process(node.pid(name))
        return None if process.status() == psutil.STATUS_ZOMBIE else process

    return wait_for(living, f"{name} of {node.home}")


def _signal(processes: Iterable[psutil.Process], number: int) -> None:
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.send_signal(number)
