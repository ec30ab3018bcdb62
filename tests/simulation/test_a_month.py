"""Thirty days of schedules on machines with crashes, downtime and clock steps.

Each instant of each schedule is covered once.
"""

import pytest

from support import months, promises, sizes

MONTHS = sizes.size("SIMULATED_MONTHS", sizes.SIMULATIONS * 3 // 40)
CHUNKS = 10


def broken(seed: int, **how: bool) -> list[str]:
    """Return the invariant violations for this seed."""
    machine = months.month(seed, **how)
    machine.live()
    return [*promises.always(machine), *promises.finally_(machine)]


@pytest.mark.parametrize("chunk", range(CHUNKS))
def test_each_instant_of_a_month_is_covered_once(chunk: int) -> None:
    violations = {seed: broken(seed) for seed in sizes.seeds(MONTHS, chunk, CHUNKS)}
    bad = {seed: promises for seed, promises in violations.items() if promises}
    assert not bad, f"{len(bad)} of {len(violations)} seeds; the first: {next(iter(bad.items()))}"
