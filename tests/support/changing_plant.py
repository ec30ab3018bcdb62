"""Seeded meter readings and a changing table of meters, and the results that DuckDB computes from all of them."""

import json
import random
from collections import defaultdict
from datetime import timedelta

import duckdb
import psycopg
import pyarrow as pa

from headworks.streams.log.record_batch import Record
from support.random_chain import EPOCH, Row

WINDOW_S, SLICE_MS = 600, 60_000
FINAL_SQL = (
    "select id, counter_delta(wh) * factor as used from records join meters using (meter) where used is not null"
)
WRONG_SQL = FINAL_SQL.replace("* factor", "* 1000") + " and meter % 5 > 0"
TOTALS_SQL = "select key, count(*) as n, sum(used) as used from records group by key"
MIGRATIONS = (
    "alter table meters alter zip type text using lpad(zip::text, 5, '0')",
    "alter table meters add tenant integer not null default 1, drop constraint meters_pkey, "
    "add primary key (tenant, meter)",
    "alter table meters rename note to remark",
    "alter table meters alter factor type bigint",
)
_DETAILS = """
with timely as (
    select * from raw qualify coalesce(
        time > max(time) over (partition by meter order by id rows between unbounded preceding and 1 preceding), true
    )
)
select key, time, id, (wh - lag(wh) over (partition by meter order by id)) * factor as used
from timely join meters using (meter) where epoch_ms(time) < ? qualify used is not null
"""
_TOTALS = f"""
select key, to_timestamp(epoch_ms(time) // {WINDOW_S * 1000} * {WINDOW_S}) as time, count(*) as n,
sum(used)::bigint as used from details group by 1, 2
"""


class ChangingPlant:
    """Counters that only rise. `clock_ms` is the start of the latest slice of readings."""

    def __init__(self, rng: random.Random, url: str, start_ms: int) -> None:
        self._rng, self._url, self.clock_ms = rng, url, start_ms
        self._counters, self._rows = list[int](), list[Row]()
        self._samples = defaultdict[int, list[tuple[int, int]]](list)  # the times and values of each meter
        self.execute("create table meters (meter int primary key, factor int, zip int default 1067, note text)")
        for _ in range(12):
            self.add_meter()

    def execute(self, statement: str) -> None:
        """Change the source database."""
        with psycopg.connect(self._url) as database:
            database.execute(statement.encode())

    def add_meter(self) -> int:
        """Insert a lookup row, by way of another key so that the replica also sees a delete."""
        meter = len(self._counters)
        self._counters.append(self._rng.randrange(10**6))
        self.execute(
            f"insert into meters (meter, factor) values (-1, {self._rng.randint(1, 9)});"
            f"update meters set meter = {meter} where meter = -1"
        )
        return meter

    def reading(self, meter: int, time_ms: int) -> list[Record]:
        """A new reading, at times followed by a repetition of it or of an older one."""
        rng = self._rng
        self._counters[meter] += rng.randint(2, 50)
        samples = self._samples[meter]
        samples.append(latest := (time_ms, self._counters[meter]))
        extra = rng.choice(([], [], [latest], [rng.choice(samples[-30:])]))
        return [self._record(meter, *sample) for sample in [latest, *extra]]

    def _record(self, meter: int, time_ms: int, wh: int) -> Record:
        fields = {"id": len(self._rows), "meter": meter, "wh": wh}
        self._rows.append({"key": f"m{meter}", "time": EPOCH + timedelta(milliseconds=time_ms), **fields})
        return Record(b"m%d" % meter, json.dumps(fields).encode(), (), time_ms)

    def next_slice(self) -> list[Record]:
        """A reading of each meter."""
        self.clock_ms += SLICE_MS
        times_ms = [self.clock_ms + self._rng.choice((0, self._rng.randrange(SLICE_MS))) for _ in self._counters]
        return [record for meter, time_ms in enumerate(times_ms) for record in self.reading(meter, time_ms)]

    def expected(self, meters: list[Row], closed_ms: int) -> dict[str, list[Row]]:
        """The results of the final queries before `closed_ms`."""
        with duckdb.connect() as database:
            database.register("raw", pa.Table.from_pylist(self._rows))
            database.register("meters", pa.Table.from_pylist(meters))
            details = pa.table(database.sql(_DETAILS, params=[closed_ms]))
            database.register("details", details)
            totals = pa.table(database.sql(_TOTALS))
        return {"details": details.to_pylist(), "totals": totals.to_pylist()}
