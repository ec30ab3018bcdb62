"""Learns the usual interval of a device from the gaps between its messages. Pure.

A gap near the estimate raises a score, and any other lowers it. So one outage does not change the interval, and events
at irregular times never establish one. Timestamps only refine the times of arrival, as a clock may be wrong.

Arrivals become uneven when the network or this machine is busy. So an interval that has reached the highest score is
*proven*: it lasts until another is, or until the device is overdue several times in a row.

A device may fail before its interval is learned. Its first gaps therefore give a *provisional* interval, unless they
were already irregular.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from headworks.model.signals.device_readings import Cadence

TOLERANCE = 0.2  # of the interval
JITTER_S = 1.2  # records are committed about once a second
FULL_GAP_S = 3.0  # a shorter gap counts in proportion, so that a burst is not taken for a period
PERIODIC_SCORE, SCORE_MAX, PENALTY = 3.0, 8.0, 2.0
PROVISIONAL_SCORE = 1.25  # takes at least three even gaps
PROVISIONAL_ESTIMATES_MAX = 2  # the gap after a retained message is arbitrary
SMOOTHING = 0.25
OVERRUNS_MAX = 3
OVERDUE_INTERVALS = 2.25  # tolerates one lost message
TRANSIT_S = 3.0  # from the device to the system process


def message_gap_s(stored_gap_s: float, timestamp_gap_s: float) -> float:
    """Commits round the gaps to their own period, so the timestamps count if they roughly agree."""
    is_plausible = timestamp_gap_s > 0 and abs(timestamp_gap_s - stored_gap_s) <= TRANSIT_S
    return timestamp_gap_s if is_plausible else stored_gap_s


def after_gap(cadence: Cadence, gap_s: float, *, is_repetition: bool) -> Cadence:
    """Account for a message. A repetition has the same content as the previous one.

    The first gap of 60 s is the estimate, and three more raise its score to 3, which establishes it. After five more,
    an outage of an hour only lowers the score from 8 to 6. Gaps of 60, 200 and 15 s each replace the estimate.
    """
    repeats = cadence.repeats or is_repetition
    if _is_near(gap_s, cadence.interval_s):  # the usual case, in which `replace` and `min` would double the cost
        interval_s = cadence.interval_s + SMOOTHING * (gap_s - cadence.interval_s)
        score = cadence.score + (gap_s / FULL_GAP_S if gap_s < FULL_GAP_S else 1.0)
        score = score if score < SCORE_MAX else SCORE_MAX
        return Cadence(interval_s, score, repeats, cadence.proven_s, cadence.overruns, cadence.estimates)
    if cadence.score > PENALTY:
        return replace(cadence, score=cadence.score - PENALTY, repeats=repeats)
    return Cadence(gap_s, 0.0, is_repetition, estimates=cadence.estimates + 1)


def _is_near(gap_s: float, interval_s: float) -> bool:
    deviation_s = abs(gap_s - interval_s)
    return interval_s != 0 and (deviation_s <= JITTER_S or deviation_s <= TOLERANCE * interval_s)


def with_proven_interval(cadence: Cadence, previous: Cadence, gap_s: float) -> Cadence:
    """Carry a proven interval over to the cadence that a stage reports with the next message.

    A device has proven 60 s, and then reports every ten minutes. It keeps 60 s, and is overdue each time, for three
    such gaps. The fourth drops the interval.
    """
    proven_s = previous.interval_s if previous.score >= SCORE_MAX else previous.proven_s
    if not proven_s or cadence.score >= SCORE_MAX:
        return cadence
    overruns = 0 if _is_near(gap_s, proven_s) else previous.overruns + (gap_s > overdue_after_s(proven_s))
    if overruns > OVERRUNS_MAX:
        return cadence
    return replace(cadence, repeats=cadence.repeats or previous.repeats, proven_s=proven_s, overruns=overruns)


def usual_interval_s(cadence: Cadence) -> float:
    """The interval, or 0 if there is none."""
    return cadence.proven_s or (cadence.interval_s if cadence.score >= PERIODIC_SCORE else 0.0)


def first_estimate_s(cadence: Cadence) -> float:
    """The interval of a device's first gaps, or 0 if they were irregular."""
    return cadence.interval_s if cadence.estimates <= PROVISIONAL_ESTIMATES_MAX else 0.0


def provisional_interval_s(cadence: Cadence, peer_intervals_s: Iterable[float]) -> float:
    """The interval of a few even gaps, or of a single gap that matches the learned interval of a peer. Otherwise 0.

    A new sensor sends two messages 58 s apart, and dies. If a peer reports every 60 s, the sensor gets the interval 58
    s. Without a peer, it would have needed three even gaps.
    """
    interval_s = first_estimate_s(cadence)
    is_even = cadence.score >= PROVISIONAL_SCORE and interval_s > JITTER_S  # the gaps of any burst look even
    matches_peer = any(abs(interval_s - peer_s) <= TOLERANCE * peer_s for peer_s in peer_intervals_s)
    return interval_s if is_even or matches_peer else 0.0


def with_earlier_evidence(cadence: Cadence, previous: Cadence) -> Cadence:
    """Keep the evidence that a restart or an outage has cost, until the stage regains it or changes its estimate."""
    has_no_gap = not cadence.estimates and not cadence.interval_s
    is_confirming = cadence.estimates == 1 and _is_near(cadence.interval_s, previous.interval_s)
    if has_no_gap or (is_confirming and cadence.score < previous.score):
        return previous
    return replace(cadence, estimates=max(cadence.estimates, previous.estimates))


def learning_s(interval_s: float) -> float:
    """A time within which this interval is learned."""
    return 2 * PERIODIC_SCORE * max(interval_s, FULL_GAP_S)


def overdue_after_s(interval_s: float) -> float:
    """The silence after which a device with this interval is stale."""
    return max(OVERDUE_INTERVALS * interval_s, interval_s + TRANSIT_S)
