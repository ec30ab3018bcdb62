"""The keys of `dashboards:`. Read next: `config/building/dashboards.py`."""

from __future__ import annotations

from pydantic import Field

from headworks.config.schema.field_types import Constant, Duration
from headworks.config.schema.section import Section


class DashboardPanel(Section):
    """One numeric or boolean field, for up to 64 keys. Set either `value` or `trend`."""

    value: Constant = Field(default="", description="Field whose latest value is shown, such as `tank.level`.")
    trend: Constant = Field(default="", description="Field that is charted, with the thresholds of its alert rules.")
    topic: Constant = Field(default="", description="Topic to read. Default: the dashboard's `topic`.")
    key: Constant = Field(default="", description="Glob pattern for the record keys, such as `pump-*`. Default: all.")
    title: Constant = Field(default="", description="Heading of the panel. Default: the field's name.")
    unit: Constant = Field(default="", description="Unit of measurement, such as `bar`.")


class Dashboard(Section):
    """A page of values and trends in the web console."""

    title: Constant = Field(default="", description="Heading of the page. Default: the dashboard's name.")
    topic: Constant = Field(default="", description="Default topic of the panels.")
    period: Duration = Field(default=3600.0, description="Time span of the trends, from `1m` to `366d`.")
    panels: list[DashboardPanel] = Field(description="Up to 24 panels, in display order.")
