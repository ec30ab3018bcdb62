"""A chain of stages on a real broker, whose steps a test takes by hand.

Each stage appends its name to the field `via`, so a record shows which stages it has passed.
"""

import itertools
import threading
from pathlib import Path

import pytest

from headworks.connector_api.registry import parse_address
from headworks.errors import Conflict, Unavailable
from headworks.model.stage.specs import StageSpec, group_of
from headworks.stage import assemble
from headworks.stage.delivery import Delivery
from headworks.streams.client.connect import connect
from support.arrivals import KEYS, Arrivals
from support.stages import produce, values, without_window_delays

_numbers = itertools.count()


class Line:
    """raw ─► some stages, each with a topic of its name ─► `end`, which writes to `ends`."""

    def __init__(self, address: str, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.address, self.folder, self._patch = address, folder, patch
        self.app, self.written = f"t{next(_numbers)}", 0
        self.ends: tuple[str, ...] = (self.topic("end"),)
        self.more: dict[str, object] = {}  # of `end`
        self.specs: dict[str, StageSpec] = {}
        self.wiring: dict[str, str] = {}
        self.running: dict[str, list[Delivery]] = {}
        self.waits: list[str] = []  # the last reasons
        self._made: list[Delivery] = []
        patch.setenv("HEADWORKS_BOOTSTRAP", address)
        patch.setenv("HEADWORKS_APP", self.app)
        patch.setattr(assemble, "REQUEST_TIMEOUT_S", 0.0)  # a blocked stage yields to the test
        patch.setattr("headworks.stage.delivery.READ_S", 0.0)
        without_window_delays(patch)
        with connect(address) as client:
            for topic in ("raw", *"abcd"):
                client.create_topic(self.topic(topic), 2, {"retention.ms": "-1"})

    def topic(self, name: str) -> str:
        return f"{self.app}-{name}"

    def apply(self, order: str) -> None:
        """As `hw apply`: stages whose source has changed get a new process."""
        sources = [self.topic(name) for name in ("raw", *order)]
        specs = {name: self.spec(name, source, self.topic(name)) for name, source in zip(order, sources, strict=False)}
        self.configure({**specs, "end": StageSpec(sources[-1], self.ends, wiring=self.wiring, **self.more)})  # type: ignore[arg-type]

    def spec(self, name: str, source: str, target: str) -> StageSpec:
        return StageSpec(source, (target,), f"select n, via || '{name}' as via from records", wiring=self.wiring)

    def configure(self, specs: dict[str, StageSpec]) -> None:
        self.wiring.clear()
        for name, spec in specs.items():
            self.wiring |= {
                group_of(f"{self.app}.{name}", parse_address(target)): spec.source for target in spec.targets
            }
        before, self.specs = self.specs, specs
        for name in sorted(before.keys() | specs.keys()):
            if before.get(name) != specs.get(name):
                self.restart(name)

    def restart(self, name: str) -> None:
        """Kill the process of a stage, and start the next one if it is still configured."""
        for delivery in self.running.pop(name, ()):
            delivery._close()
        if name in self.specs:
            self.running[name] = self.process(name)

    def process(self, name: str, number: int = 1) -> list[Delivery]:
        self._patch.setenv("HEADWORKS_UNIT", name)
        deliveries = assemble.deliveries_of(self.specs[name], number, threading.Event())
        self._made += deliveries
        return deliveries

    def write(self, count: int = 4) -> None:
        numbers = range(self.written, self.written + count)
        produce(self.address, self.topic("raw"), [{"n": n, "key": n % KEYS, "via": ""} for n in numbers])
        self.written += count

    def step(self, *deliveries: Delivery) -> None:
        """Let each stage do its pending work, unless it is blocked."""
        for delivery in deliveries:
            try:
                if not delivery._is_resumed:
                    delivery._open()
                delivery._step()
            except (Conflict, Unavailable) as error:
                delivery._is_resumed = False
                self.waits = [*self.waits[-5:], error.message]

    def run(self, *names: str) -> None:
        for name in names:
            self.step(*self.running[name])

    def settle(self) -> None:
        """Until all records have passed."""
        for _ in range(2 * len(self.running) + 1):
            self.run(*self.running)
        assert all(delivery._is_resumed for own in self.running.values() for delivery in own), self.waits
        for delivery in self.running["end"]:
            delivery._flush()

    def arrived(self) -> list[str]:
        """The path of each record. Asserts that all arrived once and in order."""
        records = values(self.address, self.topic("end"))
        assert not Arrivals(one["n"] for one in records).faults(range(self.written))
        return [one["via"] for one in sorted(records, key=lambda one: one["n"])]

    def close(self) -> None:
        for delivery in self._made:
            delivery._close()


def fill(line: Line) -> None:
    """Leave records that were not read yet in each topic of the chain."""
    line.write()
    line.settle()
    names = [name for name in line.specs if name != "end"]
    for count in range(len(names), -1, -1):
        line.write()
        line.run(*names[:count])
