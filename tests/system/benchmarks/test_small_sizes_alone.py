"""Runs the benchmarks that need an idle machine even at a small size."""

import pytest

from support.small_benchmarks import ALONE, SMALL, run_small

COMMANDS = [command for command in SMALL if command.startswith(ALONE)]


@pytest.mark.alone
@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command.split()[0])
def test_each_benchmark_runs(command: str) -> None:
    run_small(command)
