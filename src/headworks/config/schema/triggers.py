"""The schema of triggers, service hours, named calendars and blackouts.

Times, dates and weekdays remain strings in these models, because a trigger may refer to a calendar in another file.
`config/building/calendars.py` and `config/building/triggers.py` parse them.

Read next: `config/building/triggers.py`. Their behaviour is documented in docs/programs/schedules.md.
"""

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field

from headworks.config.schema.data_triggers import DataTrigger, FileTrigger
from headworks.config.schema.field_types import Boolean, Constant, Duration, Integer, one_of
from headworks.config.schema.section import (
    Section,
    names_as_conditions,
    number_or_many,
    one_or_many,
    scalar_as,
    scalar_as_flag,
)
from headworks.model.scheduling import triggers
from headworks.schedules.calendar import Roll, begins_with_date
from headworks.schedules.clock_change import Fold, Gap

Condition = Annotated[triggers.Condition, one_of]
Texts = Annotated[list[Constant], one_or_many]


class Clock(Section):
    """Controls how a `cron` trigger handles daylight saving time changes. The default matches Debian's cron."""

    gap: Annotated[Gap, one_of] = Field(
        default="cron",
        description="For times skipped when clocks go forward: run right after the gap, right before it, or not at "
        "all.",
    )
    fold: Annotated[Fold, one_of] = Field(
        default="cron",
        description="For times repeated when clocks go back: run at the first occurrence, the second, or both.",
    )


class Hours(Section):
    """Service hours, or the start times of a task."""

    days: Texts | None = Field(
        default=None, description="Weekdays such as `Mo-Fr`, dates, or names from `calendars:`. Default: every day."
    )
    start: Texts = Field(default=[], description="Times of day at which the unit starts. Default for services: 00:00.")
    stop: Texts = Field(
        default=[], description="Times of day at which a service stops. A time before `start` refers to the next day."
    )
    restart: Texts = Field(default=[], description="Times of day at which a running service is restarted.")
    zone: Constant | None = Field(default=None, description="Time zone of these times. Default: the unit's `zone`.")


class Trigger(Section):
    """A trigger starts a unit. Each trigger has exactly one type, such as `cron` or `after`; use a list to combine
    several.
    """

    on_start: Boolean | None = Field(
        default=None, alias="on-start", description="Start with the platform. This is the default for services."
    )
    on_apply: Boolean | None = Field(
        default=None,
        alias="on-apply",
        description="Run a task when the platform starts, and whenever its command, environment or release changes.",
    )
    manual: Boolean | None = Field(default=None, description="Start only on request. This is the default for tasks.")
    cron: Constant | None = Field(
        default=None, description="Start on a cron schedule: `[second] minute hour day month weekday [year]`."
    )
    every: Duration | None = Field(default=None, description="Start repeatedly at this interval.")
    calendar: Hours | None = Field(
        default=None,
        description="For a task, the days and times at which it starts. For a service, its service hours.",
    )
    after: Annotated[
        dict[str, Condition] | None,
        BeforeValidator(
            names_as_conditions("succeeded"), json_schema_input_type=str | list[str] | dict[str, Condition] | None
        ),
    ] = Field(
        default=None,
        description="Start when all of these units have met their conditions. Each must meet its condition again for "
        "the next start.",
    )
    change: Constant | None = Field(
        default=None, description="Start when this store key or any key below it changes, such as `/user/recipes`."
    )
    data: DataTrigger | None = Field(
        default=None, description="Start when records arrive in a topic, or stop arriving."
    )
    file: Annotated[
        FileTrigger | None, BeforeValidator(scalar_as("path"), json_schema_input_type=str | FileTrigger)
    ] = Field(default=None, description="Start when files such as `inbox/*.csv` arrive, or stop arriving.")
    from_: Annotated[Literal["clock", "end"], one_of] = Field(
        default="clock",
        alias="from",
        description="For `every`: `clock` aligns runs to the clock (:00, :10, :20); `end` measures the interval from "
        "the end of the previous run.",
    )
    any_: Boolean = Field(
        default=False, alias="any", description="For `after`: start when any one of the units meets its condition."
    )
    within: Duration | None = Field(
        default=None, description="For `after`: ignore conditions that were met longer ago than this."
    )
    zone: Constant | None = Field(
        default=None, description="Time zone of `cron`, such as Europe/London. Default: the unit's `zone`."
    )
    clock: Clock = Field(
        default=Clock.defaults(), description="For `cron`: how to handle daylight saving time changes."
    )
    days: Texts | None = Field(
        default=None, description="For `cron`: run only on these weekdays, dates, or names from `calendars:`."
    )
    except_: Texts | None = Field(
        default=None, alias="except", description="For `cron` and `calendar`: days to exclude."
    )
    roll: Annotated[Roll, one_of] = Field(
        default="none",
        description="For `cron` and `calendar`: the business day to which a run on an excluded day moves. Business "
        "days are those that `days` and `except` allow.",
    )
    offset: Integer = Field(
        default=0,
        ge=-59,
        le=59,
        description="For `cron` and `calendar`: move each run later by this many business days, or earlier if "
        "negative.",
    )
    nth: Annotated[list[Integer], number_or_many] = Field(
        default=[],
        description="For `cron` and `calendar`: run only on the nth business days of the month; -1 is the last.",
    )
    blackouts: Texts = Field(
        default=[],
        description="For `cron` and `calendar`: periods during which no run starts, or names from `blackouts:`.",
    )
    spread: Duration = Field(
        default=0.0,
        description="Delay each start by up to this duration. The delay is constant and derived from the unit's name.",
    )
    missed: Annotated[triggers.Missed, one_of] = Field(
        default="latest", description="Which runs to catch up on if they were missed while the platform was down."
    )
    missed_within: Duration | None = Field(
        default=None, description="Do not catch up on runs that were missed longer ago than this."
    )
    overlap: Annotated[triggers.Overlap | None, one_of] = Field(
        default=None,
        description="What to do if the previous run is still active. Default: `buffer_one` for `after` and `change`, "
        "otherwise `skip`.",
    )
    start_within: Duration | None = Field(
        default=None, description="Drop a queued start that has waited longer than this."
    )


def as_triggers(value: Any) -> Any:
    """`trigger: manual` is short for `trigger: [{manual: true}]`."""
    return [scalar_as_flag(item) for item in (value if isinstance(value, list) else [value])]


class Calendar(Section):
    """A named set of days. A list is shorthand for `dates`, and a string such as `Mo-Fr` for `weekdays`."""

    weekdays: Texts = Field(default=[], description="Weekdays to include, such as `Mo-Fr` or `Sa, Su`.")
    dates: Texts = Field(
        default=[], description="Dates to include, such as `2026-12-25 Christmas Day` or `2026-12-24..2027-01-01`."
    )
    file: Constant | None = Field(default=None, description="File with dates to include, one per line.")
    with_: Texts = Field(default=[], alias="with", description="Also include the days of these calendars.")
    only: Texts = Field(default=[], description="Keep only the days that are also in these calendars.")
    without: Texts = Field(default=[], description="Exclude the days of these calendars.")


class Blackout(Section):
    """A named set of periods during which triggers do not fire. A list is shorthand for `times`."""

    times: Texts = Field(
        default=[],
        description="Periods such as `2026-12-24 18:00..2027-01-02 06:00`. A date without a time covers the whole day.",
    )
    file: Constant | None = Field(default=None, description="File with periods, one per line.")


def as_calendar(value: Any) -> Any:
    """A list or a single date is short for `dates`, and any other string for `weekdays`."""
    if isinstance(value, dict):
        return value
    return {"dates" if isinstance(value, list) or begins_with_date(str(value)) else "weekdays": value}


def as_blackout(value: Any) -> Any:
    """`freeze: 2026-12-24..2026-12-26` is short for `freeze: {times: […]}`."""
    return value if isinstance(value, dict) else {"times": value}


Calendars = dict[
    str, Annotated[Calendar, BeforeValidator(as_calendar, json_schema_input_type=Calendar | str | list[str])]
]
Blackouts = dict[
    str, Annotated[Blackout, BeforeValidator(as_blackout, json_schema_input_type=Blackout | str | list[str])]
]
