"""After any sequence of deployments and rollbacks, a rollback undoes the last deployment."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from headworks.core.releases.release_history import (
    History,
    cluster_history,
    essential,
    local_history,
    retained,
    rollback_target,
)
from headworks.model.cluster.assignments import ClusterApp, ClusterRelease, Ended, PlacedUnit, Wanted
from support.release_clock import Clock
from support.releases import deploy, release, return_to, task
from support.shared_apps import ModelCluster


class SingleNode:
    def __init__(self) -> None:
        self.clock = Clock(task("migrate"))

    def change(self, verb: str, number: int) -> History:
        event = return_to(number) if verb == "rollback" else deploy(release(number, [task("migrate")]))
        self.clock.tell(replace(event, request=replace(event.request, id=f"r{self.clock.at}")))
        self.clock.run(5, ("shop/migrate",) if verb == "fail" else ())
        return local_history(self.clock.state, "shop")


class Cluster:
    def __init__(self) -> None:
        self.model = ModelCluster(1, 2)
        self.change("deploy", 1)

    def change(self, verb: str, number: int) -> History:
        self.model.bad = {number} if verb == "fail" else set()
        if verb == "rollback":
            self.model.want(number, is_back=True)
        else:
            self.model.deploy(number, {"web": PlacedUnit()})
        self.model.come_to_rest()
        return cluster_history(self.model.cluster.apps["a"], self.model.cluster.releases["a"])


STEPS = st.tuples(st.sampled_from(["deploy", "fail", "rollback", "upgrade"]), st.integers(0, 9))


@pytest.mark.parametrize("platform", [SingleNode, Cluster])
@settings(max_examples=40, deadline=None)
@given(st.lists(STEPS, max_size=12))
@example([("deploy", 0), ("deploy", 0), ("rollback", 0)])
@example([("deploy", 0), *[("fail", 0)] * 25])
def test_a_rollback_undoes_the_last_deployment(
    platform: type[SingleNode | Cluster], steps: list[tuple[str, int]]
) -> None:
    app = platform()
    history = app.change("upgrade", 1)
    for verb, choice in [*steps, ("deploy", 0)]:
        before, known = history, sorted(history.names)
        history = app.change(verb, known[-1] + 1 if verb in ("deploy", "fail") else known[choice % len(known)])
        if history.current == before.current:
            assert rollback_target(history) == rollback_target(before)
        elif verb != "rollback":
            assert rollback_target(history) == before.current
            assert {before.current, history.current} == essential(history) <= retained(history, 2)
    assert app.change("rollback", before.current).active == before.active


def test_failed_and_abandoned_releases_do_not_displace_rollback_targets() -> None:
    history = History(5, (1, 5), {number: f"r{number}" for number in range(1, 9)}, frozenset({6, 7, 8}))
    assert (retained(history, 2), retained(history, 3)) == ({1, 5, 8}, {1, 4, 5, 8})


def test_an_older_home_falls_back_to_its_release_records() -> None:
    app = SingleNode()
    app.change("fail", 2)
    app.change("deploy", 3)
    app.clock.state.deployments["shop"] = replace(app.clock.state.deployments["shop"], earlier=None)
    assert app.change("deploy", 4).active == (1, 3, 4)


def test_a_cluster_app_rolls_back_to_its_single_node_release() -> None:
    releases = {4: ClusterRelease("a", "a", "n1", {}, alone=True), 5: ClusterRelease("b", "b", "n1", {})}
    assert rollback_target(cluster_history(ClusterApp(5, ended=(Ended("r", 5, 5, 0.0, nodes=2),)), releases)) == 4


def test_a_full_disk_keeps_a_release_that_is_being_deployed() -> None:
    names = {number: f"v{number}" for number in range(1, 5)}
    assert essential(History(3, (1, 2, 3), names, pending=frozenset({4}))) == {2, 3, 4}


def test_only_a_failed_release_is_rejected() -> None:
    app = SingleNode()
    for verb, number in (("deploy", 2), ("deploy", 3), ("rollback", 1), ("fail", 4)):
        history = app.change(verb, number)
    assert (history.active, history.rejected) == ((1,), {4})


@pytest.mark.parametrize(
    ("outcome", "request_id", "kept"), [("", "", {1, 2}), ("", "r", {1}), ("rolled back", "", {1})]
)
def test_a_full_disk_keeps_a_release_that_is_only_prepared(outcome: str, request_id: str, kept: set[int]) -> None:
    state = SingleNode().clock.state
    state.releases["shop/2"] = replace(state.releases["shop/1"], number=2, outcome=outcome, request=request_id)
    assert essential(local_history(state, "shop")) == kept


@pytest.mark.parametrize(("taken", "kept"), [("r1", {1, 2}), ("r2", {1})])
def test_a_full_disk_keeps_a_requested_cluster_release(taken: str, kept: set[int]) -> None:
    releases = {number: ClusterRelease(str(number), "", "n1", {}) for number in (1, 2)}
    assert essential(cluster_history(ClusterApp(1, taken=taken), releases, Wanted("r2", 2, "", 0.0))) == kept
