"""Invariants of cluster apps under arbitrary changes to nodes, releases and the leader."""

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from headworks.model.cluster.assignments import PlacedUnit
from headworks.model.cluster.placement import NodeChoice
from support.shared_apps import ModelCluster

SEEDS = st.integers(0, 10**9)
ANY, EVERY, HOME = NodeChoice(), NodeChoice(every=True), None


def random_units(made: ModelCluster) -> dict[str, PlacedUnit]:
    pick = made.random.choice
    some = ANY, ANY, NodeChoice(names=("n1", "n2")), NodeChoice(names=("n2",)), NodeChoice(names=("n3",)), HOME
    units = {"api": PlacedUnit(node=pick(some), instances=pick((None, 1, 2, 3)))}
    if made.random.random() < 0.5:
        units["poller"] = PlacedUnit(node=EVERY)
    if made.random.random() < 0.5:
        units["db"] = PlacedUnit(node=HOME)
    return units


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
def test_assignments_converge(seed: int) -> None:
    model = ModelCluster(seed, 3)
    model.deploy(1, random_units(model))
    for number in range(2, 6):
        for _ in range(model.random.randint(0, 25)):
            model.turn()
        happens = model.random.random()
        if happens < 0.4:
            model.bad |= {number} if model.random.random() < 0.3 else set()
            model.unbuildable |= {number} if model.random.random() < 0.2 else set()
            model.deploy(number, random_units(model))
        elif happens < 0.5:
            known = [release for release in model.cluster.releases["a"] if release not in model.bad | model.unbuildable]
            model.want(model.random.choice([0, *known]), is_back=True)
        elif happens < 0.8:
            model.is_gone(model.random.choice(sorted(model.members)), gone=model.random.random() < 0.7)
        else:
            name = model.random.choice(sorted(model.members))
            model.members = {**model.members, name: replace(model.members[name], draining=model.random.random() < 0.5)}
    for name in model.members:
        model.members = {**model.members, name: replace(model.members[name], gone_at=None, draining=False)}
    model.come_to_rest()
    check_rest(model)


@given(SEEDS)
@settings(max_examples=25)
def test_a_release_spreads_its_instances_again(seed: int) -> None:
    model = ModelCluster(seed, 3)
    model.deploy(1, {"api": PlacedUnit(node=ANY, instances=3)}, alone=seed % 2 == 0)
    for name in model.random.sample(sorted(model.members), 2):
        model.come_to_rest()
        model.is_gone(name)
        model.come_to_rest()
        model.is_gone(name, gone=False)
    model.come_to_rest()
    model.deploy(2, {"api": PlacedUnit(node=ANY, instances=3)})
    model.come_to_rest()
    assert sorted(model.places().values()) == [["n1"], ["n2"], ["n3"]]


@given(SEEDS)
def test_a_release_stops_the_programs_of_one_node_at_a_time(seed: int) -> None:
    model = ModelCluster(seed, 3)
    model.deploy(1, {"api": PlacedUnit(node=ANY, instances=3)})
    model.come_to_rest()
    model.bad |= {2} if seed % 3 == 0 else set()
    model.deploy(2, {"api": PlacedUnit(node=ANY, instances=model.random.choice((2, 3, 4)))})
    while model.cluster.apps["a"].taken != model.cluster.wanted["a"].request or model.cluster.apps["a"].rollout:
        model.turn()
        assert sum(node.busy is not None for node in model.nodes.values()) <= 1
    model.come_to_rest()
    check_rest(model)
