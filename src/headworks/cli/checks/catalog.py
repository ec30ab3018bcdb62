"""The list of all checks of `hw doctor`."""

from __future__ import annotations

from headworks.cli.checks import Check, conditions, homes, installation, machine, processes, units


def all_checks() -> dict[str, Check]:
    """Every check by its id, in the order in which they are worth reading."""
    found = [*homes.CHECKS, *installation.CHECKS, *machine.CHECKS, *processes.CHECKS, *units.CHECKS, *conditions.CHECKS]
    named: dict[str, Check] = {check.__name__.replace("_", "-"): check for check in found}
    assert len(named) == len(found), "two checks have the same name"
    return named
