"""Lays out a report's summary as a sheet, with a chart that the spreadsheet program draws."""

import math
from functools import cache
from typing import Any

from headworks.historian.reports.summary import (
    ACCENT,
    BAR_COLOURS,
    EARLIER,
    FAINT,
    MUTED,
    Chart,
    Section,
    Summary,
    Value,
)
from headworks.historian.spreadsheets import MARKED, PORTRAIT_COLUMNS_MAX, Workbook, literal

NAME, DATA_NAME = "Summary", "Chart"
COLUMNS_MIN, COLUMN_WIDTH = 6, 15  # widths are in characters
LABEL_WIDTH_MIN, LABEL_WIDTH_MAX = 22, 44
CHARACTER_PX, PADDING_PX, LINE_PT, LINE_PX, CHART_LINES, LABELS_MAX = 7, 5, 15, 20, 14, 8
PAGE_WIDTH_PX, UPRIGHT_RATIO, LANDSCAPE_RATIO = 680, 1.3, 0.62  # of the printed area, whether A4 or Letter
_SMALL = {"font_color": MUTED, "font_size": 10}


def add_summary(book: Workbook, summary: Summary) -> None:
    """Add the sheet on which the workbook opens."""
    sheet = _SummarySheet(book, summary)
    sheet.text(summary.title, {"bold": True, "font_size": 20, "font_color": ACCENT}, height_pt=30)
    sheet.text(summary.subtitle, {"font_color": MUTED})
    if summary.totals:
        sheet.section(summary.totals, emphasized=1)
    if summary.chart:
        sheet.chart(summary.chart)
    if summary.notes:
        sheet.begin("Notes", len(summary.notes))
    for note in summary.notes:
        sheet.text(note, _SMALL)
    for section in summary.details:
        sheet.section(section)
    sheet.finish()


class _SummarySheet:
    """Rows must be written from top to bottom."""

    def __init__(self, book: Workbook, summary: Summary) -> None:
        self._book, self._sheet, self._line = book, book.add_sheet(NAME), 0
        self._page_starts, self._extra_lines = [0], 0.0  # by which the rows of this page exceed the usual height
        self._format = cache(lambda items: book.add_format(dict(items)))
        sections = list(filter(None, [summary.totals, *summary.details]))
        self._widths = [COLUMN_WIDTH] * max([COLUMNS_MIN, *(len(section.headings) for section in sections)])
        self._widths[0] = LABEL_WIDTH_MIN
        for row in (row for section in sections for row in section.rows):
            for index, cell in enumerate(row):
                length = len(cell.text if isinstance(cell, Value) else cell) + 3
                self._widths[index] = min(max(self._widths[index], length), LABEL_WIDTH_MAX)
        for index, width in enumerate(self._widths):
            self._sheet.set_column(index, index, width)
        self._width_px = sum(CHARACTER_PX * width + PADDING_PX for width in self._widths)
        self._is_landscape = len(self._widths) > PORTRAIT_COLUMNS_MAX

    def text(self, text: str, style: dict[str, Any], height_pt: int = LINE_PT) -> None:
        """A paragraph. Spreadsheets do not adjust the height of merged cells."""
        lines = math.ceil(len(text) * style.get("font_size", 11) / 11 / sum(self._widths)) or 1
        cell_format = self._style(style | {"text_wrap": True, "valign": "top"})
        self._set_height(height_pt * lines)
        self._sheet.merge_range(self._line, 0, self._line, len(self._widths) - 1, "", cell_format)
        self._sheet.write_string(self._line, 0, literal(text), cell_format)
        self._line += 1

    def section(self, section: Section, emphasized: int | None = None) -> None:
        self.begin(section.title, len(section.rows) + 4)
        pairs = zip(section.headings, self._widths, strict=False)
        self._set_height(3 + LINE_PT * max(math.ceil(len(text) / (width - 2)) for text, width in pairs))
        for index, heading in enumerate(section.headings):
            style = {"bold": True, "font_color": "#FFFFFF", "bg_color": ACCENT, "text_wrap": True, "valign": "vcenter"}
            style |= {"align": "right", "indent": 1} if section.is_numeric(index) else {}
            self._sheet.write_string(self._line, index, literal(heading), self._style(style))
        for row in section.rows:
            self._line += 1
            is_total = section.has_total and row is section.rows[-1]
            for index, cell in enumerate(row):
                self._cell(index, cell, {"bottom": 1, "bottom_color": FAINT, "bold": is_total or index == emphasized})
        self._line += 1
        for remark in section.remarks:
            self.text(remark, _SMALL)

    def chart(self, chart: Chart) -> None:
        self.begin(chart.title, CHART_LINES)
        drawing = self._book.add_chart({"type": "column"})
        self._add_series(drawing, chart)
        font, every = {"size": 9, "color": MUTED}, math.ceil(len(chart.labels) / LABELS_MAX)
        axis = {"num_font": font, "line": {"color": EARLIER}, "label_position": "low", "text_axis": True}
        drawing.set_x_axis(axis | ({"interval_unit": every, "interval_tick": every} if chart.is_crowded else {}))
        numbers = [value.number for _, values in chart.series for value in values if value.number is not None]
        grid = {"visible": True, "line": {"color": FAINT}}
        axis = {"num_font": font, "line": {"none": True}, "major_gridlines": grid}
        axis |= {"num_format": "#,##0" if max(map(abs, numbers), default=0) >= 10 else "General"}
        drawing.set_y_axis(axis | ({"min": 0} if min(numbers, default=0) >= 0 else {}))
        drawing.set_legend({"position": "bottom", "font": font} if chart.series[1:] else {"none": True})
        drawing.set_title({"none": True})
        drawing.set_chartarea({"border": {"none": True}})
        drawing.set_size({"width": self._width_px - PADDING_PX, "height": CHART_LINES * LINE_PX})
        self._sheet.insert_chart(self._line, 0, drawing, {"description": chart.title})
        self._line += CHART_LINES

    def finish(self) -> None:
        sheet = self._sheet
        sheet.hide_gridlines(2)
        self._book.fit_to_page(sheet, is_landscape=self._is_landscape)
        sheet.print_area(0, 0, self._line, len(self._widths) - 1)
        sheet.set_h_pagebreaks(self._page_starts[1:])
        sheet.activate()

    def begin(self, title: str, lines: int) -> None:
        """A part that does not fit on the page begins a new one."""
        self._line += 1
        ratio = LANDSCAPE_RATIO if self._is_landscape else UPRIGHT_RATIO
        page_lines = max(self._width_px, PAGE_WIDTH_PX) * ratio / LINE_PX
        if self._line - self._page_starts[-1] + self._extra_lines + lines > page_lines:
            self._page_starts.append(self._line)
            self._extra_lines = 0.0
        self.text(title, {"bold": True, "font_size": 13, "font_color": ACCENT}, height_pt=21)

    def _set_height(self, height_pt: int) -> None:
        self._sheet.set_row(self._line, height_pt)
        self._extra_lines += height_pt / LINE_PT - 1

    def _add_series(self, drawing: Any, chart: Chart) -> None:
        """The values are on a hidden sheet. The chart has a copy, for previews that do not read that sheet."""
        data, last = self._book.add_sheet(DATA_NAME), len(chart.labels)
        data.hide()
        for line, label in enumerate(["", *chart.labels]):
            data.write_string(line, 0, literal(label))
            for index, (name, values) in enumerate(chart.series, 1):
                if not line:
                    data.write_string(line, index, literal(name))
                elif (number := values[line - 1].number) is not None:
                    data.write_number(line, index, number)
        for index, (name, values) in reversed(list(enumerate(chart.series, 1))):
            colour, marked = BAR_COLOURS[index - 1]
            series = {"name": [DATA_NAME, 0, index], "name_data": [name], "fill": {"color": colour}, "gap": 60}
            series |= {"categories": [DATA_NAME, 1, 0, last, 0], "categories_data": chart.labels}
            series |= {"values": [DATA_NAME, 1, index, last, index], "values_data": [item.number for item in values]}
            series |= {"points": [{"fill": {"color": marked}} if item.is_doubtful else None for item in values]}
            drawing.add_series(series)

    def _cell(self, index: int, cell: str | Value, style: dict[str, Any]) -> None:
        if isinstance(cell, str):
            self._sheet.write_string(self._line, index, literal(cell), self._style(style | {"text_wrap": True}))
        elif cell.number is None:
            self._sheet.write_string(self._line, index, cell.text, self._style(style | {"align": "right", "indent": 1}))
        else:
            style = style | {"num_format": _number_format(cell)} | (MARKED if cell.is_doubtful else {})
            number = math.floor(round(cell.number * 1000, 6)) / 1000 if cell.style == "coverage" else cell.number
            self._sheet.write_number(self._line, index, number, self._style(style))

    def _style(self, style: dict[str, Any]) -> Any:
        return self._format(tuple(style.items()))


def _number_format(value: Value) -> str:
    """`_*` leaves the space of the mark, so that digits line up."""
    digits = "0.0%" if value.style in ("change", "coverage") else f"#,##0.{'0' * value.decimals}".removesuffix(".")
    digits += '"*"' if value.is_doubtful else "_*"
    return f"+{digits};-{digits};{digits}" if value.style in ("change", "difference") else digits
