"""The corrections of `hw topic correct`. Each computes the rows to remove and to add."""

import re
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import compress
from typing import NamedTuple, Protocol

import pyarrow as pa

from headworks.connector_api.fields import field_type
from headworks.errors import Refused
from headworks.foundation.sizes import pluralize
from headworks.history.changes.columns import reading_fields
from headworks.history.changes.moves import MoveFinder
from headworks.history.changes.ratings import rerated, warning_if_bad
from headworks.history.changes.reconciling import RANK, Reconciler, describe_cell
from headworks.history.changes.workspace import SQL_TIME, Workspace
from headworks.history.database import ROW, expression, identifier, names_in
from headworks.history.files.copies import IS_NEVER_COPY_SQL
from headworks.history.files.journal import Action
from headworks.history.files.loaded_timings import (
    LoadedPeriod,
    Signal,
    periods_by_signal,
    with_periods,
    without_keys,
    without_times,
)
from headworks.history.files.parquet_columns import PRECISION_MAX, arrow_type_of
from headworks.history.files.row_groups import ANY_KEY
from headworks.model.cluster.origin import NODE_SQL
from headworks.model.records.field_types import DECIMAL, JSON
from headworks.model.signals.device_values import example
from headworks.model.signals.validity import NON_SIGNALS, QUALITY

_NAMES = pa.schema([("old_key", pa.string()), ("new_key", pa.string())])


class Edit(Protocol):
    """`period` must be archived for the edit to be complete. It may narrow during `compute`."""

    action: Action
    period: range
    changes_types: bool  # so the stage must write no file from the start

    def compute(self, workspace: Workspace) -> None:
        """Raises Refused or `duckdb.Error`."""


class RowSelection(NamedTuple):
    """In `keys`, `*` matches any text. `where` is a DuckDB expression."""

    period: range = SQL_TIME
    keys: tuple[str, ...] = ()
    where: str = ""

    @property
    def condition(self) -> str:
        """The condition in SQL, for the rows of `days`."""
        patterns = (re.sub(r"[%_\\]", r"\\\g<0>", key).replace("*", "%").replace("'", "''") for key in self.keys)
        keys = " or ".join(f"key like '{pattern}' escape '\\'" for pattern in patterns) or "true"
        return f"(case when {keys} then {expression(self.where or 'true')} end)"

    def days(self, workspace: Workspace) -> Iterator[int]:
        """Fill the table `stored` for each day. Without any, it is empty once, so that the SQL is still checked."""
        prefixes = [key.partition("*")[0] for key in self.keys] or ANY_KEY
        for day in workspace.each("reading", workspace.stored_days(self.period) or [0]):
            workspace.read_day(day, workspace.columns.before, self.period, prefixes)
            if workspace.database.type_of(self.condition, "stored") != "boolean":
                raise Refused("--where is not a condition", hint="write a comparison, such as `kw > 9000`")
            yield day


class _SelectingEdit:
    changes_types = False

    def __init__(self, selection: RowSelection) -> None:
        self._selection = selection
        self.period = selection.period

    def _forget_timings(self, workspace: Workspace, keys: set[str]) -> None:
        """These keys have lost rows. Reports must not expect them in the loaded periods that have lost all."""
        if not self._selection.where:
            workspace.timings = without_keys(workspace.timings, keys, self._selection.period)


class Delete(_SelectingEdit):
    """Removes the selected rows."""

    action: Action = "delete"

    def compute(self, workspace: Workspace) -> None:
        """See `Edit`."""
        selected = f"from stored where {self._selection.condition}"
        for _ in self._selection.days(workspace):
            workspace.remove(selected)
        if workspace.states.select(self._selection.period):
            workspace.states.replace(selected, "from stored limit 0")
        if workspace.timings:
            self._forget_timings(workspace, workspace.removed.record_keys() | workspace.states.keys)


class Deduplicate(_SelectingEdit):
    """Keeps the first of the rows that are equal in key, time and all fields, however they arrived.

    Equal rows of different nodes are no copies. A row without an origin, such as a loaded one, is a copy of either.
    `files/copies.py` has the rows that are exempt.
    """

    action: Action = "deduplicate"

    def compute(self, workspace: Workspace) -> None:
        """See `Edit`."""
        compared = ", ".join(map(identifier, ["key", "time", *reading_fields(workspace.columns.before)]))
        has_headers = "headers" in workspace.columns.before.names
        node, is_exempt = (NODE_SQL, IS_NEVER_COPY_SQL) if has_headers else ("null::varchar", "false")
        is_repeated = f"row_number() over (partition by {compared}, {node} order by {ROW}) > 1"
        is_copy = f"{is_repeated} or ({node} is null and count({node}) over (partition by {compared}) > 0)"
        for _ in self._selection.days(workspace):
            workspace.remove(f"from stored where {self._selection.condition} qualify ({is_copy}) and not {is_exempt}")


class Update(_SelectingEdit):
    """Assigns expressions to columns. Rows that get another key or time are reconciled like loaded ones."""

    action: Action = "set"

    def __init__(self, selection: RowSelection, assignments: Mapping[str, str], *, replace: bool = False) -> None:
        super().__init__(selection)
        self._assignments, self._replace = assignments, replace
        self._ordered_ms = round(time.time() * 1000)  # later records stay uncorrected

    def compute(self, workspace: Workspace) -> None:
        """See `Edit`."""
        database = workspace.database
        assigned = {workspace.columns.find(name).name: text for name, text in self._assignments.items()}
        moves = "key" in assigned or "time" in assigned
        sets_values = not NON_SIGNALS.issuperset(map(str.lower, assigned))
        reconciler = Reconciler(workspace, replace=self._replace)
        moved, staying = list[_Move](), set[str]()  # the keys that also have unchanged rows
        finder = MoveFinder(workspace, min(self._selection.period.stop, self._ordered_ms))
        for _ in self._selection.days(workspace):
            self._fill_updated(workspace, assigned)
            workspace.remove(f"from stored semi join updated using ({ROW}) order by {ROW}")
            if moves:
                finder.examine()
                reconciler.receive(database.tables(f"select * exclude ({ROW}) from updated"))
                moved += _moves(workspace)
                staying |= _unchanged_keys(workspace)
            else:
                updated = database.tables(f"select * exclude ({ROW}, {RANK}) from updated")
                workspace.add(warning_if_bad(updated, workspace.warnings) if sets_values else updated)
        if workspace.states.select(self._selection.period):
            self._fill_updated(workspace, assigned)
            if moves:
                finder.examine()
                moved += _moves(workspace)
            workspace.states.replace(
                f"from stored semi join updated using ({ROW})", f"select * exclude ({RANK}) from updated"
            )
        reconciler.finish()
        finder.finish()
        if "headers" in assigned or (moves and "headers" in self._selection.where.lower()):
            workspace.warnings.append("intervals and outages follow whole keys, not the readings of single nodes")
        carried = _carried_periods(workspace, moved)
        self._forget_timings(workspace, {move.old_key for move in moved if move.old_key != move.new_key})
        self._vacate_timings(workspace, moved, staying)
        workspace.timings = with_periods(workspace.timings, carried)
        if period := reconciler.period:
            self.period = range(min(self.period.start, period.start), max(self.period.stop, period.stop))

    def _vacate_timings(self, workspace: Workspace, moved: Sequence[_Move], staying: set[str]) -> None:
        """A load must not keep the time that its rows have left, because live readings may be shifted into it."""
        period = self._selection.period
        shifted = [move for move in moved if move.is_shift and move.old_key not in staying]
        firsts_ms = {move.old_key: move.old_first_ms for move in sorted(shifted, key=lambda move: -move.old_first_ms)}
        vacated = [(key, range(first_ms, period.stop)) for key, first_ms in firsts_ms.items()]
        for move in workspace.moves:
            if move.shift_ms and not move.is_shared:
                vacated.append((move.old_key, range(move.start_ms, move.end_ms)))
        if vacated:
            workspace.timings = without_times(without_keys(workspace.timings, firsts_ms, period), vacated)

    def _value(self, workspace: Workspace, name: str, text: str) -> str:
        return _value(workspace, name, text)

    def _changeable(self) -> str:
        return self._selection.condition

    def _fill_updated(self, workspace: Workspace, assigned: Mapping[str, str]) -> None:
        """The table `updated` gets the new versions of the rows of `stored` that change."""
        database = workspace.database
        by_name = {name: self._value(workspace, name, text) for name, text in assigned.items()}
        if "headers" in workspace.columns.before.names and "headers" not in assigned:
            by_name["headers"] = _new_headers(by_name)
        values = {identifier(name): value for name, value in by_name.items()}
        replaced = ", ".join(f"{value} as {column}" for column, value in values.items())
        differs = " or ".join(f"new.{column} is distinct from stored.{column}" for column in values)
        database.execute(
            "create or replace table updated as select new.* "
            f"from (select * replace ({replaced}), row_number() over (partition by stored.key, stored.time "
            f"order by {ROW}) as {RANK} from stored where {self._changeable()}) new "
            f"join stored using ({ROW}) where {differs} order by {ROW}"
        )
        for name in assigned:
            _check_finite(workspace, name)
        if "key" in assigned and database.first("select 1 from updated where coalesce(key, '') = ''"):
            raise Refused("the new key is null or empty", hint="select the rows to rename with --key or --where")


class Rename(Update):
    """Gives each key its new name from a list. All get theirs at once, so two can swap."""

    def __init__(self, selection: RowSelection, names: Mapping[str, str], *, replace: bool = False) -> None:
        super().__init__(selection, {"key": ""}, replace=replace)
        self._names = {old: new for old, new in names.items() if old != new}

    def compute(self, workspace: Workspace) -> None:
        """See `Edit`."""
        names = pa.table([list(self._names), list(self._names.values())], schema=_NAMES)
        workspace.database.fill("names", _NAMES, [names])
        super().compute(workspace)
        if absent := self._names.keys() - workspace.removed.record_keys() - workspace.states.keys:
            count = pluralize(len(absent), "name")
            workspace.warnings.append(f"no selected row has {count} of the list, such as {example(min(absent))}")

    def _value(self, workspace: Workspace, name: str, text: str) -> str:
        return "coalesce((select names.new_key from names where names.old_key = stored.key), stored.key)"

    def _changeable(self) -> str:
        return f"{self._selection.condition} and stored.key in (select old_key from names)"


class _Move(NamedTuple):
    """The rows of one key and day, with their first and last times before and after an update, and their fields."""

    old_key: str
    new_key: str
    old_first_ms: int
    old_last_ms: int
    new_first_ms: int
    new_last_ms: int
    fields: list[str]

    @property
    def is_shift(self) -> bool:
        return (self.new_first_ms, self.new_last_ms) != (self.old_first_ms, self.old_last_ms)


def _new_headers(values: Mapping[str, str]) -> str:
    """Those of a row whose columns get these values. A constant `quality` is a verdict even if the row has it."""
    changes = {name.lower(): f"({value}) is distinct from {identifier(name)}" for name, value in values.items()}
    is_verdict = any(name.lower() == QUALITY and not names_in(value)[0] for name, value in values.items())
    return rerated(
        "headers",
        has_new_quality="true" if is_verdict else changes.get(QUALITY, "false"),
        has_new_time=changes.get("time", "false"),
        is_filled={name: f"{identifier(name)} is null and ({value}) is not null" for name, value in values.items()},
    )


def _unchanged_keys(workspace: Workspace) -> set[str]:
    """Those with rows in the table `stored` that are not `updated`."""
    return {
        key for (key,) in workspace.database.rows(f"select distinct key from stored anti join updated using ({ROW})")
    }


def _moves(workspace: Workspace) -> list[_Move]:
    """Those of the table `updated`, if the history has loaded timings."""
    timed = {field for entry in workspace.timings for field in entry.fields}
    if not (names := [name for name in workspace.columns.before.names if name.lower() in timed]):
        return []
    counts = ", ".join(f"count(new.{identifier(name)})" for name in names)
    rows = workspace.database.rows(
        "select stored.key, new.key, epoch_ms(min(stored.time)), epoch_ms(max(stored.time)), "
        f"epoch_ms(min(new.time)), epoch_ms(max(new.time)), [{counts}] "
        f"from updated new join stored using ({ROW}) where new.time is not null group by all"
    )
    return [_Move._make([*row[:-1], [name.lower() for name in compress(names, row[-1])]]) for row in rows]


def _carried_periods(workspace: Workspace, moves: Iterable[_Move]) -> dict[Signal, list[LoadedPeriod]]:
    """Loaded rows keep their interval under a new key or time."""
    stored, carried = periods_by_signal(workspace.timings), defaultdict[Signal, list[LoadedPeriod]](list)
    for move in moves:
        for field in move.fields:
            for period in stored.get((move.old_key, field), ()):
                if period.start_ms <= move.old_last_ms and move.old_first_ms < period.end_ms:
                    carried[move.new_key, field].append(_moved_period(period, move))
    return carried


def _moved_period(period: LoadedPeriod, move: _Move) -> LoadedPeriod:
    covered_ms = move.old_last_ms + period.interval_ms if period.interval_ms else period.end_ms
    start_ms = max(period.start_ms, move.old_first_ms) + move.new_first_ms - move.old_first_ms
    end_ms = min(period.end_ms, covered_ms) + move.new_last_ms - move.old_last_ms
    return LoadedPeriod(start_ms, max(end_ms, start_ms + 1), period.interval_ms)


def _check_finite(workspace: Workspace, name: str) -> None:
    """DuckDB divides by zero without an error, and one infinity would spoil every sum of the column."""
    database, column = workspace.database, identifier(name)
    if database.type_of(column, "updated") not in ("float", "double"):
        return
    if found := database.first(
        f"select stored.key, stored.time::varchar, new.{column} from updated new join stored using ({ROW}) "
        f"where not isfinite(new.{column}) and new.{column} is distinct from stored.{column}"
    ):
        key, time_text, value = found
        hint = "exclude the row with --where, or divide by `nullif(DIVISOR, 0)`"
        raise Refused(f"{describe_cell(name, key, time_text)} would be {value}", hint=hint)


def _value(workspace: Workspace, name: str, text: str) -> str:
    """An expression in a type that can be compared with its column's."""
    value, stored = expression(text), workspace.columns.before.field(name).type
    if name == "time":
        return f"{value}::timestamptz"
    if stored == pa.string():
        return f"{value}::varchar"
    computed = workspace.database.type_of(value, "stored")
    is_binary_number = pa.types.is_integer(stored) or pa.types.is_floating(stored)
    return f"{value}::double" if is_binary_number and computed in ("decimal", "varchar") else value


class Retype:
    """Changes the types of columns in all files. A value that cannot be converted becomes null.

    Only the rows that would not convert back count as removed and added.
    """

    action: Action = "retype"
    period = SQL_TIME
    changes_types = True

    def __init__(self, types: Mapping[str, str]) -> None:
        self._types = {name: _named_type(word) for name, word in types.items()}

    def compute(self, workspace: Workspace) -> None:
        """See `Edit`."""
        for name, target in self._types.items():
            if name.casefold() in ("key", "time", "headers"):
                raise Refused(f"the type of `{name}` is fixed")
            workspace.columns.retype(name, target)
        for altered, converted in retyped_days(workspace):
            workspace.remove(altered)
            workspace.add(workspace.database.tables(f"select * exclude ({ROW}) replace ({converted}) from ({altered})"))


def _named_type(word: str) -> pa.DataType:
    named = field_type(word.lower())
    is_storable = named and (named.kind != "decimal" or 0 <= named.scale <= named.precision <= PRECISION_MAX)
    if named is None or not is_storable or named in (JSON, DECIMAL):
        raise Refused(
            f"cannot use the type {word[:40]!r}", hint="use float, int, bool, text, or one like decimal(12,3)"
        )
    return arrow_type_of(named)


def retyped_days(workspace: Workspace) -> Iterator[tuple[str, str]]:
    """For each day, a query for the rows that the new types alter, and the select list of the converted columns."""
    columns, database = workspace.columns, workspace.database
    conversions, tests = [], []
    for name in sorted(columns.retyped):
        column = identifier(name)
        converted = f"try_cast({column} as {database.sql_type(columns.after.field(name).type)})"
        former = database.sql_type(columns.before.field(name).type)
        conversions.append(f"{converted} as {column}")
        tests.append(f"try_cast({converted} as {former}) is distinct from {column}")
    for _ in RowSelection().days(workspace) if tests else ():
        for values in database.tables(f"select {', '.join(conversions)} from stored"):
            columns.admit(values)  # notes whether integers still fit a double
        yield f"from stored where {' or '.join(tests)}", ", ".join(conversions)
