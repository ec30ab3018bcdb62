"""The keys of `dashboards:`. Read next: `config/building/dashboards.py`."""

from typing import Literal

from pydantic import Field

from headworks.config.schema.field_types import Constant, Duration, Integer
from headworks.config.schema.label_selectors import LabelSelectors
from headworks.config.schema.section import Section


class ComparedField(Section):
    """A further field in a trend. Unless it has `key` or `labels`, it shows the same devices as its panel."""

    field: Constant = Field(default="", description="Field that is charted. Default: the panel's.")
    topic: Constant = Field(default="", description="Topic to read. Default: the panel's.")
    key: Constant = Field(default="", description="Glob pattern for the record keys.")
    labels: LabelSelectors = Field(default=[], description="Label selectors that the devices must match.")
    title: Constant = Field(default="", description="Name in the legend. Default: the field's name.")
    unit: Constant = Field(default="", description="Unit of measurement. If it differs, the right axis is used.")
    node: Constant = Field(default="", description="Node whose devices are shown, in a `per_node` topic.")
    lane: Integer | None = Field(default=None, description="Number of its lane. Default: the panel's.")


class DashboardPanel(Section):
    """Tiles or a chart for a numeric or boolean field, or a report. Set one of `value`, `trend`, `table` and `bars`."""

    value: Constant = Field(default="", description="Field whose latest value is shown, such as `tank.level`.")
    trend: Constant = Field(default="", description="Field that is charted, with the thresholds of its alert rules.")
    table: Constant = Field(default="", description="Report that is shown as a table, newest period first.")
    bars: Constant = Field(default="", description="Report and measure that are shown as bars, such as `energy.kwh`.")
    topic: Constant = Field(default="", description="Topic to read. Default: the dashboard's `topic`.")
    key: Constant = Field(default="", description="Glob pattern for the record keys, such as `pump-*`. Default: all.")
    title: Constant = Field(default="", description="Heading of the panel. Default: the field or report.")
    unit: Constant = Field(default="", description="Unit of measurement, such as `bar`.")
    labels: LabelSelectors = Field(
        default=[], description="Label selectors that the devices must match, such as `line=2`."
    )
    decimals: Integer | None = Field(
        default=None, description="Decimal places of a `value`, up to 10. Default: three or four significant digits."
    )
    words: list[Constant] = Field(
        default=[],
        description="Words for a `value` of false and true, such as `[stopped, running]`, or for the codes 0 to 63.",
    )
    compare: list[ComparedField] = Field(default=[], description="Up to 31 further fields in a `trend`.")
    node: Constant = Field(
        default="", description="Node whose devices a `trend` shows, in a `per_node` topic. Default: all."
    )
    lane: Integer = Field(
        default=1, description="Lane of a `trend`, from 1 to 32. Lanes are stacked charts with the same time axis."
    )
    overlay: Literal["", "day", "week", "year"] = Field(
        default="", description="Also draw a `trend` as it was a `day`, `week` or `year` earlier."
    )
    per: Constant = Field(
        default="", description="Period of each row of `table` or `bars`, such as `day`. Default: the report's."
    )
    period: Duration | None = Field(
        default=None, description="Time span of `table` or `bars`, from `1m` to `3660d`. Default: the report's."
    )


class Dashboard(Section):
    """A page of values, trends and reports in the web console."""

    title: Constant = Field(default="", description="Heading of the page. Default: the dashboard's name.")
    topic: Constant = Field(default="", description="Default topic of the panels.")
    period: Duration = Field(default=3600.0, description="Initial time span of the trends, from `1m` to `366d`.")
    panels: list[DashboardPanel] = Field(description="Up to 24 panels, in display order.")
