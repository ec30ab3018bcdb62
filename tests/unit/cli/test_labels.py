"""Kubernetes-style label selectors with `-l`, and the units that `--all` starts."""

import pytest

from headworks.errors import Refused
from headworks.model.scheduling.triggers import Hours
from headworks.model.specs import UnitSpec
from headworks.model.supervision.selection import Candidates, Selector, begins, targets
from headworks.schedules.calendar import Window

UNITS = {"main/db": {"stage": "pre"}, "main/api": {"stage": "post", "team": "a,b"}, "main/free": {}}


@pytest.mark.parametrize(
    ("labels", "chosen"),
    [
        (["stage=pre"], "db"),
        (["stage==pre"], "db"),
        (["stage = pre"], "db"),
        (["stage!=pre"], "api free"),
        (["stage != pre"], "api free"),
        (["stage!=pre", "stage!=post"], "free"),
        (["stage"], "db api"),
        (["!stage"], "free"),
        (["team=a,b"], "api"),
        (["team!=a,b"], "db free"),
    ],
)
def test_labels_select_matching_units(labels: list[str], chosen: str) -> None:
    choice = Selector(tuple(labels))
    assert [name for name, own in UNITS.items() if choice.fits(name, own)] == [
        f"main/{unit_name}" for unit_name in chosen.split()
    ]


@pytest.mark.parametrize(
    "label", ["", "=pre", "!stage=pre", "stage in (pre,post)", "stage!=pre,stage!=post", "a=x,a=y"]
)
def test_misleading_selectors_are_refused(label: str) -> None:
    with pytest.raises(Refused, match="invalid label selector"):
        Selector((label,)).fits("main/db", UNITS["main/db"])


def test_a_service_with_hours_starts_only_within_them() -> None:
    web = UnitSpec("main", "web", "service", ("x",), "/", triggers=(Hours(Window(start=(3600,), stop=(7200,))),))
    assert [begins(web, hour * 3600.0 + 60) for hour in range(4)] == [False, True, False, False]


def test_restarting_all_units_skips_stopping_units() -> None:
    instance = {"app": "main", "instance": None, "kind": "service", "found": "stopping"}
    instances = [{**instance, "name": "web", "wanted": "down"}, {**instance, "name": "db", "wanted": "up"}]
    assert targets("restart", (), Selector(), Candidates(instances, {}, 0.0)) == ["main/db"]
