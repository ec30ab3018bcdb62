"""The gate fits its budget, every test file has a cost, and no run splits an ordered file."""

import re

from budget import Budget
from suite import Suite
from support.tidy import ROOT

SUITE = Suite(ROOT)


def test_the_gate_fits_its_budget_and_every_file_has_a_cost() -> None:
    problems = Budget(SUITE).problems()
    assert not problems, "\n".join(problems)


def test_the_selections_match_existing_tests() -> None:
    journeys = SUITE.quick(fast=False)
    assert journeys.tests and not journeys.errors
    assert not SUITE.gate().errors


def test_ordered_files_run_in_one_process() -> None:
    """Other pools distribute single tests, and a test marked `alone` leaves the rest of its file."""
    end_to_end = SUITE.files(stage for stage in SUITE.stages if stage.pool.is_end_to_end)
    ordered = [file for file in SUITE.files() if SUITE.is_ordered(file)]
    assert ordered and set(ordered) <= set(end_to_end)
    assert [file for file in ordered if re.search(r"^@.*mark\.alone", SUITE.source(file), re.MULTILINE)] == []
