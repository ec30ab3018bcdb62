"""Attributes consumer groups to units, and decides whether their lag is a problem. Pure.

The broker sees only group members. Stages and data triggers consume without joining the group, and a windowed stage
leaves a whole window of records uncommitted. Used by `records.py`, `supervision/graph.py` and `groups.py`.
"""

from collections.abc import Container, Mapping, Sequence

import msgspec

from headworks.model.scheduling.trigger_input import TRIGGER_GROUP
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import TargetState, stage_of_group, units_of_group
from headworks.model.state import State
from headworks.names import unit_of

LATE_S = 60.0  # a reader is late if its lag exceeds the records produced in this time …
LATE_RECORDS_MIN = 100  # … and this minimum


class Reader(msgspec.Struct, frozen=True):
    """A consumer group of a topic. `lag` counts its unread records."""

    group: str
    lag: int
    members: int
    unit: str = ""  # that the group is named after
    reads: bool = False  # it has members, or belongs to a running stage or a data trigger
    late: bool = False  # the lag exceeds a minute of records, plus its stage's window
    movable: bool = False  # POST /v1/groups/{group}/offsets would currently accept a reset


def describe_group(state: State, reader: Reader, rate: float, buffering: Container[str] = ()) -> Reader:
    """Add the platform's information to the broker's view of a group. `rate` is in records per second."""
    if reader.group.startswith(TRIGGER_GROUP):  # a trigger may wait for many records, and cannot be reset
        spec = state.unit(reader.group.removeprefix(TRIGGER_GROUP))
        return Reader(reader.group, reader.lag, reader.members, spec.full_name if spec else "", reads=spec is not None)
    spec = unit_of_group(state, reader.group)
    reads = reader.members > 0 or stage_runs(state, spec)
    late = is_late(spec, reader.lag, rate, buffering)
    return Reader(
        reader.group, reader.lag, reader.members, spec.full_name if spec else "", reads, late, movable=not reads
    )


def unit_of_group(state: State, group: str) -> UnitSpec | None:
    """Return the unit that the group is named after, or the stage that kept it across a rename."""
    named = next((spec for name in units_of_group(group) if (spec := state.unit(name)) is not None), None)
    return named or renamed_stage(group, state.spec.units if state.spec else {})


def renamed_stage(group: str, units: Mapping[str, UnitSpec]) -> UnitSpec | None:
    """The stage that keeps this group from a former name."""
    name = stage_of_group(group)
    stages = (unit for unit in units.values() if unit.stage and unit.stage.position_name(unit.app, unit.name) == name)
    return next(stages, None) if name else None


def stage_runs(state: State, spec: UnitSpec | None) -> bool:
    """Whether this unit is a stage that has a process."""
    if spec is None or spec.stage is None:
        return False
    return any(name in state.instances and state.instances[name].run is not None for name in spec.instance_names())


def buffering_stages(targets: Mapping[str, Sequence[TargetState]]) -> set[str]:
    """The stages whose lag is high by design, such as an archive that writes a file every hour."""
    return {unit_of(name) for name, reports in targets.items() if any(report.batch_s > LATE_S for report in reports)}


def is_late(spec: UnitSpec | None, lag: int, rate: float, buffering: Container[str]) -> bool:
    """Whether the lag is unusually high for the unit. Never true for a long window or batch, whose size is unknown."""
    if spec is not None and spec.full_name in buffering:
        return False
    held_s = spec.stage.window_s + spec.stage.late_s if spec is not None and spec.stage is not None else 0.0
    return held_s <= LATE_S and lag > max(LATE_RECORDS_MIN, (LATE_S + held_s) * rate)
