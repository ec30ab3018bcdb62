"""A task's retries last long enough to outlast an upstream outage of several minutes."""

from pathlib import Path

import pytest

from headworks.core.supervision import restart
from headworks.model.specs import UnitSpec
from headworks.model.state import Exit, Run
from support.config import loaded_from


def unit(folder: Path, text: str) -> UnitSpec:
    (unit_spec,) = loaded_from(folder, f"version: 2\nplatform: p\n{text}\n").spec.units.values()
    return unit_spec


@pytest.mark.parametrize(
    ("rule", "first_s", "all_s"),
    [
        ("", 60.0, 420.0),
        (", restart: {backoff: 2s}", 2.0, 14.0),
        (", restart: {backoff: 1h}", 3600.0, 3 * 3600.0),
        (", restart: {backoff_max: 30s}", 30.0, 90.0),
    ],
)
def test_three_retries_outlast_minutes_of_outage_by_default(
    rule: str, first_s: float, all_s: float, tmp_path: Path
) -> None:
    spec = unit(tmp_path, f"tasks: {{fetch: {{command: [curl], retries: 3{rule}}}}}")
    runs = [Run("main/fetch#1", 1, "", "", 1, 0.0, attempt=number, ran_s=0.1) for number in (1, 2, 3)]
    waits = [restart.delay_s(spec.restart, run, run.attempt + 1) for run in runs]
    assert first_s <= waits[0] <= 1.25 * first_s
    assert all_s <= sum(waits) <= 1.25 * all_s


def test_services_restart_immediately(tmp_path: Path) -> None:
    rule = unit(tmp_path, "services: {web: {command: [x]}}").restart
    assert (rule.backoff_s, rule.backoff_max_s) == (0.1, 60.0)


def test_an_externally_caused_failure_is_retried_quickly(tmp_path: Path) -> None:
    spec = unit(tmp_path, "tasks: {fetch: {command: [x], retries: 3, rerun_safe: true}}")
    failed, lost = (
        Run("main/fetch#1", 1, "", "", 1, 0.0, exit=end, ran_s=0.1) for end in (Exit(code=1), Exit(known=False))
    )
    assert restart.retry_s(spec, failed, 1) >= 60.0
    assert restart.retry_s(spec, lost, 1) < 1.0
