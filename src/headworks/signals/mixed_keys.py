"""Finds the keys that several nodes have collected at the same time, so that their readings mix. Pure.

A deployment refuses the cases that it can foresee (`config/building/equal_keys.py`). Reports and trends mark the rest.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from operator import attrgetter

from headworks.model.signals.spans import CollectingSource
from headworks.signals.timelines import EVIDENCE_MS, Departures, enrolled_spans


def mixed_periods(sources: Iterable[CollectingSource], selects: Callable[[str], bool]) -> dict[str, list[range]]:
    """The periods of each such key. Servers count as one node, because a stage may fail over between them."""
    live = [source for source in sources if not (source.is_load or isinstance(source, Departures))]
    if len({source.origin for source in live}) < 2:
        return {}
    spans = [sorted(source.spans, key=attrgetter("start_ms")) for source in live]
    entries = [sorted(source.enrolments, key=attrgetter("from_ms", "revision")) for source in live]
    memberships = defaultdict[str, list[tuple[int, int]]](list)
    for number, own in enumerate(entries):
        for index, entry in enumerate(own):
            for key in filter(selects, entry.keys):
                memberships[key].append((number, index))

    @cache
    def periods(*membership: tuple[int, int]) -> list[range]:
        enrolled = {
            number: [entries[number][at] for own, at in membership if own == number] for number, _ in membership
        }
        if len({live[number].origin for number in enrolled}) < 2:
            return []
        collected = (
            (span.start_ms, span.end_ms, live[number].origin)
            for number in enrolled
            for span in enrolled_spans(spans[number], enrolled[number])
        )
        return list(_overlaps(sorted(collected)))

    return {key: mixed for key, membership in memberships.items() if (mixed := periods(*membership))}


def _overlaps(spans: Iterable[tuple[int, int, str]]) -> Iterator[range]:
    """A brief overlap is a device that has moved, because deployments and clocks are not exact."""
    ends_ms = dict[str, int]()  # by origin
    for start_ms, end_ms, origin in spans:
        others_end_ms = max((at for other, at in ends_ms.items() if other != origin), default=start_ms)
        if len(overlap := range(start_ms, min(end_ms, others_end_ms))) >= EVIDENCE_MS:
            yield overlap
        ends_ms[origin] = max(end_ms, ends_ms.get(origin, end_ms))
