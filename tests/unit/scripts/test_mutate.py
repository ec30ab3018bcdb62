"""The test selection and the verdict of `make mutate`."""

from pathlib import Path

import pytest

from mutate import module_name, nearest_tests, parse_results, print_scores


def test_the_nearest_tests_import_the_module(tmp_path: Path) -> None:
    (tmp_path / "tests/unit").mkdir(parents=True)
    for number, line in enumerate(["import a.b", "from a import b", "from a.b import c", "from a import bc"]):
        (tmp_path / f"tests/unit/test_{number}.py").write_text(line)
    tests = nearest_tests([module_name(Path("src/a/b.py"))], tmp_path)
    assert tests == [f"tests/unit/test_{number}.py" for number in range(3)]


@pytest.mark.parametrize(
    ("outcomes", "has_passed"),
    [
        (["killed", "killed", "timeout", "survived", "not checked"], True),
        (["killed", "killed", "no tests"], False),
        (["not checked"], False),
    ],
)
def test_three_quarters_of_the_mutants_must_be_caught(outcomes: list[str], has_passed: bool) -> None:
    output = "".join(f"    a.b.x_f__mutmut_{number}: {outcome}\n" for number, outcome in enumerate(outcomes))
    assert print_scores(["a.b"], parse_results(output)) == has_passed
