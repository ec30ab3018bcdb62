"""`writable` is validated when it is loaded, and a plan shows whatever lets more be written."""

import pytest

from headworks.config.differences.compare import changed_settings
from headworks.config.reading.diagnostics import ConfigError
from headworks.foundation.redact import Redactor
from headworks.model.digests import run_digest
from support.config import loaded_from

STAGE = """
platform: plant
stages:
  plc:
    from: modbus://*/1
    hosts: [a=plc-a]
    fields: {level: holding 0 int16 * 0.1, mode: holding 1 int16, alarm: holding 2 bit0, flow: input 0 int16}
    to: readings
    writable: {level: {min: 1, max: 2}}
"""
LIMITS = "{level: {min: 1, max: 2}}"


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (LIMITS, "{level: {}}", "needs a range or its values"),
        (LIMITS, "{level: {min: 1}}", "both `min` and `max`"),
        (LIMITS, "{level: {min: 3, max: 2}}", "greater than `max`"),
        (LIMITS, "{level: {min: 1, max: .inf}}", "finite"),
        (LIMITS, "{level: {min: 1, max: high}}", "expected a number"),
        (LIMITS, "{level: {min: false, max: 2}}", "expected a number"),
        (LIMITS, "{level: {values: [[1]]}}", "expected a number, a boolean"),
        (LIMITS, "{level: {values: [1], per_day: 0}}", "at least 1"),
        (LIMITS, "{level: {values: [1.05]}}", "cannot write `level`"),
        (LIMITS, "{levl: {values: [1]}}", "reads no field `levl`"),
        (LIMITS, "{alarm: {values: [true]}}", "cannot write `alarm`"),
        (LIMITS, "{flow: {values: [1]}}", "cannot write `flow`"),
        ("holding 0 int16", "holding 0 int17", "int16"),
        ("to: readings", "to: readings\n    sql: select level * 2 as level from records", "cannot have `sql`"),
        (
            "modbus://*/1\n    hosts: [a=plc-a]\n    fields: {",
            "mqtt://localhost/a\n    fields: {level: a} #",
            "cannot write",
        ),
    ],
)
def test_invalid_limits_are_refused(tmp_path, old, new, message):
    with pytest.raises(ConfigError) as raised:
        loaded_from(tmp_path, STAGE.replace(old, new))
    assert [message in problem.message + problem.hint for problem in raised.value.errors] == [True], raised.value.errors


@pytest.mark.parametrize(
    ("old", "new", "keys"),
    [
        (LIMITS, "{level: {min: 0, max: 2.5}}", ["writable.level.min", "writable.level.max"]),
        (LIMITS, "{level: {min: 1.5, max: 1.6, per_day: 5}}", []),
        (LIMITS, "{level: {min: 1, max: 2, values: [0]}}", ["writable.level.values"]),
        (LIMITS, "{level: {min: 1, max: 2, per_day: 101}}", ["writable.level.per_day"]),
        (LIMITS, "{level: {min: 1, max: 2, confirm: false}}", ["writable.level.confirm"]),
        (LIMITS, "{mode: {values: [0]}}", ["writable.mode.values"]),
        (LIMITS, "{}", []),
        ("[a=plc-a]", "[a=plc-a, b=plc-b]", ["hosts.b.host"]),
        ("holding 0", "holding 5", ["fields.level"]),
        ("holding 1", "holding 5", []),
        ("*/1", "*/2", ["from"]),
        ("  plc:\n", "  new:\n    formerly: plc\n", []),
    ],
)
def test_a_plan_marks_each_widening(tmp_path, old, new, keys):
    before, after = (loaded_from(tmp_path, text).spec for text in (STAGE, STAGE.replace(old, new)))
    risks = [change.key for change in changed_settings(before, after, Redactor([])) if change.risk]
    assert risks == [f"stages.plc.{key}" for key in keys]
    if old == LIMITS:
        assert run_digest(before.units["main/plc"]) == run_digest(after.units["main/plc"])


def test_a_new_stage_with_writable_fields_loses_protection(tmp_path):
    changes = changed_settings(None, loaded_from(tmp_path, STAGE).spec, Redactor([]))
    assert {change.key: (change.risk, change.warning) for change in changes if change.risk} == {
        f"stages.plc.writable.level.{key}": ("protection", "allows writing to a device") for key in ("min", "max")
    }
