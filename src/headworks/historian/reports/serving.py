"""A report as the body of the console's response: without secrets, and of a limited size."""

from functools import cache

import msgspec

from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.historian.reports.display import decimals_of, range_text
from headworks.historian.reports.documents import file_content, json_document, json_rows
from headworks.historian.reports.running import ComputedReport, Steps
from headworks.history.reports.computing import Result
from headworks.history.reports.table import Table
from headworks.model.history.reports import natures_of

VIEW = "view"  # the format for the console's own pages
GUESSED = "$guessed"  # in a row of that format, the columns whose value is a guess
VIEW_ROWS_MAX, CELLS_MAX, BODY_BYTES_MAX = 2000, 2_000_000, 64_000_000


def response_body(report: ComputedReport, file_format: str, redactor: Redactor) -> Steps[bytes]:
    """Raises Refused if it is too large."""
    cells = report.result.cells
    if file_format == VIEW:
        body = _view(report, redactor)
    elif len(cells.rows) * len(cells.columns) > CELLS_MAX:
        raise _too_large(report, f"{CELLS_MAX:,} cells")
    else:
        body = yield from file_content(_redacted(report, redactor), file_format)
    if len(body) > BODY_BYTES_MAX:
        raise _too_large(report, f"{BODY_BYTES_MAX // 1_000_000} MB")
    return body


def _too_large(report: ComputedReport, limit: str) -> Refused:
    hint = "choose a shorter range or a longer `per`, or use `hw report --file`"
    return Refused(f"cannot send the report {report.spec.name}: it has more than {limit}", hint=hint, code="too_large")


def _view(report: ComputedReport, redactor: Redactor) -> bytes:
    """The JSON document with only the latest rows, and with hints for their display."""
    spec, calendar, span, (cells, totals, warnings, _, grand_total) = report
    shown_totals = totals and totals._replace(rows=totals.rows[:VIEW_ROWS_MAX])
    shown = report._replace(result=Result(_latest(cells), shown_totals, warnings, grand_total=grand_total))
    shown = _redacted(shown, redactor)
    document = json_document(shown)
    grand_total = shown.result.grand_total
    document["grand_total"] = json_rows(grand_total, calendar) if grand_total else []
    for name, table in (("rows", shown.result.cells), ("totals", shown.result.totals), ("grand_total", grand_total)):
        for row in document[name] if table else ():
            if table and (guessed := table.guesses.get(row.get("notes", ""))):
                row[GUESSED] = guessed
    for index, column in enumerate(document["columns"]):
        if column["type"] == "number":
            column["decimals"] = decimals_of(shown.result.cells, index)
    additive = [name for name, nature in natures_of(spec.measures).items() if nature == "amount" and not spec.sql]
    counts = {"row_count": len(cells.rows), "total_count": len(totals.rows) if totals else 0}
    return msgspec.json.encode(document | counts | {"range": range_text(span, calendar), "additive": additive})


def _latest(cells: Table) -> Table:
    """Omits a period of which only some groups would fit, unless it is the only one."""
    rows, time = cells.rows[-VIEW_ROWS_MAX:], cells.position("time")
    if time is not None and len(cells.rows) > VIEW_ROWS_MAX:
        cut_period = cells.rows[-VIEW_ROWS_MAX - 1][time]
        rows = [row for row in rows if row[time] != cut_period] or rows
    return cells._replace(rows=rows)


def _redacted(report: ComputedReport, redactor: Redactor) -> ComputedReport:
    """Precedes the formatting, because quoting and compression would hide a secret."""
    clean = cache(redactor.known)

    def table(original: Table) -> Table:
        columns = [
            column._replace(
                name=clean(column.name),
                unit=clean(column.unit),
                coverage=clean(column.coverage),
                title=clean(column.title),
            )
            for column in original.columns
        ]
        rows = [tuple(clean(value) if isinstance(value, str) else value for value in row) for row in original.rows]
        guesses = {clean(notes): list(map(clean, names)) for notes, names in original.guesses.items()}
        return Table(columns, rows, guesses)

    cells, totals, warnings, overviews, grand_total = report.result
    overviews = [
        item._replace(total=table(item.total), groups=table(item.groups), periods=table(item.periods))
        for item in overviews
    ]
    measures = tuple(
        msgspec.structs.replace(measure, name=clean(measure.name), expression=clean(measure.expression))
        for measure in report.spec.measures
    )
    spec = msgspec.structs.replace(report.spec, title=clean(report.spec.title), measures=measures)
    result = Result(
        table(cells), totals and table(totals), [*map(clean, warnings)], overviews, grand_total and table(grand_total)
    )
    return report._replace(spec=spec, result=result)
