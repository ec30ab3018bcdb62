"""Derives from a statement which records of each table it can need: a time range and keys, or a count from LIMIT.

The `time` and `key` of a table are followed through aliases, subqueries, common table expressions and joins. In

    select * from (select r.time as at, level from history.readings r) where at > '2026-05-01'

`at` is the unchanged `time` of the table, so earlier records cannot affect the result. That would not hold if the
subquery had a LIMIT or a window function, so these end the trail. Anything that is not recognized is read in full.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import reduce
from typing import Any, NamedTuple

import duckdb

from headworks.foundation.redact import MARK
from headworks.historian.queries.scan import (
    ALL_TIME,
    Scan,
    TableName,
    expressions,
    is_constant,
    may_read_any_table,
    select_of,
    table_name,
)

KEYS_MAX = 64
READS_MAX = 500  # each use of a common table expression is followed separately, which can double them at each level
LOCAL_SLACK_MS = 26 * 3_600_000  # between a time and its date, on the longest day
_LOWER = ("COMPARE_GREATERTHAN", "COMPARE_GREATERTHANOREQUALTO", "COMPARE_EQUAL")
_UPPER = ("COMPARE_LESSTHAN", "COMPARE_LESSTHANOREQUALTO", "COMPARE_EQUAL")
_LOCAL_TYPES = {"date", "timestamp", "datetime"}
_CURRENT_VALUES = "platform", "current_values"
_PLAIN_JOINS = ("REGULAR", "CROSS", "NATURAL")
_ONLY_STRINGS = "if(typeof(bound) = 'VARCHAR', bound::varchar, null)"
_EXPANDING = ("unnest", "unlist")  # can return several columns, with any names


@dataclass(eq=False)
class _Read:
    """One occurrence of a table in the statement."""

    table: TableName
    scan: Scan


class _Column(NamedTuple):
    """The `time`, `key` or `topic` of some reads, as `qualifier.name`. Unless `is_bare`, `name` alone is ambiguous."""

    qualifier: tuple[str, ...]  # an alias, or the schema and name of a table
    name: str
    field: str
    reads: tuple[_Read, ...]
    is_bare: bool = True


class _Cte(NamedTuple):
    """`entry` is None within a recursive one. `scope` has the expressions that were defined before it."""

    entry: Any
    scope: Mapping[str, _Cte]


_Scope = Mapping[str, _Cte]
_Scans = dict[_Read, Scan]


class _TooManyReads(Exception):
    pass


def narrowed(database: duckdb.DuckDBPyConnection, tree: Any, requested: Scan) -> dict[TableName, Scan]:
    """A table that is missing from the result needs all that is `requested`.

    Call this in the transaction that runs the statement, so that `now()` has the same value.
    """
    if may_read_any_table(tree):
        return {}
    statement, walk = tree["statements"][0]["node"], _Walk(database)
    try:
        walk.query(statement, {})
    except _TooManyReads:
        return {}
    by_table = defaultdict[TableName, list[Scan]](list)
    for read in walk.reads:
        by_table[read.table].append(read.scan)
    rows = _rows(database, statement)
    scans = {table: _both(reduce(_either, parts), requested) for table, parts in by_table.items()}
    return {table: scan._replace(rows=rows) for table, scan in scans.items() if scan.period}


class _Walk:
    """Collects the `reads` of a statement. Its methods return the columns that a part of it passes on unchanged."""

    def __init__(self, database: duckdb.DuckDBPyConnection) -> None:
        self._database, self._steps = database, 0
        self.reads = list[_Read]()

    def query(self, node: Any, scope: _Scope) -> list[_Column]:
        for entry in node.get("cte_map", {}).get("map", ()):
            scope = {**scope, entry["key"].lower(): _Cte(entry["value"], scope)}
        if "cte_name" in node:
            scope = {**scope, node["cte_name"].lower(): _Cte(None, scope)}
        if node["type"] != "SELECT_NODE":
            self._nested(node, scope, without=("cte_map",))
            return []
        columns = self._relation(node["from_table"], scope)
        self._nested(node, scope, without=("cte_map", "from_table"))
        if node["sample"]:
            return []
        if node["where_clause"]:
            _restrict(self._scans(node["where_clause"], columns))
        return _selected(node, columns) if _rows_are_independent(node) else []

    def _nested(self, node: Any, scope: _Scope, without: Sequence[str] = ()) -> None:
        """Collect the reads within a part of the statement that passes on no column."""
        children = [child for name, child in node.items() if name not in without] if isinstance(node, dict) else node
        for child in children:
            if isinstance(child, dict) and "cte_map" in child:
                self.query(child, scope)
            elif isinstance(child, dict) and child.get("type") == "BASE_TABLE":
                self._relation(child, scope)
            elif isinstance(child, dict | list):
                self._nested(child, scope)

    def _relation(self, node: Any, scope: _Scope) -> list[_Column]:
        if node["type"] == "JOIN":
            columns = self._join(node, scope)
            return [] if node["sample"] or node["alias"] else columns
        if node["type"] == "BASE_TABLE":
            columns = self._table(node, scope)
        elif node["type"] == "SUBQUERY":
            columns = self.query(node["subquery"]["node"], scope)
        else:
            self._nested(node, scope)
            return []
        if node["sample"] or node["column_name_alias"]:
            return []
        path = [node["alias"]] if node["alias"] else [node.get("schema_name", ""), node.get("table_name", "")]
        qualifier = tuple(part.lower() for part in path)
        return [column._replace(qualifier=qualifier, is_bare=True) for column in columns]

    def _table(self, node: Any, scope: _Scope) -> list[_Column]:
        self._steps += 1
        if self._steps > READS_MAX:
            raise _TooManyReads
        if node["schema_name"] or (cte := scope.get(node["table_name"].lower())) is None:
            self.reads.append(read := _Read(table_name(node), Scan()))
            fields = ("time", "key", "topic") if read.table == _CURRENT_VALUES else ("time", "key")
            return [_Column((), field, field, (read,)) for field in fields]
        if cte.entry is None:
            return []
        columns = self.query(cte.entry["query_node"], cte.scope)
        return [] if cte.entry["aliases"] else columns

    def _join(self, node: Any, scope: _Scope) -> list[_Column]:
        """A comparison also rejects the nulls of an outer join, so a filter above the join applies to either side."""
        left, right = self._relation(node["left"], scope), self._relation(node["right"], scope)
        self._nested(node, scope, without=("left", "right"))
        if node["ref_type"] not in _PLAIN_JOINS:  # omitting a right row of an ASOF join would select another one
            return left if node["ref_type"] == "ASOF" and node["join_type"] in ("INNER", "LEFT") else []
        kind, shared = node["join_type"], {name.lower() for name in node["using_columns"]}
        if node["ref_type"] == "NATURAL":
            shared = {column.name for column in (*left, *right)}
        pairs = [(_named(left, [name]), _named(right, [name])) for name in shared]
        if node["condition"] and kind in ("INNER", "LEFT", "SEMI", "ANTI"):
            scans = self._scans(node["condition"], [*left, *right])
            filtered = {read for column in (right if kind != "INNER" else (*left, *right)) for read in column.reads}
            _restrict({read: scan for read, scan in scans.items() if read in filtered})
            pairs += _equal_columns(node["condition"], left, right)
        equal = {first: second for first, second in pairs if first and second and first.field == second.field}
        if kind in ("INNER", "LEFT", "SEMI", "ANTI"):  # the right side matters only where it matches the left
            left = [_with_reads(column, equal.get(column)) for column in left]
        left = _qualified(left, shared if kind in ("RIGHT", "OUTER", "FULL") else ())
        return left if kind in ("SEMI", "ANTI") else [*left, *_qualified(right, shared)]

    def _scans(self, condition: Any, columns: Sequence[_Column]) -> _Scans:
        """The records of each read that can satisfy a condition."""
        if condition["type"] in ("CONJUNCTION_AND", "CONJUNCTION_OR"):
            parts = [self._scans(child, columns) for child in condition["children"]]
            if condition["type"] == "CONJUNCTION_OR":
                common = [read for read in parts[0] if all(read in part for part in parts)]
                return {read: reduce(_either, (part[read] for part in parts)) for read in common}
            restrictions = [item for part in parts for item in part.items()]
        else:
            restrictions = [*self._periods(condition, columns), *self._keys(condition, columns)]
        scans = _Scans()
        for read, scan in restrictions:
            scans[read] = _both(scans.get(read, Scan()), scan)
        return scans

    def _periods(self, condition: Any, columns: Sequence[_Column]) -> Iterator[tuple[_Read, Scan]]:
        for compared, is_lower, bound in _comparisons(condition):
            operand, slack_ms = _without_cast(compared)
            column = _named(columns, operand.get("column_names", ()))
            if column is None or column.field != "time":
                continue
            if (time_ms := _evaluate(self._database, bound, "epoch_ms(bound::timestamptz)")) is None:
                continue
            after, before = range(time_ms - 1 - slack_ms, ALL_TIME.stop), range(ALL_TIME.start, time_ms + 2 + slack_ms)
            yield from ((read, Scan(after if is_lower else before)) for read in column.reads)

    def _keys(self, condition: Any, columns: Sequence[_Column]) -> Iterator[tuple[_Read, Scan]]:
        if condition["type"] not in ("COMPARE_EQUAL", "COMPARE_IN"):
            return
        operand, *values = condition.get("children") or (condition["left"], condition["right"])
        column = _named(columns, operand.get("column_names", ()))
        if column and column.field != "time" and len(values) <= KEYS_MAX and all(map(is_constant, values)):
            keys = tuple(_evaluate(self._database, value, _ONLY_STRINGS) for value in values)
            if all(key is not None and MARK not in key for key in keys):  # a redacted key is not the stored one
                scan = Scan(keys=keys) if column.field == "key" else Scan(topics=keys)
                yield from ((read, scan) for read in column.reads)


def _restrict(scans: _Scans) -> None:
    for read, scan in scans.items():
        read.scan = _both(read.scan, scan)


def _both(first: Scan, second: Scan) -> Scan:
    """At least the records that both have."""
    period = range(max(first.period.start, second.period.start), min(first.period.stop, second.period.stop))
    return Scan(period, keys=first.keys or second.keys, topics=first.topics or second.topics)


def _either(first: Scan, second: Scan) -> Scan:
    """At least the records that either has."""
    period = range(min(first.period.start, second.period.start), max(first.period.stop, second.period.stop))
    return Scan(period, keys=_union(first.keys, second.keys), topics=_union(first.topics, second.topics))


def _union(first: tuple[str, ...], second: tuple[str, ...]) -> tuple[str, ...]:
    """An empty selection stands for everything."""
    names = tuple(dict.fromkeys((*first, *second))) if first and second else ()
    return names if len(names) <= KEYS_MAX else ()


def _named(columns: Sequence[_Column], path: Sequence[str]) -> _Column | None:
    """The column that a reference such as `time` or `r.time` means, if it is one of these."""
    *qualifiers, name = [part.lower() for part in path] or [""]
    matches = [
        column
        for column in columns
        if column.name == name
        and (column.qualifier[-len(qualifiers) :] == tuple(qualifiers) if qualifiers else column.is_bare)
    ]
    return matches[0] if len(matches) == 1 else None


def _qualified(columns: Sequence[_Column], names: Collection[str]) -> list[_Column]:
    return [column._replace(is_bare=False) if column.name in names else column for column in columns]


def _with_reads(column: _Column, other: _Column | None) -> _Column:
    return column._replace(reads=(*column.reads, *other.reads)) if other else column


def _equal_columns(
    condition: Any, left: Sequence[_Column], right: Sequence[_Column]
) -> Iterator[tuple[_Column | None, _Column | None]]:
    if condition["type"] == "CONJUNCTION_AND":
        for child in condition["children"]:
            yield from _equal_columns(child, left, right)
    elif condition["type"] == "COMPARE_EQUAL":
        first, second = (condition[side].get("column_names", ()) for side in ("left", "right"))
        yield _named(left, first), _named(right, second)
        yield _named(left, second), _named(right, first)


def _rows_are_independent(select: Any) -> bool:
    """Whether omitting the input of some result rows leaves the others as they are."""
    for modifier in select["modifiers"]:
        is_distinct = modifier["type"] == "DISTINCT_MODIFIER" and not modifier["distinct_on_targets"]
        if not is_distinct and modifier["type"] != "ORDER_MODIFIER":
            return False
    return not select["qualify"] and all(node["class"] != "WINDOW" for node in expressions(select["select_list"]))


def _selected(select: Any, columns: Sequence[_Column]) -> list[_Column]:
    """The columns that a select list passes on. If several have a name, it could mean any of them."""
    candidates, stars = defaultdict[str, list[_Column | None]](list), 0
    for item in select["select_list"]:
        if item["class"] == "STAR" and _is_plain_star(item, select["from_table"]):
            stars += 1
            for column in columns:
                if item["relation_name"].lower() in ("", column.qualifier[-1]):
                    candidates[column.name].append(column)
        elif any(node["class"] == "STAR" or node.get("function_name") in _EXPANDING for node in expressions(item)):
            return []
        else:
            path = item.get("column_names", ())
            name = (item["alias"] or (path[-1] if path else "")).lower()
            candidates[name].append(None if stars else _named(columns, path))  # a star can have taken the name
    if stars > 1:
        return []
    return [first._replace(name=name) for name, (first, *others) in candidates.items() if first and not others]


def _is_plain_star(star: Any, source: Any) -> bool:
    options = ("exclude_list", "qualified_exclude_list", "replace_list", "rename_list", "columns", "expr")
    return not any(star[option] for option in options) and bool(star["relation_name"] or source["type"] != "JOIN")


def _comparisons(condition: Any) -> Iterator[tuple[Any, bool, Any]]:
    """Each operand of a comparison, whether the other one is its lower bound, and that bound."""
    kind = condition["type"]
    if kind == "COMPARE_BETWEEN":
        yield condition["input"], True, condition["lower"]
        yield condition["input"], False, condition["upper"]
    for is_lower, kinds in ((True, _LOWER), (False, _UPPER)):
        if kind in kinds:
            yield condition["left"], is_lower, condition["right"]
            yield condition["right"], not is_lower, condition["left"]


def _without_cast(operand: Any) -> tuple[Any, int]:
    """The operand of a cast such as `time::date`, and how far the cast can move it."""
    if operand["class"] == "CAST" and operand.get("type_expr", {}).get("type_name", "").lower() in _LOCAL_TYPES:
        return operand["child"], LOCAL_SLACK_MS
    return operand, 0


def _rows(database: duckdb.DuckDBPyConnection, select: Any) -> int | None:
    """LIMIT plus OFFSET, if each record of the only table becomes one row of unmodified columns."""
    if select["type"] != "SELECT_NODE" or select["cte_map"]["map"] or select["where_clause"] or select["sample"]:
        return None
    if select["from_table"]["type"] != "BASE_TABLE" or select["from_table"]["sample"]:
        return None
    if [modifier["type"] for modifier in select["modifiers"]] != ["LIMIT_MODIFIER"]:
        return None
    (limit,) = select["modifiers"]
    is_grouped = select["group_sets"] or select["aggregate_handling"] != "STANDARD_HANDLING"
    if is_grouped or select["having"] or select["qualify"] or limit.get("limit_type", "ROW_COUNT") != "ROW_COUNT":
        return None
    if any(node["class"] not in ("COLUMN_REF", "STAR") for node in expressions(select["select_list"])):
        return None
    count = _evaluate(database, limit["limit"], "bound::bigint") if limit["limit"] else None
    offset = _evaluate(database, limit["offset"], "bound::bigint") if limit["offset"] else 0
    return None if count is None or offset is None else int(count + offset)


def _evaluate(database: duckdb.DuckDBPyConnection, expression: Any, conversion: str) -> Any:
    """The converted value of an expression; None unless it is constant."""
    if is_constant(expression):
        with suppress(duckdb.BinderException):
            query = f"select try({conversion}) from ({select_of(database, expression)})"
            return database.execute(query).fetchall()[0][0]
    return None
