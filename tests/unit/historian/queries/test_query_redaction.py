"""A restricted query cannot reveal a secret in its input, and does not change the archive's files."""

import json
import os
import tempfile
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.historian.queries import engine
from headworks.historian.queries.redaction import _redacted_text
from headworks.historian.queries.scan import Scan
from headworks.historian.queries.tables import TableCatalog
from headworks.history.files.parquet_columns import TIME
from headworks.roles import check_topic

SECRET = "a+b (c) 'quoted' and longer than any prefix"
NOTES = [None, "plain", f"pw={SECRET}"]
PIN = 48151623
NUMBERS = {
    "whole": pa.array([PIN, PIN * 10, None]),
    "real": pa.array([PIN, PIN + 0.5, 815]),
    "exact": pa.array([Decimal(PIN), Decimal("12.34"), Decimal("12.35")], pa.decimal128(12, 2)),
    "several": pa.array([[1, PIN], None, [2]]),
}


@pytest.fixture
def query(tmp_path):
    stored = tmp_path / "stored.parquet"
    pq.write_table(
        pa.table({"key": NOTES, "time": pa.array([1000, 2000, 3000], TIME), "note": NOTES, **NUMBERS}), stored
    )

    class OneFile(TableCatalog):
        def files(self, schema, name):
            (self.scratch / "link.parquet").unlink(missing_ok=True)
            os.link(stored, self.scratch / "link.parquet")
            return [[self.scratch / "link.parquet"]]

    def run(sql):
        catalog, rows = OneFile(None, print, Path(tempfile.mkdtemp(dir=tmp_path)), Scan()), []
        catalog.redactor = Redactor([SECRET, "another secret", str(PIN), "12.34", "0815", "2"])
        sql = sql.replace("FILE", str(catalog.scratch / "link.parquet"))
        engine.run(sql, catalog, "256MB", lambda result: rows.extend(result.rows), guard=check_topic)
        return [text for (text,) in rows]

    yield run
    assert pq.read_table(stored)["note"].to_pylist() == NOTES


def test_functions_receive_redacted_strings(query):
    assert query("select upper(note) from t") == [None, "PLAIN", "PW=‹REDACTED›"]
    assert query("select key from t where key = 'pw=‹redacted›'") == ["pw=‹redacted›"]


@pytest.mark.parametrize(
    "sql",
    [
        "select upper(r::varchar) from t r",
        "select upper(#3) from t",
        "select upper(columns('no.e')) from t where time > '1970-01-01 00:00:02.5'",
        "select upper(f.note) from read_parquet('FILE') f, t where t.time < '1970-01-01 00:00:01.5'",
        "select upper(f::varchar) from query('from read_parquet(''FILE'')') f, t",
    ],
)
def test_no_way_of_reading_a_table_reveals_a_secret(query, sql):
    shown = "".join(filter(None, query(sql)))
    assert "‹REDACTED›" in shown and "PREFIX" not in shown


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("whole + 1", [None, "481516231", None]),
        ("real", [None, "48151623.5", "815.0"]),
        ("exact", [None, None, "12.35"]),
        ("several::varchar", ["[1, NULL]", None, "[2]"]),
    ],
)
def test_only_a_number_that_equals_a_secret_is_null(query, expression, expected):
    assert query(f"select {expression} from t order by time") == expected


def test_a_nested_value_stays_valid_json():
    redacted = _redacted_text('{"x":14711.5,"y":2,"z":"pin 4711"}', Redactor(["4711"]))
    assert json.loads(redacted) == {"x": "1‹redacted›.5", "y": 2, "z": "pin ‹redacted›"}


def test_an_error_quotes_only_redacted_values(query):
    with pytest.raises(Refused, match="PW=‹REDACTED›"):
        query("select upper(note)::int from t where note like 'pw%'")
