"""Runs the benchmarks at a small size, checking correctness and ignoring timings."""

import pytest

from support.small_benchmarks import ALONE, SMALL, run_small
from support.tidy import ROOT

COMMANDS = [command for command in SMALL if not command.startswith(ALONE)]


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command.split()[0])
def test_each_benchmark_runs(command: str) -> None:
    run_small(command)


def test_every_benchmark_is_covered() -> None:
    scripts = {path.stem for path in (ROOT / "benchmarks").glob("*.py") if "__main__" in path.read_text()}
    tried = {command.split()[0] for command in SMALL}
    assert scripts - tried == {"write", "time_oracle"}, "the latter is tried in tests/properties/schedules"
