"""Handover between the stages of a chain, stepped through interleavings that real processes rarely hit."""

import json
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.errors import Conflict, Refused, Unavailable
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import StageSpec, is_position
from headworks.streams.client.connect import connect
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol.transactions import TxnOffsetCommit
from headworks.system.requests.renamed_stages import check_renamed
from support.arrivals import KEYS, everything, in_parquet, in_sqlite
from support.broker_server import Running
from support.config import loaded_from
from support.sizes import seeds, size
from support.stage_line import Line, fill
from support.stages import produce, values


@pytest.fixture
def line(broker: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Line]:
    line = Line(broker.address, tmp_path, monkeypatch)
    yield line
    line.close()


CHANGES = ["→a", "→ab", "a→", "ab→", "ab→a", "ab→b", "a→b", "ab→ba", "abc→cba", "abcd→dbca", "abc→ca", "ab→cba"]


@pytest.mark.slow
@pytest.mark.parametrize("backwards", [pytest.param(False, marks=pytest.mark.slow), True])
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
    for way in ways:  # no remaining stage is skipped or passed twice
        assert set(way) >= set(old) & set(new) and len(way) == len(set(way)), ways


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(size("STAGE_CHANGES", 1)))
def test_random_chain_changes_survive_kills_and_uneven_targets(seed: int, line: Line) -> None:
    chance = random.Random(seed)
    line.ends += (f"sqlite:{line.folder}/end.db?table=end", f"parquet:{line.folder}/end/")
    line.apply("ab")
    fill(line)
    for _ in range(6):
        order = "".join(chance.sample("abcd", chance.randint(0, 3)))
        print("the chain is now:", order)
        line.apply(order)
        for _ in range(chance.randint(0, 25)):
            name = chance.choice(list(line.running))
            line.write(chance.randint(1, 5))
            line.step(chance.choice(line.running[name]))
            if chance.random() < 0.05:
                line.restart(name)
    line.settle()
    line.arrived()
    for read in (in_sqlite(line.folder / "end.db", "end"), in_parquet(line.folder / "end")):
        assert not everything(read).faults(range(line.written))


@pytest.mark.slow
@pytest.mark.parametrize("story", ["[b] [ba] end b [a]", "[ab] [ba] b end a [a] []", "[ab] [ba] a b [ab] a [ba] a end"])
def test_a_chain_is_changed_again_during_a_change(story: str, line: Line) -> None:
    """Brackets denote a new order; any other item is the stage that takes a step."""
    first, *rest = story.split()
    line.apply(first.strip("[]"))
    fill(line)
    for word in rest:
        line.write()
        (line.apply if word.startswith("[") else line.run)(word.strip("[]"))
    line.settle()
    line.arrived()


@pytest.mark.parametrize(
    "wirings",
    [
        ("a=raw b=a c=a end=b", "c=raw end=raw"),
        ("a=raw c=a end=a", "c=raw end=a", "c=raw end=raw"),
        ("a=raw c=a end=a", "a=raw c=a end=raw"),
        ("a=raw c=a end=a", "b=raw a=b c=a end=raw"),
    ],
)
def test_each_branch_gets_each_record_once(wirings: tuple[str, ...], line: Line) -> None:
    """Each stage with its source; `c` and `end` are the ends."""
    for wiring in wirings:
        pairs = (word.split("=") for word in wiring.split())
        line.configure({name: line.spec(name, line.topic(source), line.topic(name)) for name, source in pairs})
        fill(line)
    line.settle()
    line.arrived()
    assert sorted(row["n"] for row in values(line.address, line.topic("c"))) == list(range(line.written))


@pytest.mark.slow
@pytest.mark.parametrize(("order", "name", "source"), [("ba", "a", "b"), ("", "end", "raw")])
def test_a_manually_set_offset_in_the_new_source_is_honored(order: str, name: str, source: str, line: Line) -> None:
    line.apply("ab")
    line.write(2)
    line.settle()
    line.apply(order)
    with connect(line.address) as client:
        client.commit_offsets(f"{line.app}.{name}.to.{line.topic(name)}", {(line.topic(source), n): 0 for n in (0, 1)})
    line.settle()
    assert sorted(row["n"] for row in values(line.address, line.topic("end"))) == [0, 0, 1, 1]


@pytest.mark.slow
def test_a_partition_that_its_instance_has_never_read_is_not_left_behind(line: Line) -> None:
    line.more = {"instances": 2}
    line.apply("a")
    line.write(KEYS)
    line.settle()  # with the first instance only
    line.apply("")
    line.run("end")
    line.running["end"] += line.process("end", 2)
    line.settle()
    line.settle()
    line.arrived()


def test_a_change_that_an_older_version_has_begun_is_finished(line: Line) -> None:
    """In that version, the faster target of a stage switched immediately."""
    line.ends += (line.topic("c"),)
    line.apply("")
    fill(line)
    line.step(line.running["end"][1])
    line.apply("a")
    with connect(line.address) as client:
        group = f"{line.app}.end.to.{line.topic('c')}"
        for topic_partition, position in client.committed(group).items():
            client.commit_offsets(group, {topic_partition: position.offset}, position.metadata.replace("stage", "left"))
    line.settle()
    line.arrived()


@pytest.mark.slow
def test_the_offsets_of_a_waiting_stage_are_positions_which_do_not_expire(line: Line) -> None:
    line.apply("ab")
    fill(line)
    line.apply("ba")
    line.run("end", "a")
    with connect(line.address) as client:
        commits = {(group, position.metadata) for group in line.wiring for position in client.committed(group).values()}
    assert {text.split()[0] for group, text in commits if is_position(group, text)} == {"stage", "leaving", "paused"}


@pytest.mark.slow
def test_no_stage_switches_unless_all_do(line: Line) -> None:
    """The connection breaks at the new offsets of one stage, and then at those of the next."""
    line.apply("ab")
    fill(line)
    line.apply("ba")
    ask_all = Cluster.ask_all

    def ask_unless_broken(cluster, requests):
        for api, item in requests:
            if api is TxnOffsetCommit and (item.group, item.topics[0].name) == broken:
                raise Unavailable(f"no connection for {item.group}")
        return ask_all(cluster, requests)

    with pytest.MonkeyPatch.context() as patch, connect(line.address) as client:
        patch.setattr(Cluster, "ask_all", ask_unless_broken)
        for broken in line.wiring.items():
            line.run("a", "b", "end")
            assert line.waits[-1] == f"no connection for {broken[0]}"
            kinds = {item.metadata.split()[0] for group in line.wiring for item in client.committed(group).values()}
            assert kinds == {"paused"}
    line.write()
    line.settle()
    assert line.arrived()[-1] == "ba"


@pytest.mark.slow
def test_a_chain_change_completes_under_continuous_writes(line: Line) -> None:
    line.ends += (f"sqlite:{line.folder}/end.db?table=end",)
    line.apply("a")
    fill(line)
    line.apply("")
    for item in line.running["end"] * 4:
        produce(line.address, line.topic("a"), [{"n": -1, "via": ""}])
        line.step(item)
    assert {item["n"] for item in values(line.address, line.topic("end"))} == {-1, *range(line.written)}


@pytest.mark.slow
def test_a_moved_stage_with_start_newest_skips_no_records(line: Line) -> None:
    line.more = {"start": "newest"}
    line.apply("a")
    line.settle()
    line.apply("bac")
    line.run("a", "end")
    line.write()
    line.run("b", "a", "c")
    line.settle()
    assert line.arrived() == ["bac"] * line.written


@pytest.mark.slow
def test_a_stage_scales_down_while_an_instance_is_paused(line: Line) -> None:
    line.apply("")
    fill(line)
    line.more = {"instances": 2}
    line.apply("a")
    line.step(*line.running["end"], *line.process("end", 2))
    line.more = {}
    line.apply("a")
    line.settle()
    line.arrived()


@pytest.mark.slow
def test_a_standalone_stage_can_switch_its_source_and_back(line: Line) -> None:
    """A stage that reads another cluster is an example."""
    for source in ("raw", "a", "raw"):
        line.write()
        line.configure({"end": StageSpec(line.topic(source), line.ends)})
        line.settle()
    line.arrived()


@pytest.mark.slow
def test_a_stage_waits_until_its_reader_has_left(line: Line) -> None:
    line.apply("")
    fill(line)
    line.apply("a")
    with pytest.raises(Unavailable, match="to stop reading"):
        line.running["a"][0]._open()


def test_a_stage_that_was_removed_stops(line: Line) -> None:
    line.apply("a")
    fill(line)
    (old,) = line.running.pop("a")
    line.apply("")
    line.run("end")
    with pytest.raises(Conflict, match="fenced by another producer"):
        old._step()
    with pytest.raises(Conflict, match="has replaced this stage"):
        old._open()
    line.settle()
    line.arrived()


@pytest.mark.slow
@pytest.mark.parametrize("steps", [(), ("end",), ("end", "a")])
def test_an_incomplete_chain_change_can_be_reverted(steps: tuple[str, ...], line: Line) -> None:
    for order in ("", "a"):
        line.apply(order)
        fill(line)
        line.apply("" if order else "a")
        line.run(*(name for name in steps if name in line.running))
        line.apply(order)
        line.settle()
    line.arrived()


@pytest.mark.slow
@pytest.mark.parametrize("orders", [("ba", "a", "b"), ("a", "b", "cba", "cb")])
def test_a_removed_stage_can_be_reinserted_elsewhere(orders: tuple[str, ...], line: Line) -> None:
    for order in orders:
        line.apply(order)
        line.settle()
        fill(line)
    line.settle()
    line.arrived()


@pytest.mark.slow
def test_a_stage_can_be_renamed_and_renamed_back(line: Line) -> None:
    line.apply("a")
    for name in ("scrub", "a"):
        fill(line)
        line.configure({name: line.spec(name, line.topic("raw"), line.topic("a")), "end": line.specs["end"]})
    fill(line)
    line.apply("")
    line.settle()
    line.arrived()


@pytest.mark.slow
def test_a_stage_can_be_inserted_after_a_retargeted_stage(line: Line) -> None:
    line.apply("b")
    fill(line)
    first, second = (line.topic(name) for name in ("a", "b"))
    moved = {"b": line.spec("b", line.topic("raw"), first), "c": line.spec("c", first, second)}
    line.configure({**moved, "end": line.specs["end"]})
    line.settle()
    assert set(line.arrived()) == {"b", "bc"}


@pytest.mark.slow
def test_a_stage_that_is_added_beside_another_does_not_replace_it(line: Line) -> None:
    for order in ("", "a"):
        line.apply(order)
        line.write(1)
        line.settle()
    line.configure({**line.specs, "more": line.spec("more", line.topic("raw"), line.topic("a"))})
    line.run("more")
    line.write(1)
    line.settle()
    delivered = sorted((row["n"], row["via"]) for row in values(line.address, line.topic("a")))
    assert delivered == [(1, "a"), (2, "a"), (2, "more")]


@pytest.mark.slow
def test_a_change_before_a_window_counts_each_record_once(line: Line) -> None:
    line.more = {"sql": "select count(*) as n from records", "window_s": 1000.0, "late_s": 1000.0}
    line.apply("")
    with connect(line.address) as client:
        for order, seconds in (("a", (3500, 1500, 4500)), ("", (9500, 7500, 9900))):  # the second one is passed on
            records = [Record(b"", json.dumps({"n": 1, "via": ""}).encode(), (), item * 1000) for item in seconds]
            client.producer().append(line.topic("raw"), records)
            line.run(*line.running, *line.running)
            line.apply(order)
            line.settle()
    assert sum(item["n"] for item in values(line.address, line.topic("end"))) == 6


def test_a_stage_is_given_the_wiring_of_its_chain(tmp_path: Path) -> None:
    ways = "a: {from: raw, to: clean}, b: {from: clean, to: [end, 'sqlite:x?table=t']}, c: {from: other, to: copy}"
    text = f"version: 2\nplatform: test\ntopics: {{raw: {{}}, other: {{}}}}\nstages: {{{ways}}}\n"
    stage = loaded_from(tmp_path, text).spec.units["main/a"].stage
    assert stage is not None
    assert stage.wiring == {"main.a.to.clean": "raw", "main.b.to.end": "clean", "main.b.to.sqlite.x.t": "clean"}


def stages(**ways: str) -> dict[str, UnitSpec]:
    specs = {name: StageSpec(way.split()[0], (way.split()[1],)) for name, way in ways.items()}
    return {f"main/{name}": UnitSpec("main", name, "service", ("x",), "/", stage=spec) for name, spec in specs.items()}


def test_changes_that_would_duplicate_all_records_are_refused() -> None:
    old = stages(a="raw A", b="A B", end="B end")
    for new in (stages(a="raw B", end="B end"), stages(b="raw A", a="A B", end="B end")):
        with pytest.raises(Refused, match="all records again") as refused:
            check_renamed(old, new)
        assert "change their `from`" in refused.value.hint
    check_renamed(old, stages(b="raw B", a="B A", end="A end"))
    check_renamed(old, stages(b="raw B", end="B end"))
    check_renamed(old, stages(a="raw A", b="A C", c="C B", end="B end"))
