"""The part of a declaration that all polled sources share."""

import re
from collections.abc import Callable, Iterable
from functools import partial

from headworks.connector_api.declaration import (
    COMMIT_INTERVAL_S,
    Connector,
    FieldsCheck,
    Option,
    Problem,
    Scheme,
    interval,
)
from headworks.connector_api.polling.driver import WriteRefused
from headworks.connector_api.polling.fields import PolledField
from headworks.connector_api.polling.lists import TAGS, hosts_format
from headworks.foundation.durations import duration
from headworks.model.signals.writes import FieldValue
from headworks.model.stage.specs import Address
lazy from headworks.connector_api.polling.exact_values import raw_value


def duration_up_to(longest: str, value: str) -> Problem | None:
    """Require a duration of at least 10 ms."""
    if (problem := interval(value)) or 0.01 <= duration(value) <= duration(longest):
        return problem
    return Problem(f"`{value}` is out of range", f"use a duration from 10ms to {longest}")


def _check_name(value: str) -> Problem | None:
    is_valid = re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}", value)
    return None if is_valid else Problem("`name` must be 1 to 64 ASCII letters, digits, dots, hyphens or underscores")


POLLER_OPTIONS = {
    "name": Option(_check_name, "The record key, and the prefix of the live values", "the stage's name"),
    "every": Option(partial(duration_up_to, "7d"), "The polling interval, from `10ms` to `7d`", "`1s`"),
    "timeout": Option(
        partial(duration_up_to, "1m"), "The wait for a connection, and for each poll, up to `1m`", "`3s`"
    ),
}


def polled_source(
    scheme: Scheme, constructor: str, validate: Callable[[Address], Problem | None], check_fields: FieldsCheck
) -> Connector:
    """The constructor returns a `PolledSource`. Use `_replace` for further options or other list formats."""
    return Connector(
        scheme,
        constructor,
        POLLER_OPTIONS,
        validate,
        guarantee="samples; a failed poll is recorded as bad",
        replayable=False,
        commit_interval_s=COMMIT_INTERVAL_S,
        check_fields=check_fields,
        hosts=hosts_format(f"{scheme.name}://*"),
        tags=TAGS,
        preview="headworks.stage.polling.source:preview",
    )


def write_problem(field: PolledField, values: Iterable[FieldValue]) -> Problem | None:
    """See `WriteCheck`."""
    reason = field.point.read_only
    try:
        for value in values:
            raw_value(field, value)
    except WriteRefused as error:
        reason = error.message
    message, _, hint = reason.partition("; ")
    return Problem(message, hint) if reason else None
