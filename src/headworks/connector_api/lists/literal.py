"""Reads a CSV list as 0.4.0 did: with the documented titles only, and without interpreting cells.

In `version: 1`, a list that is valid in this reading keeps its rows. Do not extend it; see `reading.py`.
"""

from itertools import islice

from headworks.connector_api.lists.device_lists import TAGS_MAX, Row, plain_cell
from headworks.connector_api.lists.formats import ListFormat
from headworks.connector_api.lists.reading import single_spaced
from headworks.connector_api.lists.sheets import CELL_CHARS_MAX, COLUMNS_MAX
from headworks.connector_api.lists.titles import normal_title
from headworks.errors import Refused
from headworks.model.stage.specs import Address
from headworks.tabular.tables import read_table


def read_literally(content: bytes, address: Address, list_format: ListFormat) -> dict[int, Row]:
    """The rows by line; none if the list is invalid in this reading."""
    synonyms = list_format.released_synonyms or {}
    texts = set(list_format.columns) - {"scale", "offset"}

    def column(title: str) -> str:
        return synonyms.get(normal_title(title), normal_title(title))

    try:
        table = read_table(content, address.options, lambda title: column(title) in texts)
    except Refused:
        return {}
    names = list(map(column, table.names))
    if len(names) > COLUMNS_MAX or len(set(names)) < len(names):
        return {}
    rows = {}
    for line, cells in islice(table.rows, TAGS_MAX + 1):
        row = dict(zip(names, map(plain_cell, cells.values()), strict=True))
        if not all(map(row.get, list_format.required)) or any(len(str(cell)) > CELL_CHARS_MAX for cell in row.values()):
            return {}
        row["name"] = single_spaced(row["name"])
        rows[line] = {
            name: row[name] for name in names if list_format.keeps_other_columns or name in list_format.columns
        }
    return rows if len(rows) <= TAGS_MAX else {}
