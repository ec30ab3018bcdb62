"""A release is rejected for a cluster if the nodes would run part of it twice, or never."""

from typing import Any

import pytest

from headworks.model.cluster.assignments import PlacedUnit
from headworks.model.cluster.placement import Needs, NodeChoice
from headworks.model.releases.releases import Release
from headworks.model.scheduling.triggers import After, Data, Every, File, StoreChange
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.system.cluster.apps.cluster_apps import problems

ANY, EACH, EDGE = NodeChoice(), NodeChoice(every=True), NodeChoice(names=("edge",))
HOURLY, AFTER_DB = (Every(3600.0),), (After({"shop/db": "ready"}),)


def told(node: NodeChoice | None, db: NodeChoice | None = None, **more: Any) -> list[str]:
    """The errors for a unit `api` next to a service `db`."""
    kind = "task" if "triggers" in more else "service"
    api = UnitSpec("shop", "api", kind, ("x",), "/", node=node, **more)  # type: ignore[arg-type]
    units = {
        unit_spec.full_name: unit_spec for unit_spec in (api, UnitSpec("shop", "db", "service", ("x",), "/", node=db))
    }
    return list(problems(Release("shop", "1.0", "d", PlatformSpec("p", units))))


@pytest.mark.parametrize(
    ("node", "db", "more", "text"),
    [
        (ANY, None, {"triggers": HOURLY, "instances": 2}, "its trigger would fire on each of them"),
        (ANY, None, {"triggers": (File(folder="/in/", pattern="*"),)}, "the files in /in/ are local to one machine"),
        (
            ANY,
            None,
            {"triggers": (Data(topic="events"),), "streams": "kafka://k"},
            "topic events is local to each node",
        ),
        (ANY, None, {"triggers": (StoreChange("/user/a"),)}, "the keys under /user/a are local to each node"),
        (ANY, EACH, {"triggers": AFTER_DB}, "starts after db, which runs on every node"),
        (ANY, None, {"triggers": AFTER_DB, "instances": 2}, "would run again after moving"),
        (ANY, None, {"depends_on": {"main/db": "ready"}}, "depends on main/db, which is not part of the app"),
    ],
)
def test_releases_that_would_duplicate_or_omit_work_are_refused(
    node: NodeChoice, db: NodeChoice | None, more: dict[str, Any], text: str
) -> None:
    (problem,) = told(node, db, **more)
    assert text in problem


@pytest.mark.parametrize(
    ("node", "db", "more"),
    [
        (ANY, None, {"depends_on": {"shop/db": "ready"}}),
        (ANY, None, {"depends_on": {"shop/db": "ready"}, "follows": {"shop/db": "restart"}}),
        (ANY, None, {"exclusive": True}),
        (ANY, None, {"triggers": HOURLY}),
        (ANY, None, {"triggers": HOURLY, "concurrency": 3}),
        (ANY, None, {"triggers": (Data(topic="plc"),)}),
        (ANY, None, {"triggers": (Data(topic="plc"),), "streams": "kafka://k"}),
        (ANY, None, {"triggers": AFTER_DB}),
        (ANY, ANY, {"triggers": AFTER_DB}),
        (EACH, EACH, {"triggers": AFTER_DB}),
        (EDGE, EDGE, {"triggers": AFTER_DB}),
        (None, None, {"triggers": AFTER_DB}),
        (EACH, None, {"triggers": HOURLY}),
        (EDGE, None, {"triggers": HOURLY, "exclusive": True}),
        (None, None, {"depends_on": {"main/db": "ready"}}),
    ],
)
def test_distributable_and_pinned_units_are_accepted(
    node: NodeChoice | None, db: NodeChoice | None, more: dict[str, Any]
) -> None:
    assert not told(node, db, **more)


def test_the_leader_has_all_placement_inputs() -> None:
    unit = UnitSpec("shop", "api", "task", ("x",), "/", node=ANY, needs=Needs(5), concurrency=3, exclusive=True)
    placed = PlacedUnit.of(unit)
    unset = [name for name in placed.__struct_fields__ if getattr(placed, name) == getattr(PlacedUnit(), name)]
    assert unset == ["instances"]  # it conflicts with `concurrency`
    known = placed.spec("shop", "api", "home")
    for name in {*placed.__struct_fields__} - {"run"}:
        assert getattr(known, name) == getattr(unit, name), name
