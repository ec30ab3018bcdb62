"""Records as InfluxDB line protocol. tests/connectors/http/test_influx.py has real servers."""

import pytest

from headworks.connector_api.registry import TARGETS, parse_address
from headworks.connectors.http.runtime.influx import InfluxBodies, with_default_precision
from headworks.errors import Refused
from headworks.model.records.field_types import FLOAT64
from headworks.records.typed_records import types_header
from headworks.stage.transforms.payloads import documents
from headworks.streams.log.record_batch import Record


def body(value: str | None, key: bytes | None = None, time_ms: int = 5, **options: str) -> str:
    record = Record(key, None if value is None else value.encode(), types_header({"typed": FLOAT64}), time_ms, 0)
    return InfluxBodies(options).body("t", 0, {"t-0-0": record}).decode()


@pytest.mark.parametrize(
    ("value", "key", "options", "line"),
    [
        ('{"a":20,"b":20.5,"c":true,"d":"x"}', None, {}, 't a=20.0,b=20.5,c=true,d="x"'),
        ('{"a":9007199254740993,"b":2.0}', None, {"integers": "a,b"}, "t a=9007199254740993i,b=2i"),
        ('{"a":null,"b":NaN,"c":-Infinity,"typed":"NaN","e":"NaN"}', None, {}, 't e="NaN"'),
        ('{"a":{"b":[1,null,2]},"c":{"d":1}}', None, {"omit": "c"}, "t a.b.0=1.0,a.b.2=2.0"),
        ('{"z":1,"y":"","x":null,"w":true,"v":1}', b"k", {"tags": "z,y,x,w"}, "t,key=k,w=true,z=1 v=1.0"),
        ('{"time":1,"key":"other"}', b"k", {}, 't,key=k time_=1.0,key_="other"'),
        ('{"key":"k","v":1}', b"k", {}, "t,key=k v=1.0"),
        ('{"v":1}', b"\xff", {"omit": "key"}, "t v=1.0"),
        (r'{"a b,=":"\"\\"}', b"C:\\x y", {"measurement": "m n"}, r'm\ n,key=C:\x\ y a\ b\,\=="\"\\"'),
        ('{"measurement":"a=b,c","v":1}', None, {}, r"a=b\,c v=1.0"),
        ("21.5", None, {}, "t value=21.5"),
        ("OPEN", None, {}, 't value="OPEN"'),
    ],
)
def test_a_record_becomes_a_point(value: str, key: bytes | None, options: dict[str, str], line: str) -> None:
    assert body(value, key, **options) == f"{line} 5000000\n"


@pytest.mark.parametrize("value", [None, '{"a":null}', "null"])
def test_a_record_without_values_is_left_out(value: str | None) -> None:
    assert body(value) == ""


@pytest.mark.parametrize(
    ("value", "key", "reason"),
    [
        ('{"a":9007199254740993}', None, "add it to `integers`"),
        ('{"a":18446744073709551615}', None, "add it to `omit`"),
        ('{"a":1e999}', None, "too large"),
        ('{"n":1.5}', None, "not a 64-bit integer"),
        ('{"n":"1"}', None, "not a 64-bit integer"),
        ('{"n":9223372036854775808}', None, "not a 64-bit integer"),
        (r'{"a":"x\ny v=1"}', None, "line break"),
        ('{"a":1}', b"x\nm", "cannot express"),
        ('{"a":1}', b"C:\\", "cannot express"),
        ('{"a":1}', b"\xff", "not UTF-8"),
        ('{"":1}', None, "cannot express"),
        (r'{"a\"":1}', None, "quotation mark"),
        ('{"measurement":"#m","a":1}', None, "comment"),
        ('{"a.b":1,"a":{"b":2}}', None, "two fields"),
        ('{"hall":"North"}', None, "no fields besides its tags"),
        ('{"a":', None, "malformed JSON"),
        ('{"a":' * 150 + "1" + "}" * 150, None, "more than 256 characters"),
    ],
)
def test_a_record_that_would_be_misread_is_refused(value: str, key: bytes | None, reason: str) -> None:
    with pytest.raises(Refused, match=reason):
        body(value, key, integers="n", tags="hall")


@pytest.mark.parametrize("time_ms", [-1, 0, 10**13])
def test_a_time_beyond_the_range_of_the_format_is_refused(time_ms: int) -> None:
    with pytest.raises(Refused, match="1970 and 2262"):
        body("1", time_ms=time_ms)


def test_our_own_parser_reads_a_point() -> None:
    line = body(r'{"measurement":"m, n","h":"a=\\b","s":"\\\" ,","n":7}', b"k", tags="h", integers="n")
    expected = {"measurement": "m, n", "h": "a=\\b", "key": "k", "s": '\\" ,', "n": 7, "time": 5_000_000}
    assert documents(line.encode(), "influx") == [expected]


@pytest.mark.parametrize(
    ("second", "options", "warns"),
    [
        (b'{"a":2}', {}, True),
        (b'{"a":1}', {}, False),
        (b'{"b":2}', {}, False),
        (b'{"a":2}', {"duplicates": "replace"}, False),
        (b'{"a":2}', {"duplicates": "keep"}, False),
    ],
)
def test_only_a_replaced_value_causes_a_warning(second: bytes, options: dict[str, str], warns: bool) -> None:
    bodies = InfluxBodies(options)
    for offset, value in enumerate([b'{"a":1}', second]):
        bodies.body("t", 0, {f"t-{offset}-0": Record(b"k", value, (), 5, offset)})
    assert ("points of t,key=k" in bodies.warning) == warns


def test_the_precision_of_a_url_is_replaced() -> None:
    assert with_default_precision("/write?precision=s&db=a%20b") == "/write?db=a%20b"
    assert with_default_precision("/api/v3/write_lp?db=a") == "/api/v3/write_lp?db=a&precision=nanosecond"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("tags=a", "requires `format=influx`"),
        ("format=csv", "must be influx"),
        ("format=influx&tags=a,b&omit=b", "in both"),
        ("format=influx&tags=a,,b", "invalid list"),
        ("format=influx&measurement=%23m", "`measurement` must be"),
    ],
)
def test_invalid_options_are_reported(options: str, message: str) -> None:
    problem = TARGETS["http"].problem(parse_address(f"http://influx.example.com/write#{options}"))
    assert problem and message in problem.message
