"""The selection of the gate, its budget and the shards, in a small project."""

from pathlib import Path

import pytest

from budget import GATE_CPU_S_MAX, MEASURED_CPU_S_MAX, SHARD_CPU_S_MAX, Budget
from pytest_report import Cost
from suite import Suite

TESTS = "def test_a(): pass\ndef test_b(): pass\ndef test_c(): pass\n"
SLOW = "@pytest.mark" + ".slow\n"  # split, or this file would count as having slow tests
UNIT, JOURNEY, OTHER = "tests/unit/test_logic.py", "tests/system/test_journey.py", "tests/system/test_other.py"


def write(suite: Suite, files: dict[str, str]) -> None:
    for name, text in files.items():
        (suite.root / name).parent.mkdir(parents=True, exist_ok=True)
        (suite.root / name).write_text(text)


def budget_of(suite: Suite, costs: dict[str, str]) -> Budget:
    rows = ["\t".join([file, *cells.split()]) for file, cells in costs.items()]
    write(suite, {"tests/costs.tsv": "\n".join(["header", *rows])})
    return Budget(suite)


def measured(cpu_s: dict[str, float]) -> dict[str, Cost]:
    return {file: Cost(file, cpu_s=cost, wall_s=2 * cost, platform_starts=0) for file, cost in cpu_s.items()}


@pytest.fixture
def suite(tmp_path: Path) -> Suite:
    suite = Suite(tmp_path)
    write(suite, dict.fromkeys([UNIT, JOURNEY, OTHER], TESTS))
    write(suite, {"tests/quick.txt": "system/test_journey.py::*_c", "tests/gate.txt": "", "docs/guarantees.md": ""})
    return suite


def test_the_gate_merges_its_lists_in_the_order_of_the_file(suite: Suite) -> None:
    write(suite, {"tests/gate.txt": "system/test_other.py", "docs/guarantees.md": f"[test_a](../{JOURNEY})"})
    assert suite.gate().tests == {UNIT: None, JOURNEY: ["test_a", "test_c"], OTHER: None}
    assert suite.outside_gate() == [JOURNEY]


def test_a_cited_test_with_a_dagger_runs_only_in_a_shard(suite: Suite) -> None:
    write(suite, {"docs/guarantees.md": f"[test_a](../{OTHER})†, [test_b](../{OTHER})"})
    assert suite.gate().tests[OTHER] == ["test_b"]
    assert OTHER in suite.outside_gate()


def test_a_slow_test_puts_its_file_into_a_shard_and_cannot_be_cited(suite: Suite) -> None:
    write(suite, {UNIT: SLOW + TESTS, OTHER: SLOW + TESTS, "docs/guarantees.md": f"[test_a](../{OTHER})"})
    assert suite.outside_gate() == [UNIT, JOURNEY, OTHER]
    (error,) = suite.gate().errors
    assert error.startswith("docs/guarantees.md: no test matches system/test_other.py::test_a")


def test_a_slow_fixture_puts_the_files_of_its_directory_into_a_shard(suite: Suite) -> None:
    write(suite, {"tests/unit/conftest.py": SLOW})
    assert UNIT in suite.outside_gate()


@pytest.mark.parametrize(("entry", "marks", "is_split"), [("::test_a", "", True), ("", SLOW, True), ("", "", False)])
def test_an_ordered_file_is_selected_only_whole(suite: Suite, entry: str, marks: str, is_split: bool) -> None:
    write(suite, {OTHER: f"pytestmark = pytest.mark.ordered\n{marks}{TESTS}"})
    write(suite, {"tests/quick.txt": f"system/test_other.py{entry}"})
    assert bool(suite.gate().errors) == bool(suite.quick().errors) == is_split


def test_a_gate_above_its_budget_is_a_problem(suite: Suite) -> None:
    costs = {UNIT: f"{GATE_CPU_S_MAX - 10} - - -", JOURNEY: "10 1 50 50", OTHER: "- 1 900 900"}
    assert budget_of(suite, costs).problems() == []
    (problem,) = budget_of(suite, costs | {JOURNEY: "11 1 50 50"}).problems()
    assert problem.startswith(f"the gate costs {GATE_CPU_S_MAX + 1} of {GATE_CPU_S_MAX} CPU seconds")


def test_missing_obsolete_and_excessive_costs_are_problems(suite: Suite) -> None:
    budget = budget_of(suite, {"tests/unit/test_gone.py": "1 - - -", JOURNEY: "1 - - -", OTHER: "- 1 1 901"})
    assert budget.problems() == [
        "tests/costs.tsv lists tests/unit/test_gone.py, which does not exist",
        f"{UNIT} has no cost in the gate; run ./test --ci --record {UNIT}",
        f"{JOURNEY} has no cost in its shard; run ./test --record {JOURNEY}",
        f"{OTHER} takes longer than a shard may; divide it",
    ]


@pytest.mark.parametrize(("other", "is_too_full"), [("100 100", False), ("101 100", True), ("1 202", True)])
def test_a_shard_above_its_budget_is_a_problem(suite: Suite, other: str, is_too_full: bool) -> None:
    """A file that mostly waits counts by its duration."""
    budget = budget_of(suite, {UNIT: "1 - - -", JOURNEY: f"1 1 {SHARD_CPU_S_MAX - 100} 1", OTHER: f"- 1 {other}"})
    assert [problem.partition(" costs")[0] for problem in budget.problems()] == ["shard 1"] * is_too_full


@pytest.mark.parametrize(("cpu_s", "expected"), [(100, {2: [JOURNEY, OTHER]}), (101, {2: [JOURNEY], 3: [OTHER]})])
def test_a_new_file_gets_a_shard_with_room(suite: Suite, cpu_s: int, expected: dict[int, list[str]]) -> None:
    budget = budget_of(suite, {JOURNEY: f"1 2 {SHARD_CPU_S_MAX - 100} 1"})
    assert budget.shards() == {1: [OTHER], 2: [JOURNEY]}
    budget.record(measured({OTHER: cpu_s}), is_reduced=False)
    assert Budget(suite).shards() == expected


def test_grown_files_overrun_the_budget_but_a_slow_machine_does_not(suite: Suite) -> None:
    budget = budget_of(suite, dict.fromkeys([UNIT, JOURNEY, OTHER], "400 - - -"))
    assert budget.overrun(measured({UNIT: 2400, JOURNEY: 2500, OTHER: 2600})) == []
    (problem,) = budget.overrun(measured({UNIT: 400, JOURNEY: 400, OTHER: MEASURED_CPU_S_MAX}))
    assert (
        f"{MEASURED_CPU_S_MAX + 800} of {MEASURED_CPU_S_MAX} CPU seconds" in problem
        and f"grew most: {OTHER}" in problem
    )


def test_recording_keeps_the_costs_of_other_runs(suite: Suite) -> None:
    budget = budget_of(suite, {"tests/unit/test_gone.py": "1 - - -", JOURNEY: "1 1 ~2 ~3", OTHER: "4 2 ~5 ~6"})
    budget.record(measured({JOURNEY: 7}), is_reduced=True)
    budget.record(measured({UNIT: 8, OTHER: 9}), is_reduced=False)
    _, *rows = map(str.split, suite.source("tests/costs.tsv").splitlines())
    assert rows == [
        [JOURNEY, "7.0", "1", "~2.0", "~3.0"],
        [OTHER, "-", "2", "9.0", "18.0"],
        [UNIT, "8.0", "-", "-", "-"],
    ]
