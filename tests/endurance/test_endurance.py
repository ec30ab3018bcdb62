"""A platform runs unattended through weeks of faults; see `support/endurance/` and CONTRIBUTING.md."""

import os
from pathlib import Path

import pytest

from support.endurance.driver import run_seed
from support.sizes import seeds, size

DAYS_MIN = 37  # ten seeds cover a year
ONLY = [name.strip() for name in os.environ.get("ENDURANCE_ONLY", "").split(",") if name.strip()]
SHORT = ("database outage", "kill", "power cut")  # one round of seed 16


@pytest.mark.timeout(1800)
def test_a_short_seed_passes(tmp_path: Path) -> None:
    """The driver asserts the same invariants as for a full seed."""
    run_seed(16, tmp_path, SHORT, ends_with_restore=False)


@pytest.mark.alone
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", seeds(size("ENDURANCE_SEEDS", 1)))
def test_a_platform_endures_random_operations(seed: int, tmp_path: Path) -> None:
    days = run_seed(seed, tmp_path, ONLY)
    assert ONLY or days >= DAYS_MIN
