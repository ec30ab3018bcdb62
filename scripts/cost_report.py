"""Adds up the CPU time and platform starts of each test file, as recorded by tests/support/costs.py."""

import csv
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path

from pytest_report import Cost

FILES_SHOWN = 5


def totals_by_file(costs: Sequence[Cost]) -> dict[str, Cost]:
    """Add up the costs of each file's tests."""
    by_file = defaultdict[str, list[Cost]](list)
    for cost in costs:
        by_file[cost.file].append(cost)
    return {file: _total(file, tests) for file, tests in by_file.items()}


def write_costs(costs: Sequence[Cost], path: Path) -> list[str]:
    """Write one row per file, most expensive first, and return a short summary."""
    test_counts = Counter(cost.file for cost in costs)
    totals = sorted(totals_by_file(costs).values(), key=lambda cost: -cost.cpu_s)
    with path.open("w", newline="") as output:
        table = csv.writer(output, delimiter="\t", lineterminator="\n")
        table.writerow(["cpu_s", "wall_s", "platform_starts", "tests", "file"])
        for cost in totals:
            tests = test_counts[cost.file]
            table.writerow([f"{cost.cpu_s:.1f}", f"{cost.wall_s:.1f}", cost.platform_starts, tests, cost.file])
    shown = [_total(f"all tests (see {path.name} beside the logs)", costs), *totals[:FILES_SHOWN]]
    return [f"{cost.cpu_s:6.0f} CPU s {cost.platform_starts:4} platform starts  {cost.file}" for cost in shown]


def _total(name: str, costs: Sequence[Cost]) -> Cost:
    return Cost(
        name,
        cpu_s=sum(cost.cpu_s for cost in costs),
        wall_s=sum(cost.wall_s for cost in costs),
        platform_starts=sum(cost.platform_starts for cost in costs),
    )
