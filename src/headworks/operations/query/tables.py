"""Resolves the table names of a query, and provides each table as local Parquet files."""

from __future__ import annotations

import tempfile
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.client import Client
from headworks.errors import Corrupt, NotFound
from headworks.foundation.sizes import pluralize
from headworks.operations.applied_spec import applied_spec
from headworks.operations.archives import FILE_KINDS, ParquetArchive, archive_stages
from headworks.operations.listener import Reporter
from headworks.operations.query.cache import QueryCache
from headworks.operations.query.conversion import TopicConversion
from headworks.operations.query.scan import Scan
from headworks.operations.topics.as_read import TopicReader
from headworks.operations.topics.chunks import chunks_of
from headworks.operations.topics.connection import connected
from headworks.operations.topics.records import newest_records
from headworks.streams.client.interface import KafkaClient

Files = list[list[Path]]  # by writer; the columns of one writer only widen


class TableCatalog:
    """The tables of a platform. Their files contain at least the records of `scan`."""

    def __init__(self, client: Callable[[], Client], report: Reporter, scratch: Path, scan: Scan) -> None:
        self._client, self._report, self.scratch, self.scan = client, report, scratch, scan
        self.warnings: list[str] = []
        self.mixed: set[str] = set()
        self.used: set[str] | None = None  # the names in the query, in lower case; None if it may use any column

    def warn(self, text: str) -> None:
        """Print a warning, and keep it for the JSON result."""
        if text not in self.warnings:
            self.warnings.append(text)
            self._report(text, "yellow")

    def warn_mixed(self, table: str, column: str) -> None:
        """Strings compare differently from numbers, so `max` and `order by` could mislead."""
        self.mixed.add(column.lower())
        self.warn_of(table, column, "has mixed types and is read as a string; convert it with try_cast")

    def warn_of(self, table: str, column: str, predicate: str) -> None:
        """Warn about a column if the query uses it."""
        if self.used is None or column.lower() in self.used:
            self.warn(f"column `{column}` of {table} {predicate}")

    def files(self, schema: str, name: str) -> Files:
        """An unqualified name is a topic if that exists, and otherwise a stage."""
        directory, topics = Path(tempfile.mkdtemp(dir=self.scratch)), []
        if schema not in ("", "shared", *FILE_KINDS):
            raise NotFound(f"cannot find the table {schema}.{name}", hint=f'quote a name with dots: "{schema}.{name}"')
        if schema not in FILE_KINDS:
            with connected(self._client(), shared=schema == "shared") as (cluster, topics_info):
                topics = [topic for topic in cluster.topics() if not topic.startswith("__")]
                if name in topics or name in topics_info["topics"] or schema:
                    return [self._topic(cluster, name, TopicReader(self._client(), name, topics_info), directory)]
        platform = applied_spec(self._client())
        stages = archive_stages(platform, schema)
        if name not in stages:
            hint = f"available tables: {', '.join(sorted({*topics, *stages})) or 'none'}"
            hint += "" if stages else "; query an archive on the node of its stage"
            raise NotFound(f"cannot find the table {name}", hint=hint)
        return self._archive(ParquetArchive(self._client().home, platform, stages[name], schema), directory)

    def _topic(self, cluster: KafkaClient, name: str, reader: TopicReader, directory: Path) -> list[Path]:
        period, rows = self.scan
        with closing(QueryCache(self._client().home)) as cache:
            topic = TopicConversion(name, reader, directory, cache)
            for chunk in chunks_of(cluster, name, period.start):
                topic.add_chunk(chunk, period)
                if rows is not None and topic.rows >= rows:
                    break
        if not topic.paths:  # a record outside the period provides the columns
            newest = newest_records(cluster, name, 1)
            topic.add_records([record for _, record in newest if record.timestamp_ms not in period])
        for column in topic.mixed:
            self.warn_mixed(name, column)
        for column, value in topic.placeholders.items():
            self.warn_of(name, column, f"has placeholders such as {value!r}, which are read as null")
        if topic.unparsed and {*topic.columns} - {"headers", "value"}:
            self.warn(f"{name} has {pluralize(topic.unparsed, 'record')} without a JSON object; see the column `value`")
        return topic.paths

    def _archive(self, archive: ParquetArchive, directory: Path) -> Files:
        if archive.warning:
            self.warn(archive.warning)
        writers = defaultdict[str, list[Path]](list)
        for writer, name, content in archive.files(self.scan.period):
            writers[writer].append(path := directory / name)
            path.parent.mkdir(exist_ok=True)
            if isinstance(content, bytes):
                path.write_bytes(content)
            else:  # the link keeps DuckDB from expanding wildcards in the path
                path.symlink_to(content)
        return list(writers.values())


def column_types(paths: Sequence[Path]) -> dict[str, set[str]]:
    """The types that each column has in these files, by lower-case name."""
    types = defaultdict[str, set[str]](set)
    for path in paths:
        try:
            for field in pq.read_schema(path):
                types[field.name.lower()].add(str(field.type))
        except pa.ArrowInvalid as error:
            raise Corrupt(f"cannot read {path.name}: {error}", hint="restore the file, or move it away") from error
    return types
