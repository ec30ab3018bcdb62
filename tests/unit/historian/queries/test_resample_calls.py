"""The arguments and the range of `resample`. `tests/system/history/test_resampled_signals.py` runs it on a platform."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.errors import Denied, Refused
from headworks.foundation.redact import MARK, Redactor
from headworks.historian.exports.request import ExportedSignal
from headworks.historian.queries import engine, resampled
from headworks.historian.queries.scan import ALL_TIME, Scan
from headworks.historian.queries.tables import TableCatalog
from headworks.history.files.parquet_columns import TIME
from headworks.operations.platform_zone import PlatformZone
from headworks.roles import check_topic

MARCH_S = 1_772_319_600  # its start in Berlin


@pytest.fixture
def query(tmp_path, monkeypatch):
    """Returns the rows, and the request of each call."""

    def run(sql, period=ALL_TIME, guard=check_topic):
        def write_table(client, request, path, progress):
            requests.append(request)
            pq.write_table(pa.table({"time": pa.array([MARCH_S * 1000], TIME), "a.v": [1.5]}), path)
            return []

        requests, rows = [], []
        monkeypatch.setattr(resampled, "write_table", write_table)
        catalog, zone = TableCatalog(lambda: None, lambda *_: None, tmp_path, Scan(period)), PlatformZone("CET")
        catalog.redactor = guard and Redactor(["tank"])
        engine.run(sql, catalog, "256MB", lambda result: rows.extend(result.rows), guard=guard, zone=zone)
        return rows, requests

    return run


@pytest.mark.parametrize("signal", [f"'{MARK}-1.level'", f"{{key: 'a', field: '{MARK}_level'}}"])
def test_a_restricted_query_refuses_a_redacted_name(query, signal):
    sql = f"from resample('t', ['a.v', {signal}], since := '1d')"
    with pytest.raises(Refused, match="is redacted"):
        query(sql)
    assert query(sql, guard=None)[0]


def test_signals_are_names_or_structs(query):
    signals = "['Filler.Celsius.value', {key: 'a', field: 'tank.level', node: 'edge', topic: 'other'}]"
    _, (request,) = query(f"from RESAMPLE('t', {signals}, interval 90 minute, since := '1d', method := null)")
    named, structured = (
        ExportedSignal("t", "Filler.Celsius", "value"),
        ExportedSignal("other", "a", "tank.level", "edge"),
    )
    assert request.signals == (named, structured)
    assert (request.every, request.method, request.start) == ("5400.0s", None, "1d")


@pytest.mark.parametrize("guard", [None, check_topic])
def test_the_range_comes_from_the_arguments_the_condition_or_the_options(query, guard):
    call, options = "resample('t', 'a.v'{})", range(MARCH_S * 1000 + 5000, MARCH_S * 1000 + 9000)
    for sql, period, start_s in (
        ("from " + call.format(", since := timestamp '2026-03-01'"), options, MARCH_S),
        ("from " + call.format("") + " where time >= '2026-03-01'", ALL_TIME, MARCH_S - 0.001),
        ("from " + call.format(""), options, MARCH_S + 5),
    ):
        rows, (request,) = query(sql, period, guard)
        assert (len(rows), float(request.start)) == (1, start_s)


def test_calls_can_be_aliased_joined_and_nested(query):
    call = "resample('t', 'a.v', since := '1d')"
    sql = f"""with x as (from {call} r(t, v)) select v + resample."a.v", 0.1::double, 'ü''' from x, {call}"""
    rows, requests = query(sql)
    assert (rows, len(requests)) == ([("3.0", "0.1", "ü'")], 2)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("'t'", "needs a topic and a list"),
        ("'t', []", "needs a topic and a list"),
        ("'t', 'a.v'", "no start"),
        ("'t', 'level', since := '1d'", "not KEY.FIELD"),
        ("'t', [{key: 'a'}], since := '1d'", "missing required field"),
        ("'t', 'a.v', step := '1m'", "unexpected argument"),
        ("'t', 'a.v', topic := 'u'", "unexpected argument"),
        ("'t', [(select 'a.v')], since := '1d'", "must be a constant"),
        ("current_setting('temp_directory'), 'a.v'", "must be a constant"),
    ],
)
def test_invalid_calls_are_refused(query, arguments, message):
    with pytest.raises(Refused, match=message):
        query(f"from resample({arguments})")


@pytest.mark.parametrize("arguments", ["'logs', 'a.v'", "'t', ['a.v', {topic: 'logs', key: 'a', field: 'v'}]"])
def test_a_viewer_cannot_resample_an_internal_topic(query, arguments):
    with pytest.raises(Denied):
        query(f"from resample({arguments}, since := '1d')")


def test_signals_may_be_an_array(query):
    _, (request,) = query("from resample('t', array['a.v'], since := '1d')")
    assert request.signals == (ExportedSignal("t", "a", "v"),)
