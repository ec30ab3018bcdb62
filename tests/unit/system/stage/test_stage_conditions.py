"""When a stage's delay becomes a condition."""

import pytest
from msgspec.structs import replace

from headworks.model.alarms.rules import RuleSpec
from headworks.model.stage.specs import TargetState
from headworks.model.state import Now, State
from headworks.system.health.sources.stages import StageConditions
from support.config import loaded_from

WALL, HOUR = 1e9, 3600.0
BLOCKED, BEHIND = {"problem": "connection refused"}, {"waiting": 5}


@pytest.mark.parametrize(
    ("max_delay", "report", "age_s", "observed_s", "expected"),
    [
        ("", BLOCKED, 0, 0, ["stage:main/up"]),
        ("12h", BLOCKED, 0, 11 * HOUR, []),
        ("12h", BLOCKED, 0, 13 * HOUR, ["stage:main/up"]),
        ("12h", BLOCKED | BEHIND, 13 * HOUR, 0, ["stage:main/up"]),  # the node has restarted meanwhile
        ("", BEHIND, 1000 * HOUR, 60, []),  # historical timestamps
        ("", BEHIND, 1, 5 * HOUR, []),  # always busy, but current
        ("", BEHIND, HOUR, HOUR, ["stage-delay:main/up"]),
        ("", BEHIND | {"batch_s": HOUR}, HOUR, HOUR, []),
        ("12h", BEHIND, HOUR, HOUR, []),
        ("", BEHIND | {"is_input_delayed": True}, 20, 0, ["stage-delay:main/up"]),
        ("12h", BEHIND | {"is_input_delayed": True}, HOUR, HOUR, []),
        ("12h", {"warning": "rows may be missing"}, 0, 0, ["stage-warning:main/up"]),
        ("12h", {"missed_warning": "polls skipped: 9"}, 0, 0, ["stage-missed:main/up"]),
    ],
)
def test_only_an_abnormal_delay_raises_a_condition(tmp_path, max_delay, report, age_s, observed_s, expected) -> None:
    setting = f", max_delay: {max_delay}" if max_delay else ""
    text = f"version: 2\nplatform: test\ntopics: {{a: {{}}, b: {{}}}}\nstages: {{up: {{from: a, to: b{setting}}}}}"
    state, source = State(spec=loaded_from(tmp_path, text).spec), StageConditions()
    targets = {"main/up": [TargetState("b", since=WALL - age_s if age_s else 0.0, **report)]}
    source.examine(state, targets, Now(0.0, WALL - observed_s))
    assert [condition.id for condition in source.examine(state, targets, Now(observed_s, WALL))] == expected


@pytest.mark.parametrize(("age_s", "is_late"), [(29, False), (31, True)])
def test_a_rule_is_late_after_half_a_minute(tmp_path, age_s, is_late) -> None:
    spec = loaded_from(tmp_path, "version: 2\nplatform: test\ntopics: {a: {}}\nstages: {hot: {from: a, to: b}}").spec
    unit = spec.units["main/hot"]
    unit = replace(unit, stage=replace(unit.stage, rule=RuleSpec("hot", "celsius > 90")))
    state, source = State(spec=replace(spec, units={"main/hot": unit})), StageConditions()
    targets = {"main/hot": [TargetState("b", waiting=5, since=WALL - age_s, batch_s=10)]}
    source.examine(state, targets, Now(0.0, WALL - 40))
    fixes = [condition.fix for condition in source.examine(state, targets, Now(40, WALL))]
    assert fixes == ["narrow the rule, or move it to a quieter topic"] * is_late
