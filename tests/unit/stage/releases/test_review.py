"""What a stage of release 2, which reads `clean` in the chain raw → clean, does about the span of another release."""

from typing import Any

import pytest
from msgspec.structs import replace

from headworks.model.releases.record_spans import Rejection, ReleaseSpan, Verdicts
from headworks.model.stage.positions import Position
from headworks.stage.releases.review import Reviewer, review

SPAN = ReleaseSpan(3, "v3", "other", "clean", 0, Position(10), 0, Position(20))
REVIEWER = Reviewer("own", "clean", can_rewind=True, chain_sources=("raw", "clean"))
REJECTED, UNTESTED = Verdicts(2, "v2", rejected={3: Rejection()}), Verdicts(2, "v2", untested=frozenset({1, 3}))
WROTE = {"first_output": Position(10)}


def outcome(spans: list[ReleaseSpan], verdicts: Verdicts, reviewer: Reviewer = REVIEWER) -> str:
    kept, rejected, point = review(spans, verdicts, reviewer)
    return "redone" if rejected and point else "reported" if rejected else "kept" if kept else "waits"


@pytest.mark.parametrize(
    ("changes", "verdicts", "expected"),
    [
        ({}, REJECTED, "redone"),
        (WROTE, REJECTED, "reported"),
        ({"first_output": Position(20)}, REJECTED, "redone"),  # it crashed between the mark and the write
        ({"transform": "own", **WROTE}, REJECTED, "kept"),
        ({"end": Position(10)}, REJECTED, "kept"),
        ({"source": "raw"}, REJECTED, "reported"),
        ({"source": "unrelated"}, REJECTED, "kept"),
        ({}, UNTESTED, "redone"),
        (WROTE, UNTESTED, "waits"),
        ({"release": 1}, UNTESTED, "waits"),
        ({"transform": "own"}, UNTESTED, "waits"),
        ({}, Verdicts(2, "v2"), "kept"),
        ({}, Verdicts(2, "v2", is_partial=True), "waits"),
    ],
)
def test_the_outcome_of_a_span(changes: dict[str, Any], verdicts: Verdicts, expected: str) -> None:
    assert outcome([replace(SPAN, **changes)], verdicts) == expected


def test_rows_are_overwritten_only_after_the_verdict() -> None:
    upserting, spans = REVIEWER._replace(is_idempotent=True), [replace(SPAN, **WROTE)]
    assert [outcome(spans, verdicts, upserting) for verdicts in (UNTESTED, REJECTED)] == ["waits", "redone"]


def test_later_output_or_a_bypassed_stage_prevents_the_return() -> None:
    later = replace(SPAN, release=2, start=Position(20), end=None, first_output=Position(20))
    assert outcome([SPAN, later], REJECTED) == "reported"
    assert outcome([SPAN, replace(SPAN, source="raw")], REJECTED) == "reported"
    assert outcome([SPAN, replace(SPAN, source="inserted")], REJECTED) == "redone"
