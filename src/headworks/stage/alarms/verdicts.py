"""Evaluates the expressions of a rule, on one record or on a whole batch. Both give the same results.

Read next: `alert_rule.py`, which applies them to the state of each key.
"""

import re
from collections import deque
from collections.abc import Hashable, Iterator, Sequence
from functools import cache
from itertools import compress, count, product
from typing import Any, NamedTuple

from headworks.errors import Refused
from headworks.model.alarms.rules import RuleSpec
from headworks.records.frames import Frame
from headworks.records.record_groups import RecordGroup
from headworks.records.sql.coverage import missing_field_warnings
from headworks.records.sql.expressions import usage_of
from headworks.records.sql.rows import Batch
from headworks.records.sql.statements import columns_of
from headworks.records.sql.text import normalized
from headworks.records.typed_records import decode_fields, field_text
from headworks.stage.alarms.frame_subjects import SUBJECT_PREFIX, Subjects, subject_of, subjects_of
from headworks.stage.alarms.plain_limits import GroupExtents, PlainLimits, extents_of, shapes_of
from headworks.stage.transforms.transform import Sql
from headworks.streams.log.record_batch import Record

KNOWN_SUBJECTS_MAX, KNOWN_CHARS_MAX = 20_000, 200
KNOWN_KINDS_MAX = 500
SPAN_RECORDS_MIN = 10  # on average; shorter runs are faster one by one


class Verdict(NamedTuple):
    """The results of `when` and `until`: 0, 1, or None for a missing field."""

    violates: int | None
    recovers: int | None


# A batch has one byte for each record: one of these two, or the digit of its verdict.
IGNORED, UNEVALUATED = 0, 1
_DIGIT = "3 * ifnull(violates, 2) + ifnull(recovers, 2)"
VERDICTS = {ord("0") + number: Verdict(*pair) for number, pair in enumerate(product((0, 1, None), repeat=2))}
VIOLATING = bytes(code for code, verdict in VERDICTS.items() if verdict.violates)
UNDECIDED = bytes(code for code, verdict in VERDICTS.items() if verdict.violates is None)
DECISIVE = bytes(code for code, verdict in VERDICTS.items() if verdict != (None, None))
_NO_VERDICT = next(chr(code) for code in VERDICTS if code not in DECISIVE)


class BatchVerdicts(NamedTuple):
    """The code and the subject of each record."""

    codes: bytearray
    subjects: Subjects

    def mask(self, *codes: int) -> bytearray:
        """For each record, whether it has one of these codes."""
        return self.codes.translate(_mask_table(codes))

    def indexes(self, *codes: int) -> list[int]:
        """The records that have one of these codes."""
        mask = self.mask(*codes)
        if (start := mask.find(1)) < 0:
            return []
        return list(compress(count(start), mask[start : mask.rfind(1) + 1]))

    def notable_indexes(self, notable: set[bytes]) -> list[int]:
        """The selected records of these subjects, and of those with a violating or unevaluated record.

        The latter count only from the first such record of the batch. Before it they are healthy, however many.
        """
        indexes = self.subjects.indexes_of(notable)
        if eventful := self.indexes(UNEVALUATED, *VIOLATING):
            others = {self.subjects.keys[number] for number in eventful} - notable
            indexes = sorted([*indexes, *self.subjects.indexes_of(others, eventful[0])])
        return [number for number in indexes if self.codes[number] != IGNORED]


@cache
def _mask_table(codes: tuple[int, ...]) -> bytes:
    return bytes(code in codes for code in range(256))


class Evaluator(Sql):
    """The query of a rule."""

    def __init__(self, spec: RuleSpec) -> None:
        super().__init__(spec.sql)
        self._spec = spec
        self._columns = usage_of(normalized(spec.sql)).names
        self._subject_columns = usage_of(normalized(f"select {spec.by or 'null'}\n")).names
        self._known_subjects = dict[tuple[Any, ...], bytes]()  # by the inputs of `by`
        expressions = f"{spec.when} {spec.until} {spec.by}"
        reads_table = re.search(r"\brecords\b(?!\.)", expressions, re.IGNORECASE)
        is_volatile = re.search(r"\brandom|\bnow\b|\bcurrent_(time|date)|\(\s*\)", spec.by, re.IGNORECASE)
        self.takes_batches = not (reads_table or is_volatile or spec.where)
        self.plain_limits = None if spec.by else PlainLimits.of(spec)
        self._known_digits = dict[Hashable, str]()  # by the kind of a group
        self._has_run = False

    @property
    def has_seen_all_fields(self) -> bool:
        """Whether each field of the query has occurred in a record of this run."""
        return self._has_run and not (self._query.unknown or self._coverage.unknown)

    @property
    def warning_except_fields(self) -> str:
        """`warning`, for a rule that has seen its fields in an earlier run."""
        missing = missing_field_warnings(self._query.unknown | self._coverage.unknown)
        return "; ".join(part for part in self.warning.split("; ") if part not in missing)

    def evaluate(self, record: Record) -> tuple[bytes, Verdict]:
        """The subject and the verdict of a record. Raises Refused if the query fails."""
        if not (self._spec.when or self._spec.by):
            return subject_of(record), Verdict(None, None)
        result = self.apply("", 0, [record])
        if result.failed:
            raise Refused(result.failed[0])
        self._has_run = True
        fields = decode_fields(result.records[0].value) or {}
        verdict = Verdict(fields["violates"], fields["recovers"])
        if not self._spec.by:
            return subject_of(record), verdict
        return SUBJECT_PREFIX + (b"" if fields["subject"] is None else field_text(fields["subject"]).encode()), verdict

    def evaluate_batch(self, batch: Frame, is_selected: bytes) -> BatchVerdicts:
        """Tombstones stay `UNEVALUATED`. If the query fails on a record, so do all those with values of its types."""
        codes = bytearray(is_selected)
        keys = list(subjects_of(batch).keys) if self._spec.by else []
        for extents in extents_of(batch) if self._spec.when or self._spec.by else ():
            whole = extents.group
            group = whole.restricted(is_selected) if IGNORED in is_selected else whole
            if group.records and not self._evaluate_group(group, extents, codes, keys):
                for part in self._uniform_parts(group):
                    self._evaluate_group(part, extents, codes, keys)
        return BatchVerdicts(codes, Subjects.of(keys, batch.times_ms) if self._spec.by else subjects_of(batch))

    def is_unrelated(self, batch: Frame) -> bool:
        """Whether no record has a verdict, as for the devices of another source. False if that is not known yet."""
        shapes = shapes_of(batch)
        return shapes is not None and all(self._known_digits.get(shape) == _NO_VERDICT for shape in shapes)

    def evaluate_selected(self, batch: Frame, is_selected: bytes) -> Iterator[tuple[int, bytes, Verdict]]:
        """The index, subject and verdict of each selected record on which the query does not fail."""
        verdicts = self.evaluate_batch(batch, is_selected) if batch and self.takes_batches else None
        for number in compress(range(len(batch)), is_selected):
            if verdicts and (verdict := VERDICTS.get(verdicts.codes[number])):
                yield number, verdicts.subjects.keys[number], verdict
                continue
            try:
                yield number, *self.evaluate(batch[number])
            except Refused:
                continue

    def subjects(self, records: Sequence[Record]) -> Sequence[bytes]:
        """The subject of each record. It is empty if the query fails."""
        batch = Frame.of(records)
        if not self._spec.by:
            return subjects_of(batch).keys
        subjects = [b""] * len(batch)
        for number, subject, _ in self.evaluate_selected(batch, bytes(value is not None for value in batch.values)):
            subjects[number] = subject
        return subjects

    def _evaluate_group(self, group: RecordGroup, extents: GroupExtents, codes: bytearray, keys: list[bytes]) -> bool:
        """Set the codes of its records, and their keys if the rule has `by`. Returns false if the query fails."""
        try:
            if self._spec.by:
                rows, digits = self._scan(group)
                _assign(keys, group.indexes, self._subjects(group, rows))
            else:
                digits = self._digits(group, extents)
        except Refused:
            return False
        self._has_run = True
        if group is extents.group and SPAN_RECORDS_MIN * len(extents.spans) <= len(digits):
            _assign_spans(codes, extents.spans, digits.encode())
        else:
            _assign(codes, group.indexes, digits.encode())
        return True

    def _uniform_parts(self, group: RecordGroup) -> list[RecordGroup]:
        """One odd value must not send thousands of records through `evaluate`. Empty if the group is uniform."""
        if group.fields is None:
            return []
        pairs = zip(columns_of(group.fields), group.fields, strict=True)
        parts = group.split_by_types([field for column, field in pairs if column.casefold() in self._columns])
        return parts if len(parts) > 1 else []

    def _scan(self, group: RecordGroup) -> tuple[Batch, str]:
        return self._query_for(group.records).scan(group, _DIGIT)

    def _digits(self, group: RecordGroup, extents: GroupExtents) -> str:
        """`group` is the selected part of the group that `extents` describes."""
        kind = self.plain_limits.kind_of(extents) if self.plain_limits else None
        if kind is None:
            if self.plain_limits and group is extents.group and extents.blocks:
                return "".join(self._digits(block.group, block) for block in extents.blocks)
            return self._scan(group)[1]
        if kind not in self._known_digits:
            if len(self._known_digits) >= KNOWN_KINDS_MAX:
                self._known_digits.clear()
            self._known_digits[kind] = self._scan(group.members([0]))[1]
        return self._known_digits[kind] * len(group.records)

    def _subjects(self, group: RecordGroup, rows: Batch) -> list[bytes]:
        """`by` is evaluated once for each combination of its inputs."""
        columns = zip(rows.layout.columns, rows.decoded, strict=True)
        inputs = [values for name, values in columns if name.casefold() in self._subject_columns]
        if group.fields is None and "value" in self._subject_columns:
            inputs.append([record.value for record in group.records])
        if not all({*map(type, values)} <= {str, bytes, int, type(None)} for values in inputs):
            raise Refused("equal inputs may differ in spelling, as 1 and 1.0 do")
        known, subjects = self._known_subjects, []
        if len(known) > KNOWN_SUBJECTS_MAX:
            known.clear()
        combinations = zip([rows.layout] * len(group.records), *inputs, strict=True)
        for record, combination in zip(group.records, combinations, strict=True):
            if (subject := known.get(combination)) is None:
                subject, _ = self.evaluate(record)
                if len(repr(combination[1:])) <= KNOWN_CHARS_MAX:
                    known[combination] = subject
            subjects.append(subject)
        return subjects


def _assign_spans(target: bytearray, spans: Sequence[tuple[int, int]], values: bytes) -> None:
    at = 0
    for start, end in spans:
        target[start:end] = values[at : at + end - start]
        at += end - start


def _assign(target: bytearray | list[bytes], indexes: Sequence[int], values: Any) -> None:
    """Set the items at ascending indexes."""
    if indexes[-1] - indexes[0] + 1 == len(indexes):
        target[indexes[0] : indexes[-1] + 1] = values
    else:
        deque(map(target.__setitem__, indexes, values), maxlen=0)
