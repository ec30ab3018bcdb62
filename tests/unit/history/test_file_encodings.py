"""The encodings of merged files, and doubles that are stored as decimals."""

import math
import random
import struct
from types import SimpleNamespace

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.historian.queries import engine
from headworks.historian.queries.scan import Scan
from headworks.historian.queries.tables import TableCatalog
from headworks.history.files import encodings
from headworks.history.files.decimal_columns import restored_rows
from headworks.history.files.parquet_columns import TIME
from headworks.history.files.row_groups import row_groups
from support.history import at, bag, row, rows_of
from support.reports import cells_of, measure, report_of

DECIMALS = "merge=daily&numbers=decimal"


def written(path, *groups, stores_decimals=True):
    """Each group has the columns by name."""
    tables = [pa.table({"time": pa.array(range(len(next(iter(group.values())))), TIME), **group}) for group in groups]
    encodings.write_merged(path, tables[0].schema, tables, stores_decimals=stores_decimals)
    return pq.ParquetFile(path)


def bits(values):
    return [value if value is None else struct.pack("d", value) for value in values]


@pytest.mark.parametrize(
    ("later", "stored"),
    [
        (2.0, "decimal128(15, 1)"),
        (-0.000000007, "decimal128(15, 9)"),
        (99_999_999_999_999.9, "decimal128(15, 1)"),
        (None, "decimal128(15, 1)"),
        *((value, "double") for value in (1 / 3, 0.1 + 0.2, -0.0, math.nan, math.inf, 1e14, 1e300, 1e-10, -(2.0**63))),
    ],
)
def test_one_value_in_a_later_group_decides_the_type(tmp_path, later, stored):
    groups = [1.5, None], [later, 3.0]
    file = written(tmp_path / "f", *({"v": pa.array(group, pa.float64())} for group in groups))
    assert str(file.schema_arrow.field("v").type) == stored
    assert bits(restored_rows(file.read())["v"].to_pylist()) == bits([*groups[0], *groups[1]])


def test_an_earlier_large_value_prevents_more_places(tmp_path):
    file = written(tmp_path / "f", {"v": [1e13]}, {"v": [0.001]})
    assert file.read()["v"].to_pylist() == [1e13, 0.001]


@pytest.mark.parametrize("scale", range(10))
def test_decimals_are_the_same_doubles_for_us_and_duckdb(tmp_path, scale):
    generator = random.Random(scale)
    values = [float(f"{generator.randrange(-(10**digits), 10**digits)}e-{scale}") for digits in [*range(1, 16)] * 100]
    file = written(tmp_path / "f", {"v": values})
    assert file.schema_arrow.field("v").type == pa.decimal128(15, scale)
    assert restored_rows(file.read())["v"].to_pylist() == values
    with duckdb.connect() as database:
        assert [v for (v,) in database.sql(f"select v::double from read_parquet('{tmp_path}/f')").fetchall()] == values


def test_each_column_gets_its_smallest_encoding_and_keeps_its_type(tmp_path, monkeypatch):
    monkeypatch.setattr(encodings, "SPOOLED_BYTES_MAX", 1000)
    generator, count = random.Random(0), 5000
    levels = [generator.random() for _ in range(5)]
    group = {
        "counter": pa.array(range(10**6, 10**6 + count)),
        "noise": pa.array([20 + generator.random() for _ in range(count)]),
        "state": pa.array(generator.choices(levels, k=count)),
        "list": pa.array([[1.5]] * count),
    }
    empty = {name: pa.nulls(count, values.type) for name, values in group.items()}
    file = written(tmp_path / "f", empty, group, stores_decimals=False)
    used = [set(file.metadata.row_group(1).column(index).encodings) for index in (1, 2, 3)]
    assert [encodings.DELTA in used[0], encodings.SPLIT in used[1], encodings.DICTIONARY in used[2]] == [True] * 3
    assert file.read_row_group(1).drop_columns("time").to_pydict() == pa.table(group).to_pydict()
    assert [path.name for path in tmp_path.iterdir()] == ["f"]


def query(history, sql):
    class Archive(TableCatalog):
        def files(self, schema, name):
            (directory := self.scratch / str(random.random())).mkdir()
            return list(self._archive(SimpleNamespace(warning=""), history.snapshot(), Scan(), directory).values())

    results = []
    catalog = Archive(None, lambda *_: None, history.path.parent, Scan())
    engine.run(sql, catalog, "256MB", lambda result: results.append((result.types, list(result.rows))))
    return results[0]


def stored_rows(history):
    groups = (group for file in history.snapshot().files for _, group in row_groups(history.storage, file))
    return bag(item for group in groups for item in rows_of(group))


def stored_types(history):
    return [str(pq.read_schema(path).field("v").type) for path in sorted(history.path.glob("s+*.parquet"))]


@pytest.fixture
def mixed(history):
    """Days with integers, with decimals of two scales and with doubles, and an original file."""
    history.storage.stores_decimals = True
    values = [7, 123_456_789_012.5, 0.000000013, 1 / 3, 4.35]
    rows = [row("a", day + 0.5, v=value) for day, value in enumerate(values)]
    for item in rows:
        history.archive(item)
        history.maintain(DECIMALS)
    assert stored_types(history) == ["int64", "decimal128(15, 1)", "decimal128(15, 9)", "double"]
    return rows


def test_queries_and_reports_read_doubles_from_mixed_files(history, mixed):
    values = [item["v"] for item in mixed]
    types, rows = query(history, "select v from t order by time")
    assert (types, [float(text) for (text,) in rows]) == (["double"], values)
    day = f"time between make_timestamptz({at(1) * 1000}) and make_timestamptz({at(2) * 1000})"
    assert query(history, f"select v from t where {day} and v > 123456789012.46") == (["double"], [("123456789012.5",)])
    assert query(history, f"select v from t where {day} and v = 123456789012.54")[1] == []
    cells = cells_of(history, report_of(measure("sum"), per="hour"), at(0), at(5), now_ms=at(6))
    assert [cell["sum"] for cell in cells if cell["sum"]] == pytest.approx(values, rel=1e-11)


def test_a_column_that_became_text_has_the_spelling_of_doubles(history, monkeypatch):
    monkeypatch.undo()  # merge in a child process
    history.storage.stores_decimals = True
    history.archive(row("a", 0.1, v=1.5), row("a", 0.2, v=1.25))
    history.archive(row("a", 1, v="auto", types={"v": "text"}))
    history.maintain(DECIMALS)
    assert stored_types(history) == ["decimal128(15, 2)"]
    assert query(history, "select v from t order by time")[1] == [("1.5",), ("1.25",), ("auto",)]


def test_late_rows_loads_and_undoing_keep_the_doubles(history, mixed):
    late, newest = row("a", 1.7, v=math.pi), row("a", 6, v=1.0)
    history.archive(late)
    history.archive(newest)
    history.maintain(DECIMALS)
    assert stored_types(history)[1] == "double"
    before = bag([*mixed, late, newest])
    loaded = [row("a", -1, v=0.07), row("a", 2.5, v=1.1)]
    history.load(*loaded, replace=True)
    assert "decimal128(15, 2)" in stored_types(history)
    assert not bag(loaded) - stored_rows(history)
    history.undo(1)
    assert stored_rows(history) == before
    history.storage.stores_decimals = False
    history.archive(later := row("b", 2.6, v=2.5))
    history.archive(last := row("b", 7, v=2.5))
    history.maintain()
    assert stored_types(history)[2] == "double"
    assert stored_rows(history) == before + bag([later, last])
