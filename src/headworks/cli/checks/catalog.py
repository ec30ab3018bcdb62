"""The list of all checks of `hw doctor`."""

from __future__ import annotations

from headworks.cli.checks import Check, conditions, homes, installation, machine, processes, units


def all_checks() -> dict[str, Check]:
    """All checks by ID, in reporting order."""
    checks = [
        *homes.CHECKS,
        *installation.CHECKS,
        *machine.CHECKS,
        *processes.CHECKS,
        *units.CHECKS,
        *conditions.CHECKS,
    ]
    by_id: dict[str, Check] = {check.__name__.replace("_", "-"): check for check in checks}
    assert len(by_id) == len(checks), "two checks have the same name"
    return by_id
