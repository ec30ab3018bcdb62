"""Runs one table of expressions through the SQL of stages and through `hw query`, for the manual's list of differences.

Add an expression to `EXPRESSIONS` and run `generate.py`; it is listed if the results differ. Avoid expressions whose
result depends on the version of SQLite.
"""

import json
import tempfile
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.client import Client
from headworks.errors import Refused
from headworks.historian.queries import engine
from headworks.historian.queries.scan import Scan
from headworks.historian.queries.tables import Files, TableCatalog
from headworks.history.files.parquet_columns import Columns
from headworks.model.stage.specs import StageSpec
from headworks.records.sql.statements import stage_query_problem
from headworks.stage.assemble import transform_of
from headworks.streams.log.record_batch import Record

HEADER = ("Expression", "Stage", "`hw query`")
RECORD = Record(b"k", b'{"n": 7, "x": 2.7, "s": "Pump-1", "digits": "15", "ok": true}', (), 1_768_910_400_000)
ERROR = "error"
EXPRESSIONS = (
    # division and arithmetic
    *("n / 2", "-n / 2", "x / 2", "1 + n / 2 * 3", "n / null", "digits / 2", "9007199254740993 / 1"),
    *("n // 2", "-n // 2", "x // 2", "n * 3 // 2", "n / 2 // 2", "n // null", "9007199254740993 // 1", "trunc(x / 2)"),
    *("n / 0", "n // 0", "n % 0", "n % 2", "-n % 2", "x % 2", "9223372036854775807 + n", "digits + 1", "ok + 1"),
    # casts and rounding
    *("cast(x as integer)", "cast(s as integer)", "cast(digits as integer)", "cast(x as decimal(5,2))"),
    *("cast(ok as text)", "n::text", "round(x)", "round(2.5)", "round(1250, -2)", "floor(x)", "abs(-n)"),
    # comparisons and strings
    *("s like 'pump%'", "s ilike 'pump%'", "s glob 'P*'", "s regexp '[0-9]'", "regexp_matches(s, '[0-9]')"),
    *("n = '7'", "digits > 9", "n between 1 and 9", "upper('é')", "length(s)", "substr(s, 2, 3)", "instr(s, '-')"),
    *("s || n", "s || null", "split_part(s, '-', 2)", "regexp_substr(s, '[0-9]+')", "regexp_replace(s, 'p', 'b')"),
    *("max(n, 9)", "greatest(n, 9)", "iif(ok, 1, 2)", "coalesce(null, n)", "printf('%.1f', x)"),
    # times
    *("time", "time + 60", "epoch(time)", "date(time)", "date(time, 'unixepoch')", "date_trunc('day', time)"),
    *("strftime('%H', time, 'unixepoch')", "strftime(time, '%H')", "unixepoch('2026-01-20')", "time > '2026-01-01'"),
    # aggregates and state
    *("median(x)", "percentile(x, 0.5)", "first(x, time)", "total(n)", "counter_delta(n)", "previous.n"),
)


class Results(NamedTuple):
    """The results of one expression as text. Equal numbers have the same text."""

    stage: str
    query: str


class _OneFile(TableCatalog):
    """Every table is one Parquet file, so no platform is needed."""

    def __init__(self, path: Path) -> None:
        super().__init__(lambda: Client(path.parent), lambda *_: None, path.parent, Scan())
        self._path = path

    def files(self, schema: str, name: str) -> Files:
        return [[self._path]]


@cache
def results() -> dict[str, Results]:
    """The results of all `EXPRESSIONS` for `RECORD`."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "records.parquet")
        pq.write_table(Columns(pa.schema([])).table([RECORD]), path)
        queries = {expression: f"select {expression} as result from records" for expression in EXPRESSIONS}
        return {expression: Results(_in_stage(sql), _in_query(sql, path)) for expression, sql in queries.items()}


def differences() -> list[list[str]]:
    """The rows of the manual's table."""
    return [
        [f"`{expression}`".replace("|", "\\|"), *(text if text == ERROR else f"`{text}`" for text in texts)]
        for expression, texts in results().items()
        if len(set(texts)) > 1
    ]


def _in_stage(sql: str) -> str:
    if stage_query_problem(sql):
        return ERROR
    result = transform_of(StageSpec("records", ("results",), sql=sql), "").apply("records", 0, [RECORD])
    if result.failed:
        return ERROR
    value = json.loads(result.records[0].value or b"{}").get("result")
    return f"'{value}'" if isinstance(value, str) else _literal(json.dumps(value))


def _in_query(sql: str, path: Path) -> str:
    texts = []

    def consume(result: engine.Result) -> None:
        ((text,),) = result.rows
        is_string = result.types[0] in ("varchar", "date") or result.types[0].startswith("timestamp")
        texts.append("null" if text is None else f"'{text}'" if is_string else _literal(text))

    try:
        engine.run(sql, _OneFile(path), "256MB", consume)
    except Refused:
        return ERROR
    return texts[0]


def _literal(text: str) -> str:
    return text.removesuffix(".0")
