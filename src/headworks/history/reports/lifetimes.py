"""Combines the kind of a signal with the settings of a measure. Pure. Read first: `signals/timelines.py`."""

from functools import lru_cache

from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.validity import Timing
from headworks.signals.timelines import MEMORY_MS, Lifetime

SKIPPED_INTERVALS = 1.5  # a longer time between two interval totals means that one is missing
COARSE_INTERVALS = 1.1  # of a peak, which a longer time between two readings may hide
SPREAD_TOTALS_MAX = 20  # in the interval of a peak; among more, one that crosses its end matters little


@lru_cache(4096)
def lifetime_of(measure: MeasureSpec, timing: Timing) -> Lifetime:
    """`hold` overrides the kind. An event has no value that an outage could outdate, so only the outage is missing."""
    inferred = Lifetime.of(timing)
    if not measure.follows_signal:
        inferred = Lifetime(measure.hold_ms, min(inferred.bridged_ms, measure.hold_ms), inferred.survives)
    elif interval_ms := summed_interval_ms(measure, timing):
        inferred = inferred._replace(hold_ms=interval_ms, bridged_ms=round(SKIPPED_INTERVALS * interval_ms))
    return inferred._replace(survives=True) if measure.counts_events else inferred


def summed_interval_ms(measure: MeasureSpec, timing: Timing) -> int:
    """The interval of which each reading is a total, or 0. A sum of a sampled signal needs every sample."""
    if measure.interval_s:
        return round(measure.interval_s * 1000)
    is_periodic_sum = measure.kind == "sum" and (measure.follows_signal or not measure.holds_forever)
    return round(timing.interval_s * 1000) if is_periodic_sum else 0


@lru_cache(4096)
def run_gap_ms_max(measure: MeasureSpec, timing: Timing) -> int:
    """The longest time between two readings that needs no decision."""
    interval_ms = summed_interval_ms(measure, timing)
    regular_ms = round(SKIPPED_INTERVALS * interval_ms) or MEMORY_MS
    lifetime = lifetime_of(measure, timing)
    return regular_ms if measure.interval_s else min(regular_ms, max(lifetime.hold_ms, lifetime.bridged_ms))


def is_coarse(measure: MeasureSpec, elapsed_ms: float) -> bool:
    """Whether readings are too far apart for a peak."""
    return 0 < COARSE_INTERVALS * measure.peak_s * 1000 < elapsed_ms


def spread_interval_ms(measure: MeasureSpec, timing: Timing) -> int:
    """The interval over which a peak spreads each total, or 0 if the totals fit its own intervals.

    40 kWh in an hour are 40 kW, although all of them arrive within one quarter of an hour.
    """
    if measure.kind != "sum" or not measure.peak_s or measure.interval_s or not timing.interval_s:
        return 0
    count = measure.peak_s / timing.interval_s
    fits = round(count) >= 1 and abs(count - round(count)) <= COARSE_INTERVALS - 1
    return 0 if fits or count > SPREAD_TOTALS_MAX else round(timing.interval_s * 1000)


def centre_offset_ms(measure: MeasureSpec) -> int:
    """From the timestamp of a declared interval total to the middle of its interval."""
    half_ms = round(measure.interval_s * 500)
    return -half_ms if measure.stamped == "end" else half_ms
