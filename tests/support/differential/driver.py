"""Runs stages with the version of Headworks that PYTHONPATH selects, in the current directory.

Reads a JSON list of jobs from stdin, and prints the outcome of each job's inputs. An input is a list of payloads, and
an outcome a list of rows. It uses the real transforms and targets without a broker, and must work with every release.
"""

import json
import sqlite3
import sys
import threading
from contextlib import closing
from importlib import import_module
from itertools import count
from pathlib import Path
from typing import Any

import msgspec

import headworks
from headworks.errors import Refused
from headworks.stage.interface import Position  # where the released versions have it
from headworks.streams.log.record_batch import Record

TIME_MS = 1_800_000_000_000
DEAD_LETTER = "dead letter"
IS_0_1 = not Path(headworks.__path__[0], "stage/assemble.py").exists()
assemble = import_module("headworks.stage.places" if IS_0_1 else "headworks.stage.assemble")
HAS_RECORDS = Path(headworks.__path__[0], "records").is_dir()  # since 0.4.0
windows = import_module("headworks.records.sql.window_query" if HAS_RECORDS else "headworks.streams.window_sql")
HAS_SUBJECTS = Path(headworks.__path__[0], "model/stage").is_dir()  # since 0.6.0
stages = import_module("headworks.model.stage.specs" if HAS_SUBJECTS else "headworks.model.stages")
target_numbers = count()


def records_of(payloads: list[str | None], key: int = 0) -> list[Record]:
    return [
        Record(b"%d" % key, None if payload is None else payload.encode(), (), TIME_MS + index)
        for index, payload in enumerate(payloads)
    ]


def row_of(record: Record) -> dict[str, Any]:
    value = None if record.value is None else record.value.decode()
    fields = json.loads(value) if value and value.startswith("{") else {"$payload": value}
    return {**fields, "$time": record.timestamp_ms, "$headers": repr(record.headers), "$key": repr(record.key)}


def run_transform(settings: dict[str, Any], inputs: list[list[str | None]]) -> list[Any]:
    """All inputs form one batch, in which each has its own key."""
    spec = msgspec.convert({"source": "in", "targets": ["out"], **settings}, stages.StageSpec)
    records = [record for key, payloads in enumerate(inputs) for record in records_of(payloads, key)]
    result = assemble.transform_of(spec, "").apply("in", 0, records)
    outcomes: list[list[Any]] = [[] for _ in inputs]
    for record in result.records:
        outcomes[int(record.key)].append(row_of(record))
    for index in result.failed:
        outcomes[int(records[index].key or b"")].append(DEAD_LETTER)
    return outcomes


def run_window(query: Any, records: list[Record]) -> list[Any]:
    if IS_0_1:
        for record in records:
            query.add(0, record)
        return list(map(row_of, query.close(0, TIME_MS)[0]))
    results, failed = query.run(enumerate(records), TIME_MS)
    return [*map(row_of, results), *[DEAD_LETTER] * len(failed)]


def run_target(scheme: str, records: list[Record]) -> list[Any]:
    """Write to a new table or directory, and read it back."""
    path = f"target{next(target_numbers)}"
    address = f"sqlite:{path}?table=readings" if scheme == "sqlite" else f"parquet:{path}"
    if IS_0_1:
        target = assemble.target_of(assemble.parse_address(address), "main.stage.to.out", None, threading.Event(), None)
    else:
        target = assemble.target_of(assemble.routes_of(stages.StageSpec("in", (address,)), 1, threading.Event())[0])
    with closing(target):
        target.open("in", [0])
        try:
            target.write(records, {0: Position(len(records))})
        except Refused:
            return [DEAD_LETTER]
        target.flush()
    if scheme == "parquet":
        parquet = import_module("pyarrow.parquet")
        return [row for file in Path(path).glob("*.parquet") for row in parquet.ParquetFile(file).read().to_pylist()]
    with closing(sqlite3.connect(path)) as database:
        database.row_factory = sqlite3.Row
        return list(map(dict, database.execute("select * from readings order by rowid")))


def run_batches(settings: dict[str, Any], batches: list[list[Any]]) -> list[Any]:
    """See `batches.py`. One query closes a window for each batch, and one archive writes a file for each."""
    numbered = [list(enumerate(map(record_of, rows))) for rows in batches]
    if "sql" in settings:
        query = windows.WindowQuery(settings["sql"])
        return [repr((query.run(records, TIME_MS), query.filtered)) for records in numbered]
    path = f"target{next(target_numbers)}"
    spec = stages.StageSpec("in", (f"parquet:{path}",))
    with closing(assemble.target_of(assemble.routes_of(spec, 1, threading.Event())[0])) as target:
        target.open("in", [0])
        for offset, records in enumerate(numbered, 1):
            target.write([record for _, record in records], {0: Position(offset)})
            target.flush()
    tables = [
        import_module("pyarrow.parquet").ParquetFile(file).read() for file in sorted(Path(path).glob("*.parquet"))
    ]
    return [repr(described(table)) for table in tables]


def described(table: Any) -> tuple[list[Any], dict[str, Any], list[Any]]:
    """The types, the columns and the headers of a file, without the listed header `hw-invalid` of 0.6.0."""
    texts = table["headers"].to_pylist() if "headers" in table.column_names else [None] * len(table)
    headers = [[item for item in json.loads(text or "{}").items() if item[0] != "hw-invalid"] for text in texts]
    fields = table.select([name for name in table.column_names if name != "headers"])
    return fields.schema.types, fields.to_pydict(), headers


def record_of(row: list[Any]) -> Record:
    key, value = (None if text is None else text.encode() for text in row[:2])
    return Record(key, value, tuple((name, text.encode()) for name, text in row[2]), TIME_MS + row[3])


def run(settings: dict[str, Any], inputs: list[list[str | None]]) -> list[Any]:
    if settings.get("has_batches"):
        return run_batches(settings, inputs)
    if "to" in settings:
        return [run_target(settings["to"], records_of(payloads)) for payloads in inputs]
    if "window_s" in settings:
        query = windows.WindowQuery(settings["sql"])
        return [run_window(query, records_of(payloads)) for payloads in inputs]
    return run_transform(settings, inputs)


if __name__ == "__main__":
    outcomes = [run(*job) for job in json.load(sys.stdin)]
    sys.stdout.write(json.dumps({"package": headworks.__path__[0], "outcomes": outcomes}, default=str))
