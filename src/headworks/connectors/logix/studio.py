"""Turns the tags that Studio 5000 exports into one row for each value. Pure. Read next: `l5x.py`."""

import re
from collections.abc import Iterator, Mapping
from itertools import islice, product
from typing import NamedTuple

from headworks.connector_api.lists.exports import Cells, Export, ExportRows
from headworks.connector_api.lists.findings import part_of_line
from headworks.connectors.logix.tags import ELEMENTARY_TYPES, NAME_CHARS_MAX
from headworks.errors import Refused

ELEMENTS_MAX = 10  # of each array, as in `hw init --from`
VISITS_MAX = 100_000  # of tags, members and elements
_READABLE = {"STRING", *(name for name, _ in ELEMENTARY_TYPES.values())}
_TYPE = r"(?P<name>[^\[\]]+)(?:\[(?P<sizes>[0-9]{1,9}(?:[, ]+[0-9]{1,9}){0,2})\])?"
_OTHER_ROWS = "TAG|ALIAS|.*COMMENT|TYPE|TEXTBOX|REMARK|[0-9.]+"
_BY_HAND = "write the values that you need into `fields`"


class Member(NamedTuple):
    """`type` may have dimensions, as in `DINT[3,5]`."""

    name: str
    type: str


Structures = Mapping[str, list[Member]]  # the readable members, by the upper-case name of their type
_PREDEFINED: Structures = {
    name: [*(Member(word, "DINT") for word in words.split()), *(Member(flag, "BOOL") for flag in flags.split())]
    for name, words, flags in (("TIMER", "PRE ACC", "EN TT DN"), ("COUNTER", "PRE ACC", "CU CD DN OV UN"))
}


def convert(rows: ExportRows, defined: Structures | None = None) -> None:
    """Only an L5X file defines structures. A CSV file also has comments, and the local tags of instructions."""
    tags = {}
    for line, cells in list(rows.by_line.items()):
        kind = cells.get("type", "TAG").upper()
        if kind in ("TAG", "ALIAS") and not cells.get("scope", "").upper().endswith(":AOI"):
            tags[line] = cells
        elif not re.fullmatch(_OTHER_ROWS, kind):
            rows.skip(line, "their TYPE is neither TAG nor ALIAS")
    expansion = _Expansion(rows, tags, defined)
    rows.by_line = {}
    for line, cells in tags.items():
        if re.search(r"(?i)Usage *:= *InOut", cells.get("attributes", "")):
            rows.skip(line, "they are InOut parameters, which refer to other tags", "read the connected tags")
            continue
        if re.search(r"(?i)ExternalAccess *:= *None", cells.get("attributes", "")):
            rows.skip(line, "they have no external access", "set their External Access to Read Only")
            continue
        values = list(expansion.values(line, _address(cells, cells.get("name", "")), expansion.type_of(cells)))
        for address, type_name in values:
            row = cells | {"name": address.replace(",", "_"), "address": address, "datatype": type_name}
            rows.by_line[part_of_line(line, len(rows.by_line) + 1)] = row


def _address(cells: Cells, name: str) -> str:
    return f"Program:{cells['scope']}.{name}" if cells.get("scope") else name


class _Expansion:
    """Replaces structures with their members, and arrays with their first elements."""

    def __init__(self, rows: ExportRows, tags: Mapping[int, Cells], defined: Structures | None) -> None:
        self._rows = rows
        self._structures = {**_PREDEFINED, **(defined or {})}
        self._member_types = {
            (structure, member.name.upper()): member.type
            for structure, members in self._structures.items()
            for member in members
        }
        self._types = {_address(tag, tag.get("name", "")).upper(): tag.get("datatype", "") for tag in tags.values()}
        self._remedy = "export the project as L5X, which defines its structures" if defined is None else _BY_HAND
        self._visits = 0

    def type_of(self, cells: Cells) -> str:
        """An alias has the type of its target, which is unknown for the data of an I/O module."""
        if cells.get("datatype"):
            return cells["datatype"]
        target = cells.get("specifier", "").upper()
        if re.search(r"\.[0-9]+$", target):
            return "BOOL"
        type_name = ""
        for index, part in enumerate(target.split(".")):
            name, bracket, _ = part.partition("[")
            if index:
                type_name = self._member_types.get((type_name.upper(), name), "")
            else:
                type_name = self._types.get(_address(cells, name).upper(), self._types.get(name, ""))
            if bracket:
                type_name = type_name.partition("[")[0]
        return type_name or ("REAL" if re.search(r"RADIX *:= *Float", cells.get("attributes", "")) else "")

    def values(self, line: int, address: str, type_text: str) -> Iterator[tuple[str, str]]:
        """The address and type of each value. The limit of an address also ends a type that contains itself."""
        self._visits += 1
        if self._visits > VISITS_MAX:
            hint = "select some tags, as in `only=name:Tank*` or `only=scope:MainProgram`"
            raise Refused(f"its tags have more than {VISITS_MAX:,} members and elements", hint=hint)
        match = re.fullmatch(_TYPE, type_text)
        if len(address) > NAME_CHARS_MAX:
            self._rows.skip(line, f"their names have more than {NAME_CHARS_MAX} characters")
        elif not match:
            self._rows.skip(line, "the file does not state their type", _BY_HAND)
        elif match["sizes"]:
            for index in self._indexes(line, match["sizes"]):
                yield from self.values(line, f"{address}[{index}]", match["name"])
        elif type_text.upper() in _READABLE:
            yield address, type_text.upper()
        elif members := self._structures.get(type_text.upper()):
            for member in members:
                yield from self.values(line, f"{address}.{member.name}", member.type)
        else:
            self._rows.skip(line, "their type, or that of a member, is unknown or not supported", self._remedy)

    def _indexes(self, line: int, sizes: str) -> list[str]:
        ranges = [range(min(int(size), ELEMENTS_MAX + 1)) for size in re.findall("[0-9]+", sizes)]
        indexes = [",".join(map(str, index)) for index in islice(product(*ranges), ELEMENTS_MAX + 1)]
        if len(indexes) > ELEMENTS_MAX:
            self._rows.findings.warn(f"only the first {ELEMENTS_MAX} elements of an array are read", _BY_HAND, line)
        return indexes[:ELEMENTS_MAX]


STUDIO = Export(
    "export of Studio 5000",
    titles="specifier",
    unless="address",
    convert=convert,
    ignored="type|scope|specifier|attributes",
    has_short_rows=True,
)
