"""Gives the results of a program or a plugin the time, the rating and the time headers of their input. Pure.

A program does not report which record a result stems from. The candidates are the records with the result's key and
time, or failing that with its key, with its time, or all. As many results as candidates are matched in order.
"""

import re
from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Sequence

from headworks.model.signals.validity import GOOD, OUTAGE_MARKERS, QUALITY, Quality, is_outage_marker
from headworks.records.doubtful_readings import folded_fields, rated_at_most, rating_of, ratings_of, with_doubt_of
from headworks.records.event_order import WRONG_CLOCK, time_headers_in, with_time_headers
from headworks.records.result_fields import ProgramFields, is_number
from headworks.records.typed_records import raw_types
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

NO_TIME = -1
EXAMPLES_MAX = 8
_UNKNOWN_TIME = (
    "the program omits `time` from results that cannot be matched to one record, so they are uncertain; "
    "copy `time` from its input"
)
_MARKER = re.compile(rb':\s*+"(?i:%b)"' % "|".join(map(re.escape, sorted(OUTAGE_MARKERS))).encode())
_Trace = tuple[Hashable, ...]


class Inheritance:
    """`examples` are recent healthy records with their results; see `ProgramFields`."""

    def __init__(self) -> None:
        self.examples = deque[tuple[Record, Record]](maxlen=EXAMPLES_MAX)
        self.warning = ""

    def has_marks(self, records: Sequence[Record]) -> bool:
        """Whether any result of these records may inherit something."""
        columns = RecordColumns.of(records)
        if ratings_of(columns) or time_headers_in(columns):
            return True
        return (
            bool(columns)
            and raw_types(columns[0]) is None
            and bool(_MARKER.search(b"".join(filter(None, columns.values))))
        )

    def _markers_in(self, source: Record) -> set[str]:
        """The fields that have an outage marker, and usually a number."""
        if not self.examples or not _MARKER.search(source.value or b""):
            return set()
        usual = folded_fields(self.examples[-1][0])
        markers = (name for name, value in folded_fields(source).items() if is_outage_marker(value))
        return {name for name in markers if is_number(usual.get(name))}

    def of_record(self, source: Record, result: Record) -> Record:
        """Mark a result whose input is known."""
        result = with_time_headers(source, result)
        if markers := self._markers_in(source):
            source = rated_at_most("good", source, rating_of(source).invalid | markers)
        if rating_of(source) == GOOD:
            self.examples.append((source, result))
            return result
        examples = [(folded_fields(healthy), folded_fields(output)) for healthy, output in self.examples]
        rater = ProgramFields(examples, has_types=raw_types(source) is not None)
        return with_doubt_of(source, result, is_void=_overall_quality(source) == "bad", rater=rater)

    def of_batch(self, records: Sequence[Record], results: list[Record]) -> list[Record]:
        """Mark the results of a batch, some of which may have `NO_TIME`."""
        is_timed = all(result.timestamp_ms != NO_TIME for result in results)
        if is_timed and not self.has_marks(records):
            for result in results[-1:]:
                sources = (item for item in reversed(records) if item.timestamp_ms == result.timestamp_ms)
                if source := next((item for item in sources if item.key == result.key), None):
                    self.examples.append((source, result))
            return results
        candidates = defaultdict[_Trace, list[Record]](list)
        for record in records:
            for trace in _traces(record):
                candidates[trace].append(record)
        traces = [next(filter(candidates.__contains__, _traces(result))) for result in results]
        counts, marked = Counter(traces), list[Record]()
        in_order = {trace: iter(candidates[trace]) for trace in counts if counts[trace] == len(candidates[trace])}
        distinct = {trace: _distinct(candidates[trace]) for trace in counts.keys() - in_order.keys()}
        for trace, result in zip(traces, results, strict=True):
            marked.append(self._of_any([next(in_order[trace])] if trace in in_order else distinct[trace], result))
        return marked

    def _of_any(self, sources: Sequence[Record], result: Record) -> Record:
        last = sources[-1]
        if result.timestamp_ms == NO_TIME:
            result = result._replace(timestamp_ms=last.timestamp_ms)
            if any(source.timestamp_ms != last.timestamp_ms for source in sources):
                self.warning = _UNKNOWN_TIME
                result = rated_at_most("uncertain", with_time_headers(last._replace(headers=(WRONG_CLOCK,)), result))
        if len(sources) == 1:
            return self.of_record(last, result)
        shared = tuple(header for header in last.headers if all(header in source.headers for source in sources))
        is_misdated = any(WRONG_CLOCK in source.headers for source in sources)
        result = with_time_headers(last._replace(headers=shared + (WRONG_CLOCK,) * is_misdated), result)
        if folded_fields(result).get(QUALITY) not in (None, *(folded_fields(item).get(QUALITY) for item in sources)):
            return result
        qualities = set(map(_overall_quality, sources))
        return rated_at_most(qualities.pop() if len(qualities) == 1 else "uncertain", result)


def _traces(record: Record) -> list[_Trace]:
    return [(record.key, record.timestamp_ms), (record.key,), (record.timestamp_ms,), ()]


def _distinct(records: Sequence[Record]) -> list[Record]:
    """A few records with all the ratings and headers of these, and with more than one time if they have that."""
    last_ms = records[-1].timestamp_ms
    by_facts = {(rating_of(item), time_headers_in([item]), item.timestamp_ms == last_ms): item for item in records}
    return [*(item for item in by_facts.values() if item is not records[-1]), records[-1]]


def _overall_quality(record: Record) -> Quality:
    rating = rating_of(record)
    if rating.invalid and all(value is None for value in folded_fields(record).values()):
        return "bad"
    return rating.quality if rating.quality == "bad" or rating == GOOD else "uncertain"
