"""Builds `dashboards:`. Topics need not be declared, because apps and Kafka clients create them too."""

from __future__ import annotations

from collections.abc import Mapping

from headworks.config.building.declared import Declared
from headworks.config.schema.dashboards import Dashboard
from headworks.model.dashboards import DASHBOARDS_MAX, PANELS_MAX, DashboardSpec, PanelSpec
from headworks.model.limits import NAME
from headworks.model.stages import is_topic

PERIOD_S_MIN, PERIOD_S_MAX = 60, 366 * 86_400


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
    panels = []
    for index, panel in enumerate(settings.panels):
        panel_path = (*path, "panels", index)
        topic = panel.topic or settings.topic
        if bool(panel.value) == bool(panel.trend):
            declared.refuse(panel_path, "a panel needs either `value` or `trend`", "for example `trend: celsius`")
        if not is_topic(topic):
            message = f"invalid topic name `{topic}`" if topic else "the panel has no topic"
            declared.refuse(panel_path, message, "set `topic` on the panel or its dashboard")
        field = panel.value or panel.trend
        panels.append(PanelSpec(topic, field, bool(panel.trend), panel.key, panel.title or field, panel.unit))
    return DashboardSpec(name, settings.title or name, settings.period, tuple(panels))
