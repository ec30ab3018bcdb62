"""The `hosts` and `tags` of a stage. Pure.

The rows are part of the stage's spec, so a changed file is a changed configuration, and rollbacks, backups and other
nodes need no file. They are compressed, because a stage receives its spec in one environment variable.
Read next: `config/building/device_lists.py`, which reads the files.
"""

import base64
from collections.abc import Collection, Sequence
from decimal import Decimal
from typing import Any
lazy import lzma

import msgspec

from headworks.model.records.field_types import BOOLEAN, FLOAT64, INT64, TEXT, FieldType

DEVICES_MAX, TAGS_MAX = 2000, 20_000
UNIT_CHARS_MAX = 32
DEVICE_COLUMNS = ("name", "host", "port", "unit_id")
NODE_COLUMNS = ("name", "node")
Row = dict[str, Any]
_TYPES = {bool: BOOLEAN, float: FLOAT64, int: INT64}


def pack(rows: Sequence[Row]) -> str:
    """Encode rows by column, which compresses several times better."""
    if not rows:
        return ""
    names = dict.fromkeys(name for row in rows for name in row)
    columns = msgspec.json.encode({name: [row.get(name) for row in rows] for name in names})
    return base64.b64encode(lzma.compress(columns, filters=[{"id": lzma.FILTER_LZMA2, "dict_size": 1 << 20}])).decode()


def unpack(text: str) -> list[Row]:
    """The inverse of `pack`. Every row has every column."""
    if not text:
        return []
    columns = msgspec.json.decode(lzma.decompress(base64.b64decode(text)))
    return [dict(zip(columns, cells, strict=True)) for cells in zip(*columns.values(), strict=True)]


def plain_cell(cell: Decimal | bool | str | None) -> Any:
    """A cell as a JSON value."""
    if isinstance(cell, Decimal):
        return int(cell) if abs(cell) < 1 << 63 and cell == int(cell) else float(cell)
    return cell


def further(row: Row, known: Collection[str]) -> Row:
    """The cells that become fields."""
    return {name: cell for name, cell in row.items() if name not in known}


def column_types(rows: Sequence[Row]) -> dict[str, FieldType]:
    """The type of each column that has a value."""
    kinds: dict[str, set[type]] = {}
    for row in rows:
        for name, cell in row.items():
            if cell is not None:
                kinds.setdefault(name, set()).add(type(cell))
    return {
        name: next((field_type for kind, field_type in _TYPES.items() if kind in present), TEXT)
        for name, present in kinds.items()
    }
