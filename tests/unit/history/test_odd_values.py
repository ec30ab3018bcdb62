"""A recompute reads a stray value in its own field, although the archive stores it in another column."""

import json

from headworks.history.changes.edits import RowSelection, Update
from support.history import ANY_TIME, row


def values(history, field):
    snapshot = history.snapshot()
    days = snapshot.days(ANY_TIME, [], archived=ANY_TIME, scratch=None)
    return [json.loads(record.value)[field] for day in days for record in day.records()]


def test_odd_values_return_to_their_field_after_merges_and_corrections(history):
    history.archive(row("a", 1, v=1.5, on=True))
    history.archive(row("a", 1.1, v="OVER", on=0), row("a", 1.2, v=True, on="jammed"))
    history.archive(row("a", 1.3, v="OFF", on=False), row("b", 1.4, v=2.5), row("a", 1.5, v=None))
    assert values(history, "v") == [1.5, "OVER", True, "OFF", 2.5, None]
    history.maintain()
    history.change(Update(RowSelection(keys=("b",)), {"v": "v * 2"}))
    assert values(history, "v") == [1.5, "OVER", True, "OFF", 5.0, None]
    assert values(history, "on") == [True, 0, "jammed", False, None, None]
    assert values(history, "v_text") == [None] * 6


def test_a_field_that_is_merely_named_like_their_column_stays_separate(history):
    history.archive(row("a", 1, code=7, code_text="jam"), row("a", 1.1, code=None, code_text="unknown"))
    assert (values(history, "code"), values(history, "code_text")) == ([7, None], ["jam", "unknown"])
