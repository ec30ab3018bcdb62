"""The keys of `reports:`. Read next: `config/building/reports.py`."""

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field

from headworks.config.schema.field_types import Boolean, Constant, Duration, Integer, Lifetime, Number, Text, typed
from headworks.config.schema.label_selectors import LabelSelectors
from headworks.config.schema.section import Section, one_or_many
from headworks.config.schema.triggers import Texts
from headworks.schedules.calendar import begins_with_date

ANY = ""  # the date or band of a price that has none


class WeeklyHours(Section):
    """The hours of a shift, band or rule. For a shift, `"06:00"` is a `start` that lasts until the next such entry."""

    days: Texts = Field(default=[], description="Weekdays, dates or calendars on which it begins. Default: every day.")
    except_: Texts = Field(default=[], alias="except", description="Days to exclude.")
    start: Constant | None = Field(
        default=None, description="The time at which it begins. Default: it takes whole days."
    )
    stop: Constant | None = Field(default=None, description="The time at which it ends, which may be on the next day.")


def _as_hours(value: Any) -> Any:
    """`otherwise` is short for `{}`, which is all the time that no other entry takes."""
    items = value if isinstance(value, list) else [value]
    return [({} if item == "otherwise" else {"start": item}) if isinstance(item, str) else item for item in items]


def _as_dated(value: Any) -> Any:
    return value if isinstance(value, dict) and any(map(begins_with_date, value)) else {ANY: value}


def _as_banded(value: Any) -> Any:
    return value if isinstance(value, dict) else {ANY: value}


Timetable = dict[
    str,
    Annotated[
        list[WeeklyHours], BeforeValidator(_as_hours, json_schema_input_type=Constant | WeeklyHours | list[WeeklyHours])
    ],
]
_Price = Number | dict[str, Number]
_Prices = Annotated[
    dict[str, Annotated[dict[str, Number], BeforeValidator(_as_banded)]],
    BeforeValidator(_as_dated, json_schema_input_type=Number | dict[str, _Price]),
]


class ReportMeasure(Section):
    """A column of a report. Set one of the keys before `key` to a field, or to an expression in DuckDB's SQL."""

    increase: Constant = Field(default="", description="The increase of a counter, such as an energy meter.")
    integral: Constant = Field(default="", description="The integral of a rate, such as kWh from kW.")
    mean: Constant = Field(default="", description="The time-weighted mean.")
    min: Constant = Field(default="", description="The lowest value.")
    max: Constant = Field(default="", description="The highest value.")
    time_in: Constant = Field(default="", description="The time for which a condition is true, such as `kw > 2`.")
    starts: Constant = Field(default="", description="How often a condition changes from false to true.")
    last: Constant = Field(default="", description="The value at the end of the period.")
    sum: Constant = Field(default="", description="The sum of the readings.")
    count: Constant = Field(default="", description="The number of readings that are neither null nor false.")
    peak: Constant = Field(
        default="", description="The highest mean of a rate `over` an interval, or the highest rate of another measure."
    )
    cost: Constant = Field(
        default="", description="The name of another measure, which is multiplied by the `price` of its time."
    )
    formula: Constant = Field(default="", description="Arithmetic on the measures above it, such as `kwh / tonnes`.")
    previous: Constant = Field(
        default="", description="The name of a measure above it, whose value in the previous period is shown."
    )
    previous_year: Constant = Field(
        default="", description="Like `previous`, for the same period of the previous year."
    )
    key: Constant = Field(default="", description="Glob pattern for the keys that have this measure. Default: all.")
    hold: Lifetime | None = Field(default=None, description="Overrides the report's `hold`.")
    title: Constant = Field(default="", description="Heading in summaries and the console. Default: from its name.")
    unit: Constant = Field(default="", description="Unit of measurement of the result, such as `kWh`.")
    decimals: Integer | None = Field(
        default=None, description="Decimal places to display, up to 10. Default: by the size of the values."
    )
    time_unit: Duration = Field(
        default=3600.0, description="The unit of `time_in`, and the time unit of the rate in an `integral`."
    )
    resets: Boolean = Field(default=False, description="The counter is reset to zero in normal operation.")
    rollover: Number | None = Field(default=None, description="The value at which the counter wraps to zero.")
    max_rate: Number | None = Field(default=None, description="The counter's largest plausible increase per second.")
    interval: Duration = Field(
        default=0.0, description="Each reading of a `sum` is the total of an interval of this length."
    )
    stamped: Literal["start", "end"] = Field(
        default="start", description="Whether the time of such a total is the start or the end of its interval."
    )
    over: Duration = Field(
        default=0.0, description="The interval of a `peak`: minutes that divide a day, such as `15m`."
    )
    price: _Prices = Field(
        default={}, description="Of a `cost`: a number, a number for each band, or either by the date it applies from."
    )
    total: Literal["sum", "formula"] | None = Field(
        default=None,
        description="The total of a `formula`: the `sum` of its rows, or the `formula` of the totals. "
        "With `sum`, the `last` values of several devices are added up.",
    )


class ReportSettings(Section):
    """Totals per device or group and period, computed from a topic's history on request."""

    title: Constant = Field(default="", description="Heading of the report. Default: its name.")
    topic: Constant = Field(description="The topic whose history is read.")
    keys: Annotated[list[Constant], one_or_many] = Field(
        default=[], description="Keys, glob patterns, or a list such as `csv:meters.csv` with labels. Default: all."
    )
    labels: LabelSelectors = Field(default=[], description="Only devices with these labels, such as `line=2`.")
    by: Annotated[list[Constant], one_or_many] = Field(
        default=["key"], description="Up to 5 of `key`, `shift`, `band`, labels and fields. `[]` gives one total."
    )
    per: Constant = Field(
        default="day",
        description="`hour`, `shift`, `day`, `week`, `month`, `year`, `total`, or minutes that divide a day: `15m`.",
    )
    period: Duration = Field(default=604_800.0, description="The default range, which ends now.")
    day_starts: Constant = Field(default="00:00", description="The time at which days, weeks, months and years begin.")
    hold: Lifetime | None = Field(
        default=None,
        description="How long a value lasts without a further reading: a few intervals of a polled device, or "
        "`forever` for one that reports only changes. Default: by the kind of each signal.",
    )
    bands: Timetable = Field(
        default={}, description="Up to 12 time bands, such as those of a tariff. They are written like `shifts`."
    )
    measures: dict[str, ReportMeasure] = Field(description="Up to 20 columns, by name.")
    compare: Literal["previous", "previous_year", "none"] = Field(
        default="previous", description="The range with which the summary of the workbook and the mail is compared."
    )
    lookup: dict[str, Constant] = Field(
        default={}, description="Up to 5 further tables for `sql`, by name, such as `csv:roster.csv`."
    )
    sql: Constant = Field(default="", description="A SELECT statement that transforms the table `cells`.")
    send: Annotated[Literal[True, False, "hour", "shift", "day", "week", "month", "year"], typed] = Field(
        default=False,
        description="Send the report five minutes after each of its periods (`true`), or after each of these periods. "
        "The task `report-NAME` does so.",
    )
    to: Text = Field(
        default="", description="The destination for `send`, written as in `alerts.to`. Default: those of `alerts.to`."
    )
