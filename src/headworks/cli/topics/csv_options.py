"""The options of the commands that read a CSV file. They are the fields of `CsvOptions`."""

from collections.abc import Callable
from typing import Any

import click

_OPTIONS = (
    click.option("--key-column", metavar="COLUMN", help="CSV: use this column as the record key."),
    click.option("--encoding", metavar="NAME", help="CSV: character encoding, such as windows-1252 (default: UTF-8)."),
    click.option("--delimiter", metavar="CHAR", help="CSV: field delimiter (default: detected)."),
    click.option("--decimal", type=click.Choice([".", ","]), help="CSV: decimal separator (default: detected)."),
    click.option("--header-line", type=click.IntRange(min=1), metavar="N", help="CSV: line with the column names."),
    click.option("--data-line", type=click.IntRange(min=1), metavar="N", help="CSV: first line of data."),
    click.option("--last-line", type=click.IntRange(min=1), metavar="N", help="CSV: last line of data."),
    click.option(
        "--columns", metavar="A,B,C", help="CSV: column names. Add --header-line to replace an existing header."
    ),
    click.option("--string", "strings", multiple=True, metavar="COLUMN", help="CSV: import as text. Repeatable."),
    click.option(
        "--field", "fields", multiple=True, metavar="NAME=DEFINITION", help="CSV: as in `fields`. Repeatable."
    ),
    click.option("--null", "nulls", multiple=True, metavar="TEXT", help="CSV: marks a missing value. Repeatable."),
    click.option("--sheet", metavar="NAME", help="XLSX: the sheet to read, if several have cells."),
    click.option(
        "--repeated-hour",
        type=click.Choice(["first", "second", "skip"]),
        help="The meaning of a local time that occurs twice (default: from the order of the rows).",
    ),
    click.option(
        "--skipped-hour",
        type=click.Choice(["shift", "skip"]),
        help="Move a local time that does not exist an hour on, or omit its row.",
    ),
)


def csv_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the options to a command."""
    for option in reversed(_OPTIONS):
        option(command)
    return command
