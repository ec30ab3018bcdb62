"""Quoted numbers and parameters are never rounded, and an error in a filter is reported as it is."""

from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.errors import Refused
from headworks.historian.endpoint import values
from support.sql_dialect import queried, served

INT4, FLOAT8, NUMERIC, VARCHAR, FLOAT8_ARRAY, VARCHAR_ARRAY = 23, 701, 1700, 1043, 1022, 1015


@pytest.fixture(scope="module")
def table(tmp_path_factory: pytest.TempPathFactory) -> Path:
    columns = {
        "time": [datetime(2026, 1, 1, tzinfo=UTC)] * 3,
        "key": ["1.1", "1.10", "a"],
        "celsius": [20, 21, 22],
        "price": [Decimal("10.5"), Decimal("10.6"), Decimal("10.7")],
        "level": [0.1 + 0.2, 0.3, 1e-30],
    }
    pq.write_table(pa.table(columns), path := tmp_path_factory.mktemp("literals") / "readings.parquet")
    return path


def selecting(condition: str) -> str:
    return f"select string_agg(celsius, ' ' order by celsius) from readings where {condition}"


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ("celsius > '20.5'", "21 22"),
        ("' 2.05e1 ' < celsius", "21 22"),
        ("-celsius < '-20.5'", "21 22"),
        ("celsius = '20.5'::text", None),
        ("celsius in ('20.5', '22.0', 20)", "20 22"),
        ("celsius between '20.4' and '21.5'", "21"),
        ("celsius + '0.4' > 21 and celsius * '0.5' < 11", "21"),
        ("coalesce(nullif(celsius, '20.5'), 0) = 21", "21"),
        ("greatest(celsius, '21.4') > 21.2 and list_contains([20, 21], '20.5') is false", "20 21 22"),
        ("case celsius when '20.5' then 0 when 20 then '0.4' else 0 end > 0", "20"),
        ("celsius > (select min(n) from (values (30), ('20.5')) t(n))", "21 22"),
        ("celsius in (select celsius from readings group by 1 having max(celsius) > '20.5')", "21 22"),
        ("celsius in (select celsius from readings qualify lag(celsius, 1, '0.4') over (order by key) = '0.4')", "20"),
        ("celsius = (select '20.5') or celsius = (select '22.0')", "22"),
        ("celsius in (coalesce('20.6', '0'), 22)", "22"),
        ("celsius = nullif('20.4', '') or trim('21.6') = celsius or 20 = trim('20.4')", None),
        ("exists (with p as (select '20.4' as lim) from p where celsius = lim or price = trim('10.54'))", None),
        ("key in (select '1.10') and key = trim('1.10') and time = time and level <> (select '0.5')", "21"),
        ("price > '10.55'", "21 22"),
        ("price > '10.5999'::numeric", "21 22"),
        ("level = '0.30000000000000004' or level = '1e-30'", "20 22"),
        ("key = '1.10'", "21"),
        ("key in ('1.1', 'a') and key || '0.50' like '%0.50' and not contains(key, '1.10')", "20 22"),
        ("time > now() - '1000.5' * interval '1 year' and celsius = '21.0'::int", "21"),
    ],
)
def test_a_quoted_number_keeps_its_value(table: Path, condition: str, expected: str | None) -> None:
    assert queried(table, selecting(condition))[1] == [(expected,)]


@pytest.mark.parametrize("condition", ["celsius > '20.5'::int", "celsius = any(['20.5']::int[])", "true limit '1.5'"])
def test_a_fraction_is_no_integer(table: Path, condition: str) -> None:
    with pytest.raises(Refused, match=r"'\d+\.5' as an integer"):
        queried(table, selecting(condition))


@pytest.mark.parametrize("join", ["join (select {} celsius) using (celsius)", "natural join (values ({})) t(celsius)"])
def test_a_join_by_name_needs_the_type_of_a_fraction(table: Path, join: str) -> None:
    sql = f"select count(*) from readings {join} where key <> '0.5'"
    with pytest.raises(Refused, match="in a join by name"):
        queried(table, sql.format("'20.6'"))
    assert queried(table, sql.format("'20.6'::float8"))[1] == [("0",)]


def test_a_function_of_integers_takes_no_fraction(table: Path) -> None:
    with pytest.raises(Refused, match="No function matches"):
        queried(table, "select left(key, '1.5') from readings")


def test_a_rewritten_column_keeps_its_name(table: Path) -> None:
    names, _ = queried(table, "select celsius > '20.5', celsius + '0.5' as sum from readings")
    assert names == ["(celsius > '20.5')", "sum"]


@pytest.mark.parametrize(
    ("condition", "data", "oid", "expected"),
    [
        ("celsius > $1", b"20.5", 0, "21 22"),
        ("celsius > $1", b"20.5", VARCHAR, "21 22"),
        ("celsius > $1", b"20.5", FLOAT8, "21 22"),
        ("celsius > $1", b"20.99999", NUMERIC, "21 22"),
        ("celsius > $1::numeric", b"20.99999999999999", 0, "21 22"),
        ("celsius > $1::float", b"20.9999999999", 0, "21 22"),
        ("celsius = any($1)", b"{20.5,22}", 0, "22"),
        ("celsius = any($1)", b"{20.5,22}", FLOAT8_ARRAY, "22"),
        ("celsius = any($1)", b"{20.5,22}", VARCHAR_ARRAY, "22"),
        ("celsius = any($1::numeric[])", b"{20.9999,22}", 0, "22"),
        ("celsius <> all($1)", b"{20.5,22}", 0, "20 21"),
        ("celsius <> all($1)", b"{}", 0, "20 21 22"),
        ("celsius <> all($1)", b"{20,NULL}", 0, None),
        ("key = any($1::text[])", b'{"1.10","a"}', 0, "21 22"),
        ("key = any($1::text[])", b"{}", 0, None),
        ("$1 > '20.5' or celsius = any($1)", None, 0, None),
        ("time > now() - $1 * interval '1 year' and celsius = 20", b"1000", 0, "20"),
    ],
)
def test_a_parameter_keeps_its_value(
    table: Path, condition: str, data: bytes | None, oid: int, expected: str | None
) -> None:
    assert served(table, selecting(condition), [values.parameter(data, oid)])[1] == [(expected,)]


@pytest.mark.parametrize(
    ("condition", "data", "oid"), [("celsius > $1", b"20.5", INT4), ("celsius = any($1::int[])", b"{20.5}", 0)]
)
def test_an_integer_parameter_has_no_fraction(table: Path, condition: str, data: bytes, oid: int) -> None:
    with pytest.raises(Refused) as raised:
        served(table, selecting(condition), [values.parameter(data, oid)])
    assert raised.value.detail["sqlstate"] == "22P02"


@pytest.mark.parametrize(
    ("condition", "cause"),
    [
        ("time > now() - '1 hour'", "explicit type casts"),
        ("time <= '2026-10-28 00:00' at time zone 'Asia/Tokyo'", "explicit type casts"),
        ("time > 'soon'::date", "invalid date"),
        ("time > 'soon'", "invalid timestamp"),
        ("key = 1::nothing", "nothing does not exist"),
        ("true limit 1 + now()", "No function matches"),
    ],
)
def test_a_mistake_in_a_filter_gets_its_own_error(table: Path, condition: str, cause: str) -> None:
    for run in (queried, served):
        with pytest.raises(Refused, match=cause):
            run(table, selecting(condition))


def test_an_aggregate_of_a_subquerys_column_is_no_mistake(table: Path) -> None:
    assert queried(table, "select max(twice) from (select 2 * celsius as twice from readings)")[1] == [("44",)]
