"""Remembers the crashes and hangs of processes that were restarted, and derives conditions from them. Pure.

A process that is restarted at once looks healthy, however often that happens. A process that cannot start at all is not
counted here, because its own condition reports it. `system/health/process_watch.py` supplies the evidence.
"""

from collections.abc import Iterator

import msgspec

from headworks.foundation.durations import span
from headworks.model.health.conditions import Condition, Kind
from headworks.model.state import Run
from headworks.names import short

CRASHES, HUNG = "crashes", "hung"  # prefixes of IDs
ESTABLISHED_S = 10.0  # an earlier exit is a failed start
REPEATED_MIN = 3
SERIES_GAP_S = 3600.0  # a series of crashes ends after this time without one
HANG_LISTED_S = 60.0
OWN_NAMES = {
    "worker": "a stage worker",
    "sql": "the SQL endpoint",
    "collector": "the log collector",
    "nginx": "the nginx for published ports",
    "edge": "the outer nginx of the proxy",
    "router": "the inner nginx of the proxy",
    "hold": "the nginx that holds requests",
}


class Series(msgspec.Struct):
    """The recent failures of one process. Times are steady."""

    first_at: float
    last_at: float
    count: int
    cause: str  # of the last one
    is_hang: bool  # the same


class ProcessFailures(msgspec.Struct):
    """Series by subject: the full name of a unit, or the name of one of the platform's own processes."""

    platform_start: int = 0
    series: dict[str, Series] = {}

    def record(self, subject: str, at: float, cause: str = "", *, is_hang: bool = False) -> None:
        """Count a failure. Failures within `ESTABLISHED_S`, such as those of several instances, count once."""
        series = self.series.get(subject)
        if series is None or at - series.last_at >= SERIES_GAP_S:
            self.series[subject] = Series(at, at, 1, cause, is_hang)
        elif at - series.last_at >= ESTABLISHED_S:
            self.series[subject] = Series(series.first_at, at, series.count + 1, cause, is_hang)
        elif at > series.last_at - ESTABLISHED_S:
            series.is_hang |= is_hang

    def forget(self, subject: str) -> None:
        """End a series, because an operator or a deployment has replaced the process."""
        self.series.pop(subject, None)

    def expire(self, now: float) -> None:
        """End the series that have had no failure for an hour."""
        self.series = {subject: item for subject, item in self.series.items() if now - item.last_at < SERIES_GAP_S}

    def conditions(self, now: float) -> Iterator[Condition]:
        """At most one condition for each subject."""
        for subject, series in self.series.items():
            name, age_s = display_name(subject), now - series.last_at
            if series.count >= REPEATED_MIN and age_s < SERIES_GAP_S:
                text = f"{name} has failed {series.count} times in {span(series.last_at - series.first_at)}"
                cause = "it stopped responding" if series.is_hang else series.cause
                text += f" (last failure: {cause})" if cause else ""
                clears = "`hw restart`" if is_unit(subject) else "a restart of the platform"
                fix = f"fix the cause; this clears after {clears} or an hour without a failure"
                yield process_condition(CRASHES, subject, text, fix, final=True)
            elif series.is_hang and age_s < HANG_LISTED_S:
                text = f"{name} stopped responding, and Headworks restarted or resumed it"
                yield process_condition(HUNG, subject, text, "check the machine's load and disks", final=True)


def has_crashed(run: Run, platform_start: int) -> bool:
    """Whether an established run has failed. A power cut is no crash."""
    is_established = run.ready_at is not None and (run.ran_s or 0.0) >= ESTABLISHED_S
    return is_established and not run.ok and run.platform_start == platform_start


def is_unit(subject: str) -> bool:
    """Full names of units include their app."""
    return "/" in subject


def display_name(subject: str) -> str:
    """The subject of a sentence."""
    return subject if is_unit(subject) else OWN_NAMES.get(subject, f"the {subject} process")


def process_condition(prefix: str, subject: str, text: str, fix: str, *, final: bool = False) -> Condition:
    """A condition about a unit or one of the platform's own processes."""
    command, affects = (f"hw logs {short(subject)}", (subject,)) if is_unit(subject) else ("hw doctor", ())
    return Condition(f"{prefix}:{subject}", text, fix, command, affects, final, kind=Kind.PROCESS)
