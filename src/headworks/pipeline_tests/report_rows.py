"""Computes a report from the records of a test, with the code of `hw report`."""

import tempfile
from collections.abc import Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Refused
from headworks.historian.reports.ranges import calendar_of
from headworks.historian.reports.running import finished
from headworks.history.files.parquet_columns import Columns
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.reports.computing import Result, compute
from headworks.history.reports.readings import StoredDays
from headworks.history.reports.table import Table
from headworks.history.reports.tallies import History
from headworks.model.history.reports import ReportSpec
from headworks.model.specs import PlatformSpec
from headworks.pipeline_tests.cases import Entry
from headworks.signals.collection_topics import TopicGraph
from headworks.signals.labels import topic_labels
from headworks.streams.log.record_batch import Record


def report_result(platform: PlatformSpec, report: ReportSpec, records: Sequence[Record], until_ms: int) -> Result:
    """The periods from the first record to `until_ms`, or else to the end of the last record's period."""
    times_ms = [record.timestamp_ms for record in records]
    if not times_ms or not (span := range(min(times_ms), until_ms or max(times_ms) + 1)):
        return Result(Table([], []), None, [])
    calendar = calendar_of(platform, report)
    labels = topic_labels(platform.units.values(), platform.topics.values(), report.topic)
    windows = TopicGraph(platform.units.values(), shares_topics=True).windows(report.topic)
    with tempfile.TemporaryDirectory(prefix="hw-report-") as scratch:
        pq.write_table(Columns(pa.schema([])).table(records), path := Path(scratch, "records"))
        history = History(StoredDays(None, [path], ANY_TIME), [], labels, windows=windows)
        try:
            starts = calendar.starts(report.per, span)
            now_ms = until_ms or starts[-1]
            return finished(compute(report, calendar, starts, history, now_ms=now_ms, scratch=Path(scratch)))
        except Refused as error:
            raise Refused(f"cannot compute the report {report.name}: {error.message}", hint=error.hint) from error


def as_rows(expected: Sequence[Entry], cells: Table) -> tuple[list[Entry], list[Entry]]:
    """The expected and the actual rows. A label is a string, even if it looks like a number."""
    names = [column.name for column in cells.columns]
    if unknown := [name for entry in expected for name in entry if names and name not in names]:
        raise Refused(f"the report has no column `{unknown[0]}`", hint=f"its columns are {', '.join(names)}")
    texts = {column.name for column in cells.columns if column.type == "text"}
    patterns = [
        {name: str(value) if name in texts and value is not None else value for name, value in entry.items()}
        for entry in expected
    ]
    return patterns, [dict(zip(names, row, strict=True)) for row in cells.rows]
