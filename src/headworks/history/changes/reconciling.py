"""Adds rows that are identified by their key and time, as loaded and renamed ones are.

Values that the history has are skipped, missing fields are filled in, and different values are a conflict. Live
records may share a key and time, so a value counts as present if any of them has it.

An invalid reading is a null that `INVALID_HEADER` lists. It is added to the stored row's header, and erases a stored
value only with `replace`.
"""

import time
from collections.abc import Iterable
from typing import Protocol

import pyarrow as pa
import pyarrow.compute as pc

from headworks.errors import Refused
from headworks.history.changes.columns import reading_fields
from headworks.history.changes.ratings import invalid_in, rerated, warning_if_bad, with_invalid
from headworks.history.changes.workspace import Workspace
from headworks.history.database import ROW, identifier
from headworks.history.files.day_files import by_key_and_time
from headworks.history.files.file_names import DAY_MS, day_of
from headworks.history.files.row_groups import ANY_KEY
from headworks.model.signals.device_values import example
from headworks.model.signals.validity import INVALID_HEADER, QUALITY

RANK_COLUMN = "headworks.rank"  # optional; numbers the records that already shared a key and time, which stay separate
RANK = identifier(RANK_COLUMN)
AHEAD_MS_MAX = DAY_MS
PRUNING_KEYS_MAX = 50
_FIRST = identifier("headworks.first")  # the first stored row with the same key and time
_MARKS = f"contains(headers, '{INVALID_HEADER}')"
SAME_INSTANT = "new.key is not distinct from stored.key and new.time = stored.time"


class Contradiction(Refused):
    """The new rows have two values for one field, key and time."""

    def __init__(self, message: str, *, hint: str, key: str, time_ms: int) -> None:
        super().__init__(message, hint=hint)
        self.key, self.time_ms = key, time_ms


class Screen(Protocol):
    """Withholds some of the new values."""

    def covers(self, day: int) -> bool:
        """Whether `apply` may have an effect on this day."""

    def apply(self, day: int, fields: list[str]) -> bool:
        """Edit the table `received`, given the table `stored`. Returns whether it has changed."""


class Reconciler:
    """Call `receive` with all rows, and then `finish`. `period` covers them."""

    def __init__(self, workspace: Workspace, *, replace: bool, screen: Screen | None = None) -> None:
        self._workspace, self._database, self._replace = workspace, workspace.database, replace
        self._screen = screen
        self.incoming = workspace.new_spool()
        self._names = set[str]()  # of the received columns, folded
        self.period = range(0)

    def receive(self, tables: Iterable[pa.Table]) -> None:
        """Spool rows."""
        for rows in filter(len, tables):
            self._extend_period(rows["time"].cast(pa.int64()))
            self._workspace.columns.admit(rows.select([name for name in rows.column_names if name != RANK_COLUMN]))
            self._names.update(map(str.casefold, rows.column_names))
            self.incoming.add_by_day(rows)

    def _extend_period(self, times_ms: pa.ChunkedArray) -> None:
        if times_ms.null_count:
            raise Refused("a row has no time")
        oldest_ms, newest_ms = pc.min_max(times_ms).as_py().values()
        if oldest_ms < 0 or newest_ms > time.time() * 1000 + AHEAD_MS_MAX:
            when = "before 1970" if oldest_ms < 0 else f"{day_of(newest_ms)}, which is in the future"
            raise Refused(f"a row is dated {when}", hint="check the times, or exclude it with --from or --until")
        kept_from_ms = self._workspace.snapshot.kept_from_ms
        if oldest_ms < kept_from_ms - DAY_MS:  # files expire with their newest row
            first_day = day_of(kept_from_ms + DAY_MS)
            hint = f"raise the archive's `retention`, or use --from to exclude rows that would precede {first_day}"
            raise Refused(f"the rows of {day_of(oldest_ms)} would expire at once", hint=hint)
        if self.period:
            oldest_ms, newest_ms = min(oldest_ms, self.period[0]), max(newest_ms, self.period[-1])
        self.period = range(oldest_ms, newest_ms + 1)

    def finish(self) -> None:
        """Compute the rows to remove and to add. Raises Refused for a conflict."""
        workspace = self._workspace
        stored_days = set(workspace.stored_days(self.period))
        for day in workspace.each("comparing", self.incoming.counts):
            if (
                day in stored_days
                or (self._screen is not None and self._screen.covers(day))
                or not self._add_if_unique(day)
            ):
                self._reconcile(day)

    def _add_if_unique(self, day: int) -> bool:
        """The fast path for a new day, which needs no database."""
        workspace, last = self._workspace, list[pa.Table]()
        for rows in by_key_and_time(workspace.spooled(self.incoming, day, workspace.columns.after), workspace.scratch):
            continued = pa.concat_tables([*last, rows])
            keys, times = continued["key"].fill_null(""), continued["time"]
            if pc.any(pc.and_(pc.equal(times[1:], times[:-1]), pc.equal(keys[1:], keys[:-1]))).as_py():
                workspace.added.discard(day)
                return False
            workspace.added.add(day, rows)
            last = [rows[-1:]]
        workspace.sorted_days.add(day)
        return True

    def _reconcile(self, day: int) -> None:
        workspace, database = self._workspace, self._database
        schema = pa.schema(field for field in workspace.columns.after if field.name.casefold() in self._names)
        fields = reading_fields(schema)
        ranked = schema.append(pa.field(RANK_COLUMN, pa.int64()))
        database.fill("received", ranked, workspace.spooled(self.incoming, day, ranked))
        self._unite_received(schema.names[2:], fields)
        workspace.read_day(day, workspace.columns.after, self.period, self._key_prefixes())
        if self._screen is not None and self._screen.covers(day) and self._screen.apply(day, fields):
            self.incoming.discard(day)  # the intervals of a load follow the rows that it keeps
            for rows in database.tables(f"select * exclude ({RANK}) from received"):
                self.incoming.add(day, rows)
        matches = "".join(
            f", bool_or(new.{identifier(name)} = stored.{identifier(name)}) as {_match(name)}" for name in fields
        )
        has_marks = "headers" in schema.names and bool(database.first(f"select 1 from received where {_MARKS}"))
        if has_marks:
            matches += f", {self._are_marks_stored(fields)} as {_match('headers')}"
        values = "".join(f", first(new.{column}) as {column}" for column in map(identifier, schema.names[2:]))
        database.execute(
            f"create or replace table compared as select new.key, new.time{values}, {RANK}, min({ROW}) as {_FIRST}"
            f"{matches} from received new left join stored on {SAME_INSTANT} group by new.key, new.time, {RANK}"
        )
        has_news = " or ".join(map(_is_news, [*fields, "headers"] if has_marks else fields)) or "false"
        workspace.skipped += database.first(
            f"select count(*) from compared new where {_FIRST} >= 0 and not ({has_news})"
        )[0]
        if database.first(f"select 1 from compared new where {_FIRST} >= 0 and ({has_news})"):
            self._update_stored(fields, has_marks=has_marks)
        columns = ", ".join(map(identifier, schema.names))
        is_new = f"{_FIRST} is null or ({RANK} > 1 and ({has_news}))"
        workspace.add(database.tables(f"select {columns} from compared new where {is_new} order by {RANK}"))

    def _are_marks_stored(self, fields: list[str]) -> str:
        """An aggregate: whether the stored rows already have the invalid readings of a new one."""
        are_listed = f"bool_or(list_has_all({invalid_in('stored.headers')}, {invalid_in('new.headers')}))"
        erased = (f"({_is_marked(name)} and stored.{identifier(name)} is not null)" for name in fields if self._replace)
        return f"({are_listed} and not bool_or({' or '.join(erased) or 'false'}))"

    def _key_prefixes(self) -> tuple[str, ...]:
        (keys,) = self._database.first(
            f"select list(key) from (select distinct coalesce(key, '') as key from received limit {PRUNING_KEYS_MAX})"
        )
        return tuple(keys) if len(keys) < PRUNING_KEYS_MAX else ANY_KEY

    def _unite_received(self, columns: list[str], fields: list[str]) -> None:
        """Combine the rows of one key and time, which may each have some of the fields."""
        database, groups = self._database, f"from received group by key, time, {RANK}"
        if not database.first(f"select 1 {groups} having count(*) > 1"):
            return
        for name in fields:
            low, high = f"min({identifier(name)})", f"max({identifier(name)})"
            if found := database.first(
                f"select key, time::varchar, {low}::varchar, {high}::varchar, epoch_ms(time) "
                f"{groups} having {low} <> {high}"
            ):
                hint = "check the key and the time zone, or delete one of the rows; times are stored in milliseconds"
                cell = describe_cell(name, *found[:2])
                message = f"the new rows have both {found[2][:40]} and {found[3][:40]} as {cell}"
                raise Contradiction(message, hint=hint, key=found[0], time_ms=found[4])
        united = {name: f"min({identifier(name)})" for name in columns}
        if "headers" in united:
            united["headers"] = with_invalid("min(headers)", f"flatten(list({invalid_in('headers')}))")
        values = "".join(f", {value} as {identifier(name)}" for name, value in united.items())
        database.execute(f"create or replace table received as select key, time{values}, {RANK} {groups}")

    def _update_stored(self, fields: list[str], *, has_marks: bool) -> None:
        """A new value goes to the first stored row, and any others with the same key and time lose theirs."""
        pairs = f"from compared new join stored on {SAME_INSTANT}"
        values, tests = [], []
        for name in fields:
            column = identifier(name)
            if not self._replace:
                self._refuse_conflict(name, pairs)
            new_value = f"case when {ROW} = {_FIRST} then new.{column} end"
            changes = f"({_is_news(name)} or {_is_marked(name)})" if has_marks and self._replace else _is_news(name)
            values.append(f"case when {changes} then {new_value} else stored.{column} end as {column}")
            tests.append(f"(({_is_news(name)} and {ROW} = {_FIRST}) or ({changes} and stored.{column} is not null))")
        if "headers" in self._workspace.columns.after.names:
            kept = _kept_headers(fields)
            marked = with_invalid(kept, f"{invalid_in(kept)} || {invalid_in('new.headers')}") if has_marks else kept
            values.append(f"case when {ROW} = {_FIRST} then {marked} else {kept} end as headers")
            tests.append(f"({kept} is distinct from stored.headers)")
        if has_marks:
            tests.append(f"({_is_news('headers')} and {ROW} = {_FIRST})")
        changed = f"{pairs} where coalesce({RANK}, 1) = 1 and ({' or '.join(tests)}) order by {ROW}"
        self._workspace.remove(f"select stored.* {changed}")
        updated = self._database.tables(f"select stored.* exclude ({ROW}) replace ({', '.join(values)}) {changed}")
        self._workspace.add(warning_if_bad(updated, self._workspace.warnings))

    def _refuse_conflict(self, name: str, pairs: str) -> None:
        column = identifier(name)
        if found := self._database.first(
            f"select new.key, new.time::varchar, stored.{column}::varchar, new.{column}::varchar {pairs} "
            f"where not {_match(name)} and stored.{column} is not null order by new.time, new.key"
        ):
            cell = describe_cell(name, *found[:2])
            message = f"{cell} is {found[2][:40]} in the history, but {found[3][:40]} in the new rows"
            raise Refused(
                message, hint="check the time zone and the scale, or add --replace to overwrite stored values"
            )


def _match(name: str) -> str:
    """A column of `compared`: true if a stored row has the value, false for a conflict, and otherwise null."""
    return identifier(f"headworks.match.{name}")


def _is_news(name: str) -> str:
    return f"(new.{identifier(name)} is not null and {_match(name)} is not true)"


def _kept_headers(fields: list[str]) -> str:
    """Those of a stored row at the instant of a new one, without the ratings that its values supersede."""
    has_new_quality = next((_is_news(name) for name in fields if name.lower() == QUALITY), "false")
    is_filled = {name: _is_news(name) for name in fields}
    return rerated("stored.headers", has_new_quality=has_new_quality, has_new_time="false", is_filled=is_filled)


def _is_marked(name: str) -> str:
    """Whether a new row has an invalid reading of this field."""
    marks, literal = f"[lower(field) for field in {invalid_in('new.headers')}]", name.lower().replace("'", "''")
    return f"(new.{identifier(name)} is null and list_contains({marks}, '{literal}'))"


def describe_cell(name: str, key: str | None, time_text: str) -> str:
    """Locate a value in a message. The database formats the time, in the platform's zone."""
    of_key = "" if key is None else f" of {example(key)}"
    return f"`{name}`{of_key} at {time_text}"
