"""The records that a statement needs. Omitting the others must never change its result."""

import json
from random import Random

import duckdb
import pytest

from headworks.historian.queries.narrowing import LOCAL_SLACK_MS, narrowed
from headworks.historian.queries.scan import ALL_TIME, Scan

DAY_MS = 86_400_000
SINCE = "'1970-01-02'"
LATER = Scan(range(DAY_MS - 1, ALL_TIME.stop))


@pytest.fixture(scope="module")
def database():
    with duckdb.connect(config={"threads": 1}) as connection:
        connection.execute("set TimeZone = 'UTC'; begin")
        yield connection


def scans_of(database, sql):
    tree = json.loads(database.execute("select json_serialize_sql(?::varchar)", [sql]).fetchall()[0][0])
    return {name: scan for (_, name), scan in narrowed(database, tree, Scan()).items() if scan != Scan()}


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select a as b, * from t limit 3 offset 2", Scan(rows=5)),
        ("from t where TIME > '1970-01-02' and a = 1 limit 3", LATER),
        ("from t where date '1970-01-01' + interval 1 day > time", Scan(range(ALL_TIME.start, DAY_MS + 2))),
        ("from t where time between '1970-01-02' and '1970-01-03'", Scan(range(DAY_MS - 1, 2 * DAY_MS + 2))),
        (f"from t where time::date >= {SINCE}", Scan(range(DAY_MS - 1 - LOCAL_SLACK_MS, ALL_TIME.stop))),
        (f"from history.t where t.time > {SINCE}", LATER),
        (f"from history.t where history.t.time > {SINCE}", LATER),
        (f'select "_".at from (select "$T".time as "at" from t "$T") "_" where "_"."at" > {SINCE}', LATER),
        (f"select count(*) from (select * from t) as virtual_table where time > {SINCE}", LATER),
        (f"with c as (select time, sum(a) from t group by 1) from c where time > {SINCE}", LATER),
        (f"with c as (from t where time > {SINCE}) from c, c d", LATER),
        (f"from t a join t b on a.time = b.time where a.time > {SINCE}", LATER),
        (f"from t a left join t b using (time) where time > {SINCE}", LATER),
        (f"from u left join t on t.time > {SINCE} and u.time > {SINCE}", LATER),
        (f"from t where time > {SINCE} union all from t where time > '1970-01-03'", LATER),
        (f"from u where a in (select a from t where time > {SINCE})", LATER),
        ("from t r where r.key = 'a' or key in ('b', 'c'::text)", Scan(keys=("a", "b", "c"))),
    ],
)
def test_conditions_narrow_the_scan(database, sql, expected):
    assert scans_of(database, sql) == {"t": expected}


def test_only_current_values_are_narrowed_by_topic(database):
    condition = "where topic = 'raw' and key = 'a' or topic = 'clean' and key = 'b'"
    expected = Scan(keys=("a", "b"), topics=("raw", "clean"))
    assert scans_of(database, f"from platform.current_values {condition}") == {"current_values": expected}
    assert scans_of(database, f"from platform.signals {condition}") == {"signals": Scan(keys=("a", "b"))}
    assert scans_of(database, "from platform.current_values where topic = 'raw' or key = 'a'") == {}


@pytest.mark.parametrize("now", ["now()", "current_timestamp"])
def test_a_bound_can_be_relative_to_now(database, now):
    scans = scans_of(database, f"from t where time between {now} - interval '1 day' and {now}")
    assert len(scans["t"].period) == DAY_MS + 3


@pytest.mark.parametrize(
    "sql",
    [
        *(f"select {columns} from t limit 3" for columns in ("count(*)", "distinct a", "sum(a) over ()", "unnest(a)")),
        *(f"select a from t {clause} limit 3" for clause in ("where a", "order by a", "group by a", "group by all")),
        "select * replace (max(a) over () as a) from t limit 3",
        *(f"from t {clause}" for clause in ("limit 3%", "limit null", "offset 3", "using sample 5 limit 3")),
        "from t, u limit 3",
        "with t as (select max(a) from u) from t limit 3",
        "from t union from u limit 3",
        f"from t where time > {SINCE} or a",
        f"from t where not time > {SINCE}",
        "from t where time not between '2020-01-01' and '2020-01-02'",
        *(f"from t where time > {bound}" for bound in ("a", "'soon'", "to_timestamp(random())")),
        f"from t where a.time > {SINCE}",
        f"from t as u(time) where time > {SINCE}",
        f"select (select count(*) from t) from t where time > {SINCE}",
        f"select (select count(*) from query_table('t')) from t where time > {SINCE}",
        f"from (select a as time, * from t) where time > {SINCE}",
        f"from (select * from u, t) where time > {SINCE}",
        f"with c(time) as (from t) from c where time > {SINCE}",
        "from t where key = 1",
        "with a as (from t), "
        + ", ".join(f"{'a' * n} as (from {'a' * (n - 1)}, {'a' * (n - 1)})" for n in range(2, 30))
        + f" from {'a' * 29}",
    ],
)
def test_statements_without_usable_bounds_scan_everything(database, sql):
    assert scans_of(database, sql) == {}


def condition(random, alias):
    moment = f"'1970-01-0{random.randint(1, 6)} {random.choice(['00', '12'])}:00'"
    comparison = random.choice(["<", "<=", "=", ">=", ">"])
    return random.choice(
        [
            f"{alias}.time {comparison} {moment}",
            f"{alias}.time {comparison} {moment}",
            f"{alias}.time::date {comparison} {moment}",
            f"{alias}.key = '{random.choice('ab')}'",
            f"({alias}.time < '1970-01-02' or {alias}.time {comparison} {moment})",
        ]
    )


def relation(random, depth):
    """A query with the columns `time`, `key` and `v`."""
    if not depth:
        return f"from {random.choice('tuw')}"
    left, right = relation(random, depth - 1), relation(random, random.randrange(depth))
    where = f"where {condition(random, 'a')}" if random.random() < 0.5 else ""
    kind, side = random.choice(["", "left", "right", "full", "semi", "anti"]), random.choice("aab")
    side = "a" if kind in ("semi", "anti") else side
    on = random.choice(["using (time)", "using (key)", "on a.time = b.time", f"on {condition(random, side)}"])
    pair = f"select {side}.time, {side}.key, a.v from ({left}) a"
    return random.choice(
        [
            f"select * from ({left}) a {where}",
            f"select time, key, sum(v) as v from ({left}) a {where} group by all",
            f"select time, key, sum(v) over () as v from ({left}) a {where}",
            f"select time + interval 1 day as time, key, v from ({left}) a {where}",
            f"select distinct on (key) * from ({left}) a {where} order by time, v",
            f"select * from ({left}) a {where} order by all limit 5",
            f"select * from ({left}) a {where} qualify rank() over (order by time) < 3",
            f"with c as ({left}) select * from c a {where} union all select * from c b where {condition(random, 'b')}",
            f"{pair} {kind} join ({right}) b {on} {where}",
            f"{pair} {kind} join ({right}) b {on} where {condition(random, side)}",
            f"select time, a.key, a.v from ({left}) a {kind} join ({right}) b using (time) where time > '1970-01-03'",
            f"select b.time, a.key, a.v from ({left}) a asof join ({right}) b on a.time > b.time {where}",
        ]
    )


def test_narrowing_changes_no_result(database):
    random, narrowed_count = Random(1), 0
    for name in "tuw":
        rows = [(random.randrange(12) * DAY_MS * 500, random.choice("abc"), number) for number in range(9)]
        source = f"(values {str(rows)[1:-1]}) rows(us, key, v)"
        database.execute(f"create table all_{name} as select make_timestamptz(us) as time, key, v from {source}")

    def result(sql, scans):
        for name in "tuw":
            period, _, keys, _ = scans.get(name, Scan())
            where = f"epoch_ms(time) between {period.start} and {period.stop - 1}" + (
                f" and key in {[*keys]}" * bool(keys)
            )
            database.execute(f"create or replace view {name} as from all_{name} where {where}")
        return database.execute(f"select epoch_ms(time), key, v from ({sql}) order by all").fetchall()

    for _ in range(150):
        sql = f"from ({relation(random, random.choice([1, 1, 2]))}) a where {condition(random, 'a')}"
        if scans := scans_of(database, sql):
            narrowed_count += 1
            assert result(sql, scans) == result(sql, {}), sql
    assert narrowed_count > 50
