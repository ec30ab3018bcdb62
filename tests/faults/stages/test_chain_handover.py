"""Stages of a chain take over from each other, step by step, in the orders that real processes meet only by chance.

Each stage appends its name to the field `via`, so a record shows which stages it has passed.
"""

from __future__ import annotations

import itertools
import json
import random
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.errors import Conflict, Refused, Unavailable
from headworks.model.specs import UnitSpec
from headworks.model.stages import StageSpec, group_of, parse_address
from headworks.stage import places
from headworks.stage.delivery import Delivery
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from headworks.system.requests.renamed_stages import check_renamed
from support.arrivals import KEYS, Arrivals, everything, in_parquet, in_sqlite
from support.broker_server import Running
from support.config import loaded_from
from support.sizes import seeds, size
from support.stages import produce, values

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
        patch.setattr(places, "PATIENCE_S", 0.0)  # a stage that has to wait lets the test go on
        patch.setattr("headworks.stage.delivery.READ_S", 0.0)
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
            self.wiring |= {group_of(f"{self.app}.{name}", parse_address(one)): spec.source for one in spec.targets}
        before, self.specs = self.specs, specs
        for name in before.keys() | specs.keys():
            if before.get(name) != specs.get(name):
                self.restart(name)

    def restart(self, name: str) -> None:
        """Kill the process of a stage, and start the next one if it is still configured."""
        for one in self.running.pop(name, ()):
            one._close()
        if name in self.specs:
            self.running[name] = self.process(name)

    def process(self, name: str, number: int = 1) -> list[Delivery]:
        self._patch.setenv("HEADWORKS_UNIT", name)
        made = places.deliveries_of(self.specs[name], number, threading.Event())
        self._made += made
        return made

    def write(self, count: int = 4) -> None:
        numbers = range(self.written, self.written + count)
        produce(self.address, self.topic("raw"), [{"n": n, "key": n % KEYS, "via": ""} for n in numbers])
        self.written += count

    def step(self, *deliveries: Delivery) -> None:
        """Each does what there is to do, unless it has to wait."""
        for one in deliveries:
            try:
                if not one._is_resumed:
                    one._open()
                one._step()
            except Unavailable as error:
                self.waits = [*self.waits[-5:], error.message]

    def run(self, *names: str) -> None:
        for name in names:
            self.step(*self.running[name])

    def settle(self) -> None:
        """Until all records have passed."""
        for _ in range(2 * len(self.running) + 1):
            self.run(*self.running)
        assert all(one._is_resumed for own in self.running.values() for one in own), self.waits
        for one in self.running["end"]:
            one._flush()

    def arrived(self) -> list[str]:
        """The way of each record; all are there once, and in order."""
        found = values(self.address, self.topic("end"))
        assert not Arrivals(one["n"] for one in found).faults(range(self.written))
        return [one["via"] for one in sorted(found, key=lambda one: one["n"])]

    def close(self) -> None:
        for one in self._made:
            one._close()


@pytest.fixture
def line(broker: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Line]:
    line = Line(broker.address, tmp_path, monkeypatch)
    yield line
    line.close()


def fill(line: Line) -> None:
    """Leave records that were not read yet in each topic of the chain."""
    line.write()
    line.settle()
    names = [name for name in line.specs if name != "end"]
    for count in range(len(names), -1, -1):
        line.write()
        line.run(*names[:count])


CHANGES = ["→a", "→ab", "a→", "ab→", "ab→a", "ab→b", "a→b", "ab→ba", "abc→cba", "abcd→dbca", "abc→ca", "ab→cba"]


@pytest.mark.parametrize("backwards", [pytest.param(False, marks=pytest.mark.nightly), True])
@pytest.mark.parametrize("change", CHANGES)
def test_each_record_passes_the_old_chain_or_the_new_one(change: str, backwards: bool, line: Line) -> None:
    old, new = change.split("→")
    line.apply(old)
    fill(line)
    line.apply(new)
    line.write()
    for _ in range(len(new) + 1):
        line.run(*(reversed(line.specs) if backwards else line.specs))
    line.settle()
    line.write()
    line.settle()
    ways = line.arrived()
    assert ways[0] == old and ways[-1] == new
    for way in ways:  # no stage that stays is left out, and none is passed twice
        assert set(way) >= set(old) & set(new) and len(way) == len(set(way)), ways


@pytest.mark.parametrize("seed", seeds(size("STAGE_CHANGES", 1)))
def test_any_changes_with_kills_and_targets_of_different_speed(seed: int, line: Line) -> None:
    chance = random.Random(seed)
    line.ends += (f"sqlite:{line.folder}/end.db?table=end", f"parquet:{line.folder}/end/")
    for _ in range(6):
        order = "".join(chance.sample("abcd", chance.randint(0, 3)))
        print("the chain is now:", order)
        line.apply(order)
        for steps in itertools.count():
            if all(one._is_resumed for own in line.running.values() for one in own) and chance.random() < 0.2:
                break
            assert steps < 1000, line.waits
            name = chance.choice(list(line.running))
            line.write(chance.randint(1, 5))
            line.step(chance.choice(line.running[name]))
            if chance.random() < 0.05:
                line.restart(name)
    line.settle()
    assert all(len(way) == len(set(way)) for way in line.arrived())
    for read in (in_sqlite(line.folder / "end.db", "end"), in_parquet(line.folder / "end")):
        assert not everything(read).faults(range(line.written))


def test_a_stage_waits_until_its_reader_has_left(line: Line) -> None:
    line.apply("")
    fill(line)
    line.apply("a")
    with pytest.raises(Unavailable, match="still reads"):
        line.running["a"][0]._open()


def test_a_stage_that_was_removed_stops(line: Line) -> None:
    line.apply("a")
    fill(line)
    (old,) = line.running.pop("a")
    line.apply("")
    line.run("end")
    with pytest.raises(Conflict, match="another program"):
        old._step()
    with pytest.raises(Conflict, match="this one has ended"):
        old._open()
    line.settle()
    line.arrived()


@pytest.mark.parametrize("steps", [(), ("end",), ("end", "a")])
def test_a_change_is_taken_back_before_it_is_complete(steps: tuple[str, ...], line: Line) -> None:
    for order in ("", "a"):
        line.apply(order)
        fill(line)
        line.apply("" if order else "a")
        line.run(*(name for name in steps if name in line.running))
        line.apply(order)
        line.settle()
    line.arrived()


@pytest.mark.parametrize("orders", [("ba", "a", "b"), ("a", "b", "cba", "cb")])
def test_a_stage_comes_again_in_another_place(orders: tuple[str, ...], line: Line) -> None:
    for order in orders:
        line.apply(order)
        line.settle()
        fill(line)
    line.settle()
    line.arrived()


def test_a_stage_gets_another_name_and_its_old_one_back(line: Line) -> None:
    line.apply("a")
    for name in ("scrub", "a"):
        fill(line)
        line.configure({name: line.spec(name, line.topic("raw"), line.topic("a")), "end": line.specs["end"]})
    fill(line)
    line.apply("")
    line.settle()
    line.arrived()


def test_a_stage_is_inserted_behind_one_that_gets_another_target(line: Line) -> None:
    line.apply("b")
    fill(line)
    first, second = (line.topic(name) for name in ("a", "b"))
    moved = {"b": line.spec("b", line.topic("raw"), first), "c": line.spec("c", first, second)}
    line.configure({**moved, "end": line.specs["end"]})
    line.settle()
    assert set(line.arrived()) == {"b", "bc"}


def test_a_stage_that_is_added_beside_another_does_not_replace_it(line: Line) -> None:
    for order in ("", "a"):
        line.apply(order)
        line.write(1)
        line.settle()
    line.configure({**line.specs, "more": line.spec("more", line.topic("raw"), line.topic("a"))})
    line.run("more")
    line.write(1)
    line.settle()
    found = sorted((one["n"], one["via"]) for one in values(line.address, line.topic("a")))
    assert found == [(1, "a"), (2, "a"), (2, "more")]


def test_a_change_before_a_window_counts_each_record_once(line: Line) -> None:
    line.more = {"sql": "select count(*) as n from records", "window_s": 1000.0, "late_s": 1000.0}
    line.apply("")
    with connect(line.address) as client:
        for order, seconds in (("a", (3500, 1500, 4500)), ("", (9500, 7500, 9900))):  # the second one is passed on
            records = [Record(b"", json.dumps({"n": 1, "via": ""}).encode(), (), one * 1000) for one in seconds]
            client.producer().append(line.topic("raw"), records)
            line.run(*line.running, *line.running)
            line.apply(order)
            line.settle()
    assert sum(one["n"] for one in values(line.address, line.topic("end"))) == 6


def test_a_stage_knows_the_wiring_of_its_chain(tmp_path: Path) -> None:
    ways = "a: {from: raw, to: clean}, b: {from: clean, to: [end, 'sqlite:x?table=t']}, c: {from: other, to: copy}"
    text = f"version: 1\nplatform: test\ntopics: {{raw: {{}}, other: {{}}}}\nstages: {{{ways}}}\n"
    stage = loaded_from(tmp_path, text).spec.units["main/a"].stage
    assert stage is not None
    assert stage.wiring == {"main.a.to.clean": "raw", "main.b.to.end": "clean", "main.b.to.sqlite.x.t": "clean"}


def stages(**ways: str) -> dict[str, UnitSpec]:
    specs = {name: StageSpec(way.split()[0], (way.split()[1],)) for name, way in ways.items()}
    return {f"main/{name}": UnitSpec("main", name, "service", ("x",), "/", stage=one) for name, one in specs.items()}


def test_changes_that_would_write_everything_again_are_refused() -> None:
    old = stages(a="raw A", b="A B", end="B end")
    for new in (stages(a="raw B", end="B end"), stages(b="raw A", a="A B", end="B end")):
        with pytest.raises(Refused, match="all records again") as refused:
            check_renamed(old, new)
        assert "change their `from`" in refused.value.hint
    check_renamed(old, stages(b="raw B", a="B A", end="A end"))
    check_renamed(old, stages(b="raw B", end="B end"))
    check_renamed(old, stages(a="raw A", b="A C", c="C B", end="B end"))
