"""Prints the result of a query once all its rows are computed, so that a failure leaves no partial output."""

import csv
import json
import math
import sys
import tempfile
from collections.abc import Iterable, Sequence
from decimal import Decimal
from typing import Any

from headworks.cli.context import CliContext, is_terminal, print_lines
from headworks.cli.text import cells
from headworks.errors import Refused
from headworks.foundation.control_characters import escape_controls
from headworks.foundation.spreadsheet_text import escape_formula
lazy from headworks.historian.queries.engine import NESTED, Result

ROWS_MAX, CHARACTERS_MAX = 100_000, 32_000_000  # of a table or JSON result
PADDING_MAX = 80
_INTEGERS = {sign + kind for sign in ("", "u") for kind in ("tinyint", "smallint", "integer", "bigint", "hugeint")}
_NUMBERS = {*_INTEGERS, "float", "double", "decimal"}


def print_csv(result: Result) -> None:
    """Print the result of a query as CSV."""
    print_csv_rows(result.names, [kind in _NUMBERS for kind in result.types], result.rows)


def print_csv_rows(names: Sequence[str], numeric: Sequence[bool], rows: Iterable[Sequence[str | None]]) -> None:
    """Print CSV without loading DuckDB. Strings that a spreadsheet would evaluate get a leading apostrophe."""
    with tempfile.TemporaryFile("w+", newline="") as spool:
        writer = csv.writer(spool)
        writer.writerow(map(escape_formula, names))
        for row in rows:
            writer.writerow(
                [text if is_number else escape_formula(text) for text, is_number in zip(row, numeric, strict=True)]
            )
        spool.seek(0)
        if is_terminal(sys.stdout):
            print_lines(escape_controls(line.rstrip("\r\n")) for line in spool)
        else:
            sys.stdout.buffer.writelines(line.encode() for line in spool)


def show(cli: CliContext, result: Result) -> None:
    """Print a table, whose values are never shortened, or `hw.query/1`."""
    rows, characters = [], 0
    for row in result.rows:
        rows.append(row)
        characters += sum(len(text or "-") for text in row)
        if len(rows) > ROWS_MAX or characters > CHARACTERS_MAX:
            message = f"cannot print the result: it exceeds {ROWS_MAX:,} rows or {CHARACTERS_MAX:,} characters"
            raise Refused(message, hint="add a LIMIT clause, or use --csv")
    if not cli.is_program:
        lines = [["NULL" if text is None else escape_controls(text) for text in row] for row in (result.names, *rows)]
        widths = [min(PADDING_MAX, max(map(cells, column))) for column in zip(*lines, strict=True)]
        print_lines(
            "  ".join(text + " " * (width - cells(text)) for text, width in zip(line, widths, strict=True)).rstrip()
            for line in lines
        )
        return
    if len({*result.names}) < len(result.names):
        raise Refused("cannot print the result: several columns have the same name", hint="rename them with AS")
    objects = [dict(zip(result.names, map(_json_value, row, result.types), strict=True)) for row in rows]
    types = dict(zip(result.names, result.types, strict=True))
    cli.show({"schema": "hw.query/1", "rows": objects, "columns": types, "warnings": result.warnings}, lambda *_: [])


def _json_value(text: str | None, kind: str) -> Any:
    """Decimals and non-finite floats stay strings."""
    if text is None:
        return None
    if kind in _INTEGERS or kind == "boolean" or kind in NESTED:
        return json.loads(text, parse_constant=str, parse_float=_lossless_number)
    if kind in ("float", "double") and math.isfinite(number := float(text)):
        return number
    return text


def _lossless_number(text: str) -> float | str:
    return number if Decimal(repr(number := float(text))) == Decimal(text) else text
