"""Builds `reports:`. Expressions are checked when a report runs, because that needs DuckDB."""

import math
import re
from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from headworks.config.building.alerts import destination_url
from headworks.config.building.declared import Declared, KeyPath
from headworks.config.building.derived_measures import build_demand_cost, build_derived, check_derived
from headworks.config.building.list_files import Rows, read_rows
from headworks.config.building.report_lookups import build_report_lookups
from headworks.config.building.timetables import build_prices, build_timetable, minute_of_day
from headworks.config.schema.reports import ReportMeasure, ReportSettings
from headworks.connector_api.lists.device_lists import UNIT_CHARS_MAX, Row, pack
from headworks.connector_api.lists.findings import Findings
from headworks.connector_api.lists.formats import ListFormat
from headworks.errors import Refused
from headworks.foundation.durations import duration
from headworks.model.history.dashboards import DECIMALS_MAX
from headworks.model.history.reports import (
    DAY_S,
    DERIVED_KINDS,
    EXPRESSION_CHARS_MAX,
    GROUPING_MAX,
    LISTED_KEYS_MAX,
    MEASURE_KINDS,
    MEASURES_MAX,
    MEMORY_S,
    OWN_COLUMNS,
    REPORTS_MAX,
    SHIFT,
    SQL_CHARS_MAX,
    MeasureSpec,
    ReportSpec,
    ShiftSpec,
    period_minutes,
)
from headworks.model.limits import NAME
from headworks.model.stage.specs import is_topic

PERIOD_S_MIN, PERIOD_S_MAX = 60, 3660 * DAY_S
TITLE_CHARS_MAX = 80
INTERVAL_S_MIN, INTERVAL_S_MAX = 1, 7 * DAY_S
_TIME_UNITS_BY_LABEL = {
    **dict.fromkeys(["s", "sec", "second", "seconds"], "1s"),
    **dict.fromkeys(["min", "minute", "minutes"], "1m"),
    **dict.fromkeys(["h", "hour", "hours"], "1h"),
    **dict.fromkeys(["d", "day", "days"], "1d"),
}
_KINDS_OF_KEY = {
    "resets": ("increase",),
    "rollover": ("increase",),
    "max_rate": ("increase",),
    "time_unit": ("integral", "time_in", "peak"),
    "interval": ("sum",),
    "stamped": ("sum",),
    "over": ("peak",),
    "price": ("cost",),
    "total": ("formula", "last"),
}
_KEY_LIST = ListFormat(columns=("name",), required=("name",), titles={"name": "key"})
_BASES = {  # the kinds of the measures that these can name
    "peak": ("increase", "integral", "sum"),
    "cost": ("increase", "integral", "sum", "time_in", "starts", "count"),
}
_CALCULATIONS = (*MEASURE_KINDS, *_BASES, *DERIVED_KINDS)
_READING_FIELDS = (
    "kind", "expression", "key", "hold_s", "follows_signal", "resets", "rollover", "max_rate", "interval_s", "stamped",
)  # fmt: skip
_COLUMN_NAME = re.compile(r"[^\W\d][\w-]{0,63}")


def build_reports(declared: Declared, reports: Mapping[str, ReportSettings]) -> tuple[ReportSpec, ...]:
    """The reports in the order of the file."""
    if len(reports) > REPORTS_MAX:
        declared.refuse(("reports",), f"too many reports (the limit is {REPORTS_MAX})", key=True)
    return tuple(_report(declared, name, settings) for name, settings in reports.items())


def _report(declared: Declared, name: str, settings: ReportSettings) -> ReportSpec:
    path = ("reports", name)
    if not NAME.fullmatch(name):
        hint = "use a name such as `energy`, and set `title` for the heading"
        declared.refuse(path, f"invalid report name `{name}`", hint, key=True)
    if not is_topic(settings.topic):
        declared.refuse((*path, "topic"), f"invalid topic name `{settings.topic}`")
    if len(settings.sql) > SQL_CHARS_MAX:
        declared.refuse((*path, "sql"), f"the statement is longer than {SQL_CHARS_MAX:,} characters")
    check_periods(declared, path, settings.per, settings.period, settings.by)
    _check_columns(declared, path, settings)
    patterns, listed, dated_rows = _keys(declared, path, settings.keys)
    bands = build_timetable(declared, (*path, "bands"), settings.bands)
    own = {column: _measure(declared, path, column, measure, settings) for column, measure in settings.measures.items()}
    for column, measure in settings.measures.items():
        if measure.peak:
            own[column] = _peak(declared, (*path, "measures", column), own, settings)
        elif measure.cost:
            own[column] = _cost(declared, (*path, "measures", column), own, settings, bands)
    report = ReportSpec(
        name,
        settings.title or name,
        settings.topic,
        tuple(own.values()),
        bands=bands,
        per=settings.per,
        period_s=settings.period,
        by=tuple(settings.by),
        patterns=patterns,
        listed=listed,
        dated_rows=dated_rows,
        labels=tuple(settings.labels),
        day_starts_minute=minute_of_day(declared, (*path, "day_starts"), settings.day_starts) or 0,
        sql=settings.sql,
        to=settings.to and destination_url(declared, settings.to, (*path, "to"), only="report"),
        lookups=build_report_lookups(declared, path, settings),
        compare=settings.compare,
    )
    check_derived(declared, path, report)
    return report


def check_periods(declared: Declared, path: KeyPath, per: str, period_s: float, by: Sequence[str] = ()) -> None:
    """Validate `per` and `period` of a report, or of a panel that shows one."""
    try:
        period_minutes(per)
    except ValueError as error:
        message, _, hint = str(error).rpartition(": ")
        declared.refuse((*path, "per"), message, hint)
    if SHIFT in (per, *by) and declared.node.get("shifts") is None:
        hint = 'add `shifts: {early: "06:00", late: "14:00", night: "22:00"}` at the top level'
        declared.refuse((*path, "per" if per == SHIFT else "by"), "the platform has no shifts", hint)
    if not PERIOD_S_MIN <= period_s <= PERIOD_S_MAX:
        declared.refuse((*path, "period"), "`period` must be between 1m and 3660d")


def _check_columns(declared: Declared, path: KeyPath, settings: ReportSettings) -> None:
    if not 1 <= len(settings.measures) <= MEASURES_MAX:
        declared.refuse((*path, "measures"), f"a report needs 1 to {MEASURES_MAX} measures", key=True)
    if len(settings.by) > GROUPING_MAX:
        declared.refuse((*path, "by"), f"`by` has more than {GROUPING_MAX} entries")
    coverages = (f"{name}_coverage" for name in settings.measures)
    times = (f"{name}_time" for name, measure in settings.measures.items() if measure.peak)
    names = [*OWN_COLUMNS, *{SHIFT, *settings.by}, *settings.measures, *coverages, *times]
    counts = Counter(name.casefold() for name in names)
    own = [((*path, "by", index), name) for index, name in enumerate(settings.by)]
    own += [((*path, "measures", name), name) for name in settings.measures]
    for at, name in own:
        if not _COLUMN_NAME.fullmatch(name):
            declared.refuse(at, f"invalid column name `{name}`", "use up to 64 letters, digits, `_` and `-`", key=True)
        elif counts[name.casefold()] > 1 or settings.by.count(name) > 1:
            declared.refuse(at, f"the report already has a column `{name}`", "choose another name", key=True)


def _measure(
    declared: Declared, report_path: KeyPath, name: str, settings: ReportMeasure, report: ReportSettings
) -> MeasureSpec:
    path = (*report_path, "measures", name)
    kinds = [kind for kind in _CALCULATIONS if getattr(settings, kind).strip()]
    if len(kinds) != 1:
        hint = f"use one of {', '.join(_CALCULATIONS)}, as in `{{increase: kwh}}`"
        declared.refuse(path, "a measure needs exactly one calculation", hint, key=True)
        return MeasureSpec(name, "sum", "", 0.0)
    (kind,) = kinds
    for key, allowed in _KINDS_OF_KEY.items():
        if key in settings.model_fields_set and kind not in allowed:
            declared.refuse((*path, key), f"`{key}` applies only to `{'` and `'.join(allowed)}`", key=True)
    for key in ("rollover", "max_rate", "time_unit"):
        if (number := getattr(settings, key)) is not None and not 0 < number < math.inf:
            declared.refuse((*path, key), f"`{key}` must be positive")
    if len(expression := getattr(settings, kind)) > EXPRESSION_CHARS_MAX:
        declared.refuse((*path, kind), f"the expression is longer than {EXPRESSION_CHARS_MAX:,} characters")
    if not 0 <= (settings.decimals or 0) <= DECIMALS_MAX:
        declared.refuse((*path, "decimals"), f"`decimals` must be between 0 and {DECIMALS_MAX}")
    if len(settings.unit) > UNIT_CHARS_MAX or not settings.unit.isprintable():
        declared.refuse((*path, "unit"), f"a unit has up to {UNIT_CHARS_MAX} printable characters")
    if len(settings.title) > TITLE_CHARS_MAX or not settings.title.isprintable():
        declared.refuse((*path, "title"), f"a title has up to {TITLE_CHARS_MAX} printable characters")
    if kind in DERIVED_KINDS:
        return build_derived(declared, path, kind, settings)
    if kind == "last" and settings.total == "formula":
        declared.refuse((*path, "total"), "the `total` of `last` can only be `sum`")
    if kind == "time_in":
        _check_time_label(declared, path, settings)
    _check_interval(declared, path, settings)
    owner_path, hold_s = (report_path, report.hold) if settings.hold is None else (path, settings.hold)
    follows_signal = hold_s is None
    if hold_s is None or hold_s == math.inf:
        hold_s = 0.0
    elif not 0.001 <= hold_s <= MEMORY_S:
        declared.refuse((*owner_path, "hold"), "`hold` must be `forever`, or between 1ms and 400d")
    kind = "integral" if kind in _BASES else kind
    return settings.to_spec(
        MeasureSpec,
        name=name,
        kind=kind,
        expression=expression,
        hold_s=hold_s,
        follows_signal=follows_signal,
        peak_s=0.0,
    )


def _peak(
    declared: Declared, path: KeyPath, measures: Mapping[str, MeasureSpec], report: ReportSettings
) -> MeasureSpec:
    """The argument is the name of a measure, or else a rate."""
    name = str(path[-1])
    over_s = report.measures[name].over
    measure = _based_on(declared, path, "peak", measures, report) or measures[name]
    if (named := measures.get(measures[name].expression.strip())) and named.is_derived:
        hint = "name a measure that reads a counter or a rate; a formula has no values within a period"
        declared.refuse((*path, "peak"), f"`{named.name}` cannot have a peak", hint)
    for other, settings in report.measures.items() if measure is measures[name] else ():
        if measure.expression in (settings.increase, settings.sum) and settings.key == measure.key:
            hint = f"name its measure: `peak: {other}`"
            declared.refuse((*path, "peak"), f"`{measure.expression[:64]}` is an amount, not a rate", hint)
    if not (over_s >= 60 and over_s % 60 == 0 and DAY_S % over_s == 0):
        declared.refuse((*path, "over"), "a peak needs minutes that divide a day", "write `over: 15m`")
    elif measure.interval_s and over_s % measure.interval_s:
        declared.refuse((*path, "over"), "`over` must be a multiple of the `interval` of the totals")
    return replace(measure, peak_s=over_s)


def _cost(
    declared: Declared,
    path: KeyPath,
    measures: Mapping[str, MeasureSpec],
    report: ReportSettings,
    bands: Sequence[ShiftSpec],
) -> MeasureSpec:
    name = str(path[-1])
    settings = report.measures[name]
    if (named := report.measures.get(settings.cost.strip())) and named.peak:
        measure = build_demand_cost(declared, path, settings)
    elif based := _based_on(declared, path, "cost", measures, report):
        measure = based
    else:
        hint = "name a measure that adds up, as in `kwh: {increase: kwh}` and `cost: {cost: kwh, price: 0.32}`"
        declared.refuse((*path, "cost"), f"`{settings.cost[:64]}` is not a measure that can have a price", hint)
        return measures[name]
    if not any(settings.price.values()):
        if "reports" not in declared.wrong:  # an invalid price is already reported
            declared.refuse(path, "a cost needs a price", "add one, such as `price: 0.32`", key=True)
        return measure
    return replace(measure, prices=build_prices(declared, (*path, "price"), settings.price, bands))


def _based_on(
    declared: Declared, path: KeyPath, kind: str, measures: Mapping[str, MeasureSpec], report: ReportSettings
) -> MeasureSpec | None:
    """A measure that reads like the one that it names. None if it names no suitable one."""
    own, settings = measures[str(path[-1])], report.measures[str(path[-1])]
    named = report.measures.get(own.expression.strip())
    if named is None or not any(getattr(named, key) for key in _BASES[kind]):
        return None
    base = measures[own.expression.strip()]
    for key in settings.model_fields_set.intersection(("key", "hold")):
        declared.refuse((*path, key), f"`{key}` comes from the measure `{base.name}`", "set it there", key=True)
    if "time_unit" in settings.model_fields_set and base.kind == "integral":
        declared.refuse((*path, "time_unit"), f"`time_unit` comes from the measure `{base.name}`", key=True)
    time_unit_s = base.time_unit_s if base.kind in ("integral", "time_in") else own.time_unit_s
    return replace(own, time_unit_s=time_unit_s, **{field: getattr(base, field) for field in _READING_FIELDS})


def _check_time_label(declared: Declared, path: KeyPath, settings: ReportMeasure) -> None:
    time_unit = _TIME_UNITS_BY_LABEL.get(settings.unit.strip().lower())
    if time_unit and duration(time_unit) != settings.time_unit:
        message = f"`unit` is only a label, and does not convert the result to `{settings.unit}`"
        declared.warn((*path, "unit"), message, f"set `time_unit: {time_unit}`")


def _check_interval(declared: Declared, path: KeyPath, settings: ReportMeasure) -> None:
    given = settings.model_fields_set
    if "interval" not in given:
        if "stamped" in given:
            declared.refuse(
                (*path, "stamped"), "`stamped` needs `interval`", "add one, such as `interval: 15m`", key=True
            )
    elif not INTERVAL_S_MIN <= settings.interval <= INTERVAL_S_MAX:
        declared.refuse((*path, "interval"), "`interval` must be between 1s and 7d")
    elif "hold" in given:
        declared.refuse((*path, "hold"), "a total is valid for its `interval`", "remove `hold`", key=True)


def _keys(declared: Declared, report_path: KeyPath, entries: list[str]) -> tuple[tuple[str, ...], str, str]:
    """The glob patterns, the packed rows of the keys that are listed by name, and those with dates."""
    path = (*report_path, "keys")
    patterns, rows = list[str](), dict[str, Row]()
    history = list[Row]()
    for entry in entries:
        if re.search(r"(?i)^(csv|xlsx):|\.(csv|xlsx)(\?dated=.*)?$", entry):
            try:
                listed = read_rows(declared, path, entry, _KEY_LIST, _check_unique, only_current=False)
            except Refused as error:
                declared.refuse(path, error.message, error.hint)
                continue
            if listed:
                own = {row["name"]: row for row in listed.rows.values()}
                own |= {row["name"]: {"name": row["name"]} for row in listed.history}  # its labels have dates
                history = [row for row in history if row["name"] not in own] + listed.history
                rows |= own
        elif re.search(r"[*?]", entry):
            patterns.append(entry)
        else:
            rows.setdefault(entry, {"name": entry})
    if len(rows) + len(patterns) > LISTED_KEYS_MAX:
        declared.refuse(path, f"too many keys (the limit is {LISTED_KEYS_MAX:,})", "use a glob pattern")
    return tuple(patterns), pack(list(rows.values())), pack(history)


def _check_unique(rows: Rows, findings: Findings) -> Rows:
    lines = dict[str, int]()
    for line, row in rows.items():
        with findings.at(line):
            if lines.setdefault(row["name"], line) != line:
                raise Refused(f"`{row['name']}` is listed twice", hint="list each key once")
    return rows
