"""Schema of triggers, the hours of services, named calendars and blackouts.

Times of day, dates and weekdays are kept in these models as text; `config/building/calendars.py` and
`config/building/triggers.py` read them, because a trigger may name a calendar that another file declares.

Read next: `config/building/triggers.py`, for what becomes of them. What they do: docs/reference/time.md.
"""

from __future__ import annotations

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
from headworks.model import triggers
from headworks.schedules.calendar import Roll, begins_with_date
from headworks.schedules.clock_change import Fold, Gap

Condition = Annotated[triggers.Condition, one_of]
Texts = Annotated[list[Constant], one_or_many]


class Clock(Section):
    """What a `cron` trigger does when clocks are changed. Without it: the rule of Debian's cron."""

    gap: Annotated[Gap, one_of] = Field(
        default="cron", description="Times that the clock leaves out: run right after them, right before, or not."
    )
    fold: Annotated[Fold, one_of] = Field(
        default="cron", description="Times that the clock shows twice: run the first time, the second, or both."
    )


class Hours(Section):
    """The hours of a service, or the times at which a task starts."""

    days: Texts | None = Field(
        default=None, description="Weekdays such as `Mo-Fr`, dates, or names from `calendars:`. Default: every day."
    )
    start: Texts = Field(default=[], description="Times of day at which it starts. Default for services: 00:00.")
    stop: Texts = Field(
        default=[], description="Times of day at which a service stops; an earlier one means the next morning."
    )
    restart: Texts = Field(default=[], description="Times of day at which a service that runs is restarted.")
    zone: Constant | None = Field(default=None, description="Time zone of these times. Default: the unit's `zone`.")


class Trigger(Section):
    """What starts a unit. Name one kind, or write a list of triggers."""

    on_start: Boolean | None = Field(
        default=None, alias="on-start", description="Start with the platform. The default of services."
    )
    manual: Boolean | None = Field(
        default=None, description="Start only when a user or program requests it. The default of tasks."
    )
    cron: Constant | None = Field(
        default=None, description="Start at these times: [second] minute hour day month weekday [year]."
    )
    every: Duration | None = Field(default=None, description="Start repeatedly, at this interval.")
    calendar: Hours | None = Field(
        default=None, description="For tasks: start at times of day on certain days. For services: their hours."
    )
    after: Annotated[
        dict[str, Condition] | None,
        BeforeValidator(
            names_as_conditions("succeeded"), json_schema_input_type=str | list[str] | dict[str, Condition] | None
        ),
    ] = Field(
        default=None,
        description="Start when all of these units have met their condition; then wait for all of them again.",
    )
    change: Constant | None = Field(
        default=None, description="Start when this entry of the store changes, or one below it, such as /user/recipes."
    )
    data: DataTrigger | None = Field(
        default=None, description="Start when records arrive in a topic, or when none arrive."
    )
    file: Annotated[
        FileTrigger | None, BeforeValidator(scalar_as("path"), json_schema_input_type=str | FileTrigger)
    ] = Field(default=None, description="Start when files arrive, such as `inbox/*.csv`, or when none arrive.")
    from_: Annotated[Literal["clock", "end"], one_of] = Field(
        default="clock",
        alias="from",
        description="For `every`: `clock` means :00, :10, :20; `end` counts from the end of the last run.",
    )
    any_: Boolean = Field(default=False, alias="any", description="For `after`: one of the units is enough.")
    within: Duration | None = Field(
        default=None, description="For `after`: only what happened within this time counts."
    )
    zone: Constant | None = Field(
        default=None, description="Time zone of `cron`, such as Europe/London. Default: the unit's `zone`."
    )
    clock: Clock = Field(default=Clock.defaults(), description="For `cron`: what to do when clocks are changed.")
    days: Texts | None = Field(
        default=None, description="For `cron`: only on these days: weekdays, dates, or names from `calendars:`."
    )
    except_: Texts | None = Field(
        default=None, alias="except", description="For `cron` and `calendar`: not on these days."
    )
    roll: Annotated[Roll, one_of] = Field(
        default="none", description="For `cron` and `calendar`: the open day that replaces a day that is left out."
    )
    offset: Integer = Field(
        default=0,
        ge=-59,
        le=59,
        description="For `cron` and `calendar`: the number of open days to move it later; earlier when below 0.",
    )
    nth: Annotated[list[Integer], number_or_many] = Field(
        default=[], description="For `cron` and `calendar`: only on the n-th open days of a month; -1 is the last."
    )
    blackouts: Texts = Field(
        default=[], description="For `cron` and `calendar`: times in which nothing starts, or names from `blackouts:`."
    )
    spread: Duration = Field(
        default=0.0, description="Start later by a share of this time that depends on the unit's name only."
    )
    missed: Annotated[triggers.Missed, one_of] = Field(
        default="latest", description="Which times that passed while the platform was down start a run afterwards."
    )
    missed_within: Duration | None = Field(
        default=None, description="Times that were missed longer ago than this start no run."
    )
    overlap: Annotated[triggers.Overlap | None, one_of] = Field(
        default=None,
        description="What happens when the last run is still active. Default: `skip`; for `after` and `change`: "
        "`buffer_one`.",
    )
    start_within: Duration | None = Field(default=None, description="A start that waits longer than this is dropped.")


def as_triggers(value: Any) -> Any:
    """`trigger: manual` is short for `trigger: [{manual: true}]`."""
    return [scalar_as_flag(one) for one in (value if isinstance(value, list) else [value])]


class Calendar(Section):
    """A named set of days. A list is short for `dates`, a word such as `Mo-Fr` for `weekdays`."""

    weekdays: Texts = Field(default=[], description="These weekdays, such as `Mo-Fr` or `Sa, Su`.")
    dates: Texts = Field(
        default=[], description="These dates: `2026-12-25 Christmas Day`, or `2026-12-24..2027-01-01`."
    )
    file: Constant | None = Field(default=None, description="The dates of this file, one a line.")
    with_: Texts = Field(default=[], alias="with", description="The days of these calendars as well.")
    only: Texts = Field(default=[], description="Of all these, only the days that are in these calendars too.")
    without: Texts = Field(default=[], description="But none of the days of these calendars.")


class Blackout(Section):
    """Named times in which nothing starts. A list is short for `times`."""

    times: Texts = Field(
        default=[], description="From..until: `2026-12-24 18:00..2027-01-02 06:00`; a date alone is the whole day."
    )
    file: Constant | None = Field(default=None, description="The times of this file, one a line.")


def as_calendar(value: Any) -> Any:
    """A list is one of dates, a word one of weekdays or a date."""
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
