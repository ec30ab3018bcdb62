"""Which stages the next change of their chain waits for. With real ones: `faults/stages/test_chain_changes.py`."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from headworks.model.specs import UnitSpec
from headworks.model.stages import StageSpec, TargetState
from headworks.model.state import Instance
from headworks.system.api import chain_changes

GROUP = "main.a.to.clean"
STAGE = StageSpec("raw", ("clean",), wiring={GROUP: "raw"})
UNITS = {"main/a": UnitSpec("main", "a", "service", ("x",), "/", stage=STAGE)}


@pytest.mark.parametrize(
    ("said", "up", "is_awaited"),
    [
        ([TargetState("clean", GROUP, "raw")], True, False),
        ([TargetState("clean", GROUP, "raw", joining=True)], True, True),
        ([TargetState("clean", GROUP, "former")], True, True),
        ([TargetState("former", "main.a.to.former", "raw")], True, True),
        ([], True, True),
        ([], False, False),
    ],
)
def test_a_stage_that_does_not_join_in_time_is_named(monkeypatch, said, up, is_awaited):
    monkeypatch.setattr(chain_changes, "WAIT_S_MAX", 0.0)
    context = SimpleNamespace(
        unit_data=SimpleNamespace(stage_targets=lambda: {"main/a": said}),
        controller=SimpleNamespace(state=SimpleNamespace(instances={"main/a": Instance("main/a", "main/a", up)})),
    )
    assert ("before a had joined" in asyncio.run(chain_changes.wait_for_chains(context, UNITS, {}))) == is_awaited
    assert asyncio.run(chain_changes.wait_for_chains(context, UNITS, UNITS)) == ""
