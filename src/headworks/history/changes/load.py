"""Adds past readings to a history."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence

import pyarrow as pa

from headworks.errors import Refused
from headworks.foundation.sizes import pluralize
from headworks.history.changes.corrected_rows import CorrectedRows
from headworks.history.changes.reconciling import Contradiction, Reconciler
from headworks.history.changes.timings import ChangeExport, on_change_periods, sampled_periods
from headworks.history.changes.workspace import SQL_TIME, Workspace
from headworks.history.coverage import describe_gaps
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.journal import Action
from headworks.history.files.loaded_timings import ON_CHANGE_MS, LoadedPeriod, Signal, with_periods

_FILLABLE = ("missed", "skipped", "unarchived", "missing_files", "omitted")


class Load:
    """`read` gets the history's schema, and returns the tables of each file, with `key`, `time` and any fields.

    It adds to `warnings`. `interval_ms` overrides the inferred interval. `intervals` counts the keys that have a field
    with each interval, or None if unknown. `explain` finds the lines of a contradiction.
    """

    action: Action = "load"
    changes_types = False

    def __init__(
        self,
        read: Callable[[pa.Schema], Iterable[Iterable[pa.Table]]],
        warnings: Sequence[str] = (),
        *,
        replace: bool = False,
        fills_gaps: bool = False,
        interval_ms: int | None = None,
        explain: Callable[[Contradiction, pa.Schema], Refused] | None = None,
    ) -> None:
        self._read, self._warnings, self._replace = read, warnings, replace
        self._fills_gaps, self._interval_ms = fills_gaps, interval_ms
        self._explain = explain
        self.intervals = Counter[int | None]()
        self.period = SQL_TIME

    def compute(self, workspace: Workspace) -> None:
        """See `Edit`."""
        corrected = CorrectedRows(workspace)
        reconciler = Reconciler(workspace, replace=self._replace, screen=None if self._replace else corrected)
        exports = list[ChangeExport]()
        for tables in self._read(workspace.columns.before):
            if self._interval_ms == ON_CHANGE_MS:
                exports.append(ChangeExport())
                reconciler.receive(exports[-1].observe(tables))
            else:
                reconciler.receive(tables)
        try:
            reconciler.finish()
        except Contradiction as error:
            if self._explain:
                raise self._explain(error, workspace.columns.before) from error
            raise
        states, added = workspace.states, workspace.added
        expired_days = [day for day in added.counts if day * DAY_MS < states.states.before_ms]
        if expired_days:
            schema = workspace.columns.after
            states.overwrite(rows for day in expired_days for rows in workspace.spooled(added, day, schema))
        periods: Mapping[Signal, Sequence[LoadedPeriod]]
        if self._interval_ms == ON_CHANGE_MS:
            periods = on_change_periods(exports, workspace.timings)
        else:
            periods = sampled_periods(reconciler.incoming, workspace.scratch, self._interval_ms)
        if corrected.count:
            keys = reconciler.incoming.record_keys()
            periods = {signal: own for signal, own in periods.items() if signal[0] in keys}
            rows = pluralize(corrected.count, "row")
            workspace.warnings.append(f"skipped {rows} that corrections have removed or changed; --replace loads them")
        workspace.timings = with_periods(workspace.timings, periods)
        intervals = dict.fromkeys((key, own[0].interval_ms if own else None) for (key, _), own in periods.items())
        self.intervals = Counter(interval_ms for _, interval_ms in intervals)
        workspace.warnings += self._warnings
        self.period = period = reconciler.period
        gaps = [gap for gap in workspace.snapshot.gaps(period) if gap.cause in _FILLABLE]
        if self._fills_gaps:
            workspace.filled = [(max(gap.start_ms, period.start), min(gap.end_ms, period.stop)) for gap in gaps]
        elif gaps:
            advice = "if the files have the missing readings of all devices, add --fill-gaps"
            workspace.warnings.append(f"the history has {describe_gaps(gaps)}; {advice}")
