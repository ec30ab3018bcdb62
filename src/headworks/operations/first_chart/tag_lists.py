"""The `tags` of a new stage: a list written from discovered points, or the user's own."""

import csv
import io
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from headworks.config.building.list_files import FILE_BYTES_MAX
from headworks.config.reading.regular_files import read_regular_file
from headworks.connector_api.declaration import Connector
from headworks.connector_api.discovery import FoundPoint
from headworks.connector_api.lists.device_lists import UNIT_CHARS_MAX
from headworks.connector_api.lists.findings import Findings
from headworks.connector_api.lists.formats import TagsFormat
from headworks.connector_api.lists.names import NAME_CHARS_MAX, identifier
from headworks.connector_api.lists.reading import read_list
from headworks.errors import Refused
from headworks.foundation.spreadsheet_text import escape_formula
from headworks.model.stage.specs import Address

TEXT_CHARS_MAX = {"description": 200, "unit": UNIT_CHARS_MAX}  # the optional columns, the least important first
FREE_NAME_CHARS_MAX = 100
_CSV = Address("csv", "tags.csv", "", {})
Cells = Mapping[str, str]


class TagList(NamedTuple):
    """`address` is the value of `tags`. `is_in_place`: the file is already in the platform's directory."""

    address: str
    file: Path
    content: bytes
    is_in_place: bool = False


def given_list(text: str, directory: Path) -> TagList:
    """The list in the option `--tags`, which is `FILE[?OPTIONS]`. Raises Refused."""
    name, mark, options = re.sub("^(csv|xlsx|l5x):", "", text).partition("?")
    path = Path(name)
    kinds = (kind for kind in ("xlsx", "l5x") if text.startswith(f"{kind}:") or path.suffix.lower() == f".{kind}")
    kind = next(kinds, "csv")
    try:
        content = read_regular_file(name, FILE_BYTES_MAX[kind] + 1)
    except OSError as error:
        raise Refused(f"cannot read {name}: {(error.strerror or 'unknown error').lower()}") from None
    copy = directory / path.name
    is_in_place = copy.exists() and copy.samefile(path)
    return TagList(f"{kind}:{quote(path.name)}{mark}{options}", Path(path.name), content, is_in_place)


def discovered_list(
    name: str, points: Sequence[FoundPoint], address: Address, connector: Connector
) -> tuple[TagList | None, list[str]]:
    """The list, unless it would be empty, and the names of the points that a list cannot express."""
    assert connector.tags, address.kind
    rows = list[Cells]()
    skipped = []
    names = set[str]()
    definitions = set[tuple[str, ...]]()
    for point in points:
        definition = tuple(cell for column, cell in point.cells.items() if column not in TEXT_CHARS_MAX)
        if definition in definitions:
            continue
        definitions.add(definition)
        variants = _variants(point, _field_name(point.name, connector.tags), names)
        if row := next((row for row in variants if _is_valid(row, address, connector)), None):
            rows.append(row)
            names.add(row["name"].lower())
        else:
            skipped.append(point.name)
    if not rows:
        return None, skipped
    return TagList(f"csv:{name}.csv", Path(f"{name}.csv"), _csv_text(rows, connector.tags)), skipped


def plain_text(text: str, chars_max: int) -> str:
    """One short line without control characters."""
    return " ".join("".join(char if char.isprintable() else " " for char in text).split())[:chars_max]


def _field_name(label: str, tags: TagsFormat) -> str:
    if tags.has_free_names:
        return re.sub(r"[^\w.-]+", "_", label)[-FREE_NAME_CHARS_MAX:].strip("_.-") or "value"
    return identifier(label) or "value"


def _unique(name: str, taken: set[str]) -> str:
    unique = name
    number = 1
    while unique.lower() in taken:
        number += 1
        unique = f"{name[: NAME_CHARS_MAX - 8]}_{number}"
    return unique


def _variants(point: FoundPoint, name: str, taken: set[str]) -> Iterable[Cells]:
    """The reader of lists gives a meaning to some text, such as the name `spare`, or the unit `0.1 V`."""
    cells = dict(point.cells)
    if any(char.isalpha() and not identifier(char) and char not in name for char in point.name):  # such as Chinese
        cells["description"] = ": ".join(filter(None, (point.name, cells.get("description"))))
    texts = {
        column: escape_formula(plain_text(cells.get(column, ""), chars_max - 1)) or ""
        for column, chars_max in TEXT_CHARS_MAX.items()
    }
    for omitted in ((), *([column] for column in texts), texts):
        for candidate in (name, f"value_{name}"[:NAME_CHARS_MAX]):
            yield {**point.cells, **texts, **dict.fromkeys(omitted, ""), "name": _unique(candidate, taken)}


def _is_valid(row: Cells, address: Address, connector: Connector) -> bool:
    """Whether a list with only this row is read as it was written."""
    tags = connector.tags
    assert tags, address.kind
    if not all(cell.isprintable() and cell == cell.strip() == escape_formula(cell) for cell in row.values()):
        return False
    findings = Findings(_CSV.place)
    rows = list(read_list(_csv_text([row], tags), _CSV, tags, findings).values())
    if findings.grouped() or len(rows) != 1 or rows[0]["name"] != row["name"] or rows[0].get("scale") not in (None, 1):
        return False
    try:
        stored = tags.translate(rows[0])
    except Refused:
        return False
    fields = {stored["name"]: stored[tags.definition]}
    problems = connector.check_fields(address, fields) if connector.check_fields else ()
    return all(problem.is_warning for problem in problems)


def _csv_text(rows: Sequence[Cells], tags: TagsFormat) -> bytes:
    """With a byte order mark, without which Excel misreads `°C`."""
    used = {column for row in rows for column, cell in row.items() if cell}
    text = io.StringIO()
    writer = csv.DictWriter(text, [name for name in tags.columns if name in used], "", "ignore", lineterminator="\n")
    writer.writeheader()
    writer.writerows(rows)
    content = text.getvalue()
    return content.encode("ascii" if content.isascii() else "utf-8-sig")
