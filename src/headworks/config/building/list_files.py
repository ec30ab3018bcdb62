"""Opens a list of devices, tags or keys, and reports its problems. Read next: `connector_api/lists/`."""

import time
from collections.abc import Callable, Iterable
from typing import NamedTuple
from urllib.parse import unquote

from headworks.config.building.declared import Declared, KeyPath
from headworks.config.reading.regular_files import read_regular_file
from headworks.connector_api.declaration import choice, file_path, split_path
from headworks.connector_api.lists import dates
from headworks.connector_api.lists.dates import ListDates
from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.findings import Finding, Findings
from headworks.connector_api.lists.formats import ListFormat, TagsFormat
from headworks.connector_api.lookups import LOOKUPS
from headworks.errors import Refused
from headworks.model.signals.device_values import parse_zone
from headworks.model.stage.specs import Address
lazy from headworks.connector_api.lists.reading import read_list

FILE_BYTES_MAX = {"csv": 4 << 20, "xlsx": 4 << 20, "l5x": 32 << 20}  # by the kind of address
_CSV_OPTIONS = LOOKUPS["csv"].options.keys() - {"every", "empty"}
_OPTIONS = {
    "csv": {*_CSV_OPTIONS, "map", "skip", "only"},
    "xlsx": {*_CSV_OPTIONS, "map", "skip", "only", "sheet"} - {"encoding", "delimiter"},
    "l5x": {"skip", "only"},
}
Rows = dict[int, Row]  # by line


class ListRows(NamedTuple):
    """See `ListDates` for the `history`."""

    rows: Rows
    history: list[Row]


def read_rows(
    declared: Declared,
    key: KeyPath,
    text: str,
    list_format: ListFormat,
    validate: Callable[[Rows, Findings], Rows],
    *,
    string_column: str = "",
    only_current: bool = True,
) -> ListRows | None:
    """The result of `validate`, or None after reporting errors. Raises Refused if the file cannot be opened.

    `valid_from` and `valid_until` may be labels. They are dates only with the option `dated`, or if the list is invalid
    otherwise, as it is with several rows for a device.
    """
    address = _file_address(text, list_format)
    if string_column:
        address.options["string"] = f"{address.options.get('string', '')},{string_column}"
    content = list_content(declared, key, address)

    def read(*, is_dated: bool) -> tuple[Rows, Findings, ListDates]:
        now_ms = round(time.time() * 1000) if only_current else None
        list_dates = ListDates(parse_zone(declared.zone), now_ms, string_column, is_dated)
        noun = "row" if address.kind == "xlsx" else "line"
        findings = Findings(address.place, noun, is_registered=declared.context.report.is_registered)
        rows = read_list(content, address, list_format, findings, list_dates)
        return rows and validate(rows, findings), findings, list_dates

    choice = address.options.get(dates.OPTION)
    rows, findings, list_dates = read(is_dated=choice == "true")
    is_undecided = list_dates.has_dates and choice is None
    if is_undecided and findings.has_errors:
        rows, findings, list_dates = read(is_dated=True)
    elif is_undecided:
        _warn_of_dates(findings)
    report(declared, key, findings.grouped())
    return None if findings.has_errors else ListRows(rows, list_dates.history)


def list_content(declared: Declared, key: KeyPath, address: Address) -> bytes:
    """Read the file of a list, and record that the configuration depends on it. Raises Refused."""
    path = declared.path(address.place, *key)
    content = _content(path, address.place, FILE_BYTES_MAX[address.kind])
    declared.context.report.list_files.add(path)
    return content


def _warn_of_dates(findings: Findings) -> None:
    hint = f"add the option `{dates.OPTION}=true` to the file's address; `{dates.OPTION}=false` confirms this"
    findings.warn(f"`{'` and `'.join(dates.COLUMNS)}` do not limit when a row applies", hint)


def report(declared: Declared, key: KeyPath, findings: Iterable[Finding]) -> None:
    """Report findings at the value of a key."""
    for finding in findings:
        add = declared.warn if finding.is_warning else declared.refuse
        add(key, finding.message, finding.hint)


def _file_address(text: str, list_format: ListFormat) -> Address:
    kind, _, rest = text.partition(":")
    if kind not in _OPTIONS:
        kind = next((kind for kind in _OPTIONS if f".{kind}" in text.lower()), "csv")
        raise Refused(f"write `{kind}:{text[:80]}` for a file")
    declared = {"blanks": ("above", "default"), dates.OPTION: ("true", "false"), **list_format.options}
    if "scale" in list_format.columns:
        declared["unit_numbers"] = ("scale", "divisor", "text")
    if isinstance(list_format, TagsFormat) and not list_format.keeps_other_columns:
        declared["part"] = ()
    try:
        path, options = split_path(rest, {*_OPTIONS[kind], *declared}, "this list")
    except ValueError as error:
        raise Refused(str(error)) from None
    if not path.strip("/"):
        raise Refused(f"the address has no file; use the form {kind}:list.{kind}")
    for name in ("map", "skip", "only", "types"):  # each hint adds one, so they may be repeated
        parts = [part for part in rest.partition("?")[2].split("&") if part.startswith(f"{name}=")]
        if parts:
            options[name] = ",".join(unquote(part.partition("=")[2]) for part in parts)
    choices = {name: choice(name, *values) for name, values in declared.items() if values}
    checks = {**LOOKUPS["csv"].options, **choices}
    for name, value in options.items():
        if name in checks and (problem := checks[name](value)):
            raise Refused(problem.message, hint=problem.hint)
    return Address(kind, file_path(path), "", options)


def _content(path: str, name: str, size_bytes_max: int) -> bytes:
    if "${" in path:
        hint = "use a path relative to this file"
        raise Refused(f"cannot use {name}: its path is known only when the stage starts", hint=hint)
    try:
        content = read_regular_file(path, size_bytes_max + 1)
    except OSError as error:
        raise Refused(f"cannot use {name}: {(error.strerror or 'unknown error').lower()}") from None
    if len(content) > size_bytes_max:
        raise Refused(f"cannot use {name}: it is larger than {size_bytes_max >> 20} MiB")
    return content
