"""`hw report`. Implemented in `historian/reports/`."""

import os
import sys
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import click

from headworks.cli.context import CliContext, is_terminal, print_lines
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.query_extra import require_query_extra
from headworks.cli.resident.caller import run_in_resident
from headworks.cli.text import Display, cells, columns
from headworks.errors import Refused
from headworks.foundation import files
from headworks.foundation.control_characters import escape_controls
from headworks.model.history.reports import SEND_DELAY_S
from headworks.operations.applied_spec import applied_spec, report_named
from headworks.operations.listener import ThrottledProgress
from headworks.roles import check_topic
lazy from headworks.historian.reports import documents, ranges, running, sending
lazy from headworks.historian.reports.display import LEGEND, TextTable, heading
lazy from headworks.historian.reports.documents import file_content
lazy from headworks.historian.reports.running import ComputedReport, finished
lazy from headworks.historian.spreadsheets import BYTE_ORDER_MARK
lazy from headworks.native.programs import lower_priority

FILE_FORMATS = ("csv", "json", "xlsx")


@declare(role="viewer", recorded=None, admin_parameters=("send",), is_privileged=True)
@click.command()
@click.argument("name", required=False)
@click.option("--from", "start", metavar="TIME", help="Start of the range: 30d, 2026-03-01 or earliest.")
@click.option("--until", metavar="TIME", help="Exclusive end of the range (default: now).")
@click.option("--last", metavar="PERIOD", help="The latest complete hour, shift, day, week, month or year.")
@click.option("--per", metavar="PERIOD", help="Another period for the rows, such as 15m, day, month or total.")
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV that is safe to open in a spreadsheet.")
@click.option("--xlsx", "as_xlsx", is_flag=True, help="Write an Excel workbook to stdout.")
@click.option("--file", type=click.Path(dir_okay=False, path_type=Path), help="Write a .csv, .json or .xlsx file.")
@click.option("--send", is_flag=True, help="Send the report to its `to`, or else to `alerts.to`.")
@click.option("--if-due", is_flag=True, help="For `send:`: do nothing unless the --last period has just ended.")
@output_options
@click.pass_obj
def report(cli: CliContext, /, name: str | None, **choice: Any) -> None:
    """Show, export or send totals per shift, day or month.

    NAME is one of the `reports:` in platform.yaml; without it, the reports are listed. Times are in the platform's
    `zone`, and the range grows to whole periods. In a scheduled task, relative times count from the scheduled time.

    \b
    Examples:
      hw report energy --from 2026-03-01 --per day
      hw report energy --last month --file energy.xlsx
      hw report energy --last month --send
    """
    if name is None:
        _list_reports(cli, choice)
        return
    if choice["if_due"] and not choice["last"]:
        raise click.UsageError("--if-due requires --last")
    file_format = _file_format(cli, choice)
    require_query_extra(cli, "compute the report")
    run_in_resident(cli)
    platform = applied_spec(cli.client())
    declared = report_named(platform, name)
    if cli.is_restricted:
        check_topic(declared.topic)
    if choice["send"]:
        sending.destinations_of(cli.home, platform, declared)
    lower_priority()
    request = ranges.ReportRequest(name, choice["start"], choice["until"], choice["last"], choice["per"])
    reference = _scheduled_time()
    if choice["if_due"] and reference is not None:
        reference -= SEND_DELAY_S
        if not ranges.ends_at(request, ranges.calendar_of(platform, declared), reference):
            cli.message(f"no {request.last} has just ended")
            return
    progress = ThrottledProgress(cli.message)
    has_summary = file_format == "xlsx" or choice["send"]
    steps = running.run_request(cli.client(), request, reference, with_overviews=has_summary)
    computed = running.finished(steps, progress)
    if file_format or choice["send"]:
        _deliver(cli, computed, file_format, choice, progress)
    elif cli.is_program:
        cli.show(documents.json_document(computed), lambda *_: [])
    else:
        print_lines(_table_lines(computed))
    sys.stdout.flush()
    for warning in computed.result.warnings:
        cli.message(warning, "yellow")


def _file_format(cli: CliContext, choice: dict[str, Any]) -> str:
    """Empty for the usual output."""
    formats = ["csv"] * choice["as_csv"] + ["xlsx"] * choice["as_xlsx"]
    if choice["file"]:
        formats.append(choice["file"].suffix.lower().removeprefix("."))
        if formats[-1] not in FILE_FORMATS:
            raise click.UsageError("the name of --file must end with .csv, .json or .xlsx")
    if len(formats) + (not cli.is_person) > 1:
        raise click.UsageError("use only one of --csv, --xlsx, --file, --json and -o")
    if choice["as_xlsx"] and is_terminal(sys.stdout):
        raise Refused("cannot write a workbook to a terminal", hint="use --file NAME.xlsx, or redirect the output")
    return "".join(formats)


def _scheduled_time() -> float | None:
    """A late retry or a backfill then sends the period that it was scheduled for."""
    text = os.environ.get("HEADWORKS_NOMINAL_AT")
    return datetime.fromisoformat(text).timestamp() if text else None


def _deliver(
    cli: CliContext, computed: ComputedReport, file_format: str, choice: dict[str, Any], progress: ThrottledProgress
) -> None:
    content = finished(file_content(computed, file_format), progress) if file_format else b""
    if path := choice["file"]:
        try:
            files.replace(path, content, durable=True, mode=0o666)
        except OSError as error:
            raise Refused(f"cannot write {path}: {error.strerror}") from error
        cli.message(f"wrote {path}")
    elif file_format == "csv" and is_terminal(sys.stdout):
        print_lines(map(escape_controls, content.decode("utf-8-sig").split("\r\n")[:-1]))
    elif file_format:
        sys.stdout.buffer.write(content.removeprefix(BYTE_ORDER_MARK))
    if choice["send"]:
        workbook = content if file_format == "xlsx" else finished(file_content(computed, "xlsx"), progress)
        recipients = sending.send_report(cli.home, applied_spec(cli.client()), computed, workbook)
        cli.message(f"sent to {', '.join(recipients)}" if recipients else "all recipients already have this report")


def _table_lines(computed: ComputedReport) -> Iterator[str]:
    table = TextTable(computed.result.cells, computed.calendar)
    is_numeric = [column.type in ("number", "coverage") for column in table.columns]
    headings = [heading(column) + " " * (column.type == "number") for column in table.columns]
    rows = [list(map(escape_controls, row)) for row in (headings, *table.rows())]
    widths = [max(map(cells, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        paddings = (" " * (width - cells(text)) for text, width in zip(row, widths, strict=True))
        parts = zip(row, paddings, is_numeric, strict=True)
        yield "  ".join(padding + text if is_right else text + padding for text, padding, is_right in parts).rstrip()
    if table.has_marks:
        yield LEGEND


def _list_reports(cli: CliContext, choice: dict[str, Any]) -> None:
    if any(choice.values()):
        raise click.UsageError("specify the name of a report; `hw report` lists them")
    reports = [
        {
            "name": item.name,
            "title": item.title,
            "topic": item.topic,
            "per": item.per,
            "measures": [measure.name for measure in item.measures],
        }
        for item in applied_spec(cli.client()).reports
    ]

    def view(response: dict[str, Any], display: Display) -> list[str]:
        if not response["reports"]:
            return ["no reports; add `reports:` to platform.yaml"]
        rows = [[item["name"], item["topic"], item["per"], ", ".join(item["measures"])] for item in response["reports"]]
        return columns(["NAME", "TOPIC", "PER", "MEASURES"], rows, display)

    cli.show({"schema": "hw.reports/1", "reports": reports}, view, lambda _: (str(item["name"]) for item in reports))
