"""Reads the list of new names that `--names` gives to a load or a correction."""

from typing import IO, NamedTuple

from headworks.connector_api.lists.sheets import WORKBOOK, TooLong, read_sheet
from headworks.connector_api.lists.titles import normal_title, title_key
from headworks.errors import Refused
from headworks.foundation.control_characters import escape_controls
from headworks.model.signals.device_values import example
from headworks.model.stage.specs import Address
from headworks.tabular.layout import STRUCK, Sheet

BYTES_MAX, NAME_CHARS_MAX = 16 << 20, 300
_COLUMNS = {
    **dict.fromkeys(("old", "oldname", "oldkey", "from", "tag", "tagname"), "old"),
    **dict.fromkeys(("new", "newname", "newkey", "to", "key"), "key"),
    **dict.fromkeys(("field", "newfield"), "field"),
}
_HINT = "give it the header `old,key`, or for a load also `old,key,field`"


class NewName(NamedTuple):
    """A part that the list has no column for is empty."""

    key: str
    field: str


def read_names(file: IO[bytes]) -> dict[str, NewName]:
    """The new name of each old one. Raises Refused."""
    try:
        if len(content := file.read(BYTES_MAX + 1)) > BYTES_MAX:
            raise Refused(f"it is larger than {BYTES_MAX >> 20} MB", hint="split it")
        address = Address(WORKBOOK if content.startswith(b"PK\x03\x04") else "csv", "", "", {})
        try:
            sheet = read_sheet(content, address, _COLUMNS)
        except TooLong:
            raise
        except Refused as error:  # its hints are about the options of an address
            raise Refused(error.message, hint=f"use one table, in UTF-8 or XLSX; {_HINT}") from error
        return _names(sheet)
    except Refused as error:
        raise Refused(escape_controls(f"cannot use {file.name}: {error.message}"), hint=error.hint) from error


def _names(sheet: Sheet) -> dict[str, NewName]:
    columns = [_COLUMNS.get(title_key(normal_title(title))) for title in sheet.header]
    positions = {column: index for index, column in enumerate(columns) if column}
    if "old" not in positions or len(positions) < 2 or len(positions) < len(list(filter(None, columns))):
        raise Refused(f"its titles are {', '.join(sheet.header)[:200]}", hint=_HINT)
    if not sheet.rows:
        raise Refused("it has no names")
    names = dict[str, NewName]()
    for line, cells in sheet.rows:
        row = {column: cells[index].strip() if index < len(cells) else "" for column, index in positions.items()}
        if sheet.delimiter and any(map(str.strip, cells[len(columns) :])):
            raise Refused(f"line {line} has more cells than the header", hint="quote a name that has the delimiter")
        for column, text in row.items():
            is_error = STRUCK in text or text in ("#N/A", "#REF!", "#VALUE!", "#NAME?", "#CALC!")
            if is_error or not 0 < len(text) <= NAME_CHARS_MAX:
                hint = f"write a name of up to {NAME_CHARS_MAX} characters, or delete the row"
                raise Refused(f"line {line}: {example(text)} is not valid as `{column}`", hint=hint)
        name = NewName(row.get("key", ""), row.get("field", ""))
        if names.setdefault(row["old"], name) != name:
            raise Refused(f"line {line}: {example(row['old'])} already has another new name", hint="delete one row")
    return names
