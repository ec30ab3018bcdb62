"""The counts that the rules of 0.6.0 report together, until they are restarted, and their merge with each rule's own.

The reports arrive over different channels, and are resent after a reconnect, so their order means nothing. Counts and
times only grow during a run, so the greater ones are the newer.
"""

from msgspec.structs import replace

from headworks.model.alarms.rules import RuleProgress
from headworks.model.stage.specs import TargetState


class SharedProgress:
    """The newest progress of each rule's run."""

    def __init__(self) -> None:
        self._by_run = dict[str, RuleProgress]()

    def record(self, run: str, progress: RuleProgress) -> None:
        """Keep the newer parts of a report."""
        known = self._by_run.get(run, progress)
        self._by_run[run] = replace(
            progress if progress.counts.received >= known.counts.received else known,
            evaluated_s=max(progress.evaluated_s, known.evaluated_s),
        )

    def keep_only(self, runs: set[str]) -> None:
        """Forget the runs that have ended."""
        self._by_run = {run: progress for run, progress in self._by_run.items() if run in runs}

    def merged(self, run: str, target: TargetState) -> TargetState:
        """A stage's own report, updated with the shared one."""
        if (progress := self._by_run.get(run)) is None:
            return target
        target = replace(target, evaluated_s=max(target.evaluated_s, progress.evaluated_s))
        if target.counts is not None and target.counts.received > progress.counts.received:
            return target
        return replace(target, counts=progress.counts, delivered=progress.counts.received - progress.counts.dead)
