"""The long run of benchmarks/store_faults.py detects and counts the errors of a mutant engine."""

import pytest

from support import store_mutants as mutants
from support.store import asynchronous
from support.store_faults import FaultPlan, run

LIES = {  # and where the report shows them
    mutants.DropsBatches: "lost",
    mutants.LosesEvents: "lost",
    mutants.LosesAcknowledged: "lost",
    mutants.RepeatsBatches: "duplicated",
    mutants.AppliesTwice: "duplicated",
    mutants.SwapsBatches: "reordered",
    mutants.NumbersWrongly: "findings",
}


@pytest.mark.slow
@pytest.mark.parametrize("liar", LIES)
@asynchronous
async def test_a_consistency_violation_is_counted(liar: type[mutants.Mutant]) -> None:
    events = 15_000 if liar is mutants.LosesAcknowledged else 3000  # one write in thirty is faulty
    report = await run("embedded", FaultPlan(events=events, faults=2, in_pairs=True), liar)
    assert getattr(report, LIES[liar]) and not report.is_good
