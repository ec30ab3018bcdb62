"""The dashboards of the console. Pure. Read next: `config/building/dashboards.py`."""

from typing import Annotated

import msgspec

from headworks.model.compatibility import Since

DASHBOARDS_MAX, PANELS_MAX = 50, 24
COMPARED_MAX, DECIMALS_MAX, WORDS_MAX = 31, 10, 64
LANES_MAX = COMPARED_MAX + 1


class ComparedSpec(msgspec.Struct, frozen=True):
    """A further field in a trend."""

    topic: str
    field: str
    key: str = ""
    labels: tuple[str, ...] = ()
    title: str = ""
    unit: str = ""
    node: Annotated[str, Since("0.6.0", restarts=False, ignorable=True)] = ""
    lane: Annotated[int, Since("0.6.0", restarts=False, ignorable=True)] = 1


class PanelSpec(msgspec.Struct, frozen=True):
    """One field of a topic for each matching key: its latest value or, with `trend`, a chart.

    A panel with `table` or `bars` shows a report instead. Version 0.4.0 takes it for a value, so its `field` is one
    that no reading has: an empty panel is better than a meter's total under the title of its consumption.
    """

    topic: str
    field: str
    trend: bool = False
    key: str = ""  # a glob pattern
    title: str = ""
    unit: str = ""
    labels: Annotated[tuple[str, ...], Since("0.5.0", restarts=False, ignorable=True)] = ()
    decimals: Annotated[int | None, Since("0.5.0", restarts=False, ignorable=True)] = None
    words: Annotated[tuple[str, ...], Since("0.5.0", restarts=False, ignorable=True)] = ()  # for 0 or false, 1, …
    compare: Annotated[tuple[ComparedSpec, ...], Since("0.5.0", restarts=False, ignorable=True)] = ()
    table: Annotated[str, Since("0.5.0", restarts=False, ignorable=True)] = ""  # REPORT
    bars: Annotated[str, Since("0.5.0", restarts=False, ignorable=True)] = ""  # REPORT.MEASURE
    per: Annotated[str, Since("0.5.0", restarts=False, ignorable=True)] = ""
    period_s: Annotated[float | None, Since("0.5.0", restarts=False, ignorable=True)] = None
    node: Annotated[str, Since("0.6.0", restarts=False, ignorable=True)] = ""  # the origin in a `per_node` topic
    lane: Annotated[int, Since("0.6.0", restarts=False, ignorable=True)] = 1
    overlay: Annotated[str, Since("0.6.0", restarts=False, ignorable=True)] = ""  # day, week or year


class DashboardSpec(msgspec.Struct, frozen=True):
    """A page of panels that show the last `period_s` seconds."""

    name: str
    title: str
    period_s: float
    panels: tuple[PanelSpec, ...]
