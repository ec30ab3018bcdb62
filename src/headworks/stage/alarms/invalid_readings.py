"""Finds the readings that must not raise or end an alarm, and gives a rule on `quality` the platform's rating. Pure.

Only violating records, and those of keys in alarm, are searched. Read next: `measurements.py`, `signals/readings.py`.
"""

import re
from collections.abc import Sequence
from typing import Any

from headworks.model.alarms.rules import RuleSpec
from headworks.model.alarms.thresholds import fields_in
from headworks.model.signals.device_values import NUMERIC
from headworks.model.signals.validity import NON_SIGNALS, QUALITY, is_outage_marker
from headworks.records.doubtful_readings import rating_of, with_quality_field, without_missing
from headworks.records.sql.predicates import Comparison, bare_field
from headworks.records.sql.rows import plain_value
from headworks.records.sql.statements import ALONE
from headworks.records.typed_records import decode_fields, encode_exact
from headworks.signals.readings import is_word, quality_of
from headworks.stage.alarms.alarm_text import field_of, number_of
from headworks.stage.alarms.verdicts import Verdict
from headworks.streams.log.record_batch import Record


class InvalidReadings:
    """A rule that tests `quality`, or compares a field with an outage marker, decides about these itself."""

    def __init__(self, spec: RuleSpec) -> None:
        text = f"{spec.when}\n{spec.until}"
        self._literals = set(re.findall(r"'([^']*)'", text))
        self._fields = set(map(str.casefold, fields_in(text)))
        self._tests_quality = QUALITY in self._fields
        self.needs_rating = self._tests_quality and not self._literals.isdisjoint({"bad", "uncertain"})

    def all_rated(self, records: Sequence[Record]) -> Sequence[Record]:
        """`rated` for each record, if the rule needs that."""
        return list(map(self.rated, records)) if self.needs_rating else records

    def rated(self, record: Record) -> Record:
        """A record with `quality` as the device list shows it, unless the rule names the record's own spelling."""
        if record.value is None:
            return record
        quality = quality_of(with_quality_field(without_missing(record).value or b"", record.headers))
        fields = decode_fields(record.value, decimals=True)
        if fields is None:
            value = plain_value(record)
            if isinstance(value, bytes) or str(value).lstrip().startswith("{"):
                return record
            fields = {ALONE: value}
        own = field_of(record, QUALITY)
        if own is not None and (
            quality in (own, "good") or not isinstance(own, str) or own in self._literals - {"good"}
        ):
            return record
        others = {name: value for name, value in fields.items() if name.casefold() != QUALITY}
        return record._replace(value=encode_exact(others | {QUALITY: quality}))

    def is_doubtful(self, record: Record) -> bool:
        """Whether the whole record is bad, or a value that the rule reads is uncertain."""
        if self._tests_quality:
            return False
        rating = rating_of(record)
        return rating.quality != "good" or not (rating.uncertain - rating.invalid).isdisjoint(self._fields)

    def is_reading(self, record: Record, verdict: Verdict) -> bool:
        """Whether a record has a valid value for the rule. A failed poll has none, even if it violates the rule."""
        rating = rating_of(record)
        has_failed = bool(rating.invalid) and self._fields - NON_SIGNALS <= rating.invalid
        return verdict != (None, None) and rating.quality != "bad" and not has_failed

    def is_void(self, record: Record) -> bool:
        """Whether the rule reads a value of a bad record. Its nulls remain, for rules such as `level is null`."""
        if self._tests_quality or rating_of(record).quality != "bad":
            return False
        return any(field_of(record, name) is not None for name in self._fields - {"key", "time", "headers"})

    def lacks_input(self, comparison: Comparison, record: Record) -> bool:
        """Whether a comparison reads a substitute or an outage marker, or compares text with a number: `'E-17' < 3`."""
        if not self._tests_quality and not rating_of(record).substitutes.isdisjoint(
            map(str.casefold, comparison.fields)
        ):
            return True
        values = [field_of(record, name) for name in comparison.fields if name.casefold() != QUALITY]
        if not any(isinstance(value, str) for value in values):
            return False
        if any(map(self._is_marker, values)):
            return True
        has_number = bool(NUMERIC.fullmatch(comparison.limit)) or any(number_of(value) is not None for value in values)
        return has_number and bool(bare_field(comparison.reading)) and is_word(values[0])

    def _is_marker(self, value: Any) -> bool:
        return is_outage_marker(value) and value not in self._literals
