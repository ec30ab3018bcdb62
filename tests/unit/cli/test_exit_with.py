"""When `hw up --exit-with` gives up, and its exit codes. With a platform: tests/system/cli/test_exit_with.py."""

from typing import Any

import pytest

from headworks.cli.exit_with import Outlook, exit_code
from headworks.model.scheduling.triggers import After, Every, Manual, OnStart
from headworks.model.specs import UnitSpec

BEGAN = 100.0
AFTER_A = {"triggers": (After({"main/a": "succeeded"}),)}
SPECS: dict[str, dict[str, Any]] = {
    "a": {"triggers": (OnStart(),)},
    "a2": {"triggers": (OnStart(),)},
    "b": AFTER_A,
    "needs-a2": {"triggers": (OnStart(),), "depends_on": {"main/a2": "succeeded"}},
    "needs-b": {"triggers": (OnStart(),), "depends_on": {"main/b": "succeeded"}},
    "after-b": {"triggers": (After({"main/b": "completed"}),)},
    "either": {"triggers": (After({"main/a": "succeeded", "main/a2": "succeeded"}, any=True),)},
    "also-timed": {"triggers": (*AFTER_A["triggers"], Every(60))},
    "manual": {"triggers": (Manual(),)},
}


def outlook(states: str) -> Outlook:
    """`a=failed b=failed-before`; the others have never started."""
    state_by_name = dict(pair.split("=") for pair in states.split())
    specs = {f"main/{name}": UnitSpec("main", name, "task", ("true",), "", **more) for name, more in SPECS.items()}
    units = []
    for name in SPECS:
        state, _, before = state_by_name.get(name, "inactive").partition("-")
        about = {"app": "main", "name": name, "instance": None, "kind": "task", "on_start": name != "manual"}
        units.append({**about, "found": state, "reason": f"needs main/{name[6:]}", "since_at": 1 if before else 101})
    return Outlook(units, specs, BEGAN)


@pytest.mark.parametrize(
    ("awaited", "states", "is_in_vain"),
    [
        ("needs-a2", "a=failed a2=running needs-a2=waiting", False),
        ("needs-a2", "a2=failed needs-a2=skipped", True),
        ("b", "a=failed", True),
        ("b", "a=failed b=done-before", True),
        ("b", "a=running b=failed-before", False),
        ("after-b", "a=failed", True),
        ("after-b", "a=done b=failed", False),
        ("needs-b", "a=failed needs-b=waiting", True),
        ("needs-b", "a=running b=failed-before needs-b=skipped", False),
        ("needs-b", "a=failed b=failed-before needs-b=skipped", True),
        ("either", "a=failed a2=running", False),
        ("either", "a=failed a2=failed", True),
        ("also-timed", "a=failed", False),
        ("manual", "a=failed", False),
    ],
)
def test_exit_with_gives_up_only_when_the_unit_cannot_start(awaited: str, states: str, is_in_vain: bool) -> None:
    assert bool(outlook(states).never_starts({f"main/{awaited}"})) == is_in_vain


def test_exit_with_reports_when_no_unit_exits_on_its_own() -> None:
    no_service, manual = outlook("").notes({"main/a", "main/manual"}, any_service=True)
    assert "no service" in no_service and "manual does not start automatically" in manual


@pytest.mark.parametrize(("name", "code"), [("KILL", 137), ("35", 163)])
def test_a_signal_maps_to_the_shell_exit_code(name: str, code: int) -> None:
    assert exit_code({"kind": "RunFailed", "data": {"code": None, "signal": name}}) == code
