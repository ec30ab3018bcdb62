"""Turns the labels of a tag list, such as `Voltage L1-N`, into field names."""

import re
import unicodedata
import zlib
from collections import Counter

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.formats import ListTable, TagsFormat

NAME_CHARS_MAX = 63
_RECORD_PARTS = ("quality", "key", "time", "headers")
_LETTERS = str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue", "ø": "o", "æ": "ae", "ł": "l"})


def resolve_names(table: ListTable, tags: TagsFormat) -> None:
    """A valid name is kept. Vendors repeat labels, so these get their address, which no other row can change."""
    rows = list(table.rows.values())
    if tags.has_free_names:
        for row in rows:
            row.update({column: _free_name(row[column]) for column in ("name", "device") if row.get(column)})
        return
    written = [f"{row['name']} {row.get('address')}" for row in rows]
    for row in rows:
        row["name"] = identifier(row["name"] or "") or _with_suffix("value", row, ("address",))
    if table.is_native and not table.is_export:
        return
    compared = [row["name"] if table.is_native else row["name"].lower() for row in rows]
    labels = Counter(compared)
    addressed = Counter((name, row.get("address")) for name, row in zip(compared, rows, strict=True))
    for name, row in zip(compared, rows, strict=True):
        if addressed[name, row.get("address")] > 1:
            row["name"] = _with_suffix(row["name"], row, tags.location_columns)
        elif labels[name] > 1:
            row["name"] = _with_suffix(row["name"], row, ("address",))
    if table.is_export:  # long names, and their addresses, may differ only in the part that was cut off
        labels = Counter(row["name"] for row in rows)
        for text, row in zip(written, rows, strict=True):
            if labels[row["name"]] > 1:
                row["name"] = f"{row['name'][: NAME_CHARS_MAX - 9]}_{zlib.crc32(text.encode()):08x}"


def _free_name(label: str) -> str:
    if re.fullmatch(r"[\w.-]+", label):
        return label
    return re.sub(r"[^\w.-]+", "_", label.lower()).strip("_.-") or label


def identifier(label: str) -> str:
    """A valid field name; empty if the label has no Latin letter or digit."""
    name = label if label.isascii() and label.isidentifier() else _snake_case(label)
    if name[:1].isdigit() or name.lower() in _RECORD_PARTS:
        name = f"value_{name.lower()}"
    return name[:NAME_CHARS_MAX]


def _snake_case(label: str) -> str:
    letters = unicodedata.normalize("NFKD", label.casefold().translate(_LETTERS))
    unaccented = "".join(letter for letter in letters if not unicodedata.combining(letter))
    return "_".join(re.findall("[a-z0-9]+", unaccented))


def _with_suffix(name: str, row: Row, columns: tuple[str, ...]) -> str:
    suffix = _snake_case(" ".join(row.get(column) or "" for column in columns))[: NAME_CHARS_MAX // 2]
    return f"{name[: NAME_CHARS_MAX - len(suffix) - 1]}_{suffix}"
