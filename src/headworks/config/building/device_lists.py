"""Reads and validates the keys of a stage that describe devices. Read next: `connector_api/lists/device_lists.py`."""

import re
from collections.abc import Callable, Collection, Hashable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from headworks.config.building.declared import Declared
from headworks.config.building.list_files import Rows, report
from headworks.config.building.node_lists import AssignedRows, check_variables, read_assigned
from headworks.config.schema.stages import Stage
from headworks.connector_api.declaration import Connector, unresolved_options
from headworks.connector_api.lists.dates import FROM, UNTIL
from headworks.connector_api.lists.device_lists import DEVICES_MAX, UNIT_CHARS_MAX, Row, further, pack, unpack
from headworks.connector_api.lists.findings import Finding, Findings, line_of
from headworks.connector_api.lists.formats import HostsFormat, check_other_columns
from headworks.connector_api.lists.node_lists import ASSIGNED, VARIABLE_COLUMNS, grouped, with_placeholders
from headworks.connector_api.polling.fields import FIELDS_MAX
from headworks.connector_api.registry import SOURCES
from headworks.errors import Refused
from headworks.foundation.durations import duration
from headworks.model.stage.specs import BY_NODE, ONLY_CHANGES, Address, NodeLists
lazy from headworks.connector_api.lists.selection import PART_ROWS, division_hint

PACKED_CHARS_MAX = 110_000
_ENTRY = re.compile(r"(?:(?P<name>[^=]+)=)?(?P<host>[^/]*)(?:/(?P<path>.*))?", re.DOTALL)


class Lists(NamedTuple):
    """The packed lists. `fields` has the definitions of the tags, whose problems have been reported."""

    devices: str = ""
    tags: str = ""
    fields: Mapping[str, str] = {}
    is_valid: bool = True
    by_node: NodeLists | None = None
    dated_rows: str = ""


def build_units(declared: Declared, settings: Stage, address: Address) -> dict[str, str]:
    """The units of measurement."""
    if settings.units and SOURCES[address.kind].replayable:
        hint = "move it to the stage that reads the devices"
        declared.refuse(("units",), "`units` requires a source that cannot be replayed", hint, key=True)
    for name, unit in settings.units.items():
        if len(unit) > UNIT_CHARS_MAX or not unit.isprintable():
            declared.refuse(("units", name), f"a unit has up to {UNIT_CHARS_MAX} printable characters")
    return dict(settings.units)


def build_device_interval(declared: Declared, settings: Stage, address: Address) -> float:
    """See `StageSpec.device_interval_s`."""
    text, path = settings.device_interval, ("device_interval",)
    if text is None:
        return 0.0
    if SOURCES[address.kind].replayable:
        hint = "move it to the stage that reads the devices"
        declared.refuse(path, "`device_interval` requires a source that cannot be replayed", hint, key=True)
    if text == "changes":
        return ONLY_CHANGES
    with suppress(ValueError):
        if (interval_s := duration(text)) > 0:
            return interval_s
    declared.refuse(path, "`device_interval` must be a positive duration or `changes`", "write `30s`, `5m` or `1h`")
    return 0.0


def build_lists(declared: Declared, settings: Stage, text: str, address: Address, fields: Mapping[str, str]) -> Lists:
    """Reports all errors of both lists. `text` is the source's address as written, and `fields` are the stage's own."""
    source = SOURCES[address.kind].for_address(address)
    if source.tags:
        source = source._replace(tags=replace(source.tags, source=_known_source(text, address, source.hosts)))
    read_tags = partial(_tags, declared, settings, address, source, fields)
    tags, packed_tags = _build(declared, "tags" if settings.tags else "from", read_tags)
    tag_rows = tags.rows if tags else []
    first_group = next(iter(grouped(tag_rows).values()), [])  # the others are as valid, but not in combination
    definitions = {row["name"]: row[source.tags.definition] for row in first_group} if source.tags else {}
    taken = {*fields, *(row["name"] for row in tag_rows)}
    read_devices = partial(_devices, declared, settings, address, source.hosts, taken)
    devices, packed_devices = _build(declared, "hosts" if settings.hosts else "from", read_devices)
    if tags is None or devices is None:
        return Lists(packed_devices, packed_tags, definitions, is_valid=False)
    _check_fleet(declared, devices)
    differs = devices.selector or tags.selector or any(row != with_placeholders(row) for row in devices.rows)
    by_node = NodeLists(devices.selector, tags.selector) if differs else None
    dated_rows = "" if by_node else pack(_label_history(source, address, devices, tags))
    if dated_rows and len(dated_rows) + len(packed_devices) + len(packed_tags) > PACKED_CHARS_MAX:
        message = f"with their past rows, the lists exceed {PACKED_CHARS_MAX:,} bytes when compressed"
        declared.refuse(("hosts" if settings.hosts else "tags",), message, "divide them among several stages")
    return Lists(packed_devices, packed_tags, definitions, by_node=by_node, dated_rows=dated_rows)


def _label_history(source: Connector, address: Address, devices: AssignedRows, tags: AssignedRows) -> list[Row]:
    """The dated rows of the list whose names are keys. See `_list_labels` in `signals/labels.py`."""
    if not devices.rows:
        return list(tags.history) if source.tags and source.tags.keeps_other_columns else []
    if source.driver_plugin(address):  # a column may be a password
        return [{name: row[name] for name in ("name", FROM, UNTIL)} for row in devices.history]
    return list(devices.history)


def _check_fleet(declared: Declared, devices: AssignedRows) -> None:
    """Check the devices of all nodes together."""
    if devices.selector != BY_NODE:
        return
    nodes: dict[str, str] = {}
    for row in devices.rows:
        name, node = row["name"], row[ASSIGNED]
        if "${" not in name and (first := nodes.setdefault(name, node)) != node:
            message = f"`{name}` is listed for both {first} and {node}, so their readings have the same key"
            declared.warn(("hosts",), message, f"use distinct names, such as `${{node}}-{name}`")
            return


def _build(declared: Declared, key: str, read: Callable[[], AssignedRows | None]) -> tuple[AssignedRows | None, str]:
    """The rows, or None after an error, and their packed form."""
    try:
        assigned = _read_or_restore(declared, key, read)
    except Refused as error:
        declared.refuse((key,), error.message, error.hint)
        return None, ""
    if len(packed := pack(assigned.rows if assigned else [])) > PACKED_CHARS_MAX:
        message = f"the list takes {len(packed):,} bytes when compressed, and the limit is {PACKED_CHARS_MAX:,}"
        declared.refuse((key,), message, "remove long columns, or divide it among several stages")
        return None, ""
    return assigned, packed


def _read_or_restore(declared: Declared, key: str, read: Callable[[], AssignedRows | None]) -> AssignedRows | None:
    """Read a list, unless its release is registered: another version of Headworks may have read it differently."""
    stored = None if key == "from" else declared.stored_lists()
    if stored is None:
        return read()
    selectors = stored.node_lists or NodeLists()
    history = unpack(stored.dated_rows)
    if key == "hosts":
        return AssignedRows(unpack(stored.devices), selectors.devices_by, history)
    return AssignedRows(unpack(stored.tags), selectors.tags_by, history)


def _devices(
    declared: Declared, settings: Stage, address: Address, hosts: HostsFormat | None, fields: Collection[str]
) -> AssignedRows | None:
    if not settings.hosts:
        if hosts and hosts.is_list(address) and "hosts" not in declared.wrong:
            raise Refused("the host `*` requires `hosts`", hint="add `hosts: csv:meters.csv`")
        return AssignedRows([])
    if not hosts:
        raise Refused("`hosts` requires a source that polls devices", hint="use a stage for each server")
    if not hosts.is_list(address):
        raise Refused("`hosts` requires a source with the host `*`", hint=f"write `from: {hosts.example}`")
    entries = [declared.text(entry, "hosts", index) for index, entry in enumerate(settings.hosts)]
    validate = partial(_validate_devices, address, hosts, fields)
    if len(entries) == 1 and re.search(r"(?i)^csv:|^xlsx:(?!\d+(/\d+)?$)|\.(csv|xlsx)$", entries[0]):
        return read_assigned(declared, "hosts", entries[0], hosts, validate)
    findings = Findings("`hosts`", "item")
    rows = validate({number: _entry(entry, hosts) for number, entry in enumerate(entries, 1)}, findings)
    report(declared, ("hosts",), findings.grouped())
    return None if findings.has_errors else AssignedRows(list(rows.values()))


def _validate_devices(
    address: Address, hosts: HostsFormat, fields: Collection[str], rows: Rows, findings: Findings
) -> Rows:
    if len(rows) > DEVICES_MAX:
        findings.refuse(f"a stage has at most {DEVICES_MAX:,} devices", "use several stages")
    with findings.at():
        check_other_columns(further(next(iter(rows.values())), hosts.columns), {*hosts.reserved, *fields})
    _check_names(rows, (), findings)
    names: dict[Hashable, str] = {}
    for line, row in rows.items():
        check_variables(row, findings, line)
        variables = [row[name] for name in VARIABLE_COLUMNS if name != "name" and "${" in str(row.get(name))]
        with findings.at(line):
            location = (hosts.locate(address, with_placeholders(row)), *variables)
            if (first := names.setdefault(location, row["name"])) != row["name"]:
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


def _tags(
    declared: Declared, settings: Stage, address: Address, source: Connector, fields: Mapping[str, str]
) -> AssignedRows | None:
    if not settings.tags:
        if source.tags:
            source.tags.check(address, fields, [])
        return AssignedRows([])
    if not source.tags:
        hint = "to add columns to other records, use `lookup`"
        raise Refused("`tags` requires a source that reads devices", hint=hint)
    validate = partial(_validate_tags, address, source, fields)
    return read_assigned(declared, "tags", declared.text(settings.tags, "tags"), source.tags, validate)


def _known_source(text: str, address: Address, hosts: HostsFormat | None) -> dict[str, str]:
    """See `TagsFormat.source`. A variable has only a stand-in value, and a column of `hosts` can replace an option."""
    unknown = {*unresolved_options(text, address), *(hosts.columns if hosts and hosts.is_list(address) else ())}
    options = {name: value for name, value in address.options.items() if name not in unknown}
    host = re.match(r"[^/]*//([\w.-]+)(?:[:/?]|$)", text)
    return options | {"host": host[1]} if host else options


def _validate_tags(
    address: Address, source: Connector, fields: Mapping[str, str], rows: Rows, findings: Findings
) -> Rows:
    """Returns the rows to store."""
    assert source.tags, address.kind
    stored = Rows()
    for line, row in rows.items():
        check_variables(row, findings, line, columns=())
        with findings.at(line):
            stored[line] = source.tags.translate(row)
    _check_names(stored, fields, findings)
    with findings.at():
        source.tags.check(address, fields, list(stored.values()))
    lines = {row["name"]: line for line, row in stored.items()}
    definitions = {row["name"]: row[source.tags.definition] for row in stored.values()}
    problems = source.check_fields(address, {**fields, **definitions}) if source.check_fields else ()
    for name, message, hint, is_warning in problems:
        if name in lines:
            findings.add(Finding(message, hint, is_warning), lines[name])
        elif not name and not is_warning:
            findings.refuse(message, f"the list has {len(stored):,} rows; {_division(stored, fields) or hint}")
    return stored


def _division(rows: Rows, fields: Collection[str]) -> str:
    """The remedy for a list with too many rows; empty for any other."""
    return division_hint(len(rows)) if len(rows) > max(FIELDS_MAX - len(fields), PART_ROWS) else ""


def _check_names(rows: Rows, fields: Collection[str], findings: Findings) -> None:
    origins = dict.fromkeys(fields, "`fields`")
    for line, row in rows.items():
        if (name := row["name"]) in origins:
            findings.refuse(f"the name `{name[:80]}` is also in {origins[name]}", line=line)
        origins.setdefault(name, f"{findings.noun} {line_of(line)}")
