"""The quorum rules and the verdict of `hw status`, for every combination of member states."""

from itertools import product
from typing import get_args

from msgspec.structs import replace

from headworks.model.cluster.fault_tolerance import Dependency, Redundancy, SingleCopy, assess
from headworks.model.cluster.replication import (
    Definition,
    MemberReport,
    MemberState,
    ReplicaMember,
    health_of,
    unsafe_change,
)

MEMBERS = tuple(ReplicaMember(number, node, {}) for number, node in enumerate("abc", 1))
SERVICE = Definition("db", "id", MEMBERS, MEMBERS)
ALL = {"node": "every"}


def facts(*reports: MemberReport, service: Definition = SERVICE) -> Redundancy:
    return Redundancy(list("abcd"), [health_of(service, reports)], [], [], [])


def healthy() -> dict[str, Redundancy]:
    return {item.node: facts(MemberReport(item.node, item.id, "synced")) for item in MEMBERS}


def test_only_three_synced_members_tolerate_a_loss() -> None:
    for states in product(get_args(MemberState), repeat=3):
        reports = [MemberReport(item.node, item.id, state) for item, state in zip(MEMBERS, states, strict=True)]
        responses = {report.node: facts(report) for report in reports if report.state != "unreachable"}
        verdict, synced = assess({**responses, "d": facts()}, "d", ALL), states.count("synced")
        assert verdict.survives_node_loss == (synced == 3)
        assert any("no quorum" in risk for risk in verdict.risks) == (synced < 2)
        if synced >= 2:
            assert verdict.services[0].depends_on({"a"}) == (synced == 2 and states[0] == "synced")


def test_alerts_need_two_servers_that_can_send_them() -> None:
    def risks(*abilities: bool | None) -> list[str]:
        responses = zip(healthy().items(), abilities, strict=True)
        return assess({node: replace(item, can_notify=can) for (node, item), can in responses}, "a", ALL).risks

    assert risks(None, None, None) == risks(True, True, False) == risks(True, None, None) == []
    assert risks(True, False, False) == ["only a can send alerts; run `hw alert test` on b, c"]
    assert risks(False, False, None) == ["no server can send alerts; run `hw alert test` on a, b"]


def test_a_former_member_does_not_count() -> None:
    newer = replace(SERVICE, members=(*MEMBERS[:2], ReplicaMember(4, "c", {})), revision=1)
    assert not assess({**healthy(), "d": facts(service=newer)}, "a", ALL).survives_node_loss


def test_a_change_must_keep_half_of_the_members() -> None:
    health = health_of(SERVICE, [MemberReport(item.node, item.id, "synced") for item in MEMBERS])
    assert not unsafe_change(health, replace(SERVICE, members=MEMBERS[:2]))
    assert "more than half" in unsafe_change(health, replace(SERVICE, members=MEMBERS[:1]))


def test_an_app_is_as_fragile_as_the_services_that_it_binds() -> None:
    responses = healthy()
    responses["b"] = replace(responses["b"], dependencies=[Dependency("shop", "db", "*")])
    assert assess(responses, "a", ALL).survives_node_loss
    assert "app shop depends on the quorum of db" in assess({**responses, "c": facts()}, "a", ALL).risks
    responses["c"] = replace(responses["c"], dependencies=[Dependency("blog", "cache", "a")])
    verdict = assess(responses, "a", ALL)
    assert (verdict.survives_node_loss, verdict.apps_at_risk) == (False, ["blog"])
    assert verdict.risks == ["app blog depends on cache on a"]


def test_single_copies_and_unchecked_nodes_are_listed() -> None:
    responses = healthy()
    responses["b"] = replace(responses["b"], single_copy=[SingleCopy("volume", "uploads", "b")])
    verdict = assess({**responses, "d": None}, "a", ALL)
    assert verdict.details[1:] == ["only one copy: volume uploads on b", "the data on d was not checked"]
    assert assess(responses, "a", {"node": "a"}) is None
