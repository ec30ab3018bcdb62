"""Marks the edits of lists, selections, shifts, bands and prices that change what a report says about the past.

Totals are computed on request from the current lists, so removing a meter removes it from January too. A dated edit
changes only the periods after its date, and is marked too if that is in the past, because it may be mistyped.
"""

import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import date, datetime, tzinfo
from fnmatch import fnmatchcase
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from headworks.connector_api.lists.dates import ALWAYS, COLUMNS, OPTION
from headworks.connector_api.lists.device_lists import unpack
from headworks.foundation.sizes import first_few
from headworks.model.changes import SettingChange
from headworks.model.history.reports import SHIFT, MeasureSpec, ReportSpec, ShiftSpec
from headworks.model.label_selectors import read_label
from headworks.model.signals.device_values import parse_zone
from headworks.model.specs import PlatformSpec
from headworks.model.stage.specs import without_topic_options
from headworks.schedules.calendar import Calendar
from headworks.signals.grouping import Grouping
from headworks.signals.labels import topic_labels

NAMED_KEYS_MAX = 3
_ADVICE = (
    f"to keep the past, leave the old rows in the list, and date the change with the columns {' and '.join(COLUMNS)}"
    f" and `?{OPTION}=true`"
)


class _Effect(NamedTuple):
    """`period` covers the changed times of the `keys`. Without keys, any device may be affected."""

    period: range
    keys: list[str]


def with_report_effects(changes: Iterable[SettingChange], old: PlatformSpec, new: PlatformSpec) -> list[SettingChange]:
    """Add a warning, without a risk, to one change for each affected report."""
    marked, former = list(changes), {report.name: report for report in old.reports}
    for report in new.reports:
        if (before := former.get(report.name)) is None or before.topic != report.topic:
            continue
        today = datetime.now(parse_zone(new.zone)).date()
        for key, warning in _tariff_warnings(before, report, today):
            _warn_at(marked, f"reports.{report.name}.{key}", f"the report {report.name} {warning}")
        if _has_shifts(before) and _has_shifts(report) and _so_far(old.shifts, today) != _so_far(new.shifts, today):
            _warn_at(
                marked, "shifts", f"the report {report.name} has other shifts, which also apply to finished periods"
            )
        if not (causes := _causes(marked, report, old, new)):
            continue
        shared = tuple(name for name in report.by if name in before.by)  # other groups have other rows anyway
        groupings = _grouping(old, replace(before, by=shared)), _grouping(new, replace(report, by=shared))
        unmeasured = _unmeasured_keys(report, (old, new), groupings)
        if effect := _effect(before, report, *groupings, unmeasured):
            of_key = (index for key in effect.keys[:1] for index in causes if f".{key}" in marked[index].key)
            index = next(of_key, causes[0])
            marked[index] = _with_warning(marked[index], _warning(report, effect, parse_zone(new.zone)))
    return marked


def _warn_at(changes: list[SettingChange], prefix: str, warning: str) -> None:
    """Add a warning to the first change whose key has this prefix."""
    for index in [index for index, change in enumerate(changes) if change.key.startswith(prefix)][:1]:
        changes[index] = _with_warning(changes[index], warning)


def _with_warning(change: SettingChange, warning: str) -> SettingChange:
    return replace(change, warning="; ".join(filter(None, (change.warning, warning))))


def _has_shifts(report: ReportSpec) -> bool:
    return SHIFT in (report.per, *report.by)


def _so_far(entries: Iterable[ShiftSpec], today: date) -> list[object]:
    """Shifts or bands without their holidays in the future, which change nothing yet."""
    return [
        (replace(entry, days=Calendar(entry.days.weekdays)), {day for day in entry.days.exceptions if day < today})
        for entry in entries
    ]


def _tariff_warnings(before: ReportSpec, after: ReportSpec, today: date) -> Iterator[tuple[str, str]]:
    """Each with the key that causes it. A holiday or a price in the future changes nothing yet."""
    if before.bands and _so_far(before.bands, today) != _so_far(after.bands, today):
        yield "bands", "has other bands, which also apply to finished periods; to keep these, limit `days` to dates"
    former = {measure.name: measure.prices for measure in before.measures if measure.prices}
    for measure in (measure for measure in after.measures if measure.name in former):
        dates = [price.since or date.min for price in {*former[measure.name]} ^ {*measure.prices}]
        if (first := min(dates, default=today)) < today:
            periods = "all finished periods; to keep them, give each price a date"
            periods = periods if first == date.min else f"the finished periods from {first}"
            yield f"measures.{measure.name}.", f"changes the cost of {periods}"


def _causes(changes: list[SettingChange], report: ReportSpec, old: PlatformSpec, new: PlatformSpec) -> list[int]:
    """The changes of the report's selection, and of stages with lists."""
    own = tuple(f"reports.{report.name}.{key}" for key in ("keys", "labels"))
    units = (*old.units.items(), *new.units.items())
    stages = {name for name, unit in units if unit.stage and (unit.stage.devices or unit.stage.tags)}
    return [index for index, change in enumerate(changes) if change.key.startswith(own) or change.subject in stages]


def _grouping(platform: PlatformSpec, report: ReportSpec) -> Grouping:
    return Grouping(report, topic_labels(platform.units.values(), platform.topics.values(), report.topic))


def _unmeasured_keys(report: ReportSpec, platforms: Iterable[PlatformSpec], groupings: Sequence[Grouping]) -> set[str]:
    """The devices that share the report's topic, but to which none of its measures applies."""
    fields = _polled_fields(platforms, report.topic)

    def applies(measure: MeasureSpec, key: str) -> bool:
        name = measure.expression.casefold()
        lacks_field = key in fields and name.isidentifier() and name not in fields[key] and measure.kind != "count"
        return not lacks_field and fnmatchcase(key, measure.key or "*")

    known = {key for grouping in groupings for key in grouping.known}
    expected = {key for grouping in groupings for key in grouping.listed}
    return {key for key in known - expected if not any(applies(measure, key) for measure in report.read_measures)}


def _polled_fields(platforms: Iterable[PlatformSpec], topic: str) -> dict[str, set[str]]:
    """The fields of each listed device, in lower case, if its stage writes them to the topic unchanged."""
    fields, transformed = defaultdict[str, set[str]](set), set[str]()
    for stage in (unit.stage for platform in platforms for unit in platform.units.values() if unit.stage):
        names = {name for name, _ in stage.fields} | {row["name"] for row in unpack(stage.tags)}
        is_direct = topic in map(without_topic_options, stage.targets)
        for row in (*unpack(stage.devices), *unpack(stage.dated_rows if stage.devices else "")):
            if names and is_direct and not (stage.sql or stage.program or stage.plugin):
                fields[row["name"]].update(map(str.casefold, (*names, *row, "quality")))
            else:
                transformed.add(row["name"])
    return {key: names for key, names in fields.items() if key not in transformed}


def _effect(before: ReportSpec, after: ReportSpec, old: Grouping, new: Grouping, ignored: set[str]) -> _Effect | None:
    def on_fields(report: ReportSpec, grouping: Grouping) -> set[str]:
        return {selector for selector in report.labels if read_label(selector).name in grouping.fields}

    selections = [(set(report.patterns), bool(report.patterns or report.listed)) for report in (before, after)]
    if selections[0] != selections[1] or on_fields(before, old) != on_fields(after, new):
        return _Effect(ALWAYS, [])
    keys = sorted((old.known | new.known) - ignored)
    changed = {key: parts for key in keys if (parts := list(_changed_parts(key, old, new)))}
    if not changed:
        return None
    start_ms = min(parts[0].start for parts in changed.values())
    return _Effect(range(start_ms, max(parts[-1].stop for parts in changed.values())), list(changed))


def _changed_parts(key: str, old: Grouping, new: Grouping) -> Iterator[range]:
    old_edges, new_edges = set(old.edges_of(key)), set(new.edges_of(key))
    is_new_device = bool(old.known) and key not in old.known
    for start_ms, end_ms in pairwise(sorted({ALWAYS.start, *old_edges, *new_edges, ALWAYS.stop})):
        if start_ms >= time.time() * 1000:
            return
        treatment = new.treatment(key, start_ms)
        if is_new_device and not (treatment and key in new.listed):  # it has no earlier readings
            continue
        if old.treatment(key, start_ms) != treatment:
            yield range(start_ms, end_ms)


def _warning(report: ReportSpec, effect: _Effect, zone: tzinfo) -> str:
    def clock(time_ms: int) -> str:
        return f"{datetime.fromtimestamp(time_ms / 1000, zone):%Y-%m-%d %H:%M}".removesuffix(" 00:00")

    period, keys = effect
    bounds = [f"from {clock(period.start)}"] if period.start > ALWAYS.start else []
    bounds += [f"before {clock(period.stop)}"] if period.stop < ALWAYS.stop else []
    periods = f"the finished periods {' and '.join(bounds)}" if bounds else "all finished periods"
    if not keys:
        return f"the report {report.name} selects other devices, so it can change for {periods}; {_ADVICE}"
    text = f"the report {report.name} changes for {first_few(keys, NAMED_KEYS_MAX)} in {periods}"
    return text if bounds else f"{text}; {_ADVICE}"
