"""The definitions of reports. Pure. Read next: `config/building/reports.py`, and `history/reports/` for their cells."""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated, Literal, get_args

import msgspec

from headworks.foundation.durations import duration
from headworks.model.compatibility import Since

REPORTS_MAX, MEASURES_MAX, GROUPING_MAX, SHIFTS_MAX = 100, 20, 5, 12
LISTED_KEYS_MAX, EXPRESSION_CHARS_MAX, SQL_CHARS_MAX = 20_000, 1000, 20_000
DAY_S = 86_400
MEMORY_S = 400 * DAY_S  # how long a key's last reading matters
KEY, SHIFT, TOTAL = "key", "shift", "total"
NAMED_PERIODS = ("hour", SHIFT, "day", "week", "month", "year")
OWN_COLUMNS = ("time", "until", "coverage", "notes")
MeasureKind = Literal["increase", "integral", "mean", "min", "max", "time_in", "starts", "last", "sum", "count"]
MEASURE_KINDS: tuple[MeasureKind, ...] = get_args(MeasureKind)


class MeasureSpec(msgspec.Struct, frozen=True):
    """One column of a report. `expression` is in DuckDB's SQL, and `key` is a glob pattern."""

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


class ShiftSpec(msgspec.Struct, frozen=True):
    """A shift lasts from this minute of each day until the next shift begins."""

    name: str
    minute: int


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
