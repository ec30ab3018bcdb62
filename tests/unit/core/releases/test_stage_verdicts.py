"""The verdicts that a stage gets on a node that never ran the release in question."""

import pytest
from msgspec.structs import replace

from headworks.core.apply_config import with_derived
from headworks.core.releases.stage_verdicts import verdicts_for
from headworks.model import codec
from headworks.model.cluster.assignments import ClusterApp, Ended, NodeRollout
from headworks.model.releases.releases import Trial
from headworks.model.specs import Ready
from headworks.model.state import State
from support.releases import deploy, release, service
from support.simulated import Behaviour, Machine

FAILED = Ended("r2", tried=2, release=1, at=5.0, reason="a smoke test failed")


@pytest.fixture(scope="module")
def state() -> State:
    machine = Machine(0, 1_000_100.0, {"shop/clean": Behaviour(lambda _: 1e9, lambda _: 0)})
    first = deploy(release(1, [service("clean", ready=Ready("spawned"))]))
    machine.plan(machine.t, "call", lambda _: machine.mail.append(first))
    machine.live()
    return with_derived(codec.decode_state(sorted(machine.store.items())))


@pytest.mark.parametrize(
    ("cluster", "untested", "rejected"),
    [
        (None, [], []),
        (ClusterApp(1, rollout=NodeRollout(1, 2, "r2")), [2], []),
        (ClusterApp(1, rollout=NodeRollout(1, 2, "r2", is_back=True)), [], [2]),
        (ClusterApp(2, rollout=NodeRollout(1, 2, "r2", is_back=True, is_asked_back=True)), [], []),
        (ClusterApp(1, ended=(FAILED,)), [], [2]),
        (ClusterApp(1, ended=(FAILED,), rollout=NodeRollout(1, 2, "again")), [2], []),
        (ClusterApp(1, ended=(FAILED, Ended("again", 2, 2, 6.0), Ended("back", 1, 1, 7.0))), [], []),
    ],
)
def test_the_cluster_supplies_the_verdict(
    state: State, cluster: ClusterApp | None, untested: list[int], rejected: list[int]
) -> None:
    verdicts = verdicts_for(state, state.instances["shop/clean"], cluster)
    assert verdicts is not None and (verdicts.release, verdicts.name) == (1, "1.1")
    assert ([*verdicts.untested], [*verdicts.rejected]) == (untested, rejected)


@pytest.mark.parametrize(
    ("unit", "failure", "rejected"), [("clean", "wrong", [0]), ("clean", "", []), ("api", "wrong", [])]
)
def test_a_replaced_release_is_rejected_for_the_stage_that_failed_its_tests(
    state: State, unit: str, failure: str, rejected: list[int]
) -> None:
    own = replace(state.releases["shop/1"], trials={"shop/clean": Trial()})
    former = replace(own, number=0, name="1.0", trials={f"shop/{unit}": Trial(failure=failure)})
    state = replace(state, releases={"shop/0": former, "shop/1": own})
    verdicts = verdicts_for(state, state.instances["shop/clean"])
    assert verdicts is not None and verdicts.awaits_test and [*verdicts.rejected] == rejected
