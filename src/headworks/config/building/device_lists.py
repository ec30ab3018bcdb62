"""Reads and validates the `hosts`, `tags` and `units` of a stage. Read next: `connectors/device_lists.py`."""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from decimal import Decimal
from typing import Any, NamedTuple

from headworks.config.building.declared import Declared
from headworks.config.reading.regular_files import read_regular_file
from headworks.config.schema.stages import Stage
from headworks.connectors.device_lists import DEVICE_COLUMNS, DEVICES_MAX, NODE_COLUMNS, TAGS_MAX, Row, further, pack
from headworks.connectors.lookups import LOOKUPS, parse_lookup
from headworks.connectors.modbus import declaration as modbus
from headworks.connectors.modbus import fields as modbus_fields
from headworks.connectors.opcua import declaration as opcua
from headworks.connectors.table import SOURCES
from headworks.errors import Refused
from headworks.model.stages import Address

FILE_BYTES_MAX = 4 << 20
PACKED_CHARS_MAX = 110_000
COLUMNS_MAX, CELL_CHARS_MAX, UNIT_CHARS_MAX = 50, 5000, 32
_REGISTER_COLUMNS = (
    "name",
    "table",
    "address",
    "type",
    "order",
    "scale",
    "offset",
    "null",
    "sf",
    "unit",
    "description",
)
_SYNONYMS = {  # of columns that must not silently become fields
    "hosts": dict.fromkeys(("unitid", "slave", "slave_id", "slaveid", "unit"), "unit_id")
    | dict.fromkeys(("ip", "ip_address"), "host"),
    "tags": {"node_id": "node", "nodeid": "node", "factor": "scale"},
}
_ENTRY = re.compile(r"(?:(?P<name>[^=]+)=)?(?P<host>[^/]*)(?:/(?P<unit_id>.*))?", re.DOTALL)
Located = list[tuple[str, Row]]  # rows, each with its file and line


class Lists(NamedTuple):
    """The packed lists. `fields` has the definitions of the tags, and `origins` their lines."""

    devices: str = ""
    tags: str = ""
    fields: Mapping[str, str] = {}
    origins: Mapping[str, str] = {}
    is_valid: bool = True


def build_units(declared: Declared, settings: Stage, address: Address) -> dict[str, str]:
    """The units of measurement."""
    if settings.units and SOURCES[address.kind].replayable:
        hint = "move it to the stage that reads the devices"
        declared.refuse(("units",), "`units` requires a source that cannot be replayed", hint, key=True)
    for name, unit in settings.units.items():
        if len(unit) > UNIT_CHARS_MAX or not unit.isprintable():
            declared.refuse(("units", name), f"a unit has up to {UNIT_CHARS_MAX} printable characters")
    return dict(settings.units)


def build_lists(declared: Declared, settings: Stage, address: Address) -> Lists:
    """Reports the first error."""
    key = "tags"
    try:
        tags = _tags(declared, settings, address) if settings.tags else []
        packed_tags = _packed(tags)
        column = "register" if address.kind == "modbus" else "node"
        fields = {row["name"]: row[column] for _, row in tags}
        key = "hosts" if settings.hosts else "from"
        devices = _packed(_devices(declared, settings, address, {*settings.fields, *fields}))
        if address.kind == "opc.tcp" and "sample" in address.options:
            _check_sampled([*({"name": name} for name in settings.fields), *(row for _, row in tags)])
    except Refused as error:
        declared.refuse((key,), error.message, error.hint)
        return Lists(is_valid=False)
    return Lists(devices, packed_tags, fields, {row["name"]: origin for origin, row in tags})


def _packed(rows: Located) -> str:
    if len(packed := pack([row for _, row in rows])) > PACKED_CHARS_MAX:
        message = f"the list takes {len(packed):,} bytes when compressed, and the limit is {PACKED_CHARS_MAX:,}"
        raise Refused(message, hint="remove long columns, or divide it among several stages")
    return packed


@contextmanager
def _at(origin: str) -> Iterator[None]:
    """Add the origin to an error."""
    try:
        yield
    except Refused as error:
        raise Refused(f"cannot use {origin}: {error.message}", hint=error.hint) from None


def _devices(declared: Declared, settings: Stage, address: Address, fields: Collection[str]) -> Located:
    if not settings.hosts:
        if modbus.is_list(address) and "hosts" not in declared.wrong:
            raise Refused("the host `*` requires `hosts`", hint="add `hosts: csv:meters.csv`")
        return []
    if not modbus.is_list(address):
        raise Refused("`hosts` requires a Modbus source with the host `*`", hint="write `from: modbus://*/1`")
    entries = [declared.text(entry, "hosts", index) for index, entry in enumerate(settings.hosts)]
    if len(entries) == 1 and re.search(r"(?i)^csv:|\.csv$", entries[0]):
        rows = _read(declared, "hosts", entries[0], texts=DEVICE_COLUMNS, required=("name", "host"))
    else:
        rows = [(f"`{entry[:80]}`", _entry(entry)) for entry in entries]
    if len(rows) > DEVICES_MAX:
        raise Refused(f"a stage has at most {DEVICES_MAX:,} devices", hint="use several stages")
    _check_further(further(rows[0][1], DEVICE_COLUMNS), {*modbus_fields.RESERVED, *fields})
    _check_names(rows, ())
    names: dict[modbus.DeviceAddress, str] = {}
    for origin, row in rows:
        with _at(origin):
            if (first := names.setdefault(modbus.device_address(address, row), row["name"])) != row["name"]:
                raise Refused(f"`{first}` has the same host, port and `unit_id`", hint="list each device once")
    return rows


def _entry(text: str) -> Row:
    match = _ENTRY.fullmatch(text)
    assert match, text
    return match.groupdict() | {"name": match["name"] or text}


def _tags(declared: Declared, settings: Stage, address: Address) -> Located:
    text = declared.text(settings.tags or "", "tags")
    if address.kind == "modbus":
        texts = set(_REGISTER_COLUMNS) - {"scale", "offset"}
        rows = _read(declared, "tags", text, texts=texts, required=("name", "table", "address"))
        if ignored := further(rows[0][1], _REGISTER_COLUMNS):
            message = f"these columns are ignored: {', '.join(ignored)}"
            declared.warn(("tags",), message, f"the known columns are {', '.join(_REGISTER_COLUMNS)}")
        rows = [(origin, _register(row)) for origin, row in rows]
    elif address.kind == "opc.tcp":
        rows = _read(declared, "tags", text, texts=(*NODE_COLUMNS, "unit", "device"), required=NODE_COLUMNS)
        columns = further(rows[0][1], NODE_COLUMNS)
        _check_further(columns, opcua.RESERVED)
        if "sample" in address.options:
            _check_further(columns, [row["name"] for _, row in rows])
        for _, row in rows:
            if row.get("device"):
                row["name"] = f"{row['device']}.{row['name']}"
    else:
        raise Refused("`tags` requires a Modbus or OPC UA source", hint="to add columns to other records, use `lookup`")
    _check_names(rows, settings.fields)
    return rows


def _register(row: Row) -> Row:
    """Translate the columns into the syntax of `fields`."""
    words = [row["table"].lower(), row["address"], (row.get("type") or "").lower(), (row.get("order") or "").upper()]
    if row.get("scale") not in (None, 1):
        words.append(f"* {row['scale']}")
    if row.get("offset"):
        words.append(f"+{row['offset']}".replace("+-", "-"))
    words += [f"{option}={row[option]}" for option in ("null", "sf") if row.get(option)]
    return {"name": row["name"], "register": " ".join(filter(None, words)), "unit": row.get("unit")}


def _check_names(rows: Located, fields: Collection[str]) -> None:
    origins = dict.fromkeys(fields, "`fields`")
    for origin, row in rows:
        if (name := row["name"]) in origins:
            raise Refused(f"cannot use {origin}: the name `{name[:80]}` is also in {origins[name]}")
        origins[name] = origin


def _check_further(columns: Collection[str], taken: Collection[str]) -> None:
    if clashes := {name.lower() for name in taken}.intersection(columns):
        raise Refused(f"the column `{min(clashes)}` has the name of another field", hint="rename the column")


def _check_sampled(rows: Sequence[Row]) -> None:
    if max(Counter(row.get("device") for row in rows).values(), default=0) > opcua.ROW_FIELDS_MAX:
        hint = "add a column `device` to `tags`, which gives each device its own row"
        raise Refused(f"a sampled row has at most {opcua.ROW_FIELDS_MAX} variables", hint=hint)


def _read(declared: Declared, key: str, text: str, *, texts: Collection[str], required: Sequence[str]) -> Located:
    """The rows of the file at a `csv:` address. `texts` are the columns that are never numbers."""
    from headworks.connectors.csv_files.tables import read_table

    address, rows = _file_address(text), Located()
    with _at(address.place):
        content = _content(declared.path(address.place, key))
        table = read_table(content, address.options, lambda name: _column(key, name) in texts)
        names = [_column(key, name) for name in table.names]
        if missing := [name for name in required if name not in names]:
            raise Refused(f"it has no column `{missing[0]}`", hint=f"its columns are {', '.join(names)[:500]}")
        if len(names) > COLUMNS_MAX:
            raise Refused(f"it has more than {COLUMNS_MAX} columns")
        if repeated := [name for name, count in Counter(names).items() if count > 1]:
            raise Refused(f"two columns stand for `{repeated[0]}`", hint="rename one of them")
        for line, cells in table.rows:
            row = dict(zip(names, map(_plain, cells.values()), strict=True))
            if empty := [name for name in required if not row[name]]:
                raise Refused(f"line {line} has no `{empty[0]}`")
            row["name"] = " ".join(unicodedata.normalize("NFC", row["name"]).split())
            if any(isinstance(cell, str) and len(cell) > CELL_CHARS_MAX for cell in row.values()):
                raise Refused(f"line {line} has a cell of more than {CELL_CHARS_MAX:,} characters")
            if len(rows) == TAGS_MAX:
                raise Refused(f"it has more than {TAGS_MAX:,} rows", hint="use several stages")
            rows.append((f"line {line} of {address.place}", row))
        if not rows:
            raise Refused("it has no rows")
    return rows


def _file_address(text: str) -> Address:
    if not text.startswith("csv:"):
        raise Refused(f"write `csv:{text[:80]}` for a file")
    try:
        address = parse_lookup(text)
    except ValueError as error:
        raise Refused(str(error)) from None
    if options := address.options.keys() & {"every", "empty"}:
        raise Refused(f"`{min(options)}` applies only to lookups", hint="`hw apply` reads this file again")
    if problem := LOOKUPS["csv"].problem(address):
        raise Refused(problem.message, hint=problem.hint)
    return address


def _content(path: str) -> bytes:
    if "${" in path:
        raise Refused("its path is known only when the stage starts", hint="use a path relative to this file")
    try:
        content = read_regular_file(path, FILE_BYTES_MAX + 1)
    except OSError as error:
        raise Refused((error.strerror or "unknown error").lower()) from None
    if len(content) > FILE_BYTES_MAX:
        raise Refused(f"it is larger than {FILE_BYTES_MAX >> 20} MiB")
    return content


def _column(key: str, title: str) -> str:
    """`Unit ID` becomes `unit_id`."""
    name = re.sub(r"\W+", "_", unicodedata.normalize("NFC", title).lower()).strip("_")[:63] or "column"
    return _SYNONYMS[key].get(name, name)


def _plain(cell: Decimal | bool | str | None) -> Any:
    if isinstance(cell, Decimal):
        return int(cell) if abs(cell) < 1 << 63 and cell == int(cell) else float(cell)
    return cell
