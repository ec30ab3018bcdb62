"""Splits bytes into complete rows, and turns each into the value of a record. Pure.

A row is a line, or in CSV several if a quoted cell has line breaks. Read next: `cells.py`.
"""

import codecs
import csv
import io
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import islice
from typing import NamedTuple

from headworks.connector_api.fields import parse_rule
from headworks.connectors.lines.declaration import column_names, is_csv
from headworks.connectors.lines.patterns import LinePattern
from headworks.connectors.lines.runtime.cells import cell_value, check_notation, decimal_marks
from headworks.errors import Refused
from headworks.foundation.text_encoding import open_text
from headworks.model.stage.specs import FORMAT_FIELD, Address
from headworks.records.typed_records import encode_exact
from headworks.streams.log.record_batch import Headers
from headworks.tabular.headers import AmbiguousHeader, has_values, is_time, matching_title, may_be_labels, spelled_as
from headworks.tabular.layout import DELIMITERS, TOTAL, CsvOptions, TableLayout, detect_layout
from headworks.tabular.tables import csv_options, with_address_options

ROW_BYTES_MAX = 64 * 1024
ROW_LINES_MAX = 50  # so that a stray quote does not hold back a file for long
LABEL_ROWS_MAX = 10  # more rows without a number or a time are data
EVIDENCE_LINES = 200  # in which to look for the decimal separator
ENCODING_HINT = "specify the encoding, as in `?encoding=windows-1252` or `?encoding=utf-16`"
TORN = "the beginning of the line is missing"
_DATE_AND_TIME = (("date", "datum"), ("time", "zeit", "uhrzeit"))
_LINES = {
    "utf-16-le": re.compile(rb"(?s)((?:[^\r\n].|[\r\n][^\0])*+)(\r\0\n\0|[\r\n]\0)?"),
    "utf-16-be": re.compile(rb"(?s)((?:[^\0].|\0[^\r\n])*+)(\0\r\0\n|\0[\r\n])?"),
    "": re.compile(rb"\0*+([^\r\n]*+)(\r\n|[\r\n])?"),  # a hole of NULs precedes the lines after a truncation
}


class Row(NamedTuple):
    """`end` is the index after the row. Without a `value`, it is skipped, and with a `fault`, dead-lettered.

    It `is_cut` if its line continues, so the next row is torn.
    """

    end: int
    value: bytes | None = None
    fault: str = ""
    is_cut: bool = False
    headers: Headers = ()


class Layout(NamedTuple):
    """The row format, as detected from the start of a file. Without a `delimiter`, each line has its own.

    A logger may repeat its `header_lines` whenever it starts.
    """

    encoding: str = ""
    names: Sequence[str] = ()
    delimiter: str = ""
    data_offset: int = 0
    sample: bytes = b""
    header_lines: frozenset[str] = frozenset()


class UndecodableLine(Refused):
    """A line is not UTF-8, and the address has no `encoding`. `index` is the start of the line."""

    def __init__(self, index: int) -> None:
        super().__init__("the line is not valid UTF-8", hint=ENCODING_HINT)
        self.index = index


class _Line(NamedTuple):
    start: int
    end: int
    content: bytes
    is_cut: bool = False


class _Evidence:
    """The first rows of a file and of the bytes being read, which decide doubtful cells. They are parsed on demand."""

    def __init__(self, layout: Layout, data: bytes) -> None:
        self._layout = layout
        self._data = data

    @cached_property
    def _rows(self) -> list[list[str]]:
        layout = self._layout
        rows = []
        for part in (layout.sample, self._data):
            for line in islice(_lines(part, 0, layout.encoding), 1, EVIDENCE_LINES):  # the first may be torn
                text = _lenient_text(line, layout.encoding)
                if line.end > layout.data_offset:
                    rows.append(_cells(text, layout.delimiter or _delimiter_of(text, len(layout.names))))
        return rows

    @cached_property
    def _marks(self) -> str:
        return decimal_marks(cell for cells in self._rows for cell in cells)

    def marks(self) -> str:
        return self._marks

    def column(self, name: str) -> list[str]:
        index = self._layout.names.index(name)
        return [cells[index] for cells in self._rows if index < len(cells)]


class RowReader:
    """Reads the rows of one address. `unmatched` counts the lines that its pattern has skipped since the last match."""

    def __init__(self, address: Address, payload_format: str = "", fields: Mapping[str, str] | None = None) -> None:
        self._options = options = address.options
        self._pattern = LinePattern(options["pattern"]) if "pattern" in options else None
        self.is_csv = is_csv(address)
        self.makes_json = self.is_csv or self._pattern is not None
        if self.makes_json and payload_format not in ("", "json"):
            message = f"cannot use {address.shown}: `format: {payload_format}` conflicts with CSV and `pattern`"
            raise Refused(message, hint="remove `format`, or set `csv=false`")
        encoding = codecs.lookup(options["encoding"]).name if "encoding" in options else ""
        names = column_names(options["columns"]) if "columns" in options else ()
        delimiter = options.get("delimiter", "").replace("\\t", "\t")
        self.declared = Layout("utf-16-le" if encoding == "utf-16" else encoding, names, delimiter)
        rules = [parse_rule(name, text) for name, text in (fields or {}).items() if name != FORMAT_FIELD]
        self._paths = {rule.path[0] for rule in rules if rule.path and not rule.metadata}
        self.unmatched = 0

    def layout(self, start: bytes, *, is_final: bool = False) -> Layout | None:
        """None while the file has no row after its header. Raises Refused."""
        if start.startswith((b"\x1f\x8b", b"PK\x03\x04", b"BZh91AY", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd")):
            raise Refused("it is compressed, or a workbook", hint="use a pattern that excludes it")
        layout = self.declared._replace(sample=start)
        _check_first_line(start, layout.encoding)
        if not self.is_csv or (layout.names and not self._options.keys() & {"header_line", "data_line"}):
            return _in_own_order(layout) if self.is_csv else layout
        lines = list(_lines(start, 0, layout.encoding, is_final=is_final))
        texts = [_lenient_text(line, layout.encoding).replace("\0", "") for line in lines]
        options = csv_options(self._options)
        least = max(options.data_line or 1, (options.header_line or 0) + 1, 1 if layout.names else 2)
        if len(texts) < least or not any(map(str.strip, texts[least - 1 :])):
            if len(start) >= ROW_BYTES_MAX:
                raise Refused(f"it has no header and row in its first {ROW_BYTES_MAX:,} bytes", hint="set `columns`")
            return None
        try:
            table = _table_in(texts, options)
        except Refused as error:
            if len(start) < ROW_BYTES_MAX and not re.search(r"(?m)(^|[;\t|,])\W*\d", "\n".join(texts)):
                return None  # only titles so far
            raise Refused(error.message, hint=with_address_options(error.hint)) from error
        if table.data_line > len(lines) or _is_header_unfinished(texts, table, options, is_final=is_final):
            return None
        data_offset = lines[table.data_line - 2].end if table.data_line > 1 else 0
        if not layout.encoding or "\ufffd" in "".join(table.names):
            _check_header(lines[: table.data_line - 1], layout.encoding)
        names = table.names if layout.names else spelled_as(self._paths, _with_time_column(table, texts))
        header_lines = frozenset(texts[: table.data_line - 1])
        return layout._replace(
            names=names, delimiter=table.delimiter, data_offset=data_offset, header_lines=header_lines
        )

    def rows(
        self, data: bytes, start: int, layout: Layout, *, is_torn: bool = False, is_final: bool = False
    ) -> Iterator[Row]:
        """The complete rows from an index on. With `is_final`, the last line needs no line break.

        Raises Refused at a row that only other options can read.
        """
        evidence = _Evidence(layout, data)
        while line := next(_lines(data, start, layout.encoding, is_final=is_final), None):
            row: Row | None = Row(line.end, None, "", line.is_cut)
            try:
                if len(line.content) >= ROW_BYTES_MAX:
                    raise ValueError(f"the line is longer than {ROW_BYTES_MAX:,} bytes")
                # A torn line may begin within a character.
                text = _lenient_text(line, layout.encoding) if is_torn else _text(line, layout.encoding)
                if not text.strip(" \t\0\x1a") or (self.is_csv and _is_header(text, layout)):
                    pass
                elif is_torn:
                    raise ValueError(TORN)
                elif self.is_csv:
                    row = self._csv_row(_lines(data, start, layout.encoding, is_final=is_final), layout, evidence)
                else:
                    row = Row(line.end, self.value_of(text), "", line.is_cut)
            except (ValueError, csv.Error) as error:
                row = Row(line.end, line.content, str(error), line.is_cut)
            if row is None:
                return
            yield row
            start, is_torn = row.end, row.is_cut

    def text_of(self, content: bytes) -> str:
        """Decode a whole file. Raises Refused."""
        try:
            return open_text(io.BytesIO(content), self._options.get("encoding")).read().removeprefix("\ufeff")
        except Refused as error:
            raise Refused(error.message, hint=ENCODING_HINT) from None

    def value_of(self, text: str) -> bytes | None:
        """The text itself, or the groups of the pattern; None if that does not match. Raises ValueError."""
        if self._pattern is None:
            return text.encode()
        if (groups := self._pattern.search(text)) is None:
            self.unmatched += 1
            return None
        self.unmatched = 0
        marks = self._options.get("decimal", ".,")
        return encode_exact({name: cell_value(cell, marks, _point_unless(cell)) for name, cell in groups.items()})

    def _csv_row(self, lines: Iterator[_Line], layout: Layout, evidence: _Evidence) -> Row | None:
        """None while a quote is open."""
        taken = list[_Line]()
        texts = list[str]()
        for line in islice(lines, ROW_LINES_MAX):
            taken.append(line)
            texts.append(_text(line, layout.encoding))
            delimiter = layout.delimiter or _delimiter_of("\n".join(texts), len(layout.names))
            if (cells := _closed_cells("\n".join(texts), delimiter)) is not None:
                break
            if line.end - taken[0].end > ROW_BYTES_MAX or len(taken) == ROW_LINES_MAX:
                raise ValueError("a quote is not closed")
        else:
            return None
        if not any(map(str.strip, cells)):
            return Row(line.end, None, "", line.is_cut)
        if len(cells) > 1 and cells[0].strip() == layout.names[0] != "" and not has_values(cells):
            raise Refused("its header changes", hint="move the new header and its rows to a file of their own")
        if len(cells) > 1 and TOTAL.fullmatch(cells[0].strip()):
            raise ValueError("it looks like a totals row")
        if len(cells) < len(layout.names) or any(map(str.strip, cells[len(layout.names) :])):
            raise ValueError(f"expected {len(layout.names)} fields, found {len(cells)}")
        marks = self._options.get("decimal", ".,")
        is_plain = delimiter == ","
        fields = {
            name: cell_value(cell, marks, _point_unless(cell, evidence.marks) if is_plain else evidence.marks)
            for name, cell in zip(layout.names, cells, strict=False)
            if name
        }
        for name, value in fields.items():
            if type(value) is str and (value[-1] in ")-" or not value.isascii()):
                check_notation(name, value, evidence.column)
        return Row(line.end, encode_exact(_date_time(layout.names, cells) | fields), "", line.is_cut)


def _in_own_order(layout: Layout) -> Layout:
    """A file's header may have the declared `columns` in another order. Raises Refused if it has only some of them."""
    line = next(_lines(layout.sample, 0, layout.encoding), None)
    text = _lenient_text(line, layout.encoding) if line else ""
    written = _cells(text, layout.delimiter or _delimiter_of(text, len(layout.names)))
    cells = [matching_title(" ".join(cell.split()), layout.names) for cell in written]
    if cells != written and not has_values(cells) and set(filter(None, layout.names)) <= set(cells):
        layout = layout._replace(header_lines=frozenset([text]))
    pairs = zip(cells, layout.names, strict=False)
    if has_values(cells) or not any(cell and cell != name and cell in layout.names for cell, name in pairs):
        return layout
    if not set(filter(None, layout.names)) <= set(cells):
        raise Refused(
            "its header contradicts `columns`", hint="read the files without a header in a stage of their own"
        )
    return layout._replace(names=[cell if cell in layout.names else "" for cell in cells])


def _is_header_unfinished(lines: Sequence[str], table: TableLayout, options: CsvOptions, *, is_final: bool) -> bool:
    """Whether the last line may be a further row of the header, such as its units."""
    last = _cells(next(filter(str.strip, reversed(lines))), table.delimiter)
    if has_values(last):
        return False
    if len(last) > len(table.names):
        return True
    below = [_cells(line, table.delimiter) for line in lines[table.data_line - 1 :][: LABEL_ROWS_MAX + 1]]
    is_open = not (is_final or options.data_line) and len(below) <= LABEL_ROWS_MAX
    return is_open and may_be_labels(table.names, last) and not any(map(has_values, below))


def _with_time_column(table: TableLayout, lines: Sequence[str]) -> list[str]:
    """Columns without a title are not stored, but the first one often has the time. It is named as in an import."""
    if table.names[0] or not any(is_time(cell) for cell in _cells(lines[table.data_line - 1], table.delimiter)[:1]):
        return table.names
    return ["column_1", *table.names[1:]]


def _table_in(lines: Sequence[str], options: CsvOptions) -> TableLayout:
    """Damaged rows must not hide a header in the first line. Raises Refused."""
    try:
        return detect_layout(io.StringIO("\n".join(lines)), options)
    except AmbiguousHeader:
        raise
    except Refused:
        with suppress(Refused):
            table = detect_layout(io.StringIO("\n".join(lines[:2])), options)
            fitting = sum(len(_cells(line, table.delimiter)) == len(table.names) for line in lines)
            if 2 * fitting > len(lines):
                return table
        raise


def _point_unless(cell: str | None, evidence: Callable[[], str] = lambda: ",") -> Callable[[], str]:
    """Instruments and comma-separated files do not group thousands with a point."""
    return evidence if "," in (cell or "") else lambda: "."


def _lines(data: bytes, start: int, encoding: str, *, is_final: bool = False) -> Iterator[_Line]:
    """An overlong line comes in pieces."""
    pattern = _LINES.get(encoding, _LINES[""])
    while (match := pattern.match(data, start)) and match.end() > start:
        if len(match[1]) > ROW_BYTES_MAX:
            line = _Line(start, match.start(1) + ROW_BYTES_MAX, match[1][:ROW_BYTES_MAX], is_cut=True)
        elif match[2] or (is_final and match[1]):
            line = _Line(start, match.end(), match[1], is_cut=not match[2])
        else:
            return
        yield line
        start = line.end


def _text(line: _Line, encoding: str) -> str:
    """Decode a line. Raises ValueError if it violates the stated encoding, and UndecodableLine if none is stated.

    The first makes the line a dead letter. The second makes its file wait, because the option would repair it.
    """
    try:
        return line.content.decode(encoding or "utf-8").removeprefix("\ufeff")
    except UnicodeError:
        if not encoding:
            raise UndecodableLine(line.start) from None
        raise ValueError(f"the line is not valid {encoding}") from None


def _lenient_text(line: _Line, encoding: str) -> str:
    """Decode a line whose text does not become a record."""
    return line.content.decode(encoding or "utf-8", "replace").removeprefix("\ufeff")


def _check_first_line(start: bytes, encoding: str) -> None:
    """Refuse a file whose lines would decode without an error, but wrongly.

    Most of UTF-16 is valid in other encodings and in the other byte order, and UTF-8 is valid in most code pages.
    """
    text = start[:200].decode(encoding or "utf-8", "replace")
    if text.startswith("\ufffe") or re.search(r"\0[^\0]\0[^\0]\0", text):
        hint = "specify the encoding, as in `?encoding=utf-16` or `?encoding=utf-16-be`"
        raise Refused(f"line 1 is not valid {encoding or 'UTF-8'}", hint=hint)
    if start.startswith(codecs.BOM_UTF8) and encoding not in ("", "utf-8", "utf-8-sig"):
        hint = "read such files in a stage without `encoding`"
        raise Refused(f"line 1 is marked as UTF-8, but `encoding` is {encoding}", hint=hint)


def _check_header(lines: Sequence[_Line], encoding: str) -> None:
    """Refuse a file whose titles do not decode, because they name the fields of every record."""
    for number, line in enumerate(lines, 1):
        try:
            _text(line, encoding)
        except ValueError, UndecodableLine:
            raise Refused(f"line {number} is not valid {encoding or 'UTF-8'}", hint=ENCODING_HINT) from None


def _closed_cells(text: str, delimiter: str) -> list[str] | None:
    """None if a quote is open. Raises csv.Error."""
    text = text.strip(" ") if delimiter == " " else text
    try:
        return next(csv.reader([text], delimiter=delimiter, skipinitialspace=True, strict=True), [])
    except csv.Error as error:
        if "unexpected end of data" in str(error):
            return None
        raise


def _cells(text: str, delimiter: str) -> list[str]:
    with suppress(csv.Error):
        return _closed_cells(text, delimiter) or []
    return []


def _delimiter_of(text: str, count: int) -> str:
    """The first candidate outside of quotes. The comma is last, because it may be the decimal separator."""
    unquoted = re.sub(r'"[^"]*"?', "", text)
    return next((candidate for candidate in DELIMITERS if candidate in unquoted and count > 1), DELIMITERS[0])


def _is_header(text: str, layout: Layout) -> bool:
    """A logger may repeat its header whenever it starts."""
    if text in layout.header_lines:
        return True
    if layout.names[0].partition(" ")[0] not in text:
        return False
    cells = _cells(text, layout.delimiter or _delimiter_of(text, len(layout.names)))
    pairs = zip(layout.names, cells, strict=False)
    return len(cells) >= len(layout.names) and all(name in ("", " ".join(cell.split())) for name, cell in pairs)


def _date_time(names: Sequence[str], cells: Sequence[str]) -> dict[str, str]:
    """`fields` cannot compose a time from two columns."""
    by_name = {name.lower(): cell.strip() for name, cell in zip(names, cells, strict=False)}
    parts = [next((by_name[name] for name in choices if name in by_name), "") for choices in _DATE_AND_TIME]
    return {"date_time": " ".join(parts)} if all(parts) else {}
