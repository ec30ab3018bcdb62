"""Advice: a warning about a result that may well be correct, which must not make its stage unhealthy. Pure.

A stage joins all its warnings with semicolons. Those that end with a `Remedy` in parentheses are advice.
"""

from enum import StrEnum


class Remedy(StrEnum):
    """The end of a piece of advice. It must have no semicolon."""

    TRUNCATE = "`//` truncates only integers, so write `/` to keep it, or trunc(a / b) to drop it"
    DECLARE_RESETS = "add 'resets' to counter_delta if it is reset, or else `max_rate`"
    EXCLUDE_READINGS = "add 'resets' to counter_delta if it is reset, or else exclude bad readings"
    REPLACE_ROLLOVER = "set `max_rate`, or replace the rollover with 'resets' if it is reset"
    CHECK_RATE = "check the device, and set `max_rate` to its highest rate"
    RECOMPUTE = "use a report, or run `hw stage recompute`"
    USE_REPORT = "for totals and run hours, use a report: see `hw report --help`"
    READ_LOG = "the stage's log lists them"


_ENDINGS = tuple(f" ({remedy})" for remedy in Remedy)


def advice(finding: str, remedy: Remedy) -> str:
    """The text of a piece of advice. `finding` may quote a key, whose semicolons must not split it."""
    return f"{finding.replace('; ', ';')} ({remedy})"


def split_advice(warning: str) -> tuple[str, str]:
    """Separate a stage's warnings into those that are conditions, and the advice."""
    parts = warning.split("; ")
    conditions = [part for part in parts if not part.endswith(_ENDINGS)]
    return "; ".join(conditions), "; ".join(part for part in parts if part.endswith(_ENDINGS))
