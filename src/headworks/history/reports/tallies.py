"""Reads a history, and adds up the measures of each group for one range."""

from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
from msgspec.structs import replace

from headworks.foundation.sizes import pluralize
from headworks.history.database import RowDatabase
from headworks.history.files.series_keys import record_key
from headworks.history.reports.cells import Totals
from headworks.history.reports.ledger import Ledger
from headworks.history.reports.periods import Calendar, Grid
from headworks.history.reports.readings import KeyFilter, Readings, StoredDays
from headworks.history.reports.scanning import Scan
from headworks.history.reports.summaries import Summaries
from headworks.history.reports.views import view_of
from headworks.history.reports.windows import windowed_measures
from headworks.model.cluster.origin import NODE_LABEL
from headworks.model.history.reports import BAND, KEY, SHIFT, ReportSpec
from headworks.model.signals.spans import CollectingSource
from headworks.signals.collection_topics import Windows
from headworks.signals.grouping import Group, Grouping
from headworks.signals.labels import TopicLabels
from headworks.signals.mixed_keys import mixed_periods
from headworks.signals.timelines import Timelines


class Expiry(NamedTuple):
    """The readings before `before_ms` have expired. `states` has the last ones of each key, if they were kept."""

    before_ms: int = 0
    states: Sequence[pa.Table] | None = None


class History(NamedTuple):
    """The input of a report. `version` identifies the installed code, for the cached summaries."""

    days: StoredDays
    gaps: Sequence[range]
    labels: TopicLabels
    version: object = ""
    sources: Sequence[CollectingSource] = ()
    expiry: Expiry = Expiry()
    windows: Windows = Windows()


class Tally(NamedTuple):
    """Each group has the totals of each measure. With `keys_move`, a key can be in several groups within one cell."""

    grid: Grid
    groups: dict[Group, list[Totals]]
    warnings: list[str]
    keys_move: bool


def tally(
    report: ReportSpec, calendar: Calendar, starts: Sequence[int], history: History, *, now_ms: int, scratch: Path
) -> Generator[str, None, Tally]:
    """`starts` has the boundaries of the periods. Yields the progress, and raises Refused with only the cause."""
    shifts = calendar.shift_names(range(starts[0], starts[-1])) if SHIFT in (report.per, *report.by) else {}
    grouping, zone = Grouping(report, history.labels), str(calendar.zone)
    gaps = [*history.gaps, *filter(None, [range(history.expiry.before_ms)])]
    bands = calendar.timetable(report.bands if BAND in report.splits else (), range(starts[0], starts[-1]))
    grid = Grid(starts, shifts, gaps, now_ms, grouping.edges, bands=bands)
    views = [view_of(measure, report, calendar, grid) for measure in report.measures]
    prefixes = grouping.prefixes  # the filter ignores labels, so that editing them does not outdate the cache
    timelines = Timelines(history.sources, report.topic, _gap_edges(history), grouping.selects)
    per_node, marking_keys = history.labels.per_node, timelines.null_marking_keys
    selection = report.patterns, [*grouping.listed], grouping.fields, per_node, marking_keys
    with closing(RowDatabase(scratch, zone)) as database:
        readings = Readings(
            report.measures, grouping.fields, database, scratch, per_node=per_node, null_marking_keys=marking_keys
        )
        summaries = Summaries(
            report.measures,
            history.days,
            readings,
            KeyFilter(grouping.selects, prefixes) if prefixes else KeyFilter(),
            timelines=timelines,
            identity=(history.version, zone, [replace(item, prices=()) for item in report.measures], selection),
            expired=history.expiry.states or (),
        )
        mixed, windowed = _mixed(history, grouping), windowed_measures(readings.measured, history.windows)
        ledger = Ledger(report, views, grouping, summaries, history.expiry.before_ms, mixed=mixed, windowed=windowed)
        for summary in summaries.of_states():
            ledger.resume(summary)
        yield from Scan(report, history.days.numbers, summaries, ledger).run()
        expired_keys = _expired_keys(filter(ledger.was_steady, timelines.keys), history, summaries)
        groups = ledger.finish(expired_keys)
        warnings = list(_missing_fields(report, readings, history.days, summaries))
        if expired_keys:
            count = pluralize(len(expired_keys), "device")
            warnings.append(f"the last readings of {count}, such as {expired_keys[0]}, have expired")
        if any(item.noted(["mixed"]) for totals in groups.values() for item in totals):
            remedy = f"add `{NODE_LABEL}` to `by`" if per_node else f"set `per_node: true` on {report.topic}"
            warnings.append(f"some rows mix the readings of several nodes under one key; {remedy}")
        return Tally(grid, groups, warnings, keys_move=bool(grouping.fields or grouping.edges))


def _mixed(history: History, grouping: Grouping) -> dict[str, list[range]]:
    """Even in a `per_node` topic, the row of a key adds up its nodes."""
    adds_nodes = KEY in grouping.names and NODE_LABEL not in grouping.names
    if history.labels.common_keys or (history.labels.per_node and not adds_nodes):
        return {}
    return mixed_periods(history.sources, grouping.selects)


def _gap_edges(history: History) -> Iterator[int]:
    """A value ends at each of these, because a lost record may have superseded it."""
    yield from (edge for gap in history.gaps for edge in (gap.start, gap.stop))
    if history.expiry.states is None:
        yield history.expiry.before_ms


def _expired_keys(candidates: Iterable[str], history: History, summaries: Summaries) -> list[str]:
    """Those without any row."""
    keys = set(candidates)
    for rows in history.expiry.states or () if keys else ():
        keys.difference_update(rows["key"].to_pylist())
    for day in reversed(history.days.numbers):
        if keys:
            keys.difference_update(map(record_key, summaries.keys(day)))
    return sorted(keys)


def _missing_fields(report: ReportSpec, readings: Readings, days: StoredDays, summaries: Summaries) -> Iterator[str]:
    for name in sorted(readings.fields - days.fields) if days.numbers else ():
        keys = sorted(map(record_key, summaries.keys(days.numbers[-1]))) if "value" in days.fields else []
        key = next((key for key in keys if name in key.lower().split(".")), "")
        remedy = f"; to read the key {key}, write `value` in the measure and add `key: {key}`" if key else ""
        yield f"no reading of {report.topic} has the field `{name}`{remedy}"
