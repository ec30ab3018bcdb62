"""The readings and the runs of signals in the files of an archive, by UTC day.

Methods raise FileNotFoundError if a file has been merged or replaced meanwhile. Generators yield after each file.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from headworks.history.files.external_sort import regrouped
from headworks.history.files.file_index import may_have_keys
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.row_groups import ANY_TIME, row_groups, within
from headworks.history.files.storage import StoredFile
from headworks.history.series.archive_points import needed_columns, signals_in, table_points, with_keys
from headworks.history.series.points import (
    NO_POINTS,
    Points,
    PointsCache,
    Rules,
    Signal,
    Steps,
    Wanted,
    day_span,
    joined,
)
from headworks.history.series.runs import Runs, runs_of
from headworks.history.series.summarised_days import SummarisedDays

CONVERTED_BYTES = 8 << 20  # at once
CACHED_ROWS_MAX = 2_000_000  # of a file that is read whole, although only a part of its time is needed
LISTED_SIGNALS_MAX = 5000  # of a day, in its summary
RUNS_MAX = 1000  # of a signal on one day, in its summary


class _DayRuns(msgspec.Struct, array_like=True, gc=False):
    """`marks_nulls` is None if the runs do not depend on it."""

    runs: Runs
    marks_nulls: bool | None


class ArchivedDays:
    """Call `days.save` to keep the summaries that had to be computed."""

    def __init__(self, days: SummarisedDays, rules: Rules, cache: PointsCache) -> None:
        self.days, self.files = days, days.files
        self._storage, self._index, self._rules, self._cache = days.storage, days.index, rules, cache

    def points(self, signals: Sequence[Signal], period: range) -> Steps[dict[Signal, Points]]:
        """The readings of a period within one day."""
        parts = {signal: list[Points]() for signal in signals}
        keys = sorted({signal.key for signal in signals})
        for file in self.files.get(period.start // DAY_MS, ()) if signals else ():
            summary = self._index.summary(file)
            if summary.overlaps(period) and may_have_keys(summary.keys, keys):
                for signal, points in self._file_points(file, signals, period).items():
                    parts[signal].append(points.within(period))
                yield
        return {signal: joined(own) for signal, own in parts.items()}

    def runs(self, signals: Sequence[Signal], day: int, width_ms: int) -> Steps[dict[Signal, Runs]]:
        """The runs of a day, from its summaries if possible."""
        found, missing = dict[Signal, Runs](), list[Signal]()
        for signal in signals:
            entry = self.days.summary((signal, width_ms, self._rules.per_node), day, _DayRuns)
            if entry and entry.marks_nulls in (None, signal.key in self._rules.null_marking_keys):
                found[signal] = entry.runs
            else:
                missing.append(signal)
        if missing:
            for signal, points in (yield from self.points(missing, day_span(day))).items():
                found[signal] = self.summarise(signal, day, points, width_ms)
        return found

    def summarise(self, signal: Signal, day: int, points: Points, width_ms: int) -> Runs:
        """Compute the summary of all readings of a day."""
        runs = runs_of(points, width_ms)
        marks_nulls = signal.key in self._rules.null_marking_keys
        is_independent = not marks_nulls and not any(run.is_invalid for run in runs.items)
        if len(runs.items) <= RUNS_MAX:
            entry = _DayRuns(runs, None if is_independent else marks_nulls)
            self.days.store((signal, width_ms, self._rules.per_node), day, entry)
        return runs

    def signals(self, field: str, prefix: str, period: range) -> Steps[set[Signal]]:
        """Those with a value in the files of a period within one day, and with this prefix of their key."""
        day, found = period.start // DAY_MS, set[Signal]()
        subject = "signals", field, prefix, self._rules.per_node
        if (listed := self.days.summary(subject, day, set[Signal])) is not None:
            return listed
        for file in self.files.get(day, ()):
            if self._index.summary(file).overlaps(period):
                found.update(self._file_signals(file, field, prefix))
                yield
        if period == day_span(day) and len(found) <= LISTED_SIGNALS_MAX:
            self.days.store(subject, day, found)
        return found

    def _file_points(self, file: StoredFile, signals: Sequence[Signal], period: range) -> Mapping[Signal, Points]:
        """At least the readings of the period."""
        summary = self._index.summary(file)
        if summary.rows > CACHED_ROWS_MAX and not (summary.oldest_ms in period and summary.newest_ms in period):
            return self._read(file, signals, period)
        found = dict[Signal, Points]()
        for signal in signals:
            found |= self._cache.get((file, signal, self._rules)) or {}
        if missing := [signal for signal in signals if signal not in found]:
            for signal, points in self._read(file, missing, ANY_TIME).items():
                self._cache.put((file, signal, self._rules), {signal: points})
                found[signal] = points
        return found

    def _read(self, file: StoredFile, signals: Sequence[Signal], period: range) -> dict[Signal, Points]:
        wanted, parts = Wanted.of(signals), {signal: list[Points]() for signal in signals}
        columns = needed_columns(self._index.schema(file), wanted.fields)
        groups = (with_keys(rows, wanted) for _, rows in row_groups(self._storage, file, columns, period, wanted.keys))
        for rows in regrouped(groups, CONVERTED_BYTES):
            selected = rows if period is ANY_TIME else within(rows, period)
            for signal, points in table_points(
                selected, wanted.fields, self._rules, is_sorted=bool(file.name.day)
            ).items():
                if signal in parts:
                    parts[signal].append(points)
        return {signal: joined(own) for signal, own in parts.items()}

    def _file_signals(self, file: StoredFile, field: str, prefix: str) -> Iterable[Signal]:
        key, wanted = (file, field, prefix, self._rules), Wanted((field,), prefix=prefix)
        if (found := self._cache.get(key)) is None:
            columns, signals = needed_columns(self._index.schema(file), wanted.fields), set[Signal]()
            for _, rows in row_groups(self._storage, file, columns, key_prefixes=[prefix]):
                signals |= signals_in(with_keys(rows, wanted), field, self._rules)
            self._cache.put(key, found := dict.fromkeys(signals, NO_POINTS))
        return found
