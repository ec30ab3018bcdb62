"""The dashboards of the console. Pure. Read next: `config/building/dashboards.py`."""

import msgspec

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
    node: str = ""
    lane: int = 1


class PanelSpec(msgspec.Struct, frozen=True):
    """One field of a topic for each matching key: its latest value or, with `trend`, a chart.

    A panel with `table` or `bars` shows a report instead. Its `field` is then one that no reading has.
    """

    topic: str
    field: str
    trend: bool = False
    key: str = ""  # a glob pattern
    title: str = ""
    unit: str = ""
    labels: tuple[str, ...] = ()
    decimals: int | None = None
    words: tuple[str, ...] = ()  # for 0 or false, 1, …
    compare: tuple[ComparedSpec, ...] = ()
    table: str = ""  # REPORT
    bars: str = ""  # REPORT.MEASURE
    per: str = ""
    period_s: float | None = None
    node: str = ""  # the origin in a `per_node` topic
    lane: int = 1
    overlay: str = ""  # day, week or year


class DashboardSpec(msgspec.Struct, frozen=True):
    """A page of panels that show the last `period_s` seconds."""

    name: str
    title: str
    period_s: float
    panels: tuple[PanelSpec, ...]
