"""Reads the cells of an XLSX workbook as text.

Lists are read during validation, before extras are installed, so this uses only the standard library. Formulas are not
evaluated: a workbook stores their results.
"""

import io
import posixpath
import re
import zipfile
import zlib
from collections.abc import Callable, Iterator
from datetime import datetime
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers import expat

from headworks.errors import Refused
from headworks.tabular.layout import STRUCK, CsvRow
from headworks.tabular.number_formats import BUILT_IN, displayed, stored
from headworks.tabular.xml_parsers import parser_without_entities

XML_BYTES_MAX = 32 << 20  # of all parts that are read, after decompression
EXPORT_XML_BYTES_MAX = 160 << 20
ELEMENTS_MAX = 1_000_000  # of all parts; for an export, of those in memory
CELLS_MAX = 2_000_000  # including merged cells, and empty ones to the left of a value
ROWS_MAX = 1 << 20  # as in Excel
TEXT_CHARS_MAX = 32 << 20  # of all cells, which can share one long string
NOT_CALCULATED = "#CALC!"  # replaces a formula without a stored result
_DAMAGED = (
    zipfile.BadZipFile, zlib.error, expat.ExpatError, EOFError, LookupError, ValueError, OverflowError, RuntimeError,
)  # fmt: skip
Grid = dict[int, dict[int, str]]  # by row and column, both from 1


def read_workbook(
    content: bytes, sheet: str | None, decimal: str, *, is_export: bool = False
) -> dict[str, list[CsvRow]]:
    """The non-blank rows of one sheet, or of all visible ones. Numbers get the separator `decimal`. Raises Refused.

    An export of readings may be larger, and its numbers are read as stored rather than as displayed.
    """
    try:
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            return _Workbook(archive, decimal, is_export).sheets(sheet)
    except _DAMAGED:
        raise Refused("it is not a valid XLSX workbook", hint="save it as XLSX without a password, or as CSV") from None


class _Allowance:
    """Bounds the work that a small file can cause."""

    def __init__(self, limit: int, subject: str) -> None:
        self._remaining = limit
        self._message = f"the workbook has more than {limit:,} {subject}"

    def spend(self, amount: int) -> None:
        self._remaining -= amount
        if self._remaining < 0:
            raise Refused(self._message, hint="select one sheet, or export it as CSV")


class _Workbook:
    def __init__(self, archive: zipfile.ZipFile, decimal: str, is_export: bool) -> None:
        self._decimal, self._is_export = decimal, is_export
        self._archive = archive
        self._bytes = _Allowance(EXPORT_XML_BYTES_MAX if is_export else XML_BYTES_MAX, "bytes of XML")
        self._elements = _Allowance(ELEMENTS_MAX, "XML elements")
        self._cells = _Allowance(CELLS_MAX, "cells")
        self._characters = _Allowance(TEXT_CHARS_MAX, "characters")
        self._root = self._parse("xl/workbook.xml")
        is_1904 = any(item.get("date1904") in ("1", "true") for item in self._root.iter("workbookPr"))
        self._epoch = datetime.fromisoformat("1904-01-01" if is_1904 else "1899-12-30")
        self._paths: dict[str, str] = {}
        self._strings: list[str] = []
        self._formats: dict[int, str] = {}
        self._struck_styles: set[int] = set()
        for relation in self._parse("xl/_rels/workbook.xml.rels"):
            path = posixpath.normpath(posixpath.join("/xl", relation.attrib["Target"])).lstrip("/")
            self._paths[relation.attrib["Id"]] = path
            if relation.attrib["Type"].endswith("/sharedStrings"):
                self._parse(path, "si", lambda item: self._strings.append(_rich_text(item)))
            elif relation.attrib["Type"].endswith("/styles"):
                styles = self._parse(path)
                self._formats = dict(enumerate(_number_formats(styles)))
                self._struck_styles = _struck_styles(styles)

    def sheets(self, selected: str | None) -> dict[str, list[CsvRow]]:
        sheets = {sheet.attrib["name"]: sheet for sheet in self._root.iterfind("sheets/sheet")}
        if selected and selected not in sheets:
            raise Refused(f"it has no sheet `{selected[:80]}`", hint=f"its sheets are {', '.join(sheets)[:500]}")
        visible = [name for name, sheet in sheets.items() if sheet.get("state", "visible") == "visible"]
        names = [selected] if selected else visible
        return {name: list(self._rows(self._paths[sheets[name].attrib["id"]])) for name in names}

    def _parse(self, path: str, repeated: str = "", consume: Callable[[Element], None] = lambda _: None) -> Element:
        """Namespace prefixes are dropped, because they differ between programs.

        Each element with the tag `repeated` is passed to `consume`, and then emptied to save memory.
        """
        part = self._archive.getinfo(path)
        if part.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            raise ValueError("unsupported compression")
        self._bytes.spend(part.file_size)
        builder = TreeBuilder()

        def start(tag: str, attributes: dict[str, str]) -> None:
            self._elements.spend(1)
            builder.start(_local(tag), {_local(name): value for name, value in attributes.items()})

        def end(tag: str) -> None:
            if (element := builder.end(_local(tag))).tag == repeated:
                consume(element)
                self._elements.spend(1 - len(list(element.iter())) if self._is_export else 0)
                element.clear()

        parser = parser_without_entities()
        parser.buffer_text = True
        parser.StartElementHandler = start
        parser.EndElementHandler = end
        parser.CharacterDataHandler = builder.data
        with self._archive.open(part) as file:
            while chunk := file.read(1 << 20):  # zipfile stops at the declared size
                parser.Parse(chunk, False)
            parser.Parse(b"", True)
        return builder.close()

    def _rows(self, path: str) -> Iterator[CsvRow]:
        grid = Grid()
        line = 0

        def add_row(row: Element) -> None:
            nonlocal line
            line = int(row.get("r", line + 1))
            column = 0
            for cell in row.findall("c"):
                column = _position(cell.attrib["r"])[1] if "r" in cell.attrib else column + 1
                is_struck = int(cell.get("s", 0)) in self._struck_styles
                self._put(grid, line, column, _marked(self._text(cell), is_struck))
            if self._is_export and not 0 < line <= ROWS_MAX:
                raise ValueError("invalid row number")
            self._cells.spend(len(grid.get(line, ())) if self._is_export else 0)

        sheet = self._parse(path, "row", add_row)
        for merged in sheet.iterfind("mergeCells/mergeCell"):  # a merged cell applies to each of its rows
            first, _, last = merged.attrib["ref"].partition(":")
            top, column = _position(first)
            lines = range(top + 1, _position(last or first)[0] + 1)
            self._cells.spend(len(lines))
            for line in filter(grid.__contains__, lines):
                self._put(grid, line, column, grid.get(top, {}).get(column, ""))
        for line, cells in sorted(grid.items()):
            self._cells.spend(max(cells) - (len(cells) if self._is_export else 0))
            yield CsvRow(line, [cells.get(column, "") for column in range(1, max(cells) + 1)])

    def _put(self, grid: Grid, line: int, column: int, text: str) -> None:
        self._characters.spend(len(text))
        if text.strip():
            grid.setdefault(line, {})[column] = text

    def _text(self, cell: Element) -> str:
        kind = cell.get("t", "n")
        value = cell.findtext("v")
        if kind == "inlineStr":
            return "".join(map(_rich_text, cell.findall("is")))
        if not value:
            return NOT_CALCULATED if kind != "str" and cell.find("f") is not None else ""
        if kind == "s":
            return self._strings[int(value)]
        if kind == "b":
            return "true" if value in ("1", "true") else "false"
        if kind != "n":
            return value
        show = stored if self._is_export else displayed
        return show(float(value), self._formats.get(int(cell.get("s", 0)), ""), self._decimal, self._epoch)


def _number_formats(styles: Element) -> Iterator[str]:
    """The format code of each style."""
    codes = dict(BUILT_IN)
    for custom in styles.iterfind("numFmts/numFmt"):
        codes[int(custom.attrib["numFmtId"])] = custom.attrib["formatCode"][:255]
    for style in styles.iterfind("cellXfs/xf"):
        yield codes.get(int(style.get("numFmtId", 0)), "")


def _struck_styles(styles: Element) -> set[int]:
    fonts = {index for index, font in enumerate(styles.iterfind("fonts/font")) if _is_on(font.find("strike"))}
    return {index for index, style in enumerate(styles.iterfind("cellXfs/xf")) if int(style.get("fontId", 0)) in fonts}


def _is_on(flag: Element | None) -> bool:
    return flag is not None and flag.get("val", "1") in ("1", "true")


def _marked(text: str, is_struck: bool) -> str:
    return text + STRUCK if is_struck and text.strip() else text


def _rich_text(item: Element) -> str:
    """A superscript gets a caret, so that 10 squared does not become 102."""
    parts = [item.findtext("t", "")]
    for run in item.findall("r"):
        is_raised = run.find("rPr/vertAlign[@val='superscript']") is not None
        text = _marked(run.findtext("t", ""), _is_on(run.find("rPr/strike")))
        parts.append(("^" if is_raised else "") + text)
    return "".join(parts).replace("_x000D_", "")


def _position(reference: str) -> tuple[int, int]:
    if not (match := re.fullmatch("([A-Z]{1,3})([0-9]{1,7})", reference)):
        raise ValueError("invalid cell reference")
    column = 0
    for letter in match[1]:
        column = column * 26 + ord(letter) - ord("A") + 1
    return int(match[2]), column


def _local(name: str) -> str:
    return name.rpartition(":")[2]
