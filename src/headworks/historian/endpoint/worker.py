"""A worker: `python -m headworks.historian.endpoint.worker HOME SCRATCH` runs the jobs on stdin until it closes."""

import struct
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

import msgspec

from headworks.client import Client
from headworks.client.store_file import stored_units
from headworks.config.known_secrets import KnownSecrets
from headworks.errors import Error, Refused, Unavailable
from headworks.foundation.process_pool import PoolConnection
from headworks.foundation.redact import Redactor
from headworks.historian.endpoint import dialect, pool, values
from headworks.historian.endpoint.catalog import SystemCatalog
from headworks.historian.endpoint.pool import Job, Outcome
from headworks.historian.endpoint.protocol import binary_flags, data_row, unsupported
from headworks.historian.queries import engine, limits, listing
from headworks.historian.queries.scan import Scan, TableName
from headworks.historian.queries.tables import TableCatalog
from headworks.operations.platform_zone import zone_of
from headworks.roles import check_topic

MEMORY = "256MB"
SPILL_BYTES_MAX = 1 << 30
CHUNK_BYTES = 64 << 10
ROW_BYTES_MAX = 16 << 20
COLUMNS_MAX = 1664  # as in PostgreSQL
_SQLSTATES = {"out_of_memory": "53200", "timeout": "57014"}  # after these errors, the worker is replaced


class Worker:
    """Passes chunks of DataRow messages to `emit`. An empty chunk discards the earlier ones."""

    def __init__(self, home: Path, scratch: Path, emit: Callable[[bytes], object]) -> None:
        self._client = Client(home)
        self._scratch = scratch
        self._emit = emit
        self._secrets = KnownSecrets(home, lambda: stored_units(home))
        self._system_catalog = SystemCatalog(partial(listing.table_names, self._client), self._columns_of)

    def _columns_of(self, table: TableName) -> list[tuple[str, str]]:
        return listing.table_columns(self._client, table, zone_of(self._client), self._scratch)

    def run(self, job: Job) -> Outcome:
        """Every string in the rows and in the outcome is redacted."""
        redactor = self._secrets.redactor()
        try:
            self._scratch.mkdir(mode=0o700, exist_ok=True)
            columns, warnings = self._query(job, redactor)
        except (Error, OSError) as cause:
            error = cause if isinstance(cause, Error) else Unavailable(f"cannot run the query: {cause}")
            fields = {"message": redactor.known(error.message), "hint": redactor.known(error.hint)}
            detail = {"sqlstate": error.detail.get("sqlstate") or _SQLSTATES.get(error.code)}
            return Outcome(error=error.to_dict() | fields | {"detail": detail}, is_last=error.code in _SQLSTATES)
        described = [(redactor.known(name), kind.oid, kind.size) for name, kind in columns]
        return Outcome(described, [*map(redactor.known, warnings)])

    def _query(self, job: Job, redactor: Redactor) -> tuple[list[tuple[str, values.PgType]], list[str]]:
        columns = list[tuple[str, values.PgType]]()

        def consume(result: engine.Result) -> None:
            types = _result_types(result.types, job.described)
            columns[:] = zip(result.names, types, strict=True)
            flags = binary_flags(job.formats, len(types))
            encoders = [_encoder(kind, redactor, is_binary=flag) for kind, flag in zip(types, flags, strict=True)]
            self._emit_rows(result.rows, encoders)

        scan = Scan()
        if job.only_describes and job.parameters:  # whose values are unknown, so they cannot narrow the scan
            now_ms = round(time.time() * 1000)
            scan = Scan(range(now_ms, now_ms + 1))
        with tempfile.TemporaryDirectory(dir=self._scratch) as scratch:
            tables = TableCatalog(lambda: self._client, lambda *_: None, Path(scratch), scan)
            tables.has_stable_columns = True
            tables.redactor = redactor
            rewrite = partial(dialect.rewrite, job, self._system_catalog, tables.warn)
            engine.run(
                job.sql,
                tables,
                MEMORY,
                consume,
                guard=check_topic,
                zone=zone_of(self._client),
                limits=limits.QueryLimits(pool.DEADLINE_S, SPILL_BYTES_MAX),
                session=engine.ClientSession(rewrite, job.settings["timezone"], job.only_describes),
            )
        return columns, tables.warnings

    def _emit_rows(self, rows: Iterable[tuple[str | None, ...]], encoders: list[Callable[[str], bytes]]) -> None:
        """The engine may repeat a query that has failed, so each attempt begins with an empty chunk."""
        self._emit(b"")
        chunk = bytearray()
        try:
            for row in rows:
                chunk += data_row(
                    [None if text is None else encode(text) for encode, text in zip(encoders, row, strict=True)]
                )
                if len(chunk) > ROW_BYTES_MAX:
                    raise Refused(f"cannot return a row of more than {ROW_BYTES_MAX >> 20} MiB", sqlstate="54000")
                if len(chunk) >= CHUNK_BYTES:
                    self._emit(bytes(chunk))
                    chunk.clear()
        except (ValueError, struct.error) as error:
            raise Refused(f"cannot send a value in binary format: {error}", hint="cast it to text") from error
        if chunk:
            self._emit(bytes(chunk))


def _result_types(duckdb_types: list[str], described: list[int] | None) -> list[values.PgType]:
    """A client reads a prepared statement's rows with the types that it once received."""
    types = [*map(values.type_of, duckdb_types)]
    if len(types) > COLUMNS_MAX:
        raise Refused(f"cannot return more than {COLUMNS_MAX:,} columns", sqlstate="54011")
    if described is None:
        return types
    expected = [values.BY_OID[oid] for oid in described]
    if len(expected) != len(types) or any(
        old not in (new, values.TEXT) for old, new in zip(expected, types, strict=True)
    ):
        raise unsupported("cached plan must not change result type", "prepare the statement again")  # as PostgreSQL
    return expected


def _encoder(kind: values.PgType, redactor: Redactor, *, is_binary: bool) -> Callable[[str], bytes]:
    if kind.name in ("text", "json", "uuid") and redactor.secrets:
        encode = values.encoder(kind, is_binary=is_binary)
        return lambda text: encode(redactor.known(text) if redactor.has_known(text) else text)
    return values.encoder(kind, is_binary=is_binary)


def main() -> None:
    """Answer each job with its rows and its outcome."""
    connection = PoolConnection()
    limits.restrict_process(engine.memory_bytes(MEMORY))
    worker = Worker(Path(sys.argv[1]), Path(sys.argv[2]), partial(connection.send, pool.ROWS))
    for _, request in connection.requests():
        outcome = worker.run(msgspec.msgpack.decode(request, type=Job))
        connection.send(pool.OUTCOME, msgspec.msgpack.encode(outcome))


if __name__ == "__main__":
    main()
