"""Invariants of cluster apps under arbitrary changes to nodes, releases and the leader."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from headworks.model.assignments import PlacedUnit
from headworks.model.placement import NodeChoice
from support.shared_apps import ModelCluster

SEEDS = st.integers(0, 10**9)
ANY, EVERY, HOME = NodeChoice(), NodeChoice(every=True), None


def random_units(made: ModelCluster) -> dict[str, PlacedUnit]:
    pick = made.random.choice
    some = ANY, ANY, NodeChoice(names=("n1", "n2")), NodeChoice(names=("n2",)), NodeChoice(names=("n3",)), HOME
    found = {"api": PlacedUnit(node=pick(some), instances=pick((None, 1, 2, 3)))}
    if made.random.random() < 0.5:
        found["poller"] = PlacedUnit(node=EVERY)
    if made.random.random() < 0.5:
        found["db"] = PlacedUnit(node=HOME)
    return found


def wanted_instances(made: ModelCluster) -> dict[tuple[str, int], int]:
    """The instances of the current release, and on how many nodes each of them runs."""
    app = made.cluster.apps["a"]
    units = made.cluster.releases["a"][app.current].units if app.current else {}
    found = {}
    for name, unit in units.items():
        for number in (0,) if unit.instances is None else range(1, unit.instances + 1):
            found[name, number] = len(made.members) if unit.node == EVERY else 1
    return found


def check_rest(made: ModelCluster) -> None:
    app = made.cluster.apps["a"]
    assert app.rollout is None and app.taken == made.cluster.wanted["a"].request
    assert {name: len(places) for name, places in made.places().items()} == wanted_instances(made)
    assert {node.release for node in made.nodes.values() if node.runs} <= {app.current}


@given(SEEDS)
def test_everything_converges(seed: int) -> None:
    made = ModelCluster(seed, 3)
    made.deploy(1, random_units(made))
    for number in range(2, 6):
        for _ in range(made.random.randint(0, 25)):
            made.turn()
        happens = made.random.random()
        if happens < 0.4:
            made.bad |= {number} if made.random.random() < 0.3 else set()
            made.unbuildable |= {number} if made.random.random() < 0.2 else set()
            made.deploy(number, random_units(made))
        elif happens < 0.5:
            known = [one for one in made.cluster.releases["a"] if one not in made.bad | made.unbuildable]
            made.want(made.random.choice([0, *known]), is_back=True)
        elif happens < 0.8:
            made.is_gone(made.random.choice(sorted(made.members)), gone=made.random.random() < 0.7)
        else:
            name = made.random.choice(sorted(made.members))
            made.members = {**made.members, name: replace(made.members[name], draining=made.random.random() < 0.5)}
    for name in made.members:
        made.members = {**made.members, name: replace(made.members[name], gone_at=None, draining=False)}
    made.come_to_rest()
    check_rest(made)


@given(SEEDS)
@settings(max_examples=25)
def test_a_release_spreads_its_instances_again(seed: int) -> None:
    made = ModelCluster(seed, 3)
    made.deploy(1, {"api": PlacedUnit(node=ANY, instances=3)}, alone=seed % 2 == 0)
    for name in made.random.sample(sorted(made.members), 2):
        made.come_to_rest()
        made.is_gone(name)
        made.come_to_rest()
        made.is_gone(name, gone=False)
    made.come_to_rest()
    made.deploy(2, {"api": PlacedUnit(node=ANY, instances=3)})
    made.come_to_rest()
    assert sorted(made.places().values()) == [["n1"], ["n2"], ["n3"]]


@given(SEEDS)
def test_a_release_stops_the_programs_of_one_node_at_a_time(seed: int) -> None:
    made = ModelCluster(seed, 3)
    made.deploy(1, {"api": PlacedUnit(node=ANY, instances=3)})
    made.come_to_rest()
    made.bad |= {2} if seed % 3 == 0 else set()
    made.deploy(2, {"api": PlacedUnit(node=ANY, instances=made.random.choice((2, 3, 4)))})
    while made.cluster.apps["a"].taken != made.cluster.wanted["a"].request or made.cluster.apps["a"].rollout:
        made.turn()
        assert sum(node.busy is not None for node in made.nodes.values()) <= 1
    made.come_to_rest()
    check_rest(made)
