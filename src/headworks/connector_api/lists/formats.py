"""The types with which a source declares its `hosts` and `tags`.

Read next: `connectors/modbus/lists.py`, an example.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.exports import Export
from headworks.connector_api.lists.findings import Findings
from headworks.errors import Refused
from headworks.model.stage.specs import Address
lazy from headworks.tabular.layout import Sheet


class Lookalike(NamedTuple):
    """Columns that the user must map, unless one of `settings` has a column. The others are regular expressions."""

    titles: str
    settings: tuple[str, ...]
    cells: str = ".+"  # at least one must match


class Selector(NamedTuple):
    """Columns that identify the device of a tag, so all rows that a stage reads must agree in them."""

    titles: str  # a pattern for a whole `title_key`
    option: str = ""  # the key in `TagsFormat.source` whose value selects the rows
    prefix: str = ""  # a pattern for the start of a cell, if only that identifies the device
    unless: str = ""  # a setting that tells the devices apart
    cells: str = ""  # if the title may also be that of a label, a pattern that at least one cell must match


IP_ADDRESS = r"[0-9]{1,3}(\.[0-9]{1,3}){3}(:[0-9]+)?"
SELECTORS = (
    Selector("(plc|device|controller)?(host(name)?|ip(ad+r(esse?)?)?)", option="host"),
    Selector("(plc|sps|cpu|connection|verbindung)(name|id|no|nr|number)?", unless="unit_id"),
    Selector("controller(name|id|no|nr|number)?", unless="unit_id", cells=rf"(?i).*(plc|sps|cpu).*|{IP_ADDRESS}"),
)


@dataclass
class ListTable:
    """A list while it is being read."""

    rows: dict[int, Row]  # by line; the cells by setting
    titles: Mapping[str, str]  # by setting
    other_titles: Sequence[str]
    mapped: Collection[str]  # the settings that the option `map` assigns
    is_native: bool  # the required columns have our own titles, so the conventions of the manual apply
    options: Mapping[str, str]
    delimiter: str  # empty for a workbook
    findings: Findings
    decimal_marks: str = ".,"  # the separators that are still possible
    headings: dict[int, str] = field(default_factory=dict)  # by line
    sheet_name: str = ""
    is_export: bool = False
    written_titles: dict[str, str] = field(default_factory=dict)  # by setting, with their punctuation
    descriptions: dict[int, dict[str, str]] = field(default_factory=dict)  # the free text, by line and title
    # By title and line, the columns that have no setting and that the user has not mapped.
    unused_cells: dict[str, dict[int, str]] = field(default_factory=dict)

    def cells(self, setting: str) -> list[str]:
        """The non-empty cells of a column."""
        return [row[setting] for row in self.rows.values() if row.get(setting)]


@dataclass(frozen=True, kw_only=True)
class ListFormat:
    """The columns of a list. Its functions raise Refused."""

    columns: tuple[str, ...]  # the settings; `scale` and `offset` are numbers, and all others strings
    required: tuple[str, ...]
    # The columns of which one can replace a required one; none if `normalize` supplies it.
    alternatives: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    # Protocol-specific titles by setting, separated by spaces. It may add settings for `normalize`.
    titles: Mapping[str, str] = field(default_factory=dict)
    # By setting, a pattern for cells that identify its column under a vague title such as `Type`.
    contents: Mapping[str, str] = field(default_factory=dict)
    lookalikes: tuple[Lookalike, ...] = ()
    options: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # of the file's address, with any choices
    keeps_other_columns: bool = True  # as fields; otherwise they are ignored
    unused_titles: str = "description"  # a pattern for the columns that are ignored without a warning
    usual_sheets: tuple[str, ...] = ()  # the first of these is read if several sheets of a workbook look like a list
    exports: tuple[Export, ...] = ()
    # By the name of a format in `file_formats.py`, the reader of a file that is no table with a header.
    readers: Mapping[str, Callable[[bytes, Address], tuple[Sheet, Export]]] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class HostsFormat(ListFormat):
    """A row for each device. Other columns become fields."""

    required: tuple[str, ...] = ("name", "host")
    is_list: Callable[[Address], bool]  # whether the address has the host `*`
    example: str  # of such an address
    locate: Callable[[Address, Row], Hashable]  # validates a row; no two rows may have the same result
    identity: str = "host and port"  # describes that result
    reserved: Collection[str] = ()  # the names of fields that the source adds
    path_column: str = ""  # the column for X in an inline entry `NAME=HOST/X`


@dataclass(frozen=True, kw_only=True)
class TagsFormat(ListFormat):
    """A row for each value."""

    translate: Callable[[Row], Row]  # returns the row to store; optional columns may be missing or None
    definition: str  # the column of a stored row that has the syntax of `fields`
    keeps_other_columns: bool = False
    has_free_names: bool = False  # names may have any letter, `.` and `-`; otherwise they are ASCII identifiers
    location_columns: tuple[str, ...] = ("address", "type")  # distinguish rows with the same name and address
    selectors: tuple[Selector, ...] = SELECTORS
    # The `host` and the options of the stage that reads the list, as far as they are known during validation.
    source: Mapping[str, str] = field(default_factory=dict)
    normalize: Callable[[ListTable], None] = lambda _: None  # rewrites vendors' notations before `translate`
    # Validates the stored rows, which may be none, together with the names in `fields`.
    check: Callable[[Address, Collection[str], Sequence[Row]], None] = lambda _address, _fields, _rows: None


def check_other_columns(columns: Collection[str], taken: Collection[str]) -> None:
    """Refuse a column that would replace another field of the record."""
    if clashes := {name.lower() for name in taken}.intersection(columns):
        raise Refused(f"the column `{min(clashes)}` has the name of another field", hint="rename the column")
