"""Reads and validates the `hosts`, `tags` and `units` of a stage. Read next: `connectors/device_lists.py`."""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Collection, Hashable, Iterator, Mapping
from contextlib import contextmanager
from decimal import Decimal
from typing import Any, NamedTuple

from headworks.config.building.declared import Declared
from headworks.config.reading.regular_files import read_regular_file
from headworks.config.schema.stages import Stage
from headworks.connectors.device_lists import DEVICES_MAX, TAGS_MAX, Row, further, pack
from headworks.connectors.list_formats import HostsFormat, ListFormat, TagsFormat, check_other_columns
from headworks.connectors.lookups import LOOKUPS, parse_lookup
from headworks.connectors.table import SOURCES
from headworks.errors import Refused
from headworks.model.stages import Address

FILE_BYTES_MAX = 4 << 20
PACKED_CHARS_MAX = 110_000
COLUMNS_MAX, CELL_CHARS_MAX, UNIT_CHARS_MAX = 50, 5000, 32
_SYNONYMS = {"hosts": {"ip": "host", "ip_address": "host"}, "tags": {"factor": "scale"}}
_ENTRY = re.compile(r"(?:(?P<name>[^=]+)=)?(?P<host>[^/]*)(?:/(?P<path>.*))?", re.DOTALL)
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
    source = SOURCES[address.kind].for_address(address)
    key = "tags"
    try:
        tags = _tags(declared, settings, source.tags) if settings.tags else []
        packed_tags = _packed(tags)
        fields = {}
        if source.tags:
            key = "tags" if settings.tags else "from"
            source.tags.check(address, settings.fields, [row for _, row in tags])
            fields = {row["name"]: row[source.tags.definition] for _, row in tags}
        key = "hosts" if settings.hosts else "from"
        devices = _packed(_devices(declared, settings, address, source.hosts, {*settings.fields, *fields}))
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


def _devices(
    declared: Declared, settings: Stage, address: Address, hosts: HostsFormat | None, fields: Collection[str]
) -> Located:
    if not settings.hosts:
        if hosts and hosts.is_list(address) and "hosts" not in declared.wrong:
            raise Refused("the host `*` requires `hosts`", hint="add `hosts: csv:meters.csv`")
        return []
    if not hosts:
        raise Refused("`hosts` requires a source that polls devices", hint="use a stage for each server")
    if not hosts.is_list(address):
        raise Refused("`hosts` requires a source with the host `*`", hint=f"write `from: {hosts.example}`")
    entries = [declared.text(entry, "hosts", index) for index, entry in enumerate(settings.hosts)]
    if len(entries) == 1 and re.search(r"(?i)^csv:|\.csv$", entries[0]):
        rows = _read(declared, "hosts", entries[0], hosts)
    else:
        rows = [(f"`{entry[:80]}`", _entry(entry, hosts)) for entry in entries]
    if len(rows) > DEVICES_MAX:
        raise Refused(f"a stage has at most {DEVICES_MAX:,} devices", hint="use several stages")
    check_other_columns(further(rows[0][1], hosts.columns), {*hosts.reserved, *fields})
    _check_names(rows, ())
    names: dict[Hashable, str] = {}
    for origin, row in rows:
        with _at(origin):
            if (first := names.setdefault(hosts.locate(address, row), row["name"])) != row["name"]:
                raise Refused(f"`{first}` has the same {hosts.identity}", hint="list each device once")
    return rows


def _entry(text: str, hosts: HostsFormat) -> Row:
    match = _ENTRY.fullmatch(text)
    assert match, text
    row = {"name": match["name"] or text, "host": match["host"]}
    if hosts.path_column:
        row[hosts.path_column] = match["path"]
    elif match["path"] is not None:
        raise Refused(f"`{text[:80]}` is not a valid host and port", hint="write NAME=HOST:PORT")
    return row


def _tags(declared: Declared, settings: Stage, tags: TagsFormat | None) -> Located:
    if not tags:
        raise Refused(
            "`tags` requires a source that reads devices", hint="to add columns to other records, use `lookup`"
        )
    rows = _read(declared, "tags", declared.text(settings.tags or "", "tags"), tags)
    if not tags.keeps_other_columns and (ignored := further(rows[0][1], tags.columns)):
        message = f"these columns are ignored: {', '.join(ignored)}"
        declared.warn(("tags",), message, f"the known columns are {', '.join(tags.columns)}")
    translated = Located()
    for origin, row in rows:
        with _at(origin):
            translated.append((origin, tags.translate(row)))
    _check_names(translated, settings.fields)
    return translated


def _check_names(rows: Located, fields: Collection[str]) -> None:
    origins = dict.fromkeys(fields, "`fields`")
    for origin, row in rows:
        if (name := row["name"]) in origins:
            raise Refused(f"cannot use {origin}: the name `{name[:80]}` is also in {origins[name]}")
        origins[name] = origin


def _read(declared: Declared, key: str, text: str, list_format: ListFormat) -> Located:
    """The rows of the file at a `csv:` address."""
    from headworks.connectors.csv_files.tables import read_table

    address, rows = _file_address(text), Located()
    texts = set(list_format.columns) - {"scale", "offset"}
    synonyms = {**_SYNONYMS[key], **list_format.synonyms}
    with _at(address.place):
        content = _content(declared.path(address.place, key))
        table = read_table(content, address.options, lambda name: _column(synonyms, name) in texts)
        names = [_column(synonyms, name) for name in table.names]
        if missing := [name for name in list_format.required if name not in names]:
            raise Refused(f"it has no column `{missing[0]}`", hint=f"its columns are {', '.join(names)[:500]}")
        if len(names) > COLUMNS_MAX:
            raise Refused(f"it has more than {COLUMNS_MAX} columns")
        if repeated := [name for name, count in Counter(names).items() if count > 1]:
            raise Refused(f"two columns stand for `{repeated[0]}`", hint="rename one of them")
        for line, cells in table.rows:
            row = dict(zip(names, map(_plain, cells.values()), strict=True))
            if empty := [name for name in list_format.required if not row[name]]:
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


def _column(synonyms: Mapping[str, str], title: str) -> str:
    """`Unit ID` becomes `unit_id`."""
    name = re.sub(r"\W+", "_", unicodedata.normalize("NFC", title).lower()).strip("_")[:63] or "column"
    return synonyms.get(name, name)


def _plain(cell: Decimal | bool | str | None) -> Any:
    if isinstance(cell, Decimal):
        return int(cell) if abs(cell) < 1 << 63 and cell == int(cell) else float(cell)
    return cell
