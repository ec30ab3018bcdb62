"""The directory through which the system process hands the runs of rules to the stage that evaluates them.

    runtime/workers/rules/NAME/runs/RUN.run     the rule should run; the file has the variables of that run
    runtime/workers/rules/NAME/runs/RUN.stop    the same file, once the rule should stop

Only the system process writes, and it deletes a file when the run has ended. So either side can be killed at any time.
Nothing is synced, because no run outlives the machine's boot.

Read next: `system/runs/rule_stages.py` and `stage/alarms/rule_stage.py`.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

import msgspec

from headworks.foundation import files
from headworks.home import Layout

PREFIX = "@rules/"  # of the stage's own run in the boot process
_RUN, _STOP = ".run", ".stop"


class RuleLaunch(msgspec.Struct, frozen=True):
    """The variables that differ between the rules of a stage, and the file for the rule's log lines."""

    variables: dict[str, str]
    log_path: str = ""


def stages_directory(home: str | Path) -> Path:
    """The parent of the directories of all stages of rules."""
    return Path(home, Layout.STAGE_WORKERS, "rules")


class RuleRuns:
    """The runs of one stage. Methods raise OSError."""

    def __init__(self, path: str | Path) -> None:
        self.path = Path(path)

    @classmethod
    def of(cls, home: str | Path, stage_run: str) -> RuleRuns:
        """For the stage that has this run in the boot process."""
        return cls(stages_directory(home) / stage_run.removeprefix(PREFIX) / "runs")

    def _file(self, run: str, suffix: str) -> Path:
        return self.path / f"{quote(run, safe='')}{suffix}"

    def add(self, run: str, launch: RuleLaunch) -> None:
        """Ask the stage to start a rule."""
        files.replace(self._file(run, _RUN), msgspec.json.encode(launch), durable=False)

    def request_stop(self, run: str) -> None:
        """Ask the stage to stop a rule."""
        with suppress(FileNotFoundError):
            self._file(run, _RUN).rename(self._file(run, _STOP))

    def remove(self, run: str) -> None:
        """The run has ended."""
        for suffix in (_RUN, _STOP):
            self._file(run, suffix).unlink(missing_ok=True)

    def list(self) -> dict[str, bool]:
        """For each run, whether it should stop."""
        try:
            names = map(os.path.splitext, os.listdir(self.path))
        except FileNotFoundError:
            return {}
        return {unquote(stem): suffix == _STOP for stem, suffix in names if suffix in (_RUN, _STOP)}

    def launch_of(self, run: str) -> RuleLaunch:
        """The contents of the run's file."""
        try:
            content = self._file(run, _RUN).read_bytes()
        except FileNotFoundError:
            content = self._file(run, _STOP).read_bytes()
        return msgspec.json.decode(content, type=RuleLaunch)


def with_rule_runs(home: str | Path, listed: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """The runs that the boot process lists, followed by those of rules, which have the state and PID of their stage."""
    runs = list(listed)
    stages = [entry for entry in runs if entry["run"].startswith(PREFIX)]
    return runs + [stage | {"run": run} for stage in stages for run in RuleRuns.of(home, stage["run"]).list()]
