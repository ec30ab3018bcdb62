"""Builds the collection spans of a source by hand."""

from headworks.model.signals.spans import CollectingSource, Enrolment, Span
from headworks.model.signals.validity import ON_CHANGE, Timing

TOPIC = "readings"


def sampled(interval_s):
    return Timing("sampled", interval_s, 2.25 * interval_s)


def source(*spans, keys=("a",), timing=ON_CHANGE, name="main/in", derivation="copied", **settings):
    """Each span is (start, end) or (start, end, recovery), in milliseconds."""
    enrolments = [Enrolment(spans[0][0], timing, list(keys), 1)]
    return CollectingSource(name, {TOPIC: derivation}, [Span(*span) for span in spans], enrolments, **settings)
