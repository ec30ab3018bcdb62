"""Seeded readings of several devices that arrive out of order, and DuckDB's ASOF JOIN of them."""

import json
import random
from collections.abc import Sequence

import duckdb

from headworks.streams.log.record_batch import Record

START_MS = 1_750_000_000_000
BALANCE = """
    select key, n, latest('in', 'flow', '3s') as inflow, flow - latest('out', 'flow', '2s') as balance
    from records where key in ('in', 'third')
"""
_ASOF = """
    with readings as (
        select key, ms, if(quality = 'bad', null, flow) as flow from log where flow is not null or quality = 'bad'
        qualify row_number() over (partition by key, ms order by n desc) = 1
    )
    select own.key, own.n,
        if(own.ms - inflow.ms <= 3000, inflow.flow, null),
        own.flow - if(own.ms - outflow.ms <= 2000, outflow.flow, null)
    from log own
    asof left join (select * from readings where key = 'in') inflow on own.ms >= inflow.ms
    asof left join (select * from readings where key = 'out') outflow on own.ms >= outflow.ms
    where own.key in ('in', 'third') order by own.n
"""


def reading(key: str, second: float, **fields: object) -> Record:
    return Record(key.encode(), json.dumps(fields).encode(), (), START_MS + round(second * 1000))


def disordered_readings(seed: int, count: int, delay_s_max: float = 5.0) -> list[Record]:
    """With equal times, outages, bad readings, nulls and missing fields. `n` is the position in the topic."""
    rng = random.Random(seed)
    second = 0.0
    sent = []
    for _ in range(count):
        second += rng.choices([0, 0.5, 1, 7], [4, 4, 2, 0.3])[0]
        key = rng.choice(["in", "out", "out", "third", "ignored"])
        fields = {"flow": None if rng.random() < 0.1 else rng.randrange(1000)}
        if rng.random() < 0.1:
            fields["quality"] = "bad"
        if key == "out" and rng.random() < 0.1:
            fields["battery"] = fields.pop("flow")
        sent.append((second + rng.uniform(0, delay_s_max), key, second, fields))
    arrived = sorted(sent, key=lambda item: item[0])
    return [reading(key, second, n=n, **fields) for n, (_, key, second, fields) in enumerate(arrived)]


def asof_join(records: Sequence[Record]) -> list[dict[str, object]]:
    """The values of the results of `BALANCE`."""
    rows = [
        {"key": (item.key or b"").decode(), "ms": item.timestamp_ms, **json.loads(item.value or b"")}
        for item in records
    ]
    columns = '[{"key": "varchar", "ms": "bigint", "n": "int", "flow": "int", "quality": "varchar"}]'
    with duckdb.connect(config={"threads": 1}) as database:
        database.execute(
            "create table log as select unnest(from_json(?, ?), recursive := true)", [json.dumps(rows), columns]
        )
        joined = database.execute(_ASOF).fetchall()
    return [{"n": n, "inflow": inflow, "balance": balance} for _, n, inflow, balance in joined]
