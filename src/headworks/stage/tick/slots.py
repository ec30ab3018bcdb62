"""Times on a common grid of the monotonic clock, so that the periodic work of all stages shares a round."""


def next_slot(now: float, interval_s: float) -> float:
    """The next multiple of the interval."""
    return (now // interval_s + 1) * interval_s if interval_s else now
