"""Reads the CSV of InfluxDB's queries, in which each table has its own annotations and header."""

import re
from collections.abc import Iterator
from typing import IO

from headworks.errors import Refused
from headworks.tabular.layout import CsvRow, read_rows

_START = re.compile(r'\ufeff?"?#(group|datatype|default)"?,|\ufeff?,result,table,')
_BOOKKEEPING = ("", "result", "table", "_start", "_stop")
COLUMNS_MAX = 2000


def is_influx(file: IO[str]) -> bool:
    """Judges by the first line."""
    file.seek(0)
    return bool(_START.match(file.read(20)))


def joined_tables(file: IO[str]) -> Iterator[CsvRow]:
    """A header on line 1 with the columns of all tables, and then their rows. Raises Refused."""
    names = dict[str, None]()
    for header, _, _ in _rows(file):
        if not names.keys() >= header.keys():
            names |= dict.fromkeys(header)
        if len(names) > COLUMNS_MAX:
            raise Refused(f"its tables have more than {COLUMNS_MAX:,} columns")
    yield CsvRow(1, list(names) or ["_time", "_field", "_value"])
    for header, defaults, (line, cells) in _rows(file):
        if len(cells) != len(defaults):  # `TableLayout` refuses it, unless it is an unfinished last line
            yield CsvRow(line, ["".join(cells)])
        else:
            yield CsvRow(line, [cells[at] or defaults[at] if (at := header.get(name)) else "" for name in names])


def _rows(file: IO[str]) -> Iterator[tuple[dict[str, int], list[str], CsvRow]]:
    """Each row of data, with the positions and the defaults of its table's columns."""
    header, defaults = dict[str, int](), list[str]()
    is_header = True
    for row in read_rows(file, ",", None):
        if row.cells[0].startswith("#"):
            defaults = row.cells if row.cells[0] == "#default" else defaults if is_header else []
            is_header = True
        elif is_header or row.cells[1:3] == ["result", "table"]:
            titles = row.cells
            if titles[0] or titles[1:2] == ["error"]:
                message = f"line {row.line} is not the header of a query's result"
                raise Refused(message, hint="run the query again; it may have ended with an error")
            header = {name: at for at, name in enumerate(titles) if name not in _BOOKKEEPING}
            defaults = defaults if len(defaults) == len(titles) else [""] * len(titles)
            is_header = False
        else:
            yield header, defaults, row
