"""Builds `dashboards:`. Topics need not be declared, because apps and Kafka clients create them too."""

from collections.abc import Mapping, Sequence

from headworks.config.building.declared import Declared, KeyPath
from headworks.config.building.reports import check_periods
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.schema.dashboards import ComparedField, Dashboard, DashboardPanel
from headworks.model.history.dashboards import (
    COMPARED_MAX,
    DASHBOARDS_MAX,
    DECIMALS_MAX,
    LANES_MAX,
    PANELS_MAX,
    WORDS_MAX,
    ComparedSpec,
    DashboardSpec,
    PanelSpec,
)
from headworks.model.history.reports import DAY_S, TOTAL, ReportSpec
from headworks.model.limits import NAME
from headworks.model.stage.specs import is_topic

PERIOD_S_MIN, PERIOD_S_MAX = 60, 366 * 86_400
_FIELD_KEYS, _REPORT_KEYS = ("topic", "key", "labels", "unit"), ("per", "period")
KIND_KEYS = {  # each kind of panel, and its keys besides `title`
    "value": (*_FIELD_KEYS, "decimals", "words"),
    "trend": (*_FIELD_KEYS, "compare", "node", "lane", "overlay"),
    "table": _REPORT_KEYS,
    "bars": _REPORT_KEYS,
}


def build_dashboards(
    declared: Declared, dashboards: Mapping[str, Dashboard], reports: Sequence[ReportSpec]
) -> tuple[DashboardSpec, ...]:
    """The dashboards in the order of the file."""
    if len(dashboards) > DASHBOARDS_MAX:
        declared.refuse(("dashboards",), f"too many dashboards (the limit is {DASHBOARDS_MAX})", key=True)
    by_name = {report.name: report for report in reports}
    return tuple(_dashboard(declared, name, settings, by_name) for name, settings in dashboards.items())


def _dashboard(declared: Declared, name: str, settings: Dashboard, reports: Mapping[str, ReportSpec]) -> DashboardSpec:
    path = ("dashboards", name)
    if not NAME.fullmatch(name):
        hint = "use a name such as `pump-house`, and set `title` for the heading"
        declared.refuse(path, f"invalid dashboard name `{name}`", hint, key=True)
    if not PERIOD_S_MIN <= settings.period <= PERIOD_S_MAX:
        declared.refuse((*path, "period"), "`period` must be between 1m and 366d")
    if not 1 <= len(settings.panels) <= PANELS_MAX:
        declared.refuse((*path, "panels"), f"a dashboard needs 1 to {PANELS_MAX} panels", key=True)
    panels = list[PanelSpec]()
    for index, panel in enumerate(settings.panels):
        panel_path = (*path, "panels", index)
        _check_kind(declared, panel_path, panel)
        if panel.table or panel.bars:
            panels.append(_report_panel(declared, panel_path, panel, reports))
        else:
            panels.append(_field_panel(declared, panel_path, panel, panel.topic or settings.topic))
    return DashboardSpec(name, settings.title or name, settings.period, tuple(panels))


def _report_panel(
    declared: Declared, path: KeyPath, panel: DashboardPanel, reports: Mapping[str, ReportSpec]
) -> PanelSpec:
    name, measure = panel.table, ""
    if not panel.table:
        name, _, measure = panel.bars.partition(".")
    if (report := reports.get(name)) is None:
        hint = did_you_mean(name, reports, "reports") if reports else "declare it under `reports:`"
        declared.refuse((*path, "table" if panel.table else "bars"), f"unknown report `{name}`", hint)
        return PanelSpec("", "")
    if not panel.table:
        _check_measure(declared, (*path, "bars"), report, measure)
    check_periods(declared, path, panel.per or TOTAL, DAY_S if panel.period is None else panel.period)
    return PanelSpec(
        report.topic,
        f"reports.{name}",
        title=panel.title or (f"{report.title}: {measure}" if measure else report.title),
        table=panel.table,
        bars=panel.bars,
        per=panel.per,
        period_s=panel.period,
    )


def _check_measure(declared: Declared, path: KeyPath, report: ReportSpec, measure: str) -> None:
    """The columns of a report with `sql` are known only when it runs."""
    names = [item.name for item in report.measures]
    if not measure:
        declared.refuse(path, "`bars` needs a report and a measure", f"write `{'.'.join([report.name, *names[:1]])}`")
    elif measure not in names and not report.sql:
        message = f"the report `{report.name}` has no measure `{measure}`"
        declared.refuse(path, message, did_you_mean(measure, names, "measures"))


def _field_panel(declared: Declared, path: KeyPath, panel: DashboardPanel, topic: str) -> PanelSpec:
    _check_topic(declared, path, topic)
    _check_lane(declared, path, panel.lane)
    if not 0 <= (panel.decimals or 0) <= DECIMALS_MAX:
        declared.refuse((*path, "decimals"), f"`decimals` must be between 0 and {DECIMALS_MAX}")
    if panel.words and not 2 <= len(panel.words) <= WORDS_MAX:
        declared.refuse((*path, "words"), f"`words` needs 2 to {WORDS_MAX} entries", "write `[stopped, running]`")
    if len(panel.compare) > COMPARED_MAX:
        declared.refuse((*path, "compare"), f"too many compared fields (the limit is {COMPARED_MAX})", key=True)
    compared = (
        _compared(declared, (*path, "compare", index), entry, panel, topic) for index, entry in enumerate(panel.compare)
    )
    field = panel.value or panel.trend
    return PanelSpec(
        topic,
        field,
        trend=bool(panel.trend),
        key=panel.key,
        title=panel.title or field,
        unit=panel.unit,
        labels=tuple(panel.labels),
        decimals=panel.decimals,
        words=tuple(panel.words),
        compare=tuple(compared),
        node=panel.node,
        lane=panel.lane,
        overlay=panel.overlay,
    )


def _compared(
    declared: Declared, path: KeyPath, entry: ComparedField, panel: DashboardPanel, topic: str
) -> ComparedSpec:
    if not (entry.field or entry.topic or entry.key or entry.labels or entry.node):
        declared.refuse(path, "a comparison needs `field`, `topic`, `key`, `labels` or `node`")
    if entry.topic:
        _check_topic(declared, path, entry.topic)
    devices = entry if entry.key or entry.labels else panel
    field = entry.field or panel.trend
    if entry.lane is not None:
        _check_lane(declared, path, entry.lane)
    return ComparedSpec(
        entry.topic or topic,
        field,
        devices.key,
        tuple(devices.labels),
        entry.title,
        entry.unit,
        node=entry.node or devices.node,
        lane=entry.lane or panel.lane,
    )


def _check_lane(declared: Declared, path: KeyPath, lane: int) -> None:
    if not 1 <= lane <= LANES_MAX:
        declared.refuse((*path, "lane"), f"`lane` must be between 1 and {LANES_MAX}")


def _check_kind(declared: Declared, path: KeyPath, panel: DashboardPanel) -> None:
    kinds = [kind for kind in KIND_KEYS if getattr(panel, kind)]
    if len(kinds) != 1:
        declared.refuse(
            path, "a panel needs one of `value`, `trend`, `table` and `bars`", "for example `trend: celsius`"
        )
        return
    for key in sorted(panel.model_fields_set.difference(KIND_KEYS[kinds[0]])):
        if owners := [f"`{kind}`" for kind, keys in KIND_KEYS.items() if key in keys]:
            declared.refuse((*path, key), f"`{key}` applies only to a panel with {' or '.join(owners)}", key=True)


def _check_topic(declared: Declared, path: KeyPath, topic: str) -> None:
    if not is_topic(topic):
        message = f"invalid topic name `{topic}`" if topic else "the panel has no topic"
        declared.refuse(path, message, "set `topic` on the panel or its dashboard")
