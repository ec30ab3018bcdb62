"""Builds `dashboards:`. Topics need not be declared, because apps and Kafka clients create them too."""

from __future__ import annotations

from collections.abc import Mapping

from headworks.config.building.declared import Declared, KeyPath
from headworks.config.schema.dashboards import ComparedField, Dashboard, DashboardPanel
from headworks.model.dashboards import (
    COMPARED_MAX,
    DASHBOARDS_MAX,
    DECIMALS_MAX,
    PANELS_MAX,
    WORDS_MAX,
    ComparedSpec,
    DashboardSpec,
    PanelSpec,
)
from headworks.model.limits import NAME
from headworks.model.stages import is_topic

PERIOD_S_MIN, PERIOD_S_MAX = 60, 366 * 86_400
KIND_KEYS = {"value": ("decimals", "words"), "trend": ("compare",)}  # each kind of panel, and the keys that only it has


def build_dashboards(declared: Declared, dashboards: Mapping[str, Dashboard]) -> tuple[DashboardSpec, ...]:
    """The dashboards in the order of the file."""
    if len(dashboards) > DASHBOARDS_MAX:
        declared.refuse(("dashboards",), f"too many dashboards (the limit is {DASHBOARDS_MAX})", key=True)
    return tuple(_dashboard(declared, name, settings) for name, settings in dashboards.items())


def _dashboard(declared: Declared, name: str, settings: Dashboard) -> DashboardSpec:
    path = ("dashboards", name)
    if not NAME.fullmatch(name):
        hint = "use a name such as `pump-house`, and set `title` for the heading"
        declared.refuse(path, f"invalid dashboard name `{name}`", hint, key=True)
    if not PERIOD_S_MIN <= settings.period <= PERIOD_S_MAX:
        declared.refuse((*path, "period"), "`period` must be between 1m and 366d")
    if not 1 <= len(settings.panels) <= PANELS_MAX:
        declared.refuse((*path, "panels"), f"a dashboard needs 1 to {PANELS_MAX} panels", key=True)
    panels = (
        _panel(declared, (*path, "panels", index), panel, panel.topic or settings.topic)
        for index, panel in enumerate(settings.panels)
    )
    return DashboardSpec(name, settings.title or name, settings.period, tuple(panels))


def _panel(declared: Declared, path: KeyPath, panel: DashboardPanel, topic: str) -> PanelSpec:
    _check_kind(declared, path, panel)
    _check_topic(declared, path, topic)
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
    )


def _compared(
    declared: Declared, path: KeyPath, entry: ComparedField, panel: DashboardPanel, topic: str
) -> ComparedSpec:
    if not (entry.field or entry.topic or entry.key or entry.labels):
        declared.refuse(path, "a comparison needs `field`, `topic`, `key` or `labels`")
    if entry.topic:
        _check_topic(declared, path, entry.topic)
    devices = entry if entry.key or entry.labels else panel
    field = entry.field or panel.trend
    return ComparedSpec(entry.topic or topic, field, devices.key, tuple(devices.labels), entry.title, entry.unit)


def _check_kind(declared: Declared, path: KeyPath, panel: DashboardPanel) -> None:
    kinds = [kind for kind in KIND_KEYS if getattr(panel, kind)]
    if len(kinds) != 1:
        declared.refuse(path, "a panel needs either `value` or `trend`", "for example `trend: celsius`")
        return
    for kind, keys in KIND_KEYS.items():
        for key in keys:
            if key in panel.model_fields_set and key not in KIND_KEYS[kinds[0]]:
                declared.refuse((*path, key), f"`{key}` applies only to a panel with `{kind}`", key=True)


def _check_topic(declared: Declared, path: KeyPath, topic: str) -> None:
    if not is_topic(topic):
        message = f"invalid topic name `{topic}`" if topic else "the panel has no topic"
        declared.refuse(path, message, "set `topic` on the panel or its dashboard")
