"""The types with which a source declares its `hosts` and `tags`. Read next: `modbus/lists.py`, an example."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field

from headworks.connectors.device_lists import Row
from headworks.errors import Refused
from headworks.model.stages import Address


@dataclass(frozen=True, kw_only=True)
class ListFormat:
    """The columns of a list. Its functions raise Refused."""

    columns: tuple[str, ...]  # the settings; `scale` and `offset` are numbers, and all others strings
    required: tuple[str, ...]
    synonyms: Mapping[str, str] = field(default_factory=dict)  # protocol-specific titles, and their columns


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
    keeps_other_columns: bool = False  # otherwise they are ignored
    # Validates the stored rows, which may be none, together with the names in `fields`.
    check: Callable[[Address, Collection[str], Sequence[Row]], None] = lambda _address, _fields, _rows: None


def check_other_columns(columns: Collection[str], taken: Collection[str]) -> None:
    """Refuse a column that would replace another field of the record."""
    if clashes := {name.lower() for name in taken}.intersection(columns):
        raise Refused(f"the column `{min(clashes)}` has the name of another field", hint="rename the column")
