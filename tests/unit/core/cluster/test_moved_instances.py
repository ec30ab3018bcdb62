"""Operator overrides move with an instance to another node, and affect no other instance there."""

import pytest
from msgspec.structs import replace

from headworks.core.cluster.own_assignment import next_event, report_of
from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.cluster.assignments import AppAssignment, AppReport, PlacedUnit
from headworks.model.cluster.placement import Here, NodeChoice
from headworks.model.cluster.remote_dependencies import Reached, RemoteUnits
from headworks.model.scheduling.triggers import After, Every, Hours, Manual, OnStart, StoreChange, Trigger
from headworks.model.specs import Ready, UnitSpec
from headworks.model.state import Exit, Now, Request, State, Verb
from headworks.schedules.calendar import Window
from support.releases import release, service, task
from support.shared_apps import ModelCluster

HOUR_S, ANY = 3600, NodeChoice()
WEB = service("web", 1, instances=2, node=ANY, ready=Ready("spawned"))
BY_DAY = replace(WEB, triggers=(Hours(Window(start=(8 * HOUR_S,), stop=(18 * HOUR_S,), restart=(14 * HOUR_S,))),))
MAIL = service("mail", 1, node=ANY, ready=Ready("spawned"))


class OneNode:
    """The core of a node that has the first release of an app. Programs start and stop at once."""

    def __init__(self, *units: UnitSpec, hour: float = 12) -> None:
        self.at, self.state, self.share = hour * HOUR_S, State(), AppAssignment(1, {})
        self.tell(e.BootSeen(1, {}), e.ReleasePrepared(release(1, units)))

    def tell(self, *events: e.Event) -> None:
        self.state = step(self.state, events, Now(self.at, self.at)).state
        runs = [instance.run for instance in self.state.instances.values() if instance.run is not None]
        answers: list[e.Event] = [e.RunStarted(run.id, 7, self.at) for run in runs if run.pid is None]
        answers += [e.RunEnded(run.id, Exit(signal="TERM"), 1.0) for run in runs if run.pid and run.stop_at]
        if answers:
            self.tell(*answers)

    def gets(self, share: AppAssignment) -> None:
        self.share, event = share, next_event(self.state, "shop", share, "edge", Now(self.at, self.at))
        assert event is not None
        self.tell(event)

    def ask(self, verb: Verb, name: str) -> None:
        self.tell(e.Requested(Request(f"{verb}-{name}", verb, (f"shop/{name}",), "ada", self.at)))

    def until(self, hour: float) -> None:
        while (due := self.state.timers.first()) is not None and due <= hour * HOUR_S:
            self.at = max(self.at, due)
            self.tell()
        self.at = hour * HOUR_S

    def report(self) -> AppReport:
        return report_of(self.state, "shop", self.share, "edge")

    def running(self) -> set[str]:
        return {
            name.removeprefix("shop/") for name, instance in self.state.instances.items() if instance.run is not None
        }


def test_a_stop_within_the_hours_of_a_service_is_reported_until_they_end() -> None:
    node = OneNode(BY_DAY)
    node.gets(AppAssignment(1, {"web": (1, 2)}))
    assert not node.report().stopped
    node.ask("stop", "web.1")
    assert (node.report().stopped, node.report().stopped_until) == (("web.1",), {"web.1": 18 * HOUR_S})
    node.until(19)
    assert not node.running() and not node.report().stopped


@pytest.mark.parametrize("has_sibling", [False, True])
def test_a_stopped_service_stays_stopped_after_a_move_until_its_next_hours(has_sibling: bool) -> None:
    node = OneNode(BY_DAY)
    if has_sibling:
        node.gets(AppAssignment(1, {"web": (2,)}))
    node.gets(AppAssignment(1, {"web": (1, 2)}, came_stopped=("web.1",)))
    assert node.running() == {"web.2"} and node.report().stopped == ("web.1",)
    node.until(17)
    assert node.running() == {"web.2"}
    node.until(24 + 9)
    assert node.running() == {"web.1", "web.2"}


@pytest.mark.parametrize(("hour", "verb", "running"), [(12, "stop", {"web.1"}), (20, "start", {"web.2"})])
def test_an_instance_follows_its_hours_whatever_was_done_to_its_sibling(
    hour: int, verb: Verb, running: set[str]
) -> None:
    node = OneNode(BY_DAY, hour=hour)
    node.gets(AppAssignment(1, {"web": (2,)}))
    node.ask(verb, "web.2")
    node.gets(AppAssignment(1, {"web": (1, 2)}))
    assert node.running() == running


@pytest.mark.parametrize(("until", "stopped"), [(1e6, ("web.1",)), (1.0, ())])
def test_the_stop_that_a_lost_node_has_reported_ends_with_the_hours(until: float, stopped: tuple[str, ...]) -> None:
    cluster = ModelCluster(1, 2)
    cluster.deploy(1, {"web": PlacedUnit(node=ANY, instances=2), "db": PlacedUnit()})
    cluster.come_to_rest()
    cluster.is_gone("n2")
    report = cluster.cluster.reports["n2"]
    app = replace(report.apps["a"], stopped=("web.1",), stopped_until={"web.1": until})
    cluster.cluster = replace(
        cluster.cluster, reports={**cluster.cluster.reports, "n2": replace(report, apps={"a": app})}
    )
    cluster.lead()
    assert cluster.cluster.shares["n1"].apps["a"].came_stopped == stopped


@pytest.mark.parametrize(("units", "comes"), [({"web": (1, 2)}, "web.1"), ({"web": (2,), "mail": None}, "mail")])
def test_an_instance_that_joins_held_instances_runs(units: dict[str, Here], comes: str) -> None:
    node = OneNode(WEB, MAIL)
    node.gets(AppAssignment(1, {"web": (2,)}))
    node.ask("hold", "web.2")
    node.gets(AppAssignment(1, units))
    assert node.running() == {comes} and node.report().on_hold == ("web.2",)


@pytest.mark.parametrize(("is_held", "running"), [(False, {"mail"}), (True, set())])
def test_a_new_unit_of_a_release_is_held_only_with_its_whole_app(is_held: bool, running: set[str]) -> None:
    node = OneNode(WEB)
    node.gets(AppAssignment(1, {"web": (2,)}))
    node.ask("hold", "web.2")
    node.tell(e.ReleasePrepared(release(2, (WEB, MAIL))))
    node.gets(AppAssignment(2, {"web": (2,), "mail": None}, "r-2", is_new=True, held=is_held))
    node.until(13)
    assert node.state.deployments["shop"].current == 2 and node.running() == running


def test_instances_assigned_as_held_or_to_a_stopped_app_do_not_start() -> None:
    node = OneNode(WEB, MAIL)
    node.gets(AppAssignment(1, {"web": (1, 2)}, came_held=("web.1",)))
    node.gets(AppAssignment(1, {"web": (1, 2), "mail": None}, held=True))
    assert node.running() == {"web.2"}


def test_a_service_that_was_started_by_hand_runs_on_its_next_node() -> None:
    by_hand = replace(WEB, triggers=(Manual(),))
    last, following = OneNode(by_hand, MAIL), OneNode(by_hand, MAIL)
    last.gets(AppAssignment(1, {"web": (1, 2), "mail": None}))
    assert not last.report().started
    last.ask("start", "web.1")
    assert last.report().started == ("web.1",)
    following.gets(AppAssignment(1, {"web": (1, 2)}, came_started=last.report().started))
    assert following.running() == {"web.1"}
    following.ask("stop", "web.1")
    following.gets(AppAssignment(1, {"web": (1, 2), "mail": None}, came_started=("web.1",)))
    assert following.running() == {"mail"} and not following.report().started


def test_the_hold_of_a_task_without_a_lease_is_reported() -> None:
    node = OneNode(task("load", 1, instances=2, node=ANY))
    node.gets(AppAssignment(1, {"load": (2,)}))
    node.ask("hold", "load.2")
    assert node.report().on_hold == ("load.2",)


def loaded(number: int, hour: float) -> e.RemoteUnitsSeen:
    run = Reached(f"shop/load#{number}", hour * HOUR_S, "", serial=number)
    return e.RemoteUnitsSeen(RemoteUnits("store", reached={"shop/load/succeeded": run}))


@pytest.mark.parametrize("has_sibling", [False, True])
@pytest.mark.parametrize("other", [Manual(), OnStart(), StoreChange("/jobs"), Every(9 * HOUR_S, pause=True)])
def test_a_triggered_service_stays_stopped_across_moves_until_the_next_event(other: Trigger, has_sibling: bool) -> None:
    units = replace(WEB, triggers=(After({"shop/load": "succeeded"}), other)), task("load", 1)
    node = OneNode(*units)
    node.gets(AppAssignment(1, {"web": (1, 2)}))
    assert not node.report().stopped
    node.tell(loaded(1, hour=11))
    assert node.running() == {"web.1", "web.2"}
    node.ask("stop", "web.1")
    for hour in (13, 14):
        report = node.report()
        node = OneNode(*units, hour=hour)
        if has_sibling:
            node.gets(AppAssignment(1, {"web": (2,)}, came_started=report.started))
        node.gets(AppAssignment(1, {"web": (1, 2)}, came_stopped=report.stopped, came_started=report.started))
        node.tell(loaded(1, hour=11))
        node.tell(e.BootSeen(2, {}))
        node.until(hour + 0.5)
        assert node.running() == {"web.2"}
    node.tell(loaded(2, hour=14.5))
    assert node.running() == {"web.1", "web.2"} and not node.report().stopped
