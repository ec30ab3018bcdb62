"""Evaluates each comparison of a rule on its own: for the peak and the limit of an alarm, and for null verdicts.

`celsius > high or celsius < low` is never false for a device without `low`. So a key remembers its *causes*, the
comparisons that were true when they last had a result, and its violation lasts only while they satisfy `when`.

Only the records of violating or undecided keys get here. Read next: `alert_rule.py`.
"""

from collections.abc import Sequence
from typing import NamedTuple

from headworks.model.alarms.rules import RuleSpec
from headworks.records.sql.predicates import Comparison, Predicate, bare_field
from headworks.records.typed_records import decode_fields
from headworks.stage.alarms.alarm_text import field_of, number_of
from headworks.stage.alarms.invalid_readings import InvalidReadings
from headworks.stage.alarms.verdicts import Verdict
from headworks.stage.transforms.transform import Sql
from headworks.streams.log.record_batch import Record


class Measurement(NamedTuple):
    """A comparison on one record. `fields` are those of the comparison."""

    comparison: Comparison
    fields: list[str]
    result: bool | None
    value: float | None
    limit: float | None


class Measurements:
    """The comparisons of `when`, followed by those of `until`."""

    def __init__(self, spec: RuleSpec) -> None:
        self._when = Predicate(spec.when or "null")
        self._until = Predicate(spec.until) if spec.until else None
        self._count = len(self._when.comparisons)
        self._comparisons = [*self._when.comparisons, *(self._until.comparisons if self._until else ())]
        self._fields = [comparison.fields for comparison in self._comparisons]
        self._bare_readings = {item.reading: bare_field(item.reading) for item in self._comparisons}
        self.has_limit_fields = any(len(fields) > 1 for fields in self._fields[: self._count])
        self.invalid = InvalidReadings(spec)
        self._sql: Sql | None = None
        self._last: tuple[Record, list[Measurement]] | None = None

    def _measure(self, record: Record) -> list[Measurement]:
        """All results are null if a comparison fails that `when` itself has skipped."""
        if self._last is not None and self._last[0] is record:
            return self._last[1]
        if self._sql is None:
            columns = (
                f"not not ({item.sql}) as result{n}, ({item.reading or 'null'}) as value{n}, "
                f"({item.limit or 'null'}) as limit{n}"
                for n, item in enumerate(self._comparisons)
            )
            self._sql = Sql(f"select {', '.join(columns)} from records")
        rows = self._sql.apply("", 0, [record]).records
        row = (decode_fields(rows[0].value) if rows else None) or {}
        measurements = [
            Measurement(
                item, fields, row.get(f"result{n}"), number_of(row.get(f"value{n}")), number_of(row.get(f"limit{n}"))
            )
            for n, (item, fields) in enumerate(zip(self._comparisons, self._fields, strict=True))
        ]
        self._last = record, measurements
        return measurements

    def decide(self, record: Record, verdict: Verdict, causes: Sequence[str]) -> tuple[Verdict, Sequence[str]]:
        """Replace the nulls in the verdict of a violating key where possible, and update its causes."""
        if None not in verdict and self._count == 1:
            return verdict, causes
        return self._decide(self._measure(record), verdict, causes)

    def screened(self, record: Record, verdict: Verdict) -> Verdict:
        """No verdict in place of a violation that depends on an invalid value."""
        if not verdict.violates:
            return verdict
        if self.invalid.is_void(record):
            return Verdict(None, None)
        is_invalid = [self.invalid.lacks_input(item, record) for item in self._when.comparisons]
        if not any(is_invalid):
            return verdict
        results = [item.result for item in self._measure(record)[: self._count]]
        true = [number for number, result in enumerate(results) if result and not is_invalid[number]]
        depends_on_invalid = len(true) < sum(map(bool, results)) and not self._when.holds(true)
        return Verdict(None, None) if depends_on_invalid else verdict

    def without_invalid(self, record: Record, causes: Sequence[str]) -> tuple[Verdict, Sequence[str]] | None:
        """`decide` for a record that does not violate, as if its invalid readings were missing. None if it has none."""
        if self.invalid.is_doubtful(record):
            return Verdict(None, None), causes
        is_invalid = [self.invalid.lacks_input(item, record) for item in self._comparisons]
        if not any(is_invalid):
            return None
        pairs = zip(self._measure(record), is_invalid, strict=True)
        measurements = [item._replace(result=None, value=None) if is_void else item for item, is_void in pairs]
        return self._decide(measurements, Verdict(None, None), causes)

    def _decide(
        self, measurements: Sequence[Measurement], verdict: Verdict, causes: Sequence[str]
    ) -> tuple[Verdict, Sequence[str]]:
        when, until = measurements[: self._count], measurements[self._count :]
        present = {name for item in when if item.result is not None for name in item.fields[:1]}
        are_known = verdict.violates or any(item.comparison.sql in causes for item in when)  # unless `when` was edited

        def is_cause(item: Measurement) -> bool:
            """Whether a comparison counts as true, even if this record cannot decide it.

            Under `celsius > high or rpm < 100`, a hot oven has raised the alarm. A record with only `rpm` leaves the
            first comparison undecided, so it stays a cause, and the alarm stays open. In a record with only a normal
            `celsius`, the undecided `rpm < 100` was never a cause, so the alarm ends.

            If an edit has made the stored causes unknown, an undecided comparison counts unless another has judged its
            reading.
            """
            if item.result is not None:
                return item.result
            if verdict.violates and item.value is not None:  # it has lost its limit, and must not hide the true one
                return False
            return item.comparison.sql in causes if are_known else present.isdisjoint(item.fields)

        true = [number for number, item in enumerate(when) if is_cause(item)]
        violates, recovers = verdict
        if violates is None and not self._when.holds(true):
            violates = 0
        if violates == 0 and recovers is None:
            met = [n for n, item in enumerate(until) if item.result or _lacks_only_limit(item, present)]
            recovers = 1 if self._until is None or self._until.holds(met) else None
        return Verdict(violates, recovers), [when[number].comparison.sql for number in true]

    def is_superseded(self, raised_by: Sequence[str], causes: Sequence[str]) -> bool:
        """Whether a violation continues only because of comparisons that did not raise it."""
        if raised_by == causes or self._until is not None:
            return False
        first = {n: item.sql for n, item in enumerate(self._when.comparisons) if item.sql in raised_by}
        return self._when.holds(first) and not self._when.holds([n for n, sql in first.items() if sql in causes])

    def exceeded(self, record: Record, preferred: str) -> Measurement | None:
        """The first limit that a record violates. One whose field occurs in the text `preferred` goes first."""
        when = self._measure(record)[: self._count]
        exceeded = [item for item in when if item.result and item.value is not None and item.fields]
        return min(exceeded, key=lambda item: f"{{{item.fields[0]}" not in preferred, default=None)

    def value(self, record: Record, reading: str) -> float | None:
        """The value of the measured side of a comparison."""
        if (name := self._bare_readings.get(reading)) and (value := number_of(field_of(record, name))) is not None:
            return value
        return next((item.value for item in self._measure(record) if item.comparison.reading == reading), None)

    def missing_limits(self, record: Record) -> list[str]:
        """The fields without which a reading of this record cannot be judged."""
        undecided = (item for item in self._measure(record)[: self._count] if item.result is None and item.fields)
        names = (name for item in undecided if _has_reading(item, record) for name in item.fields[1:])
        return sorted({name for name in names if field_of(record, name) is None or _is_text(record, name)})


def _lacks_only_limit(item: Measurement, present: set[str]) -> bool:
    return item.result is None and not present.isdisjoint(item.fields)


def _has_reading(item: Measurement, record: Record) -> bool:
    return item.value is not None or field_of(record, item.fields[0]) is not None


def _is_text(record: Record, name: str) -> bool:
    """A placeholder such as `n/a` is null in a comparison."""
    value = field_of(record, name)
    return isinstance(value, str) and number_of(value) is None
