"""No value that an edge node can store breaks the servers that read it."""

import json
import random
import zlib
from contextlib import suppress
from typing import Any

import pytest
from msgspec import inspect

from headworks.core.cluster import convergence
from headworks.core.cluster.edge_grants import grant_of
from headworks.core.cluster.leader import Plan, decide
from headworks.core.cluster.view import Cluster
from headworks.errors import Denied, Refused
from headworks.model.cluster.assignments import ClusterApp, ClusterRelease, NodeReport, PlacedUnit, Wanted
from headworks.model.cluster.edge_access import EdgeGrant, ReleaseAccess, UnitAccess
from headworks.model.cluster.placement import Needs, Node, NodeChoice
from headworks.model.state import Now
from headworks.system.cluster.edge.edge_keys import EdgeKeys
from headworks.system.cluster.mirror import decode, encode

KEYS = EdgeKeys("box", EdgeGrant(apps=frozenset({"app"}), units=frozenset({"app/poll"})), "a".__eq__)
UNITS = {
    "poll": PlacedUnit(node=NodeChoice(every=True), needs=Needs(100, 0.5)),
    "pinned": PlacedUnit(node=NodeChoice(("box",)), needs=Needs(100, 0.5), instances=2),
    "web": PlacedUnit(node=NodeChoice(), instances=2),
}
RELEASES = {"app": {number: ClusterRelease(str(number), "", "a", UNITS) for number in (1, 2)}}
WORDS = ("app", "app", "app", "poll", "web", "web.1", "web.x", "app/web.1", "", "/", "r1", "r2", "web.²")


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("/report/box", b""),
        ("/report/box", b'{"cpus": 1e308}'),
        ("/report/box", b'{"refuses": "\xff"}'),
        ("/report/box", b'{"x":' + b"[" * 100_000),
        ("/report/box", zlib.compress(b"{" + b" " * 2_000_000 + b"}")),
        ("/alive/box", zlib.compress(b'{"version": "", "units": 0, "started_at": 0}')),
        ("/awaited/box", b'{"instances": [{"name": "app/web", "node": "box"}]}'),
        ("/awaited/box", b'{"instances": [{"name": "app/poll", "node": "a"}]}'),
        ("/reached/app/poll/succeeded", b'{"run": "app/poll#1 2", "at": 0}'),
        ("/topics/own/box", b'{"node": "a"}'),
    ],
    ids=range(10),
)
def test_invalid_values_are_refused(key: str, value: bytes) -> None:
    with pytest.raises(Refused):
        KEYS.check_write(key, value)


def test_keys_belong_to_one_node_or_unit() -> None:
    assert KEYS.check_write("/reached/app/poll/succeeded", b'{"run": "app/poll#1", "at": 0, "node": "box"}')
    for key in ("/report/box2", "/report/box/x", "/reached/app/web/succeeded", "/topics/place", "/box"):
        with pytest.raises(Denied):
            KEYS.check_write(key, None)
    assert not any(map(KEYS.may_read, ("/alive/box2", "/share/box2/apps", "/app/app/access/1", "/app/other/state")))


def test_a_node_can_claim_only_its_own_name_and_can_neither_choose_nor_queue() -> None:
    claim = b'{"id": "ab12cd", "host": "box", "started_at": 0}'
    assert KEYS.check_write("/claim/box/ab", claim) and KEYS.check_write("/sealed/box/token", None) == b""
    writes = [(key, claim) for key in ("/claim/box2/ab", "/claim/box/abc", "/chosen/box", "/sealed/box/token")]
    for key, value in (*writes, ("/chosen/box", None), ("/sealed/box2/token", None)):
        with pytest.raises(Denied):
            KEYS.check_write(key, value)
    assert all(map(KEYS.may_read, ("/chosen/box", "/sealed/box/token")))
    assert not any(map(KEYS.may_read, ("/chosen/box2", "/claim/box2/ab", "/sealed/box2/token", "/sealed/a/token")))


def test_a_grant_covers_only_matching_units_and_no_wildcards() -> None:
    access = {"poll": UnitAccess(read=("in.${node}", "${label:site}", "${label:none}")), "web": UnitAccess(read=("x",))}
    node, cluster = Node("box", {"site": "*"}, edge=True), Cluster({}, {"app": ClusterApp(2)}, releases=RELEASES)
    assert grant_of(node, cluster, {("app", 2): ReleaseAccess(access)}).read == ("in.box",)
    assert grant_of(node, cluster, {("app", 1): ReleaseAccess(access)}).read == ()


@pytest.mark.parametrize(("taken", "topics"), [("r1", ("new",)), ("r2", ())])
def test_a_requested_release_loses_its_grant_after_a_rollback(taken: str, topics: tuple[str, ...]) -> None:
    apps, requested = {"app": ClusterApp(1, taken=taken)}, {"app": Wanted("r2", 2, "", 0)}
    access = {("app", 2): ReleaseAccess({"poll": UnitAccess(read=("new",))})}
    assert (
        grant_of(Node("box", edge=True), Cluster({}, apps, wanted=requested, releases=RELEASES), access).read == topics
    )


@pytest.mark.parametrize(("alone", "granted"), [(False, {"app/poll"}), (True, set())])
def test_units_and_releases_of_the_home_node_are_not_granted(alone: bool, granted: set[str]) -> None:
    release = ClusterRelease("1", "", "a", {"local": PlacedUnit(), "poll": UNITS["poll"]}, alone=alone)
    cluster = Cluster({}, {"app": ClusterApp(1)}, releases={"app": {1: release}})
    assert grant_of(Node("box", edge=True), cluster, {}).units == granted


def arbitrary(kind: inspect.Type, rng: random.Random) -> Any:
    match kind:
        case inspect.StructType():
            return {field.name: arbitrary(field.type, rng) for field in kind.fields if rng.random() < 0.7}
        case inspect.UnionType():
            return arbitrary(rng.choice(kind.types), rng)
        case inspect.DictType():
            return {arbitrary(kind.key_type, rng): arbitrary(kind.value_type, rng) for _ in range(rng.randrange(4))}
        case inspect.CollectionType():
            return [arbitrary(kind.item_type, rng) for _ in range(rng.randrange(4))]
        case inspect.TupleType():
            return [arbitrary(item, rng) for item in kind.item_types]
        case inspect.LiteralType():
            return rng.choice(kind.values)
        case inspect.IntType() | inspect.FloatType():
            return rng.choice((0, 1, 1, 2, 2, -1, 2**62))
    return rng.choice({inspect.StrType: WORDS, inspect.BoolType: (True, False)}.get(type(kind), (None,)))


def test_the_leader_survives_any_accepted_report() -> None:
    rng, kind = random.Random(1), inspect.type_info(NodeReport)
    for _ in range(60):
        plan, apps, report = Plan(), {"app": ClusterApp(1, "r1", taken="r1")}, NodeReport()
        for step in range(8):
            with suppress(Refused):
                report = decode(KEYS.check_write("/report/box", json.dumps(arbitrary(kind, rng)).encode()), NodeReport)
            box = Node("box", {}, report.memory_bytes, report.cpus, stuck_with=report.stuck_with, edge=True)
            desired = {"app": Wanted("r2", 2, "", 0)} if step > 2 else {}
            reports = {"a": NodeReport(has={"app": (1, 2)}), "box": report}
            cluster = Cluster({"a": Node("a"), "box": box}, apps, desired, {}, RELEASES, plan.shares, {}, reports)
            plan = decide(cluster, plan, Now(step, step))
            apps = {**apps, **plan.apps}
            encode((plan.apps, plan.shares, list(convergence.faults(cluster))))
            assert all("web" not in assignment.units for assignment in plan.shares["box"].apps.values())
