"""Chooses the type of each comparison from both of its operands.

SQLite ranks every string above every number. `rows.py` binds "17" and a bare payload as numbers, but one type for
each column cannot suit every comparison: "17" is a number next to "08", and text next to "1a" or the literal '17'. So
an operand is wrapped in a conversion, which can refer to the column's *original*, the string that the record had:

    hour < 17   →   iif(typeof(hour) = 'text', headworks_rank(hour, 'hour'), hour) < 17

Only nested fields and columns that have had a string are wrapped, so a query on numbers runs unchanged. A wrapper does
not affect other values, so results do not depend on earlier records.

Read next: `syntax.py`.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Any

from headworks.model.signals.device_values import DECIMAL, NUMERIC, compared_number, is_placeholder
from headworks.records.sql.syntax import Expression, Relation, aliases_in, with_operands
from headworks.records.sql.text import tokens_of

_DATE_PATTERN = "???[0-9]-*"  # times are the most often ordered strings, and need no call into Python
UNCONVERTED = "the query is too complex to convert strings in its comparisons; declare the types in `fields`"


@dataclass
class StringColumns:
    """What the records have contained so far, by case-folded column name."""

    untyped: set[str] = field(default_factory=set)  # they have had strings without a declared type
    converted: set[str] = field(default_factory=set)  # those whose strings may be bound as numbers or null

    def among(self, names: Collection[str]) -> StringColumns:
        """Restrict to these columns."""
        return StringColumns(self.untyped.intersection(names), self.converted.intersection(names))


class Comparisons:
    """`sql` is the rewritten form of a normalized query, and `originals` the columns whose originals it reads.

    `original_sql` returns the expression for the original of an operand, given its index in `originals`. Comparisons
    with the `joined` columns of lookups are left to their affinity and their indexes.
    """

    def __init__(
        self,
        sql: str,
        strings: StringColumns,
        original_sql: Callable[[Expression, int], str],
        joined: Collection[str] = (),
    ) -> None:
        self._strings, self._original_sql, self._joined = strings, original_sql, joined
        words = [token.lower() for token in tokens_of(sql)]
        self._inspects_types = "typeof" in words or "json_type" in words
        self._has_subquery = words.count("select") > 1
        self._aliases = aliases_in(sql)
        self._is_changed = False
        self.originals: list[str] = []
        rewritten = with_operands(sql, self._adapt)
        self.sql = rewritten if self._is_changed else sql

    def _adapt(self, operand: Expression, relation: Relation, other: Expression) -> str:
        operand, other = self._resolved(operand), self._resolved(other)
        if not self._is_untyped(operand) or self._has_affinity(operand) or self._has_affinity(other):
            return operand.sql
        if relation == "order":
            sql = self._for_order(operand, other)
        elif relation == "equality":
            sql = self._for_equality(operand, other)
        else:
            sql = self._as_text(operand)
        self._is_changed |= sql != operand.sql
        return sql

    def _resolved(self, operand: Expression) -> Expression:
        """Look through an alias. Within one SELECT, a column takes precedence over an alias of the same name."""
        target = self._aliases.get(operand.column)
        if target is None or (operand.column in self._strings.untyped and not self._has_subquery):
            return operand
        if target.kind in ("column", "path", "cast"):
            return operand._replace(kind=target.kind, column=target.column)
        return operand

    def _is_untyped(self, operand: Expression) -> bool:
        return operand.kind == "path" or operand.column in self._strings.untyped

    def _has_affinity(self, operand: Expression) -> bool:
        return operand.kind == "cast" or (operand.column in self._joined and operand.table.lower() != "records")

    def _for_order(self, operand: Expression, other: Expression) -> str:
        if other.kind == "strings":
            return self._as_text(operand)
        label = "'" + (operand.column or operand.sql).replace("'", "''") + "'"
        as_number = f"iif(typeof({operand}) = 'text', headworks_rank({operand}, {label}), {operand})"
        if other.kind == "number":
            return operand.sql if self._inspects_types else as_number
        as_text = self._as_text(operand)
        if self._is_untyped(other):
            has_text = f"typeof({operand}) = 'text' or typeof({other}) = 'text'"
            may_convert = f"({has_text}) and {operand} not glob '{_DATE_PATTERN}'"
            return f"iif({may_convert}, headworks_rank({as_text}, {label}, {self._as_text(other)}), {operand})"
        return f"iif(typeof({other}) in ('integer', 'real'), {as_number}, {as_text})"

    def _for_equality(self, operand: Expression, other: Expression) -> str:
        if other.kind == "number":
            as_number = f"iif(typeof({operand}) = 'text', headworks_number({operand}), {operand})"
            return operand.sql if self._inspects_types else as_number
        if operand.column not in self._strings.converted or other.column in (operand.column, "null", "true", "false"):
            return operand.sql
        if other.kind != "strings":
            return f"iif(typeof({other}) = 'text', {self._as_text(operand)}, {operand})"
        if all(part == "," or _is_word(part) for part in other.parts or (other,)):
            return operand.sql
        original = self._original(operand)
        return f"iif({original} in ({other}), headworks_original({operand}, {original}), {operand})"

    def _as_text(self, operand: Expression) -> str:
        """Undo the conversion to a number. A placeholder stays null."""
        if operand.column not in self._strings.converted:
            return operand.sql
        restored = f"headworks_original({operand}, {self._original(operand)})"
        return f"iif(typeof({operand}) in ('integer', 'real'), {restored}, {operand})"

    def _original(self, operand: Expression) -> str:
        if operand.column not in self.originals:
            self.originals.append(operand.column)
        return self._original_sql(operand, self.originals.index(operand.column))


def _is_word(literal: Expression | str) -> bool:
    """Whether it is a quoted string that is never converted, so that it cannot match an original."""
    if isinstance(literal, str) or literal.kind != "strings" or not literal.sql.endswith("'"):
        return False
    text = literal.sql[1:-1]
    return not (NUMERIC.fullmatch(text) or is_placeholder(text))


def placeholder_warning(column: str) -> str:
    """The warning for a column whose placeholders a query skips."""
    return f"`{column}` has placeholders, which count as null"


def register_conversions(create_function: Callable[..., None], warn: Callable[[str], None]) -> None:
    """Define the functions that rewritten queries call, with the method of an SQLite connection."""

    def rank(value: Any, column: str, other: Any = 0) -> Any:
        if type(value) is not str or not _is_numeric(other):
            return value
        if is_placeholder(value):
            warn(placeholder_warning(column))
            return None
        return compared_number(value)

    create_function("headworks_rank", -1, rank, deterministic=True)
    create_function("headworks_number", 1, compared_number, deterministic=True)
    create_function("headworks_original", 2, _restored, deterministic=True)


def _is_numeric(value: Any) -> bool:
    return DECIMAL.fullmatch(value) is not None if type(value) is str else type(value) in (int, float)


def _restored(value: Any, original: str | None) -> Any:
    """The original, provided that the value derives from it: a subquery may have redefined the column."""
    if original is None:
        return value
    converted = None if is_placeholder(original) else compared_number(original)
    return original if value == converted else value
