"""Recognizes the groups of records to which a rule with plain limits, such as `celsius > 90`, gives a single verdict.

If no limit lies within the range of a field, each comparison has the same result for all records. The range is computed
once for all rules. The verdict itself always comes from SQLite, for the first record of its kind.

Pure. Read next: `verdicts.py`.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Sequence
from functools import cached_property, lru_cache
from math import isnan
from typing import Any, NamedTuple

from headworks.model.alarms.rules import RuleSpec
from headworks.records.frames import Frame
from headworks.records.record_groups import RecordGroup
from headworks.records.sql.statements import METADATA_COLUMNS, columns_of

EXACT_MAX = 2**53  # larger integers may be rounded
ROUNDING = 1e-12  # relative; SQLite and Python may parse a limit differently
CONSTANT_CHARS_MAX = 100
BLOCK_RECORDS = 500
_COMPARISON = re.compile(
    r"\b(?P<name>[a-z_]\w*)\s*(?:[<>!=]=|<>|[<>=])\s*"
    r"(?:(?P<number>-?\d+(?:\.\d+)?)(?![\w.])|'(?:[^']|'')*'|(?:true|false)\b)",
    re.IGNORECASE | re.ASCII,
)
_TERM = r"(?:[\s(]|\bnot\b)*\0[\s)]*"  # a comparison is replaced by NUL
_COMBINATION = re.compile(rf"{_TERM}(?:\b(?:and|or)\b{_TERM})*", re.IGNORECASE)
_NOT_FIELDS = {*METADATA_COLUMNS, "current_date", "current_time", "current_timestamp", "rowid", "oid", "_rowid_"}


class Extent(NamedTuple):
    """The values of a field: their types, their range if they are numbers, and whether they are all equal."""

    types: frozenset[type]
    range: tuple[float, float] | None
    is_constant: bool

    @classmethod
    def of(cls, values: Sequence[Any]) -> Extent:
        """For at least one value."""
        types = frozenset(map(type, values))
        is_scalar = len(types) == 1 and types <= {type(None), bool, int, float, str}
        is_long = isinstance(values[0], str) and len(values[0]) > CONSTANT_CHARS_MAX
        is_constant = is_scalar and not is_long and values.count(values[0]) == len(values)
        if types <= {int, float}:
            low, high = min(values), max(values)
            if low > -EXACT_MAX and high < EXACT_MAX and not isnan(sum(values)):
                return cls(types, (low, high), is_constant)
        return cls(types, None, is_constant)


class GroupExtents(dict[str, Extent]):
    """The extent of each field of a group, computed on demand."""

    def __init__(self, group: RecordGroup) -> None:
        super().__init__()
        self.group = group
        self._fields = group.fields or {}

    @cached_property
    def spans(self) -> list[tuple[int, int]]:
        """The start and the end of each run of the group's records in their frame."""
        indexes = self.group.indexes
        if indexes[-1] - indexes[0] + 1 == len(indexes):
            return [(indexes[0], indexes[-1] + 1)]
        members = set(indexes)
        starts = [index for index in indexes if index - 1 not in members]
        return list(zip(starts, (index + 1 for index in indexes if index + 1 not in members), strict=True))

    @cached_property
    def blocks(self) -> list[GroupExtents]:
        """The consecutive parts of a large group, so that one outlier costs each rule only a query of its block."""
        numbers = range(len(self.group.indexes))
        if len(numbers) <= BLOCK_RECORDS:
            return []
        return [GroupExtents(self.group.members(numbers[at : at + BLOCK_RECORDS])) for at in numbers[::BLOCK_RECORDS]]

    def __missing__(self, field: str) -> Extent:
        extent = self[field] = Extent.of(self._fields[field])
        return extent


def extents_of(frame: Frame) -> list[GroupExtents]:
    """One for each group, shared by all rules."""
    return frame.once("extents", lambda: list(map(GroupExtents, frame.groups)))


def shapes_of(frame: Frame) -> frozenset[Hashable] | None:
    """The declared types and the field names of each group. None if any record is not a JSON object."""

    def shapes() -> frozenset[Hashable] | None:
        objects = [group for group in frame.groups if group.fields is not None]
        if sum(len(group.indexes) for group in objects) < len(frame):
            return None
        return frozenset((group.header, tuple(group.fields or ())) for group in objects)

    return frame.once("shapes", shapes)


class PlainLimits:
    """The sorted limits of each case-folded column. They are None if the column is compared with other constants."""

    def __init__(self, limits: dict[str, list[float] | None]) -> None:
        self._limits = limits

    @classmethod
    def of(cls, spec: RuleSpec) -> PlainLimits | None:
        """None unless `when` and `until` only combine comparisons of a field with a constant."""
        expressions = [spec.when, spec.until] if spec.until else [spec.when]
        if not all(_COMBINATION.fullmatch(_COMPARISON.sub("\0", expression)) for expression in expressions):
            return None
        numbers: dict[str, list[str | None]] = {"true": [None], "false": [None]}  # a field hides these keywords
        for expression in expressions:
            for match in _COMPARISON.finditer(expression):
                numbers.setdefault(match["name"].casefold(), []).append(match["number"])
        if numbers.keys() & _NOT_FIELDS:
            return None
        return cls({name: _limits_of(texts) for name, texts in numbers.items()})

    def kind_of(self, extents: GroupExtents) -> Hashable | None:
        """All records of all groups of one kind have the same verdict. None if those of this group may differ.

        The kind of a group without any of the rule's fields is its shape (`shapes_of`).
        """
        if (fields := extents.group.fields) is None:
            return None
        field_of = _fields_by_column(names := tuple(fields))
        kind: list[Hashable] = [extents.group.header, names]
        for column, limits in self._limits.items():
            if (field := field_of.get(column)) is None:
                continue
            extent = extents[field]
            if limits and extent.range and (interval := _interval(limits, *extent.range)) is not None:
                kind.append(("between", extent.types, interval))
            elif extent.is_constant:
                kind.append(("equal", extent.types, fields[field][0]))
            else:
                return None
        return tuple(kind)


def _limits_of(numbers: Sequence[str | None]) -> list[float] | None:
    return None if None in numbers else sorted(map(float, filter(None, numbers)))


def _interval(limits: Sequence[float], low: float, high: float) -> int | None:
    """The number of limits below a range; None if one is within it."""
    below = bisect_left(limits, low - abs(low) * ROUNDING)
    return below if below == bisect_right(limits, high + abs(high) * ROUNDING) else None


@lru_cache(maxsize=500)
def _fields_by_column(fields: tuple[str, ...]) -> dict[str, str]:
    return {column.casefold(): field for column, field in zip(columns_of(fields), fields, strict=True)}
