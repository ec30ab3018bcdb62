"""Lays out a report's summary as the text and the HTML of a mail, or as the items of a chat message.

Mail programs drop style sheets, scripts and SVG, and many block images. So everything is a table with inline styles,
and the bars of the chart are coloured cells.
"""

import math
from collections.abc import Iterator
from html import escape

from msgspec import UNSET

from headworks.foundation.control_characters import escape_controls
from headworks.historian.reports.display import MARK
from headworks.historian.reports.summary import ACCENT, BAR_COLOURS, EARLIER, MUTED, Chart, Section, Summary, Value
from headworks.notifications.message import REPORT, Item

WIDTH_PX, PLOT_PX, LABELS_MAX = 680, 150, 6
UNBROKEN_CHARS_MAX, GAP_SHARE = 24, 0.14  # a gap is on either side of a period's bars
SHADE = "#FFF2CC"
_FONT = "font-family:Segoe UI,Helvetica,Arial,sans-serif"
_TABLE = '<table width="100%" cellpadding="0" cellspacing="0" border="0"'
_LAYOUT = f'{_TABLE} role="presentation"'


def plain_text(summary: Summary, closing: str) -> str:
    """Has the tables, but no chart."""
    lines = [escape_controls(summary.title), summary.subtitle]
    for section in filter(None, [summary.totals, *summary.details]):
        lines += ["", escape_controls(section.title), *_aligned(section), *map(escape_controls, section.remarks)]
    return "\n".join([*lines, "", *map(escape_controls, summary.notes), closing, ""])


def chat_items(title: str, summary: Summary, link: str) -> list[Item]:
    """The notes and tables of a summary for a webhook. A chat with little room drops them from the end."""
    sections = list(filter(None, [summary.totals, *summary.details]))
    items = [
        Item(
            escape_controls(section.title),
            kind=REPORT,
            output=[*_aligned(section), *map(escape_controls, section.remarks)],
        )
        for section in sections
    ]
    notes = list(map(escape_controls, summary.notes))
    return [Item(title, kind=REPORT, output=[summary.subtitle, *notes], link=link or UNSET), *items]


def html_text(summary: Summary, closing: str) -> str:
    """Refers to nothing outside the mail."""
    parts = [
        f'<h1 style="margin:0;font-size:24px;color:{ACCENT}">{_escaped(summary.title)}</h1>',
        _paragraph(summary.subtitle, 14),
        *(_table(summary.totals, emphasized=1) if summary.totals else ()),
        *(_chart(summary.chart) if summary.chart else ()),
        *[_heading("Notes")] * bool(summary.notes),
        *(_paragraph(note, 12) for note in summary.notes),
        *(line for section in summary.details for line in _table(section)),
        _paragraph(closing, 12),
    ]
    frame = (
        f'{_LAYOUT} bgcolor="#FFFFFF" style="max-width:{WIDTH_PX}px"><tr><td style="padding:12px;{_FONT};color:#222">'
    )
    head = '<!DOCTYPE html><html><head><meta name="viewport" content="width=device-width"></head><body>'
    return "\n".join([head, frame, *parts, "</td></tr></table></body></html>"])


def _aligned(section: Section) -> list[str]:
    is_numeric = list(map(section.is_numeric, range(len(section.headings))))
    rows = [[f"{text} " if is_right else text for text, is_right in zip(section.headings, is_numeric, strict=True)]]
    for row in section.rows:
        rows.append(
            [cell if isinstance(cell, str) else cell.text + (MARK if cell.is_doubtful else " ") for cell in row]
        )
    rows = [list(map(escape_controls, row)) for row in rows]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    formats = [f"{'>' if is_right else '<'}{width}" for is_right, width in zip(is_numeric, widths, strict=True)]
    return ["  ".join(map(format, row, formats)).rstrip() for row in rows]


def _escaped(text: str) -> str:
    return escape(escape_controls(text))


def _paragraph(text: str, size_px: int) -> str:
    return f'<p style="margin:8px 0 0;font-size:{size_px}px;color:{MUTED}">{_escaped(text)}</p>'


def _heading(text: str) -> str:
    return f'<h2 style="margin:24px 0 8px;font-size:16px;color:{ACCENT}">{_escaped(text)}</h2>'


def _table(section: Section, emphasized: int | None = None) -> Iterator[str]:
    yield _heading(section.title)
    yield f'<table width="100%" cellpadding="5" cellspacing="0" border="0" style="{_FONT};font-size:13px">'
    yield f'<tr bgcolor="{ACCENT}" style="color:#FFFFFF">'
    for index, text in enumerate(section.headings):
        yield f'<th align="{"right" if section.is_numeric(index) else "left"}">{_escaped(text)}</th>'
    yield "</tr>"
    for number, row in enumerate(section.rows):
        is_total = section.has_total and row is section.rows[-1]
        cells = (_cell(cell, is_bold=is_total or index == emphasized) for index, cell in enumerate(row))
        yield ('<tr bgcolor="#F3F5F8">' if number % 2 else "<tr>") + "".join(cells) + "</tr>"
    yield "</table>"
    yield from (_paragraph(remark, 12) for remark in section.remarks)


def _cell(cell: str | Value, *, is_bold: bool) -> str:
    if isinstance(cell, str):
        attributes, text = " nowrap" * (len(cell) <= UNBROKEN_CHARS_MAX), _escaped(cell)
    else:
        attributes = ' align="right" nowrap' + f' bgcolor="{SHADE}"' * cell.is_doubtful
        text = cell.text + MARK * cell.is_doubtful
    return f"<td{attributes}>{f'<b>{text}</b>' if is_bold else text}</td>"


def _chart(chart: Chart) -> Iterator[str]:
    values = [value for _, series in chart.series for value in series if value.number is not None]
    numbers = [value.number or 0.0 for value in values]
    if not any(numbers):
        return
    highest, lowest = max(0.0, *numbers), min(0.0, *numbers)
    px_per_unit, small = PLOT_PX / (highest - lowest), f"{_FONT};font-size:11px;color:{MUTED}"
    yield _heading(chart.title)
    yield f'<div style="{small}">{values[numbers.index(highest)].text if highest else 0}</div>'
    yield f'{_LAYOUT} style="table-layout:fixed;border-top:1px dotted {EARLIER};font-size:0;line-height:0">'
    if highest:
        yield f'<tr valign="bottom">{"".join(_bars(chart, px_per_unit))}</tr>'
    yield f'<tr><td colspan="{len(chart.labels) * (len(chart.series) + 2)}" height="1" bgcolor="{MUTED}"></td></tr>'
    if lowest:
        yield f'<tr valign="top">{"".join(_bars(chart, -px_per_unit))}</tr>'
    yield "</table>"
    if lowest:
        yield f'<div style="{small}">{values[numbers.index(lowest)].text}</div>'
    yield f'{_LAYOUT} style="table-layout:fixed;{small}"><tr valign="top">{"".join(_labels(chart))}</tr></table>'
    keys = list(zip((ACCENT, EARLIER), (name for name, _ in chart.series), strict=False)) if chart.series[1:] else []
    for (name, series), (_, colour) in zip(chart.series, BAR_COLOURS, strict=False):
        if any(value.is_doubtful for value in series):
            keys.append((colour, f"{name}, incomplete or guessed" if chart.series[1:] else "incomplete or guessed"))
    legend = (f'<span style="color:{colour}">&#9632;</span> {_escaped(name)}' for colour, name in keys)
    yield f'<p style="margin:8px 0;{small}">{" &nbsp; ".join(legend)}</p>'


def _bars(chart: Chart, px_per_unit: float) -> Iterator[str]:
    """The bars on one side of the axis. Outlook ignores the height of anything but a cell."""
    period = 100 / len(chart.labels)
    gap = f'<td width="{GAP_SHARE * period:.2f}%"></td>'
    width = f'width="{(1 - 2 * GAP_SHARE) * period / len(chart.series):.2f}%"'
    for index in range(len(chart.labels)):
        yield gap
        for (_, values), (usual, marked) in reversed(list(zip(chart.series, BAR_COLOURS, strict=False))):
            value = values[index]
            if (height_px := math.ceil((value.number or 0) * px_per_unit)) <= 0:
                yield f"<td {width}></td>"
            else:
                bar = f'<td height="{height_px}" bgcolor="{marked if value.is_doubtful else usual}"></td>'
                yield f'<td {width} title="{value.text}">{_TABLE}><tr>{bar}</tr></table></td>'
        yield gap


def _labels(chart: Chart) -> Iterator[str]:
    """Among many bars, a label begins at the bar that it names."""
    labels = chart.labels
    every = math.ceil(len(labels) / LABELS_MAX) if chart.is_crowded else 1
    align = ' align="center"' * (every == 1)
    for index in range(0, len(labels), every):
        count = min(every, len(labels) - index)
        text = _escaped(labels[index]) if 2 * count > every else ""
        yield f'<td width="{100 * count / len(labels):.1f}%"{align} style="overflow-wrap:anywhere">{text}</td>'
