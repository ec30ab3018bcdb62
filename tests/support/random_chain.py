"""Seeded records and queries for a chain of stages, and the results that DuckDB computes from the whole input."""

import json
import random
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any

import duckdb
import msgspec
import pyarrow as pa

from headworks.streams.log.record_batch import Record

Row = dict[str, Any]
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
LATE_S = 300
SLICE_MS = LATE_S * 1000 // 2  # timestamps span two slices, so no record is late
KEYS = [f"{number:02}" for number in range(12)]
STRINGS = ("01067", "12E3", "10115", "", " ", "null", "\\N", "it's", '{"a": 1}', "a\tb\nc\\", "Grüße 🌊", "NaN")
TYPES = {
    "id": ("int64", pa.int64()),
    "serial": ("int64", pa.int64()),
    "pieces": ("int32", pa.int32()),
    "kwh": ("float64", pa.float64()),
    "reading": ("float64", pa.float64()),
    "price": ("decimal(9,2)", pa.decimal128(9, 2)),
    "balance": ("decimal(38,18)", pa.decimal128(38, 18)),
    "code": ("text", pa.string()),
    "paid": ("boolean", pa.bool_()),
    "born": ("date", pa.date32()),
    "seen": ("timestamptz", pa.timestamp("us", "UTC")),
}
HEADERS = (("hw-types", json.dumps({name: declared for name, (declared, _) in TYPES.items()}).encode()),)
FILTERS = ("id % 7 != 0", "paid or pieces > 0", "code is null or code != '01067'", "kwh / 1024 > 0.5", "price > -50000")
EXPRESSIONS = (
    "kwh / 1024",
    "pieces * 3 - id",
    "price > 10",
    "not paid",
    "coalesce(code, 'none')",
    "code || '-' || key",
    "length(code)",
    "case when paid then balance end",
    "coalesce(serial, id)",
    "nullif(pieces, 0)",
    "cast(price * 2 as decimal(10,2))",
    "reading / 2",
)
AGGREGATES = (
    "sum(pieces)",
    "sum(kwh) / 8",
    "avg(kwh)",
    "sum(price)",
    "max(price)",
    "max(serial)",
    "min(reading)",
    "min(code)",
    "max(born)",
    "count(distinct code)",
    "count(*) filter (where paid)",
    "max(pieces) > 900",
)
_encode = msgspec.json.Encoder(decimal_format="number").encode


class RandomChain:
    """A query for each record, followed by a query for each window. Both mean the same in SQLite and DuckDB."""

    def __init__(self, rng: random.Random, start_ms: int) -> None:
        self._rng, self._clock_ms, self._rows = rng, start_ms, list[Row]()
        self.malformed = set[bytes]()
        self.window_s = rng.choice((60, 420, 900))
        self.query = f"select key, time, {', '.join(TYPES)}, {self._columns(EXPRESSIONS)} from records"
        self.query += f" where id < 0 or {rng.choice(FILTERS)}"
        self._totals = f"key, count(*) as n, sum(id) as ids, {self._columns(AGGREGATES)} from records group by key"
        self.window_query = f"select {self._totals}"

    def _columns(self, choices: tuple[str, ...]) -> str:
        return ", ".join(f"{choice} as c{choices.index(choice)}" for choice in self._rng.sample(choices, 8))

    def _fields(self) -> Row:
        rng = self._rng
        fields = {
            "serial": rng.choice((5, 2**53 + 1, 2**63 - 1, -(2**63), rng.getrandbits(62))),
            "pieces": rng.randint(-1000, 1000),
            "kwh": rng.choice((rng.randrange(4000), rng.randrange(16000) / 4)),  # sums are exact in any order
            "reading": rng.uniform(-1, 1) * 10.0 ** rng.randint(-30, 30),
            "price": Decimal(f"{rng.randint(-(10**7), 10**7)}e-2"),
            "balance": Decimal(f"{rng.getrandbits(rng.randint(1, 120))}e-18"),
            "code": rng.choice(STRINGS),
            "paid": rng.random() < 0.5,
            "born": date(1900, 1, 1) + timedelta(rng.randrange(60_000)),
            "seen": EPOCH + timedelta(microseconds=rng.randint(-(10**15), 2 * 10**15)),
        }
        return {name: value if rng.random() > 0.1 else None for name, value in fields.items() if rng.random() > 0.03}

    def _record(self, key: str, fields: Row, at_ms: int) -> Record:
        self._rows.append({"key": key, "time": EPOCH + timedelta(milliseconds=at_ms), **fields})
        return Record(key.encode(), _encode(fields), HEADERS, at_ms)

    def next_slice(self) -> list[Record]:
        """Records with skewed keys and unordered timestamps, and occasionally a truncated one."""
        rng, records = self._rng, []
        self._clock_ms += SLICE_MS
        for key in rng.choices(KEYS, [0.6**rank for rank in range(len(KEYS))], k=rng.choice((1, 20, 300))):
            at_ms = self._clock_ms + rng.choice((0, rng.randrange(2 * SLICE_MS)))  # 0 hits window boundaries
            records.append(self._record(key, {"id": len(self._rows), **self._fields()}, at_ms))
        if rng.random() < 0.1:
            self.malformed.add(truncated := (records[0].value or b"")[:-1])
            records.insert(rng.randrange(len(records)), records[0]._replace(value=truncated))
        return records

    def closing_records(self, at_ms: int) -> list[Record]:
        """Much later records, which pass every filter and close all earlier windows."""
        return [self._record(key, {"id": -1}, at_ms) for key in KEYS]

    def expected(self) -> dict[str, list[Row]]:
        """The results of both queries. The window of the closing records stays open."""
        columns = [(name, arrow) for name, (_, arrow) in TYPES.items()]
        schema = pa.schema([("key", pa.string()), ("time", pa.timestamp("us", "UTC")), *columns])
        start = f"to_timestamp(epoch_ms(time) // {self.window_s * 1000} * {self.window_s})"
        with duckdb.connect() as database:
            database.register("records", pa.Table.from_pylist(self._rows, schema))
            details = pa.table(database.sql(self.query))
            database.register("records", details)
            totals = pa.table(database.sql(f"select {start} as time, {self._totals}, 1 having min(id) >= 0"))
        return {"details": details.to_pylist(), "totals": totals.to_pylist()}
