"""Turns the file of a list into rows with the documented columns. Called by `config/building/device_lists.py`."""

import re
import unicodedata
from collections.abc import Iterable, Iterator, Mapping, Sequence

from headworks.connector_api.lists.dates import COLUMNS as DATE_COLUMNS
from headworks.connector_api.lists.dates import ListDates
from headworks.connector_api.lists.device_lists import TAGS_MAX, Row, plain_cell
from headworks.connector_api.lists.exports import CONFIRM_HINT, Export, ExportRows
from headworks.connector_api.lists.file_formats import L5X, recognize
from headworks.connector_api.lists.findings import Finding, Findings, line_of
from headworks.connector_api.lists.formats import ListFormat, ListTable, TagsFormat
from headworks.connector_api.lists.names import resolve_names
from headworks.connector_api.lists.scale_mentions import check_scale_mentions, is_free_text
from headworks.connector_api.lists.scaling import check_resolutions, resolve_scaling
from headworks.connector_api.lists.selection import matching_rows, select_device, select_part, warn_of_blanks
from headworks.connector_api.lists.sheets import CELL_CHARS_MAX, WORKBOOK, read_sheet
from headworks.connector_api.lists.titles import OTHER, Vocabulary, is_hex_title, normal_title, title_key
from headworks.errors import Refused
from headworks.foundation.text_encoding import Undecodable
from headworks.model.stage.specs import Address
from headworks.tabular.columns import Column, resolve_types
from headworks.tabular.layout import STRUCK, CsvRow, Sheet
from headworks.tabular.tables import csv_options, with_address_options

SKIPPED_RANGES_MAX = 200
TAG_CELLS_MIN = 3  # a row above the header with fewer is a note, such as `Baud rate,9600`
_ADDRESS = re.compile(r"(?i)(%?[a-z]{1,3}|0x)?[0-9][0-9a-fx]*([-~.:][a-z]*[0-9][0-9a-fx]*)*h?")
_ERROR_VALUE = re.compile(r"#(N/[ABD]|NV|Н/Д|SAKNAS|GETTING_DATA|[¡¿]?[\w/]+[!?]|##+)|Err:\d{3}", re.IGNORECASE)
_PLACEHOLDER = re.compile(r"[-–—/\\]+|n/?a|none", re.IGNORECASE)
_RESERVED = re.compile(r"\W*(reserved|reserviert|spare|unused|not used)[\W\d]*", re.IGNORECASE)
_INTEGERS = ("port", "unit_id", "function", "count", "bit")  # pandas writes 502.0 if the column has an empty cell
_DEFAULTED = ("port", "unit_id", "table", "function", "order")  # an empty cell could also mean "as above"
_DATE = re.compile(r"\d{4}-\d\d-\d\d(T[\d:]+)?")
_DITTO = re.compile(r"""[- ]*(["〃“”„″↑]|''|,,|ditt?o|dto\.?|(same )?as above|同上)[- ]*""", re.IGNORECASE)
_HOST_WITH_PORT = re.compile(r"([^:]+|\[.+\]):\d+")
_SKIP_HINT = "correct it, or omit rows with an option such as `skip=7,20-25`"


def read_list(
    content: bytes, address: Address, list_format: ListFormat, findings: Findings, dates: ListDates | None = None
) -> dict[int, Row]:
    """The rows by line. Reading continues after an error, to find the others. Raises Undecodable."""
    try:
        table = _read_table(content, address, list_format, findings, dates)
        if dates and dates.is_dated:
            dates.apply(table, list_format)
        if isinstance(list_format, TagsFormat):
            if "scale" in list_format.columns:
                resolve_scaling(table)
            list_format.normalize(table)
            if "scale" in list_format.columns:
                check_resolutions(table)
                check_scale_mentions(table)
            if table.is_export or not table.is_native:
                _drop_repeated(table)
            resolve_names(table, list_format)
            select_part(table)
    except Undecodable as error:
        message = f"cannot use {address.place}: {error.message}"
        raise Undecodable(message, hint=with_address_options(error.hint)) from None
    except Refused as error:
        findings.refuse(error.message, with_address_options(error.hint))
        return {}
    if not table.rows and not findings.has_errors:
        findings.refuse("it has no rows")
    return table.rows


def single_spaced(name: str) -> str:
    """Remove the differences that a reader cannot see."""
    return " ".join(unicodedata.normalize("NFC", name).split())


def _read_table(
    content: bytes, address: Address, list_format: ListFormat, findings: Findings, dates: ListDates | None
) -> ListTable:
    vocabulary = Vocabulary(list_format, address.options.get("map", ""))
    sheet, export = _open(content, address, list_format, vocabulary)
    rows = _selected_rows(sheet, export, address.options, findings)
    if export and isinstance(list_format, TagsFormat):
        converted = ExportRows({}, address.options, list_format.source, findings)
        sheet, rows = _convert(export, sheet, rows, vocabulary, converted)
    positions = _positions(sheet.header)
    date_positions = _date_positions(positions, rows, dates) if dates else {}
    positions = {title: index for title, index in positions.items() if title not in date_positions}
    columns = {title: [row.cells[index] for row in rows if row.cells[index]] for title, index in positions.items()}
    titles = vocabulary.assign(columns, findings)
    others = [title for title in positions if title not in titles.values()]
    required = _required_columns(list_format, titles, positions)
    is_native = all(titles.get(name) == name for name in list_format.required)
    mapped = set(vocabulary.mapped.values())
    table = ListTable({}, titles, others, mapped, is_native, address.options, sheet.delimiter, findings)
    table.headings = _headings(sheet, address.options)
    table.sheet_name = sheet.name
    table.is_export = export is not None
    table.written_titles = {setting: sheet.header[positions[title]] for setting, title in titles.items()}
    free_text = [title for title in others if is_free_text(title) and title not in vocabulary.mapped]
    above = {setting: _cells_above(sheet, positions[titles[setting]]) for setting in _DEFAULTED if setting in titles}
    for row in rows:
        with findings.at(row.line):
            cells = {setting: row.cells[positions[title]] for setting, title in titles.items()}
            if not _is_filler(table, list_format, row, cells) and not _has_error_values(table, row.line, cells):
                _fill_blanks(table, row.line, cells, above)
                _check_struck(row.cells if list_format.keeps_other_columns else cells.values())
                if dates and dates.is_dated:
                    dates.read(row.line, {title: row.cells[index] for title, index in date_positions.items()})
                table.descriptions[row.line] = {title: row.cells[positions[title]] for title in free_text}
                table.rows[row.line] = _settings(table, list_format, cells, required)
    unmapped = [title for title in others if columns[title] and title not in vocabulary.mapped]
    if isinstance(list_format, TagsFormat):
        table.unused_cells = {title: {row.line: row.cells[positions[title]] for row in rows} for title in unmapped}
        unmapped = select_device(table, list_format)
        _warn_of_rows_above(table, sheet, positions)
    if len(table.rows) > TAGS_MAX:
        raise Refused(f"it has more than {TAGS_MAX:,} entries", hint="use several stages, each with `only` or `skip`")
    if list_format.keeps_other_columns:
        _add_other_columns(table, list_format, positions, [row for row in rows if row.line in table.rows])
    else:
        _warn_of_ignored(unmapped, list_format, findings)
    return table


def _open(
    content: bytes, address: Address, list_format: ListFormat, vocabulary: Vocabulary
) -> tuple[Sheet, Export | None]:
    """A user who assigns the addresses or types has chosen to read an export as an ordinary list."""
    if "columns" not in address.options and (known := recognize(content)):
        if known.name not in list_format.readers:
            raise Refused(f"it is {known.name}", hint=known.remedy)
        return list_format.readers[known.name](content, address)
    if address.kind not in ("csv", WORKBOOK):
        raise Refused(f"it is not {L5X}", hint="write `csv:FILE` or `xlsx:FILE` for a table")
    sheet = read_sheet(content, address, vocabulary.known, list_format.usual_sheets)
    if {"address", "type"}.intersection(vocabulary.mapped.values()):
        return sheet, None
    keys = [title_key(title) for title in _positions(sheet.header)]
    for export in list_format.exports:
        is_ruled_out = any(re.fullmatch(export.unless, key) for key in keys)
        if any(re.fullmatch(export.titles, key) for key in keys) and not is_ruled_out:
            return sheet, export
    return sheet, None


def _selected_rows(sheet: Sheet, export: Export | None, options: Mapping[str, str], findings: Findings) -> list[CsvRow]:
    """The rows that the options `skip` and `only` leave."""
    if export and export.has_short_rows:
        padded = [CsvRow(line, cells + [""] * (len(sheet.header) - len(cells))) for line, cells in sheet.rows]
        sheet = sheet._replace(rows=padded)
    positions = _positions(sheet.header)
    rows = list(_data_rows(sheet, options, findings))
    selected = matching_rows(rows, positions, options.get("only", ""))
    if not export:
        warn_of_blanks(rows, positions, options.get("only", ""), findings)
    return selected


def _convert(
    export: Export, sheet: Sheet, rows: Sequence[CsvRow], vocabulary: Vocabulary, converted: ExportRows
) -> tuple[Sheet, list[CsvRow]]:
    """The sheet with any new columns at the end of its header, and the rows with these columns."""
    positions = _positions(sheet.header)
    keys = {title_key(title): index for title, index in positions.items() if vocabulary.mapped.get(title) != OTHER}
    converted.by_line = {line: {key: cells[index] for key, index in keys.items()} for line, cells in rows}
    export.convert(converted)
    converted.check_remaining(export.name)
    added = list(dict.fromkeys(key for cells in converted.by_line.values() for key in cells if key not in keys))
    keys |= {key: index for index, key in enumerate(added, len(sheet.header))}
    original = dict(rows)
    new_rows = []
    for line, cells in converted.by_line.items():
        new_cells = original.get(line, [""] * len(sheet.header)) + [""] * len(added)
        for key, cell in cells.items():
            new_cells[keys[key]] = cell
        new_rows.append(CsvRow(line, new_cells))
    vocabulary.adopt(export, positions)
    return sheet._replace(header=sheet.header + added), new_rows


def _required_columns(
    list_format: ListFormat, titles: Mapping[str, str], present: Iterable[str]
) -> list[tuple[str, ...]]:
    """For each required column, the settings of which a row needs one."""
    required = [names for name in list_format.required if (names := list_format.alternatives.get(name, (name,)))]
    if missing := [names[0] for names in required if not titles.keys() & names]:
        hint = f"add `map={','.join(f'TITLE:{name}' for name in missing)}`; its columns are {', '.join(present)[:500]}"
        raise Refused(f"it has no column `{'` and no `'.join(missing)}`", hint=hint)
    return required


def _date_positions(positions: Mapping[str, int], rows: Sequence[CsvRow], dates: ListDates) -> dict[str, int]:
    """The columns that are read as dates."""
    present = {title: positions[title] for title in DATE_COLUMNS if title in positions}
    dates.has_dates = any(row.cells[index] for row in rows for index in present.values())
    if dates.is_dated and not present:
        raise Refused(f"it has no column `{'` and no `'.join(DATE_COLUMNS)}`", hint="add one, or remove `dated`")
    return present if dates.is_dated else {}


def _warn_of_ignored(titles: Sequence[str], list_format: ListFormat, findings: Findings) -> None:
    if ignored := [title for title in titles if not re.fullmatch(list_format.unused_titles, title)]:
        hint = "to use one, add `map=TITLE:SETTING`; `map=TITLE:other` confirms that it is not needed"
        findings.warn(f"these columns are ignored: {', '.join(ignored)}", hint)


def _headings(sheet: Sheet, options: Mapping[str, str]) -> dict[int, str]:
    """The text of the rows above the header and of those with a single cell, including comments."""
    skipped = _line_ranges(options.get("skip", ""))
    rows = sheet.preamble + [row for row in sheet.rows if sum(bool(cell.strip()) for cell in row.cells) == 1]
    return {line: " ".join(cells) for line, cells in rows if not any(line in lines for lines in skipped)}


def _cells_above(sheet: Sheet, index: int) -> dict[int, str]:
    """By line, the nearest value above each empty cell of a column. Skipped rows can supply it."""
    above = {}
    latest = ""
    for line, cells in sheet.rows:
        if index < len(cells) and cells[index].strip():
            latest = cells[index].strip()[:CELL_CHARS_MAX]
        elif latest:
            above[line] = latest
    return above


def _fill_blanks(table: ListTable, line: int, cells: dict[str, str], above: Mapping[str, Mapping[int, str]]) -> None:
    for setting, values in above.items():
        if line not in values or (setting == "port" and _HOST_WITH_PORT.fullmatch(cells.get("host", ""))):
            continue
        title = table.titles[setting]
        is_documented = table.is_native and title == setting and setting != "table"
        if table.options.get("blanks") == "above":
            cells[setting] = values[line]
        elif "blanks" not in table.options and not is_documented:
            hint = "add `blanks=above` to repeat that value, or `blanks=default` to confirm"
            table.findings.warn(f"an empty `{title}` takes the default, not the value above it", hint, line)


def _drop_repeated(table: ListTable) -> None:
    seen = set()
    for line, row in list(table.rows.items()):
        if (cells := tuple(row.items())) in seen:
            table.findings.warn("repeated rows are read once", "check their addresses, or list them in `skip`", line)
            del table.rows[line]
        seen.add(cells)


def _positions(header: Sequence[str]) -> dict[str, int]:
    positions: dict[str, int] = {}
    for index, cell in enumerate(header):
        if cell and positions.setdefault(normal_title(cell), index) != index:
            hint = "rename one of them, or all columns with `header_line=N&columns=a,b,c`"
            raise Refused(f"two columns stand for `{normal_title(cell)}`", hint=hint)
    return positions


def _data_rows(sheet: Sheet, options: Mapping[str, str], findings: Findings) -> Iterator[CsvRow]:
    """The rows with one trimmed cell for each column. In CSV, a missing or extra cell may have shifted the others."""
    skipped = _line_ranges(options.get("skip", ""))
    nulls = set(csv_options(options).nulls)
    count = len(sheet.header)
    for row in sheet.rows:
        if any(line_of(row.line) in lines for lines in skipped):
            continue
        cells = [cell.strip() for cell in row.cells[:count]]
        is_complete = row.width <= count <= len(row.cells) or not sheet.delimiter
        if re.match(r"(#+|//)( |$)", cells[0]) and (row.width == 1 or not is_complete):
            continue
        if not is_complete and row.width > 1:
            findings.refuse(f"the row does not have the header's {count} cells", _SKIP_HINT, row.line)
        elif max(map(len, cells)) > CELL_CHARS_MAX:
            findings.refuse(f"a cell has more than {CELL_CHARS_MAX:,} characters", _SKIP_HINT, row.line)
        elif any(cells):
            yield CsvRow(row.line, ["" if cell in nulls else cell for cell in cells] + [""] * (count - len(cells)))


def _unquoted(cell: str) -> str:
    """Remove Excel's notation for text."""
    return cell[2:-1] if re.fullmatch(r'="\d+"', cell) else cell


def _line_ranges(text: str) -> list[range]:
    ranges: list[range] = []
    for part in filter(None, text.replace(" ", "").split(",")):
        match = re.fullmatch("([0-9]{1,9})(?:-([0-9]{1,9}))?", part)
        lines = range(int(match[1]), int(match[2] or match[1]) + 1) if match else None
        if not lines or len(ranges) == SKIPPED_RANGES_MAX:
            raise Refused(f"`skip` takes up to {SKIPPED_RANGES_MAX} lines or ranges", hint="write `skip=7,20-25`")
        ranges.append(lines)
    return ranges


def _is_filler(table: ListTable, list_format: ListFormat, row: CsvRow, cells: Mapping[str, str]) -> bool:
    """Whether a row of tags is reserved or a heading. Either could be a mistake, so it is reported."""
    if not isinstance(list_format, TagsFormat):
        return False
    findings = table.findings
    is_heading = sum(map(bool, row.cells)) == 1
    if is_heading and (findings.is_registered or not _has_address(cells)):
        findings.warn("rows with a single cell are skipped as headings", CONFIRM_HINT, row.line)
        return True
    if list_format.has_free_names or (table.is_native and cells.get("type")):
        return False
    if _RESERVED.fullmatch(cells["name"]):
        hint = f"rename those that you need; {CONFIRM_HINT}"
        findings.warn("tags are skipped because they are named Spare or Reserved", hint, row.line)
        return True
    if cells["name"] or cells.get("type") != "" or table.is_native:
        return False
    has_address = bool(cells.get("address") or cells.get("hex_address"))
    if has_address and not findings.is_registered:
        return False
    if has_address:  # a release keeps the tags with which it was accepted
        findings.warn("tags are skipped because they have neither name nor type", "name them, and deploy", row.line)
    return True


def _has_address(cells: Mapping[str, str]) -> bool:
    """Headings and notes also stand in the column of addresses."""
    return any(_ADDRESS.fullmatch(cells.get(setting, "")) for setting in ("address", "hex_address"))


def _warn_of_rows_above(table: ListTable, sheet: Sheet, positions: Mapping[str, int]) -> None:
    """An earlier table may have titles that are not known, or none."""
    if table.options.keys() & {"header_line", "data_line"}:
        return
    skipped = _line_ranges(table.options.get("skip", ""))
    columns = {setting: positions[title] for setting, title in table.titles.items()}
    for row in sheet.preamble:
        cells = {setting: row.cells[index].strip() for setting, index in columns.items() if index < len(row.cells)}
        is_tag = _has_address(cells) and sum(map(bool, cells.values())) >= min(len(columns), TAG_CELLS_MIN)
        if is_tag and not any(row.line in lines for lines in skipped):
            hint = f"move tags below the header; {CONFIRM_HINT}"
            table.findings.warn("rows above the header are skipped", hint, row.line)


def _has_error_values(table: ListTable, line: int, cells: Mapping[str, str]) -> bool:
    errors = {setting: cell for setting, cell in cells.items() if _ERROR_VALUE.fullmatch(cell)}
    for setting, cell in errors.items():
        message = f"`{table.titles[setting]}` has the spreadsheet error {cell[:20]}"
        table.findings.add(Finding(message, "repair the formula, and save the file again", is_fatal=True), line)
    return bool(errors)


def _check_struck(cells: Iterable[str]) -> None:
    if any(STRUCK in cell for cell in cells):
        raise Refused("the row has struck-through text", hint=_SKIP_HINT)


def _from_hex(title: str, cell: str) -> str:
    if not (match := re.fullmatch("(?:0x)?([0-9a-f]{1,4})h?", cell.lower())):
        raise Refused(f"`{title}` is not a hexadecimal number", hint=_SKIP_HINT)
    return str(int(match[1], 16))


def _settings(
    table: ListTable, list_format: ListFormat, cells: Mapping[str, str], required: Sequence[Sequence[str]]
) -> Row:
    for setting, cell in cells.items():
        if setting != "name" and _DATE.fullmatch(cell):
            hint = "a spreadsheet turns entries such as 1/10 into dates; format the column as text, and retype them"
            raise Refused(f"`{table.titles[setting]}` is a date", hint=hint)
        if _DITTO.fullmatch(cell):
            hint = "repeat the value above it" + (", or write `in` for inches" if setting == "unit" else "")
            raise Refused(f"`{table.titles[setting]}` has a ditto mark", hint=hint)
    row: Row = {setting: _unquoted(cell) or None for setting, cell in cells.items()}
    row |= {name: re.sub(r"\.00?$", "", row[name]) for name in _INTEGERS if row.get(name)}
    row["name"] = single_spaced(row["name"] or "")
    if not list_format.keeps_other_columns:
        row |= {
            name: None for name, cell in cells.items() if name not in ("name", "null") and _PLACEHOLDER.fullmatch(cell)
        }
    for setting in ("unit_id", "port", "count", "bit"):
        if row.get(setting) and is_hex_title(table.titles[setting]):
            row[setting] = _from_hex(table.titles[setting], row[setting])
    may_be_unnamed = not list_format.keeps_other_columns and not table.is_native
    for names in required:
        if not any(map(row.get, names)) and not (may_be_unnamed and "name" in names):
            raise Refused(f"the row has no `{names[0]}`", hint=_SKIP_HINT)
    return row


def _add_other_columns(
    table: ListTable, list_format: ListFormat, positions: Mapping[str, int], rows: Sequence[CsvRow]
) -> None:
    """Add the typed cells that become fields, and restore the file's order of columns."""
    options = csv_options(table.options)
    strings = set(map(normal_title, options.strings))
    if unknown := strings - positions.keys():
        raise Refused(f"it has no column `{min(unknown)}`", hint=f"its columns are {', '.join(positions)[:500]}")
    titles = [title for title in table.other_titles if title not in list_format.columns]
    columns = [Column(title, options.decimal, options.nulls, is_string=title in strings) for title in titles]
    settings = {title: setting for setting, title in table.titles.items()}
    names = [settings.get(title, title) for title in positions if title in settings or title in titles]
    for line, cells in rows:
        for column in columns:
            column.observe(line, cells[positions[column.name]])
    try:
        resolve_types(columns, table.delimiter or ",")
    except Refused as error:
        table.findings.refuse(error.message, with_address_options(error.hint))
        return
    for line, cells in rows:
        fields = {column.name: plain_cell(column.convert(cells[positions[column.name]])) for column in columns}
        row = table.rows[line] | fields
        table.rows[line] = {name: row[name] for name in names}
