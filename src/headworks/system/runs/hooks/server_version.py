"""Keeps a provisioned service from opening its data with another major version, as after a system update."""

import subprocess

from headworks.config.recipes.versions import major, reported_version
from headworks.errors import Refused, Unavailable
from headworks.host.data_directories import credentials
from headworks.system.runs.hooks.interface import PendingRun, RunHook
from headworks.system.runs.preparation import PREPARE_TIMEOUT_S


class ServerVersionHook(RunHook):
    """Compares the installed server with the pinned major version."""

    def prepare(self, run: PendingRun) -> None:
        provision = run.unit.provides
        if provision is None or not provision.version_command or run.unit.data is None:
            return
        command, pinned = provision.version_command, provision.version
        try:
            installed = reported_version(command, PREPARE_TIMEOUT_S - 1, env=run.launch.env, **credentials(run.unit))
        except subprocess.TimeoutExpired:
            raise Unavailable(f"cannot start {run.id}: `{' '.join(command)}` timed out") from None
        if installed and major(installed) != pinned:
            upgrade = f"hw service upgrade {run.unit.name}"
            raise Refused(
                f"cannot start {run.id}: its data is from version {pinned}, but {command[0]} is version {installed}",
                hint=f"run `{upgrade} {major(installed)}`, or `{upgrade} {pinned}` to stay on the old version",
            )
