"""The real stages of a chain on a simulated cluster. The wiring changes at any moment, even during a change.

Processes are interleaved at each request. They are killed, hang, lose responses, and briefly outlive their
configuration. Each stage appends its name to the value of a record.
"""

import logging
import random
from types import SimpleNamespace

import pytest
from greenlet import getcurrent, greenlet

from headworks.errors import Unavailable
from headworks.stage import delivery
from headworks.stage.delivery import Delivery
from headworks.stage.interface import Ends
from headworks.stage.kafka import chain
from headworks.stage.kafka.chain import Chain
from headworks.stage.kafka.topic_target import TopicTarget, Way
from headworks.stage.kafka.topics import TopicSource
from headworks.stage.transforms.transform import Result
from headworks.streams.log.record_batch import Record
from support.arrivals import KEYS, Arrivals
from support.listed_source import ListedDeadLetters
from support.simulated_cluster import SimulatedCluster
from support.sizes import seeds, size

NAMES, ENDS = "abcd", ("end", "table")
REQUEST_S = 0.001
TURNS_MAX = 60_000


class Table:
    """A target that keeps the positions itself, for each source."""

    delay_s, takes_several, throttled_until = 0.0, True, 0.0

    def __init__(self, world):
        self._world, self.written = world, {}

    def open(self, source, partitions):
        self._positions = self._world.positions.setdefault(source, {})
        self.written = {number: position for number, position in self._positions.items() if number in partitions}
        return self.written

    def write(self, records, places):
        self._world.request()
        self._world.cluster.append("table", records)
        self._positions |= places
        self.written = self.written | places

    def tick(self):
        pass

    flush = close = tick


class World:
    """raw ─► some stages, each with a topic of its name ─► `end` and `table`. It is their clock, too."""

    def __init__(self, seed):
        self.chance, self._main = random.Random(seed), getcurrent()
        partitions = {name: self.chance.randint(1, 3) for name in ("raw", *NAMES, *ENDS)}
        self.cluster = SimulatedCluster(partitions, self.request)
        self._instances = {name: self.chance.choice((1, 1, 2)) for name in (*NAMES, *ENDS)}
        self.sources, self.positions, self.processes = {}, {}, {}
        self.written, self.faults, self._now = 0, 0.0, 1e9

    def monotonic(self):
        return self._now

    time = monotonic

    def sleep(self, seconds):
        until = self._now + seconds
        self._main.switch()
        while self._now < until:
            self._main.switch()

    def request(self):
        self._main.switch()
        if self.chance.random() < self.faults:
            raise Unavailable("no answer")

    def apply(self, order):
        topics = ["raw", *order]
        self.sources = dict(zip(order, topics, strict=False)) | dict.fromkeys(ENDS, topics[-1])

    def wiring(self):
        self.request()
        return {f"main.{name}.to.{name}": source for name, source in self.sources.items()}

    def restart(self, name, number):
        if old := self.processes.pop((name, number), None):
            old.throw()
        if name not in self.sources:
            return

        def apply(topic, partition, records):
            return Result(
                [record._replace(value=record.value + name.encode() * (name in NAMES)) for record in records], {}
            )

        group, count, is_own = f"main.{name}.to.{name}", self._instances[name], name != "table"
        about = Chain("oldest", (number, count), self.wiring)
        source = TopicSource(self.cluster, self.sources[name], group, about, is_own=is_own)
        target = TopicTarget(self.cluster, name, group, Way(True, count == 1)) if is_own else Table(self)
        stage = Delivery(name, Ends(source, target, ListedDeadLetters()), SimpleNamespace(apply=apply))
        never_over = SimpleNamespace(is_set=bool, set=bool, wait=lambda _: self.sleep(0.05))
        process = greenlet(lambda: stage.run(never_over))
        process.source, process.stage, self.processes[name, number] = self.sources[name], stage, process

    def turn(self, hanging=""):
        """One process makes a few requests, or is replaced."""
        name = self.chance.choice((*NAMES, *ENDS))
        key = name, self.chance.randint(1, self._instances[name])
        process = self.processes.get(key)
        is_outdated = getattr(process, "source", None) != self.sources.get(name)
        if self.chance.random() < (0.2 if is_outdated else self.faults):
            self.restart(*key)
        elif process is not None and name != hanging:
            for _ in range(self.chance.choice((1, 1, 3, 20))):
                self._now += REQUEST_S
                process.switch()

    def write(self, count=1):
        numbers = range(self.written, self.written + count)
        self.cluster.append("raw", [Record(b"%d" % (n % KEYS), b"%d " % n) for n in numbers])
        self.written += count

    def arrived(self, end):
        """Return the number and route of each record."""
        return [record.value.decode().split(" ") for log in self.cluster.logs[end] for record in log]

    def settle(self, order):
        """Run until all records have arrived, and the newest have taken this route."""
        self.faults = 0.0
        self.write(KEYS)
        for _ in range(TURNS_MAX // 100):
            for _ in range(100):
                self.turn()
            ways = [dict(self.arrived(end)) for end in ENDS]
            if all(len(item) == self.written for item in ways):
                if {item[str(self.written - 1 - back)] for item in ways for back in range(KEYS)} == {order}:
                    return
                self.write(KEYS)
        problems = {key: item.stage.progress.problem for key, item in self.processes.items()}
        raise AssertionError(f"records are missing: {problems}\n{dict(self.cluster.groups)}")


def simulate(seed, patch):
    world = World(seed)
    chance = world.chance
    for module in ("kafka.chain", "delivery", "kafka.topics", "kafka.topic_target"):
        patch.setattr(f"headworks.stage.{module}.time", world)
    patch.setattr(chain, "random", chance)
    orders = ["".join(chance.sample(NAMES, chance.randint(0, 4))) for _ in range(3)]
    orders = chance.choices(orders, k=chance.randint(3, 8))  # so changes are often reverted
    print("seed", seed, orders)
    try:
        world.apply(orders[0])
        world.settle(orders[0])
        for order in orders[1:]:
            world.apply(order)
            world.faults, hanging = chance.choice((0, 0.005)), chance.choice([*NAMES, *ENDS, *[""] * 12])
            for _ in range(chance.randrange(chance.choice((100, 500, 2000)))):
                world.write(chance.random() < 0.03)
                world.turn(hanging)
        world.settle(orders[-1])
    finally:
        for process in world.processes.values():
            process.throw()
    always = set(NAMES).intersection(*orders)
    for delivered in map(world.arrived, ENDS):
        assert not Arrivals(int(n) for n, _ in delivered).faults(range(world.written))
        assert [way for _, way in delivered if any(way.count(name) != 1 for name in always)] == []


@pytest.fixture(autouse=True)
def quiet(caplog):
    caplog.set_level(logging.CRITICAL, delivery.log.name)


@pytest.mark.parametrize("part", range(4))
def test_each_record_arrives_once_and_in_order(part, monkeypatch):
    for seed in seeds(size("CHAIN_SEEDS", 40, gate=12), part, 4):
        simulate(seed, monkeypatch)


def test_the_simulation_detects_stages_that_do_not_wait_for_upstream(monkeypatch):
    monkeypatch.setattr("headworks.stage.kafka.chain_state.ChainState.upstream", lambda *_: "")
    with pytest.raises(AssertionError):
        for seed in range(100):
            simulate(seed, monkeypatch)
