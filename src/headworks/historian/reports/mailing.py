"""Mails a report: its totals as text and HTML, with the workbook attached."""

from __future__ import annotations

from html import escape
from pathlib import Path

from headworks.config.outbound import read_outbound
from headworks.config.secrets import expand_url
from headworks.errors import Refused
from headworks.foundation.control_characters import escape_controls
from headworks.historian.reports.display import LEGEND, TextTable, heading, range_text
from headworks.historian.reports.running import ComputedReport
from headworks.historian.reports.workbook import MEDIA_TYPE
from headworks.model.history.reports import ReportSpec
from headworks.notifications.destinations import MailDestination, parse_destination
from headworks.notifications.mail import Attachment, Letter, Mail
from headworks.operations.alarms.mail_progress import send_mail

ROWS_MAX = 50  # in the body
WORKBOOK_BYTES_MAX = 15_000_000  # servers usually refuse mails above 20 MB, which includes the encoding
RETRY_S = 60.0


def destination_of(home: Path, report: ReportSpec) -> MailDestination:
    """The report's `to`, with its secrets. Raises Refused."""
    failure = f"cannot send the report {report.name}"
    if not report.to:
        raise Refused(f"{failure}: it has no recipients", hint="add `to: smtp://HOST?to=ADDRESS` to the report")
    if not isinstance(destination := parse_destination(expand_url(str(home), report.to)), MailDestination):
        raise Refused(f"{failure}: `to` is not a mail URL", hint="write smtp://HOST?to=ADDRESS")
    return destination


def send_report(home: Path, report: ComputedReport, workbook: bytes) -> list[str]:
    """Return the recipients. The retry of a task skips those that an earlier run has reached."""
    spec, calendar, span, _ = report
    if len(workbook) > WORKBOOK_BYTES_MAX:
        message = f"cannot send the report {spec.name}: its workbook exceeds {WORKBOOK_BYTES_MAX // 10**6} MB"
        raise Refused(message, hint="choose longer periods with --per")
    server, sender, recipients = destination_of(home, spec)
    attachment = Attachment(f"{spec.name}-{calendar.local(span.start):%Y-%m-%d}.xlsx", MEDIA_TYPE, workbook)
    letter = letter_of(report)._replace(attachments=(attachment,))
    mail = Mail(server, sender, recipients, letter, outbound=read_outbound(home))
    return send_mail(mail, [{"report": spec.name, "from": span.start, "until": span.stop}], RETRY_S, "report")


def letter_of(report: ComputedReport) -> Letter:
    """The summary of a report."""
    spec, calendar, span, (cells, totals, warnings) = report
    summary = totals or cells
    table = TextTable(
        summary._replace(rows=summary.rows[:ROWS_MAX]), calendar, ("until", *(["time"] if totals else []))
    )
    rows = [list(map(heading, table.columns)), *table.rows()]
    rows = [list(map(escape_controls, row)) for row in rows]
    is_numeric = [column.type in ("number", "coverage") for column in table.columns]
    title = " ".join(f"{spec.title}: {range_text(span, calendar)}".split())
    remarks = [LEGEND] * table.has_marks + [f"Warning: {warning}." for warning in warnings]
    if len(summary.rows) > ROWS_MAX:
        remarks.append(f"These are the first {ROWS_MAX} of {len(summary.rows):,} rows.")
    remarks.append(f"The attached workbook has every period. Times are in {calendar.zone}.")
    return Letter(
        f"{title} (with warnings)" if warnings else title,
        "\n".join([title, "", *_aligned(rows, is_numeric), "", *remarks, ""]),
        "\n".join(
            [
                f"<h2>{escape(title)}</h2>",
                _html_table(rows, is_numeric),
                *(f"<p>{escape(text)}</p>" for text in remarks),
            ]
        ),
    )


def _aligned(rows: list[list[str]], is_numeric: list[bool]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    formats = [f"{'>' if is_right else '<'}{width}" for is_right, width in zip(is_numeric, widths, strict=True)]
    return ["  ".join(map(format, row, formats)).rstrip() for row in rows]


def _html_table(rows: list[list[str]], is_numeric: list[bool]) -> str:
    """Mail programs ignore style sheets."""
    styles = [
        f"padding: 4px 12px; border-bottom: 1px solid #ccc; text-align: {'right' if is_right else 'left'}"
        for is_right in is_numeric
    ]
    lines = ['<table style="border-collapse: collapse; font-family: sans-serif">']
    for number, row in enumerate(rows):
        tag = "td" if number else "th"
        cells = (f'<{tag} style="{style}">{escape(text)}</{tag}>' for text, style in zip(row, styles, strict=True))
        lines.append(f"<tr>{''.join(cells)}</tr>")
    return "\n".join([*lines, "</table>"])
