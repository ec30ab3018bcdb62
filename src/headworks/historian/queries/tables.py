"""Resolves the table names of a query, and provides each table as local Parquet files."""

import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.client import Client
from headworks.connector_api.registry import ARCHIVE_KINDS
from headworks.errors import Corrupt, NotFound
from headworks.foundation.redact import Redactor
from headworks.foundation.sizes import pluralize
from headworks.historian.exports.request import ExportRequest
from headworks.historian.queries import platform_tables, resampled
from headworks.historian.queries.cache import QueryCache
from headworks.historian.queries.conversion import TopicConversion
from headworks.historian.queries.scan import Scan, TableName
from headworks.history.archives import ParquetArchive, archive_stages, required_archive
from headworks.history.files.decimal_columns import restored_schema
from headworks.history.snapshot import ArchiveSnapshot
from headworks.history.topic_chunks import offset_ranges
from headworks.model.history.reports import TOTAL
from headworks.native.files import link_file
from headworks.operations.applied_spec import applied_spec, report_named
from headworks.operations.listener import Reporter, ThrottledProgress
from headworks.operations.topics.as_read import TopicReader
from headworks.operations.topics.connection import connected
from headworks.operations.topics.records import newest_records
from headworks.roles import is_internal_topic
from headworks.streams.client.interface import KafkaClient
lazy from headworks.historian.reports.running import finished, run_report

HISTORY = "history"  # the schema in which a topic includes its archive
REPORTS = "reports"
NEWEST_RECORDS = 2000  # that `has_stable_columns` considers
Files = list[list[Path]]  # by writer; the columns of one writer only widen


class TableCatalog:
    """The tables of a platform. Their files contain at least the records of `scan`, or of their `narrowed` one."""

    def __init__(self, client: Callable[[], Client], report: Reporter, scratch: Path, scan: Scan) -> None:
        self._client, self._report, self.scratch, self.scan = client, report, scratch, scan
        self.warnings: list[str] = []
        self.hints: list[str] = []  # for the error about an unknown column
        self.mixed: set[str] = set()
        self.used: set[str] | None = None  # the names in the query, case-folded; None if it may use any column
        self.may_omit_columns = True
        self.omitted = set[str]()  # the unused columns that a topic has not converted, case-folded
        self.narrowed = dict[TableName, Scan]()
        self.redactor: Redactor | None = None  # for the input of a restricted query
        self.has_stable_columns = False  # whether a narrowed table also has the columns of the topic's newest records
        self.has_skipped_keys = False  # in a topic, so columns may be missing
        self.unfiltered = set[tuple[str, str]]()  # the tables whose `time` is not that of a record or period
        self.resampled = dict[str, ExportRequest]()  # by the table that stands for a call of `resample`
        self._reported = set[str]()  # a query that runs again must not repeat its warnings
        self._locks = ExitStack()

    def close(self) -> None:
        """Allow the files of archives to be merged and deleted again."""
        self._locks.close()

    def warn(self, text: str) -> None:
        """Print a warning, and keep it for the JSON result."""
        if text not in self.warnings:
            self.warnings.append(text)
        if text not in self._reported:
            self._reported.add(text)
            self._report(text, "yellow")

    def warn_mixed(self, table: str, column: str) -> None:
        """Strings compare differently from numbers, so `max` and `order by` could mislead."""
        self.mixed.add(column.lower())
        remedy = "convert it with try_cast, or in an archive with `hw topic correct --retype`"
        self.warn_of(table, column, f"has mixed types and is read as a string; {remedy}")

    def warn_of(self, table: str, column: str, predicate: str) -> None:
        """Warn about a column if the query uses it."""
        if self.used is None or column.casefold() in self.used:
            self.warn(f"column `{column}` of {table} {predicate}")

    def scan_of(self, schema: str, name: str) -> Scan:
        """The records that the query needs from a table."""
        return self.narrowed.get((schema, name), self.scan)

    def sources_of(self, schema: str, name: str) -> list[str]:
        """The topics or the stage that a table reads."""
        if schema == resampled.FUNCTION and name in self.resampled:
            return [signal.topic for signal in self.resampled[name].signals]
        if schema == platform_tables.SCHEMA:
            return []
        return [report_named(applied_spec(self._client()), name).topic if schema == REPORTS else name]

    def files(self, schema: str, name: str) -> Files:
        """An unqualified name is a topic if that exists, and otherwise a stage."""
        directory, topics = Path(tempfile.mkdtemp(dir=self.scratch)), []
        if schema == resampled.FUNCTION and name in self.resampled:
            return self._signals(name, directory)
        if schema == platform_tables.SCHEMA:
            return self._platform_table(name, directory)
        scan = self.scan_of(schema, name)
        if schema not in ("", "shared", HISTORY, REPORTS, *ARCHIVE_KINDS):
            raise NotFound(f"cannot find the table {schema}.{name}", hint=f'quote a name with dots: "{schema}.{name}"')
        if schema == HISTORY:
            return self._history(name, scan, directory)
        if schema == REPORTS:
            return self._cells(name, scan.period, directory)
        if schema not in ARCHIVE_KINDS:
            with connected(self._client(), shared=schema == "shared") as (cluster, topics_info):
                topics = [topic for topic in cluster.topics() if not topic.startswith("__")]
                if name in topics or name in topics_info["topics"] or schema:
                    reader = TopicReader(self._client(), name, topics_info)
                    return [self._topic(cluster, name, reader, scan, directory)]
        platform = applied_spec(self._client())
        stages = archive_stages(platform, schema)
        if name not in stages:
            listed = [topic for topic in topics if self.redactor is None or not is_internal_topic(topic)]
            hint = f"available tables: {', '.join(sorted({*listed, *stages})) or 'none'}"
            hint += "" if stages else "; query an archive on the node of its stage"
            raise NotFound(f"cannot find the table {name}", hint=hint)
        archive = ParquetArchive(self._client().home, platform, stages[name], schema)
        snapshot = self._locks.enter_context(archive.snapshot(scan.period))
        return list(self._archive(archive, snapshot, scan, directory).values())

    def _history(self, name: str, scan: Scan, directory: Path) -> Files:
        client = self._client()
        archive = required_archive(client.home, applied_spec(client), name)
        with connected(client) as (cluster, topics_info):
            snapshot = self._locks.enter_context(archive.history(scan.period, cluster, name))
            reader = TopicReader(client, name, topics_info)
            recent = self._topic(cluster, name, reader, scan, directory, archive=snapshot)
        writers = self._archive(archive, snapshot, scan, directory)
        writers[snapshot.writer if snapshot.head.positions else HISTORY] += recent
        return list(writers.values())

    def _cells(self, name: str, period: range, directory: Path) -> Files:
        """A report's `sql` and its total can depend on every period, so the statement must not narrow their range."""
        platform = applied_spec(self._client())
        report = report_named(platform, name)
        if period != self.scan.period:  # a condition may select the future, which a report's range must not
            period = range(min(period.start, round(time.time() * 1000) - 1), period.stop)
        if report.sql or report.per == TOTAL:
            self.unfiltered.add((REPORTS, name))
            period = self.scan.period
        result = finished(run_report(self._client(), platform, report, period), ThrottledProgress(self._report)).result
        for warning in result.warnings:
            self.warn(f"{REPORTS}.{name}: {warning}")
        pq.write_table(result.cells.to_arrow(), path := directory / "cells.parquet")
        return [[path]]

    def _signals(self, name: str, directory: Path) -> Files:
        """The range has grown to whole intervals, so the first row may precede it."""
        if self.redactor is not None:
            resampled.check_not_redacted(self.resampled[name])
        self.unfiltered.add((resampled.FUNCTION, name))
        path, progress = directory / "signals.parquet", ThrottledProgress(self._report)
        for warning in resampled.write_table(self._client(), self.resampled[name], path, progress):
            self.warn(warning)
        return [[path]]

    def _platform_table(self, name: str, directory: Path) -> Files:
        self.unfiltered.add((platform_tables.SCHEMA, name))
        scan = self.scan_of(platform_tables.SCHEMA, name)._replace(period=self.scan.period)
        table, warnings = platform_tables.read_table(self._client(), name, scan)
        for warning in warnings:
            self.warn(f"{platform_tables.SCHEMA}.{name}: {warning}")
        pq.write_table(table, path := directory / "table.parquet")
        return [[path]]

    def _topic(
        self,
        cluster: KafkaClient,
        name: str,
        reader: TopicReader,
        scan: Scan,
        directory: Path,
        *,
        archive: ArchiveSnapshot | None = None,
    ) -> list[Path]:
        """With `archive`, only the records that it lacks."""
        period, rows = scan.period, scan.rows
        parts = (
            archive.topic_parts(cluster, name)
            if archive
            else [(offset_ranges(cluster, name, period.start), period, None)]
        )
        keys = scan.keys if archive else ()  # the columns of a topic depend on all of its keys
        self.has_skipped_keys |= bool(keys)
        with closing(QueryCache(self._client().home)) as cache:
            topic = TopicConversion(name, reader, directory, cache, self.used if self.may_omit_columns else None)
            topic.continue_from(archive.head.schema if archive else pa.schema([]))
            for _ in topic.add_parts(cluster, parts, keys):
                if rows is not None and topic.rows >= rows:
                    break
        if self.has_stable_columns:
            topic.add_columns([record for _, record in newest_records(cluster, name, NEWEST_RECORDS)])
        elif not topic.paths:  # a record outside the period provides the columns
            newest = newest_records(cluster, name, 1)
            topic.add_records([record for _, record in newest if record.timestamp_ms not in period])
        self.omitted |= topic.omitted
        if not (archive or topic.columns):
            self.hints.append(f"{name} has no records, so it has no fields; an archive has them as history.{name}")
        for column in topic.mixed:
            self.warn_mixed(name, column)
        for column, value in topic.placeholders.items():
            self.warn_of(name, column, f"has placeholders such as {value!r}, which are read as null")
        if topic.unparsed and {*topic.columns} - {"headers", "value"}:
            self.warn(f"{name} has {pluralize(topic.unparsed, 'record')} without a JSON object; see the column `value`")
        return topic.paths

    def _archive(
        self, archive: ParquetArchive, snapshot: ArchiveSnapshot, scan: Scan, directory: Path
    ) -> dict[str, list[Path]]:
        """Skipping files must not change the columns, so an empty file stands for each of their schemas.

        Files that store doubles as decimals are read apart from the others. Their empty file makes DuckDB convert
        each decimal directly to a double.
        """
        for _ in snapshot.fill_index():
            pass
        for warning in filter(None, (archive.warning, snapshot.warning)):
            self.warn(warning)
        writers, schemas = defaultdict[str, list[Path]](list), set[tuple[str, int]]()
        for file in filter(snapshot.has_origin, snapshot.candidates()):
            summary, writer = snapshot.index.summary(file), file.name.writer
            is_needed = snapshot.is_needed(file, scan.keys or [""])
            if is_needed and summary.has_decimals:
                writer = f"{writer} with decimals {summary.schema}"
            if (writer, summary.schema) not in schemas and (summary.has_decimals or not is_needed):
                writers[writer].append(path := directory / f"columns-{len(schemas)}.parquet")
                pq.ParquetWriter(path, snapshot.index.schema(file)).close()
            schemas.add((writer, summary.schema))
            if not is_needed:
                continue
            writers[writer].append(path := directory / file.name.text)
            path.parent.mkdir(exist_ok=True)
            if isinstance(content := snapshot.storage.content(file), bytes):
                path.write_bytes(content)
            else:  # the link keeps DuckDB from expanding wildcards in the path
                link_file(path, content)
        return writers


def stored_columns(paths: Sequence[Path]) -> dict[str, list[pa.Field]]:
    """The definitions of each column in these files, by lower-case name."""
    columns = defaultdict[str, list[pa.Field]](list)
    for path in paths:
        try:
            for field in restored_schema(pq.read_schema(path)):
                columns[field.name.lower()].append(field)
        except pa.ArrowInvalid as error:
            raise Corrupt(f"cannot read {path.name}: {error}", hint="restore the file, or move it away") from error
    return columns
