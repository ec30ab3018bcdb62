"""The dashboards of the console. Pure. Read next: `config/building/dashboards.py`."""

from __future__ import annotations

import msgspec

DASHBOARDS_MAX, PANELS_MAX = 50, 24


class PanelSpec(msgspec.Struct, frozen=True):
    """One field of a topic for each matching key: its latest value or, with `trend`, a chart."""

    topic: str
    field: str
    trend: bool = False
    key: str = ""  # a glob pattern
    title: str = ""
    unit: str = ""


class DashboardSpec(msgspec.Struct, frozen=True):
    """A page of panels that show the last `period_s` seconds."""

    name: str
    title: str
    period_s: float
    panels: tuple[PanelSpec, ...]
