"""Decides which stages may share a worker process (`stage/worker.py`)."""

from __future__ import annotations

from headworks.home import Layout
from headworks.host.stage_workers import DIRECTORY_VARIABLE
from headworks.model.specs import UnitSpec
from headworks.system.runs.hooks.interface import PendingRun, RunHook


class StageWorkerHook(RunHook):
    """Passes the directory of the workers. It is not part of the run digest, so an update restarts no stage."""

    def prepare(self, run: PendingRun) -> None:
        if shares_worker(run.unit):
            run.request.env[DIRECTORY_VARIABLE] = f"{run.installation.home}/{Layout.STAGE_WORKERS}"


def shares_worker(unit: UnitSpec) -> bool:
    """Whether the unit is a stage that runs only built-in code and has no setting that applies to a whole process."""
    if unit.stage is None or unit.own_process or unit.stage.program or unit.stage.plugin or unit.stage.instances > 1:
        return False
    has_identity = unit.user or unit.group or unit.umask is not None or unit.tty or unit.stdin != "null"
    has_limits = unit.needs_cgroup or unit.limits or unit.nice or unit.cpus or unit.watchdog_s
    has_signals = unit.stop.signal.upper().removeprefix("SIG") not in ("TERM", "INT") or unit.reload_signal
    return not (has_identity or has_limits or has_signals)
