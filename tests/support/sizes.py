"""The sizes of the long-running tests: reduced in the gate, normal in shards, much larger in the nightly run.

`./test --nightly` sets the large sizes (see scripts/nightly.py) and a daily base seed. It prints that seed;
set TEST_SEED to reproduce the run.
"""

import os
from collections.abc import Iterable

import pytest

FIRST_SEED = int(os.environ.get("TEST_SEED", "0"))


def size(name: str, normal: int, *, gate: int | None = None) -> int:
    """The size from the environment, or the default. A file that passes `gate` also runs in a shard."""
    is_reduced = gate is not None and os.environ.get("TEST_GATE")
    return int(os.environ.get(name, gate if is_reduced else normal))


def seeds(count: int, part: int = 0, parts: int = 1) -> range:
    """This many seeds, or one shard of them."""
    return range(FIRST_SEED + part, FIRST_SEED + count, parts)


def slow_except(cases: Iterable[object], *gate: object) -> list[object]:
    """The parameters of a matrix. Those outside `gate` are marked slow."""
    cases = list(cases)
    assert all(case in cases for case in gate), "the gate names an unknown case"
    return [case if case in gate else pytest.param(case, marks=pytest.mark.slow) for case in cases]


SIMULATIONS = size("SIMULATION_SEEDS", 500, gate=200)
RELEASED_RESULT_INPUTS = size("RELEASED_RESULT_INPUTS", 60)  # for each stage of the differential test
