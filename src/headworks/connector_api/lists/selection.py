"""Selects the rows of one device from a list that may cover several. Pure. Called by `reading.py`.

A stage reads all its tags from each of its devices. A row that is meant for another controller would give a plausible
value from the wrong one.
"""

import math
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import islice
from urllib.parse import quote

from headworks.connector_api.lists.findings import Findings
from headworks.connector_api.lists.formats import ListTable, Selector, TagsFormat
from headworks.connector_api.lists.titles import normal_title, title_key
from headworks.errors import Refused
from headworks.foundation.sizes import first_few
from headworks.tabular.layout import CsvRow

PATTERNS_MAX = 100
SHOWN_MAX = 5
PART_ROWS = 800  # leaves room for `fields`, and for the columns that SQL adds
# As often, these name the equipment that a tag belongs to, or the position of an I/O module.
_VAGUE_TITLES = (
    "(device|geraet|gerät|station|node|channel|gateway|server|plc|cpu|controller|connection|host|ip|meter|network|rack"
    "|slot|slave|unit)(name|id|no|nr|number)?"
)


def matching_rows(rows: list[CsvRow], positions: Mapping[str, int], option: str) -> list[CsvRow]:
    """Apply the option `only`. A row must match one pattern for each title. Raises Refused."""
    for title, patterns in _patterns(option).items():
        if title not in positions:
            raise Refused(f"it has no column `{title}`", hint=f"its columns are {', '.join(positions)[:500]}")
        values = dict.fromkeys(row.cells[positions[title]] for row in rows)
        matches = set[str]()
        for pattern in patterns:
            glob = re.sub(r"[\[?]", r"[\g<0>]", pattern.casefold())  # brackets are common in names
            if not (found := {value for value in values if fnmatchcase(value.casefold(), glob)}):
                raise Refused(f"no row has `{pattern[:80]}` in the column `{title}`", hint=f"it has {_some(values)}")
            matches |= found
        rows = [row for row in rows if row.cells[positions[title]] in matches]
    return rows


def warn_of_blanks(rows: Sequence[CsvRow], positions: Mapping[str, int], option: str, findings: Findings) -> None:
    """People write a device only in its first row."""
    for title, patterns in _patterns(option).items():
        for line, cells in rows:
            if not cells[positions[title]] and all(pattern.strip("*") for pattern in patterns):
                findings.warn(f"`only` omits the rows with an empty `{title}`", "fill it in, or use `skip`", line)


def select_part(table: ListTable) -> None:
    """Apply the option `part`. Its total shows when a list has outgrown its stages. Raises Refused."""
    if "part" not in table.options or not table.rows:
        return
    match = re.fullmatch("([1-9][0-9]?)/([1-9][0-9]?)", table.options["part"])
    if not match or int(match[1]) > int(match[2]):
        raise Refused("`part` is not valid", hint="write `part=1/3` for the first of three stages")
    number, total = map(int, match.groups())
    count = len(table.rows)
    if not (number - 1) * PART_ROWS < count <= total * PART_ROWS:
        raise Refused(f"it has {count:,} rows, which do not make {total} parts", hint=division_hint(count))
    table.rows = dict(islice(table.rows.items(), (number - 1) * PART_ROWS, number * PART_ROWS))


def division_hint(row_count: int) -> str:
    """How to read a list of this length."""
    total = math.ceil(row_count / PART_ROWS)
    if total == 1:
        return "read it in one stage, without `part`"
    return f"use {total} stages, with `part=1/{total}` to `part={total}/{total}`, or select rows with `only`"


def _patterns(option: str) -> dict[str, list[str]]:
    pairs = [pair.partition(":") for pair in option.split(",") if pair]
    if len(pairs) > PATTERNS_MAX or not all(title and colon for title, colon, _ in pairs):
        raise Refused(f"`only` takes up to {PATTERNS_MAX} pairs", hint="write `only=plc:Line1` or `only=name:Tank*`")
    patterns = defaultdict[str, list[str]](list)
    for title, _, pattern in pairs:
        patterns[normal_title(title)].append(pattern.strip())
    return patterns


def _some(values: Mapping[str, object]) -> str:
    names = [value[:80] for value in values if value]
    return first_few(names, SHOWN_MAX) or "only empty cells"


def select_device(table: ListTable, tags: TagsFormat) -> list[str]:
    """Returns the titles of the unused columns that name no device."""
    columns = table.unused_cells
    selectors = {title: selector for title in columns if (selector := _selector(table, tags, title))}
    for title in sorted(selectors, key=lambda title: selectors[title].option not in tags.source):
        devices = {line: _device(selectors[title], columns[title][line]) for line in table.rows}
        _select(table, selectors[title], title, devices, tags.source)
    vague = [title for title in columns if title not in selectors and re.fullmatch(_VAGUE_TITLES, title_key(title))]
    for title in vague:
        _check_vague(table, tags, title, columns[title])
    return [title for title in columns if title not in selectors and title not in vague]


def _selector(table: ListTable, tags: TagsFormat, title: str) -> Selector | None:
    cells = {table.unused_cells[title][line] for line in table.rows} - {""}
    for selector in tags.selectors:
        if selector.unless in table.titles or not re.fullmatch(selector.titles, title_key(title)):
            continue
        if not selector.cells or any(re.fullmatch(selector.cells, cell) for cell in cells):
            return selector
    return None


def _check_vague(table: ListTable, tags: TagsFormat, title: str, cells: Mapping[int, str]) -> None:
    """One address under two names shows that they are devices."""
    owners = defaultdict[tuple[object, ...], set[str]](set)
    for line, row in table.rows.items():
        if cells[line]:
            owners[tuple(map(row.get, (*tags.location_columns, "hex_address", "function", "bit")))].add(cells[line])
    values = dict.fromkeys(cells[line] for line in table.rows if cells[line])
    if any(len(names) > 1 for names in owners.values()):
        _refuse(table, title, values)
    elif len(values) > 1 and not tags.keeps_other_columns:
        message = f"the column `{title}` differs between rows, but all of them are read from the same device"
        hint = f"add `map={title}:other` if it has labels, or select one device with `{_only(title, values)}`"
        table.findings.warn(message, hint)


def _device(selector: Selector, cell: str) -> str:
    """The pattern for `only` that selects the cell's device."""
    if not selector.prefix:
        return cell
    match = re.match(selector.prefix, cell)
    return f"{match[0]}*" if match else ""


def _select(
    table: ListTable, selector: Selector, title: str, devices: Mapping[int, str], source: Mapping[str, str]
) -> None:
    own = source.get(selector.option, "").casefold()
    values = dict.fromkeys(filter(None, devices.values()))
    is_own = {value: value.casefold().removesuffix(".0") == own for value in values}
    if len(values) > 1 and any(is_own.values()):
        for line, value in devices.items():
            if not value:
                table.findings.refuse(f"the row has no `{title}`", "fill it in, or omit the row with `skip`", line)
        table.rows = {line: row for line, row in table.rows.items() if is_own.get(devices[line])}
    elif len({value.casefold() for value in values}) > 1:
        can_select = selector.option == "device" and not own and "host" in source and next(iter(values)).isdecimal()
        _refuse(table, title, values, selector.option if can_select else "")
    elif own and values and not any(is_own.values()):
        message = f"the list is for the {selector.option} {_some(values)}, but the stage reads {own[:80]}"
        table.findings.warn(message, f"if both have the same tags, add `map={title}:other`")


def _refuse(table: ListTable, title: str, values: Mapping[str, object], option: str = "") -> None:
    hint = f"select one with `{_only(title, values)}`; if they are only labels, add `map={title}:other`"
    if option:
        hint = f"add `{option}={next(iter(values))[:80]}` to `from`, or {hint}"
    table.findings.refuse(f"the column `{title}` names several devices: {_some(values)}", hint)
    table.rows = {}  # their names would clash


def _only(title: str, values: Mapping[str, object]) -> str:
    pattern = quote(next(iter(values))[:200].replace(",", "*"), safe="*/:")
    return f"only={title}:{pattern}"
