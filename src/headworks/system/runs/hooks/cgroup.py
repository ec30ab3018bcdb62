"""Gives a run its own cgroup, and rejects limits that this node cannot enforce."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from headworks.errors import Refused
from headworks.host.cgroups.delegation import ensure_subtree, remove_group, require_cgroups
from headworks.host.cgroups.run_group import create_group, group_name, group_of
from headworks.host.containers.support import require_machine
from headworks.host.process_log import log
from headworks.model.specs import UnitSpec
from headworks.model.supervision.resource_limits import ResourceLimits
from headworks.system.runs.hooks.interface import PendingRun, RunHook


class CgroupHook(RunHook):
    """Creates and removes the cgroup. A run never starts without its limits."""

    def __init__(self, home: str) -> None:
        self._home = home

    def prepare(self, run: PendingRun) -> None:
        if run.unit.needs_cgroup:
            run.request.cgroup = str(ensure_subtree(self._home, _limits(run.unit).controllers) / group_name(run.id))

    async def acquire(self, run: PendingRun) -> None:
        if run.request.cgroup:
            try:
                create_group(Path(run.request.cgroup), _limits(run.unit))
            except OSError as error:
                raise Refused(f"cannot set up {error.filename or run.request.cgroup}: {error.strerror}") from error

    async def cleanup(self, runs: Sequence[str]) -> None:
        for run in runs:
            if group := group_of(self._home, run):
                try:
                    remove_group(group)
                except OSError as error:
                    log(f"cannot remove the cgroup of {run}: {error.strerror}")


def check_enforceable(units: Iterable[UnitSpec]) -> None:
    """Raise Refused if a unit that runs on this node needs a cgroup or container that it cannot get."""
    for unit in units:
        if unit.needs_cgroup and unit.here != ():
            try:
                if unit.container is not None:
                    require_machine()
                require_cgroups(_limits(unit).controllers)
            except Refused as error:
                action = "run the container" if unit.container else "enforce the limits"
                message = f"cannot {action} of {unit.full_name}: {error.message}"
                raise Refused(message, hint=error.hint, code="cgroups_unavailable") from None


def _limits(unit: UnitSpec) -> ResourceLimits:
    return unit.resources or ResourceLimits()
