"""Describes how the parameters that an OPC UA server has granted differ from the requested ones.

A revision is a warning if sampled changes are discarded, or if rows repeat old values. Any other is advice, which does
not make the stage unhealthy.
"""

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from headworks.foundation.durations import duration, duration_text
from headworks.foundation.sizes import first_few

QUEUE_SIZE = 1000  # the default of 1 drops all but the last change of each publishing interval
ROUNDING = 1.05  # servers round intervals to the ticks of their timers


class Timing(NamedTuple):
    """The parameters of a monitored item and its subscription."""

    sampling_s: float
    publishing_s: float
    queue_size: int

    @property
    def delay_s(self) -> float:
        """The longest time in which a change is sampled and published."""
        return self.sampling_s + self.publishing_s

    @property
    def buffered_s(self) -> float:
        """The interruption that the queue can bridge. A queue of one does not even flag its overflow."""
        return self.queue_size * self.sampling_s if self.queue_size > 1 else 0.0


class Revisions(NamedTuple):
    """Texts for the stage's status; empty if there is nothing to report."""

    warning: str = ""
    advice: str = ""


def requested_timing(options: Mapping[str, str]) -> Timing:
    """The parameters for the options of an address."""
    every_s = duration(options.get("every", "1s"))
    if "sample" in options and "every" not in options:
        every_s = min(every_s, duration(options["sample"]))
    return Timing(every_s, every_s, 1 if "sample" in options else QUEUE_SIZE)


def revised_s(revised_ms: float, requested_s: float) -> float:
    """Zero means that the server reports changes as they occur, which satisfies any request."""
    is_revised = 0 < revised_ms < math.inf and abs(revised_ms - requested_s * 1000) >= 1
    return revised_ms / 1000 if is_revised else requested_s


def interval_revision(name: str, granted_s: float, requested_s: float) -> list[str]:
    """A phrase for `describe`, if the intervals differ."""
    if granted_s == requested_s:
        return []
    return [f"a {name} of {duration_text(granted_s)} instead of {duration_text(requested_s)}"]


def count_revision(name: str, granted: int, requested: int) -> list[str]:
    """Likewise for numbers."""
    return [] if granted == requested else [f"a {name} of {granted:,} instead of {requested:,}"]


def describe(options: Mapping[str, str], names: Mapping[Timing, Sequence[str]], others: Sequence[str]) -> Revisions:
    """`names` has the variables with each granted timing, and `others` the phrases for the session as a whole."""
    requested = requested_timing(options)
    warnings, harmless = list[str](), list[str]()
    for granted in sorted(names.keys() - {requested}, reverse=True):
        phrases = [
            *interval_revision("sampling interval", granted.sampling_s, requested.sampling_s),
            *interval_revision("publishing interval", granted.publishing_s, requested.publishing_s),
            *count_revision("queue size", granted.queue_size, requested.queue_size),
        ]
        text = f"{' and '.join(phrases)} for {first_few(names[granted])}"
        if harm := _harm(granted, requested, duration(options.get("sample", "0s"))):
            warnings.append(f"the server granted {text}, so {harm}")
        else:
            harmless.append(text)
    harmless += others
    return Revisions("; ".join(warnings), f"the server granted {'; '.join(harmless)}" if harmless else "")


def _harm(granted: Timing, requested: Timing, sample_s: float) -> str:
    slowest_s = max(granted.sampling_s, granted.publishing_s)
    if sample_s:
        repeats = slowest_s > ROUNDING * max(sample_s, requested.sampling_s)
        return f"rows repeat old values; set `sample={duration_text(slowest_s)}`" if repeats else ""
    if granted.publishing_s > ROUNDING * granted.queue_size * max(granted.sampling_s, requested.sampling_s):
        return f"changes can be lost; raise the server's limits, or set `every={duration_text(slowest_s)}`"
    return ""
