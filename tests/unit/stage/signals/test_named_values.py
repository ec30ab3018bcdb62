"""The named values of a source, as the platform receives them."""

import json
from contextvars import copy_context
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.model.report_limits import TEXT_MAX
from headworks.model.signals.named_values import ValueNaming
from headworks.stage.run_context import RunContext, run_context
from headworks.stage.signals.named_values import NamedValues
from headworks.unit.outbox import Outbox, ReadingColumns

UNCHANGED = (0.1, -0.0, 1e300, 5e-324, 3.0, 3, True, None, "Zürich")
LIMITED = ((1 << 63, float(1 << 63)), ("x" * (TEXT_MAX + 1), "x" * TEXT_MAX), ("a\ud800", "a?"))


@pytest.mark.parametrize(("value", "received"), [*zip(UNCHANGED, UNCHANGED, strict=True), *LIMITED], ids=type)
def test_a_value_keeps_its_type_within_the_limits(value: Any, received: Any) -> None:
    box, context = Outbox(), copy_context()
    unit: Any = SimpleNamespace(talker=SimpleNamespace(put=lambda put: put(box)))
    context.run(run_context.set, RunContext(unit))
    named = context.run(NamedValues, ValueNaming())
    named.are_in_records = False
    named.add(lambda: ReadingColumns(["plc.level"], [value], [1.5], ["good"]))
    (message,) = box.take()
    assert repr(json.loads(message)) == repr({"type": "values", "values": [["plc.level", received, 1.5, "good"]]})
