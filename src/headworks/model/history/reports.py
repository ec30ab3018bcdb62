"""The definitions of reports. Pure. Read next: `config/building/reports.py`, and `history/reports/` for their cells."""

from __future__ import annotations

from contextlib import suppress
from datetime import date
from typing import Annotated, Literal, get_args

import msgspec

from headworks.foundation.durations import duration
from headworks.model.compatibility import Since
from headworks.schedules.calendar import EVERY_DAY, Calendar

REPORTS_MAX, MEASURES_MAX, GROUPING_MAX, SHIFTS_MAX = 100, 20, 5, 12
LISTED_KEYS_MAX, EXPRESSION_CHARS_MAX, SQL_CHARS_MAX = 20_000, 1000, 20_000
HOURS_MAX, PRICES_MAX = 50, 1000  # the entries of all shifts or bands, and the dates of a price
DAY_S, DAY_MINUTES = 86_400, 1440
MEMORY_S = 400 * DAY_S  # how long a key's last reading matters
KEY, SHIFT, BAND, TOTAL = "key", "shift", "band", "total"
OTHER = "other"  # the time outside all shifts or bands, unless it has a name
NAMED_PERIODS = ("hour", SHIFT, "day", "week", "month", "year")
OWN_COLUMNS = ("time", "until", "coverage", "notes")
MeasureKind = Literal["increase", "integral", "mean", "min", "max", "time_in", "starts", "last", "sum", "count"]
MEASURE_KINDS: tuple[MeasureKind, ...] = get_args(MeasureKind)


class ShiftSpec(msgspec.Struct, frozen=True):
    """A shift or a time band, which begins at `minute`.

    One with a length is a *window* on its `days`, and the first of overlapping windows applies. The others fill the
    remaining time of every day, each until the next one begins.
    """

    name: str
    minute: int
    length_minutes: Annotated[int, Since("0.6.0", restarts=False, ignorable=False)] = 0
    days: Annotated[Calendar, Since("0.6.0", restarts=False, ignorable=False)] = EVERY_DAY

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
    """

    name: str
    kind: MeasureKind
    expression: str
    hold_s: float  # 0 stands for `forever`, unless it `follows_signal`
    key: str = ""
    unit: str = ""
    decimals: int | None = None
    time_unit_s: float = 3600.0
    resets: bool = False
    rollover: float | None = None
    max_rate: float | None = None  # per second
    follows_signal: Annotated[bool, Since("0.6.0", restarts=False, ignorable=False)] = False  # it has no `hold`
    interval_s: Annotated[float, Since("0.6.0", restarts=False, ignorable=False)] = 0.0  # of which a reading is a total
    stamped: Annotated[Literal["start", "end"], Since("0.6.0", restarts=False, ignorable=False)] = "start"
    prices: Annotated[tuple[PriceSpec, ...], Since("0.6.0", restarts=False, ignorable=False)] = ()
    peak_s: Annotated[float, Since("0.6.0", restarts=False, ignorable=False)] = 0.0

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
    dated_rows: Annotated[str, Since("0.6.0", restarts=False, ignorable=False)] = ""
    bands: Annotated[tuple[ShiftSpec, ...], Since("0.6.0", restarts=False, ignorable=False)] = ()

    @property
    def splits(self) -> tuple[str, ...]:
        """The entries of `by` that divide time instead of devices. Without bands, `band` is an ordinary label."""
        return tuple(name for name in ((SHIFT, BAND) if self.bands else (SHIFT,)) if name in self.by)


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
