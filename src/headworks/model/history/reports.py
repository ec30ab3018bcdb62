"""The definitions of reports. Pure. Read next: `config/building/reports.py`, and `history/reports/` for their cells."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from datetime import date
from typing import Literal, get_args

import msgspec

from headworks.foundation.durations import duration
from headworks.model.history.formulas import Nature, has_fixed_amount, inputs_of, nature_of, parse_formula
from headworks.schedules.calendar import EVERY_DAY, Calendar

REPORTS_MAX, MEASURES_MAX, GROUPING_MAX, SHIFTS_MAX = 100, 20, 5, 12
LISTED_KEYS_MAX, EXPRESSION_CHARS_MAX, SQL_CHARS_MAX = 20_000, 1000, 20_000
LOOKUPS_MAX, LOOKUP_ROWS_MAX = 5, 20_000
HOURS_MAX, PRICES_MAX = 50, 1000  # the entries of all shifts or bands, and the dates of a price
DAY_S, DAY_MINUTES = 86_400, 1440
MEMORY_S = 400 * DAY_S  # how long a key's last reading matters
SEND_DELAY_S = 300.0  # after the end of a period, so that its last readings have arrived
KEY, SHIFT, BAND, TOTAL = "key", "shift", "band", "total"
OTHER = "other"  # the time outside all shifts or bands, unless it has a name
NAMED_PERIODS = ("hour", SHIFT, "day", "week", "month", "year")
OWN_COLUMNS = ("time", "until", "coverage", "notes")
MeasureKind = Literal["increase", "integral", "mean", "min", "max", "time_in", "starts", "last", "sum", "count"]
MEASURE_KINDS: tuple[MeasureKind, ...] = get_args(MeasureKind)
Lag = Literal["previous", "previous_year"]
DerivedKind = Literal["formula", Lag]  # computed from other measures
DERIVED_KINDS: tuple[DerivedKind, ...] = get_args(DerivedKind)
_LEVEL_KINDS = ("mean", "min", "max", "last")


class ShiftSpec(msgspec.Struct, frozen=True):
    """A shift or a time band, which begins at `minute`.

    One with a length is a *window* on its `days`, and the first of overlapping windows applies. The others fill the
    remaining time of every day, each until the next one begins.
    """

    name: str
    minute: int
    length_minutes: int = 0
    days: Calendar = EVERY_DAY

    @property
    def is_rest(self) -> bool:
        """Whether it stands for the time outside all others."""
        return (self.minute, self.length_minutes, self.days) == (0, DAY_MINUTES, EVERY_DAY)


class PriceSpec(msgspec.Struct, frozen=True):
    """Applies until the next date. Without a `band`, it applies at all hours."""

    since: date | None
    band: str
    amount: float


class MeasureSpec(msgspec.Struct, frozen=True):
    """One column of a report. `expression` is in DuckDB's SQL, and `key` is a glob pattern.

    With `prices`, the column has the cost of the measure. With `peak_s`, it has its highest rate in such an interval.
    The `expression` of a derived measure is a formula, or the name of the measure that it compares. A formula with
    `prices` is the cost of a peak.
    """

    name: str
    kind: Literal[MeasureKind, DerivedKind]
    expression: str
    hold_s: float  # 0 stands for `forever`, unless it `follows_signal`
    key: str = ""
    unit: str = ""
    decimals: int | None = None
    time_unit_s: float = 3600.0
    resets: bool = False
    rollover: float | None = None
    max_rate: float | None = None  # per second
    follows_signal: bool = False  # it has no `hold`
    interval_s: float = 0.0  # of which a reading is a total
    stamped: Literal["start", "end"] = "start"
    prices: tuple[PriceSpec, ...] = ()
    peak_s: float = 0.0
    title: str = ""
    total: Literal["sum", "formula"] | None = None

    @property
    def is_derived(self) -> bool:
        """Whether it is computed from other measures, instead of readings."""
        return self.kind in DERIVED_KINDS

    @property
    def lag(self) -> Lag | None:
        """How far a comparison looks back."""
        return self.kind if self.kind in ("previous", "previous_year") else None

    @property
    def inputs(self) -> list[str]:
        """The measures from which it is derived."""
        if self.kind == "formula":
            return list(dict.fromkeys(inputs_of(parse_formula(self.expression))))
        return [self.expression] if self.lag else []

    @property
    def sums_rows(self) -> bool:
        """Whether it is a formula with `total: sum`."""
        return self.kind == "formula" and self.total == "sum"

    @property
    def is_per_device(self) -> bool:
        """Whether it has no value for several devices together, like a temperature."""
        return self.kind == "last" and self.total != "sum"

    @property
    def counts_events(self) -> bool:
        """Whether only the readings count, and not the time between them."""
        return self.kind in ("sum", "count")

    @property
    def holds_forever(self) -> bool:
        """Whether it sets no limit for a value."""
        return not self.hold_s

    @property
    def hold_ms(self) -> int:
        """How long a value lasts without a further reading."""
        return round((self.hold_s or MEMORY_S) * 1000)


class LookupSpec(msgspec.Struct, frozen=True):
    """A table for a report's `sql`. In its packed `rows`, the columns of `dates` and `times` are in ISO 8601."""

    name: str
    rows: str
    dates: tuple[str, ...] = ()
    times: tuple[str, ...] = ()


class ReportSpec(msgspec.Struct, frozen=True):
    """`patterns` and the packed rows of `listed` select the keys; without either, all are selected.

    `dated_rows` has the periods and labels of the keys that have dates; see `connector_api/lists/dates.py`.
    """

    name: str
    title: str
    topic: str
    measures: tuple[MeasureSpec, ...]
    per: str = "day"
    period_s: float = 7 * DAY_S
    by: tuple[str, ...] = (KEY,)
    patterns: tuple[str, ...] = ()
    listed: str = ""
    labels: tuple[str, ...] = ()
    day_starts_minute: int = 0
    sql: str = ""
    to: str = ""
    dated_rows: str = ""
    bands: tuple[ShiftSpec, ...] = ()
    lookups: tuple[LookupSpec, ...] = ()
    compare: Literal[Lag, "none"] = "previous"

    @property
    def read_measures(self) -> tuple[MeasureSpec, ...]:
        """Those that are computed from readings."""
        return tuple(measure for measure in self.measures if not measure.is_derived)

    @property
    def lags(self) -> list[Lag]:
        """Those of its measures."""
        return sorted({measure.lag for measure in self.measures if measure.lag})

    @property
    def uncompared(self) -> ReportSpec:
        """The report without the measures that depend on a comparison."""
        omitted = compared_names(self.measures)
        return msgspec.structs.replace(self, measures=tuple(item for item in self.measures if item.name not in omitted))

    @property
    def splits(self) -> tuple[str, ...]:
        """The entries of `by` that divide time instead of devices. Without bands, `band` is an ordinary label."""
        return tuple(name for name in ((SHIFT, BAND) if self.bands else (SHIFT,)) if name in self.by)


def compared_names(measures: Iterable[MeasureSpec]) -> set[str]:
    """The comparisons, and the formulas that depend on them."""
    return _with_dependents(measures, lambda measure: bool(measure.lag))


def summed_names(measures: Iterable[MeasureSpec]) -> set[str]:
    """The formulas with `total: sum`, which exist only for the declared periods, and the measures that use them."""
    return _with_dependents(measures, lambda measure: measure.sums_rows)


def per_device_names(measures: Iterable[MeasureSpec]) -> set[str]:
    """The last values that are not added up, and the measures that use them."""
    return _with_dependents(measures, lambda measure: measure.is_per_device)


def charged_names(measures: Sequence[MeasureSpec]) -> set[str]:
    """The measures that include a peak or a fixed amount. Dividing a period into more rows would repeat it."""
    natures = natures_of(measures)

    def is_charged(measure: MeasureSpec) -> bool:
        if measure.kind == "formula":
            return has_fixed_amount(parse_formula(measure.expression), natures)
        return bool(measure.peak_s)

    return _with_dependents(measures, is_charged)


def _with_dependents(measures: Iterable[MeasureSpec], is_selected: Callable[[MeasureSpec], bool]) -> set[str]:
    names = set[str]()
    for measure in measures:
        if is_selected(measure) or not names.isdisjoint(measure.inputs):
            names.add(measure.name)
    return names


def natures_of(measures: Iterable[MeasureSpec]) -> dict[str, Nature]:
    """How each measure behaves in a total."""
    natures = dict[str, Nature]()
    for measure in measures:
        nature: Nature = "peak" if measure.peak_s else "level" if measure.kind in _LEVEL_KINDS else "amount"
        if measure.lag:
            nature = natures[measure.expression]
        elif measure.kind == "formula" and measure.total != "sum":
            nature = nature_of(parse_formula(measure.expression), natures)
            nature = "level" if measure.total and nature == "unclear" else nature
        natures[measure.name] = nature
    return natures


def period_minutes(per: str) -> int | None:
    """The length of a period such as `15m` or `hour`; None for the other named ones. Raises ValueError."""
    if per in (*NAMED_PERIODS, TOTAL):
        return 60 if per == "hour" else None
    with suppress(ValueError):
        length_s = duration(per)
        if length_s >= 60 and length_s % 60 == 0 and DAY_S % length_s == 0:
            return round(length_s / 60)
    choices = ", ".join((*NAMED_PERIODS, TOTAL))
    raise ValueError(f"invalid period `{per[:40]}`: use {choices}, or minutes that divide a day, such as 15m or 2h")
