"""Reads the file of a `csv:` address as typed rows."""

import io
import re
from collections.abc import Callable, Iterator, Mapping
from decimal import Decimal
from typing import NamedTuple

from headworks.errors import Refused
from headworks.tabular.columns import Column, resolve_types
from headworks.tabular.layout import CsvOptions, detect_layout, open_csv

Cells = dict[str, Decimal | bool | str | None]


class CsvTable(NamedTuple):
    """The column names, and each row with its line number."""

    names: list[str]
    rows: Iterator[tuple[int, Cells]]


def read_table(
    content: bytes, options: Mapping[str, str], is_string: Callable[[str], bool] = lambda _: False
) -> CsvTable:
    """`options` are those of the address. `is_string` selects further text columns by name. Raises Refused."""
    try:
        return _read(io.BytesIO(content), csv_options(options), is_string)
    except Refused as error:
        raise Refused(error.message, hint=with_address_options(error.hint)) from error


def csv_options(options: Mapping[str, str]) -> CsvOptions:
    """Convert the validated options of an address."""
    lines = (int(options[name]) if name in options else None for name in ("header_line", "data_line", "last_line"))
    header_line, data_line, last_line = lines
    strings, nulls = (tuple(filter(None, options.get(name, "").split(","))) for name in ("string", "null"))
    return CsvOptions(
        options.get("encoding"), options.get("delimiter"), header_line, data_line, last_line,
        options.get("columns"), options.get("decimal"), strings, nulls,
    )  # fmt: skip


def _read(file: io.BytesIO, options: CsvOptions, is_string: Callable[[str], bool]) -> CsvTable:
    text = open_csv(file, options)
    layout = detect_layout(text, options)
    options = options.with_titles(layout.names)
    if unknown := {*options.strings} - {*layout.names}:
        raise Refused(f"it has no column {min(unknown)!r}", hint=f"the columns are {', '.join(layout.names)[:500]}")
    columns = {
        index: Column(name, options.decimal, options.nulls, is_string=name in options.strings or is_string(name))
        for index, name in enumerate(layout.names)
        if name
    }
    for line, cells in layout.rows(text):
        for index, column in columns.items():
            column.observe(line, cells[index])
    resolve_types(list(columns.values()), layout.delimiter)
    rows = (
        (line, {column.name: column.convert(cells[index].strip()) for index, column in columns.items()})
        for line, cells in layout.rows(text)
    )
    return CsvTable(list(filter(None, layout.names)), rows)


def with_address_options(hint: str) -> str:
    """Spell the command-line options in a hint as options of an address."""
    hint = re.sub(r"(?<=-line )(\d+) --([a-z-]+) ", lambda match: f"{match[1]}&{match[2].replace('-', '_')}=", hint)
    hint = re.sub(r"(--[a-z-]+) (?=N\b|a,b)|(?<=`)(--[a-z-]+) ", lambda match: f"{match[1] or match[2]}=", hint)
    return re.sub(r"--([a-z-]+)", lambda match: f"?{match[1].replace('-', '_')}", hint)
