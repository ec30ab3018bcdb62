"""Which lag of a consumer group is a problem, and which groups can be moved."""

import pytest

from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import StageSpec, TargetState
from headworks.model.state import State
from headworks.system.api.streaming.group_readers import Reader, buffering_stages, describe_group

UNITS = (
    UnitSpec("main", "web", "service", ("web",), "/"),
    UnitSpec("main", "hours", "service", ("stage",), "/", stage=StageSpec("raw", ("sums",), window_s=3600)),
    UnitSpec("main", "minutes", "service", ("stage",), "/", stage=StageSpec("raw", ("means",), window_s=60)),
)
STATE = State(spec=PlatformSpec("test", {unit.full_name: unit for unit in UNITS}))


@pytest.mark.parametrize(
    ("group", "lag", "rate", "late"),
    [
        ("main.web", 100, 0, False),
        ("main.web", 101, 0, True),
        ("main.web", 600, 10, False),
        ("main.web", 601, 10, True),
        ("main.minutes.to.means", 1200, 10, False),  # half of them are in its window
        ("main.minutes.to.means", 1201, 10, True),
        ("main.hours.to.sums", 10**6, 0, False),  # they may have come earlier in this hour
        ("trigger.main/web", 10**6, 0, False),  # it may wait for more
    ],
)
def test_a_lagging_reader_is_detected(group: str, lag: int, rate: float, late: bool) -> None:
    assert describe_group(STATE, Reader(group, lag, 0), rate).late is late


@pytest.mark.parametrize(("batch_s", "late"), [(10, True), (3610, False)])
def test_a_stage_that_writes_hourly_is_not_late(batch_s: float, late: bool) -> None:
    buffering = buffering_stages({"main/minutes": [TargetState("means", batch_s=batch_s)]})
    assert describe_group(STATE, Reader("main.minutes.to.means", 5000, 0), 1.0, buffering).late is late


@pytest.mark.parametrize(
    ("group", "members", "expected"),
    [
        ("main.web", 1, ("main/web", True, False)),
        ("main.web", 0, ("main/web", False, True)),
        ("main.hours.to.sums", 0, ("main/hours", False, True)),  # it has no process
        ("trigger.main/web", 0, ("main/web", True, False)),
        ("trigger.main/gone", 0, ("", False, False)),
        ("stranger", 0, ("", False, True)),
    ],
)
def test_a_group_reports_its_unit_and_whether_its_offsets_can_move(
    group: str, members: int, expected: tuple[str, bool, bool]
) -> None:
    description = describe_group(STATE, Reader(group, 1, members), 0.0)
    assert (description.unit, description.reads, description.movable) == expected
