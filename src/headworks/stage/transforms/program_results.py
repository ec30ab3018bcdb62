"""Gives the results of a program or a plugin the time, the rating and the time headers of their input. Pure.

A program does not report which record a result stems from. The candidates are the records with the result's key and
time, or failing that with its key, with its time, or all. As many results as candidates are matched in order.
"""

import re
from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Iterable, Sequence

import msgspec

from headworks.model.signals.device_values import number_or_text
from headworks.model.signals.validity import GOOD, QUALITY, QUALITY_NAMES, Quality, is_outage_marker
from headworks.records.doubtful_readings import folded_fields, rated_at_most, rating_of, ratings_of, with_doubt_of
from headworks.records.event_order import WRONG_CLOCK, time_headers_in, with_time_headers
from headworks.records.result_fields import ProgramFields, is_number
from headworks.records.typed_records import decode_fields, raw_types
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

NO_TIME = -1
EXAMPLES_MAX = 8
NAMES_MAX, KEYS_MAX = 1000, 200_000
_UNKNOWN_TIME = (
    "the program omits `time` from results that cannot be matched to one record, so they are uncertain; "
    "copy `time` from its input"
)
_Trace = tuple[Hashable, ...]


class NumericFields:
    """Finds text in place of a number, which no declared type has turned into a null.

    The fields are learned from the first batch, and from one record of each later one. In a topic with the single field
    `value`, some keys may always have text. So other text than an outage marker counts only once its key had none.
    """

    def __init__(self) -> None:
        self._names, self._keys = set[str](), set[bytes | None]()
        self._text: re.Pattern[bytes] | None = None
        self._batch_count = 0

    def may_have_text(self, batch: RecordColumns) -> bool:
        """Call this once for each batch, which is not empty."""
        for record in [batch[self._batch_count % len(batch)]] if self._batch_count else batch[:NAMES_MAX]:
            self._learn(record)
        self._batch_count += 1
        if self._text and self._text.search(b"".join(filter(None, batch.values))):
            return True
        self._admit(batch.keys)
        return False

    def texts_in(self, record: Record) -> set[str]:
        """The case-folded fields of a record that have an invalid text."""
        fields = decode_fields(record.value) if self._text and self._text.search(record.value or b"") else None
        strings = {name: value for name, value in (fields or {}).items() if name in self._names and type(value) is str}
        texts = {name: text for name, text in strings.items() if type(number_or_text(text)) is str}
        if not texts:
            self._admit([record.key])
        return {name.casefold() for name, text in texts.items() if record.key in self._keys or is_outage_marker(text)}

    def _learn(self, record: Record) -> None:
        names = {name for name, value in (decode_fields(record.value) or {}).items() if is_number(value)}
        if (new := names - self._names - set(QUALITY_NAMES)) and len(self._names) < NAMES_MAX:
            self._names |= new
            self._keys.clear()
            quoted = b"|".join(re.escape(msgspec.json.encode(name)) for name in self._names)
            self._text = re.compile(rb'(?:%b)\s*+:\s*+"' % quoted)

    def _admit(self, keys: Iterable[bytes | None]) -> None:
        if len(self._keys) < KEYS_MAX:
            self._keys.update(keys)


class Inheritance:
    """`examples` are recent healthy records with their results; see `ProgramFields`."""

    def __init__(self) -> None:
        self.examples = deque[tuple[Record, Record]](maxlen=EXAMPLES_MAX)
        self.warning = ""
        self._numeric_fields = NumericFields()

    def has_marks(self, records: Sequence[Record]) -> bool:
        """Whether any result of these records may inherit something. Call this once for each batch."""
        if not (columns := RecordColumns.of(records)):
            return False
        return self._numeric_fields.may_have_text(columns) or bool(ratings_of(columns) or time_headers_in(columns))

    def of_record(self, source: Record, result: Record) -> Record:
        """Mark a result whose input is known."""
        result = with_time_headers(source, result)
        if texts := self._numeric_fields.texts_in(source):
            source = rated_at_most("good", source, rating_of(source).invalid | texts)
        if rating_of(source) == GOOD:
            self.examples.append((source, result))
            return result
        examples = [(folded_fields(healthy), folded_fields(output)) for healthy, output in self.examples]
        rater = ProgramFields(examples, has_types=raw_types(source) is not None)
        return with_doubt_of(source, result, is_void=_overall_quality(source) == "bad", rater=rater)

    def of_batch(self, records: Sequence[Record], results: list[Record]) -> list[Record]:
        """Mark the results of a batch, some of which may have `NO_TIME`."""
        if not self.has_marks(records) and all(result.timestamp_ms != NO_TIME for result in results):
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
