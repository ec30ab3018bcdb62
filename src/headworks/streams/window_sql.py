"""Window SQL: what a SELECT makes of all records of a window, in an SQLite in memory.

    query = WindowQuery("select unit as key, avg(celsius) as celsius, count(*) as n from records group by unit")
    query.add(window, record)
    query.close(window, time_ms)            # the new records; the window's records are forgotten

The table and its columns are those of `record_sql.py`; a field that a record does not have is null. New records have
the time at which their window begins, unless the query selects another `time`.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable

from headworks.errors import Refused
from headworks.streams.log.record_batch import Record
from headworks.streams.record_sql import FIELDS_MAX, OWN, Row, by_column, record_of, row_of, unknown_column
from headworks.streams.sql_text import normalized

_PLACE = "headworks_window"  # the column that says to which window a row belongs


class WindowQuery:
    """Not for several threads at once."""

    def __init__(self, sql: str) -> None:
        self._sql = normalized(sql)
        self._database = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        self._columns: dict[str, str] = {}  # by the name in small letters
        self._database.execute(f"create table rows({_PLACE} integer)")
        self._database.execute(f"create index place on rows({_PLACE})")
        self._add_columns(OWN)

    def _add_columns(self, names: Iterable[str]) -> None:
        for name in names:
            if "\0" in name:
                raise Refused("cannot query a field that has a zero byte in its name")
            if len(self._columns) > FIELDS_MAX:
                raise Refused(f"cannot query records with more than {FIELDS_MAX} different fields")
            self._database.execute(f"alter table rows add column {_quoted(name)}")
            self._columns[name.casefold()] = name

    def add(self, window: int, record: Record) -> None:
        """A record of a window."""
        columns = row_of(record).columns
        self._add_columns([name for name in columns if name.casefold() not in self._columns])
        names = ", ".join(map(_quoted, columns))
        marks = ", ".join("?" * (len(columns) + 1))
        self._database.execute(f"insert into rows({_PLACE}, {names}) values ({marks})", (window, *columns.values()))

    def close(self, window: int, time_ms: int) -> tuple[list[Record], int]:
        """The records that come of a window, and how many were in it. Refused when the query fails."""
        try:
            while unknown := unknown_column(self._database, self._sql, tuple(self._columns.values())):
                self._add_columns([unknown])
            names = ", ".join(map(_quoted, self._columns.values()))
            records = f"with records as (select {names} from rows where {_PLACE} = ?)"
            cursor = self._database.execute(f"{records} select * from (\n{self._sql}\n)", (window,))
            columns, found = [one[0] for one in cursor.description], cursor.fetchall()
        except sqlite3.Error as error:
            raise Refused(f"cannot run the SQL: {error}", code="sql") from error
        count = self._database.execute(f"delete from rows where {_PLACE} = ?", (window,)).rowcount
        like = Record(None, b"{}", (), time_ms)
        known = dict.fromkeys(self._columns.values())
        row = Row({"key": None, "time": time_ms / 1000, "headers": None}, {}, True)
        return [record_of(by_column(columns, one, known), like, row) for one in found], count


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
