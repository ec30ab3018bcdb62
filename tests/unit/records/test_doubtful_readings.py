"""A reading stays invalid through `fields` and SQL, for every reader."""

import json
from datetime import UTC

import pytest

from headworks.foundation.redact import Redactor
from headworks.historian.charts.cache import ExtractCache
from headworks.historian.charts.request import Selection
from headworks.historian.charts.topic_scan import TopicScanner
from headworks.model.alarms.rules import RuleSpec
from headworks.model.signals.device_readings import DeviceUpdate, LatestRecord
from headworks.records.doubtful_readings import with_nulls_marked, with_quality_field, without_missing
from headworks.records.sql.rows import headers_column
from headworks.signals.readings import quality_of, readings_of
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.invalid_readings import InvalidReadings
from headworks.stage.signals.feed import DeviceFeed
from headworks.stage.signals.topic_tail import NewestRecords
from headworks.stage.transforms.fields import Interpreted
from headworks.stage.transforms.reading_series import readings_in
from headworks.stage.transforms.transform import Sql, Unchanged
from headworks.streams.log.record_batch import Record
from support.plant_model.history import cells_by_key
from support.plant_model.plant import epoch_ms
from support.reports import measure

SCALE = "select level * 100 as cm from records"
FIELDS = {"level": "float", "other": "float"}
TRANSFORMS = {
    "fields": lambda: Interpreted({"cm": "level float * 100"}, UTC, Unchanged()),
    "sql": lambda: Sql(SCALE),
    "both": lambda: Interpreted(FIELDS, UTC, Sql(SCALE)),
}
INVALID = [
    {"level": 0, "quality": "bad"},
    {"level": 0, "Quality": "Bad"},
    {"level": 0, "quality": "not_connected"},
    {"level": None, "other": 2, "quality": "bad"},
    {"level": "OVER", "other": 2},
    {"level": "unavailable", "other": 2},
]


def records_of(*payloads):
    return [Record(b"tank", json.dumps(item).encode(), (), epoch_ms(30 * at)) for at, item in enumerate(payloads)]


def derived(transform, *payloads):
    result = transform.apply("raw", 0, records_of(*payloads))
    assert not result.failed
    return result.records


@pytest.mark.parametrize("invalid", INVALID, ids=json.dumps)
@pytest.mark.parametrize("name", TRANSFORMS)
def test_every_reader_finds_a_derived_reading_invalid(name, invalid):
    records = derived(TRANSFORMS[name](), {"level": 3.5}, invalid)
    transitions = AlertRule(RuleSpec("high", when="cm > 300"), "derived").apply("derived", 0, records).records
    assert len(transitions) == 1
    assert readings_in(records[1], ["cm"]) == {"cm": None}

    feed = DeviceFeed("derived", "mqtt", {})
    feed.add(records)
    assert quality_of(feed.update_after(0).records[-1].value) == "bad"

    (cell,) = cells_by_key(records, [], [measure("min", "cm")], 60)["tank"].values()
    assert (cell["min"], cell["coverage"]) == (350, 0.5)
    selection = Selection(("value.cm",))
    points = TopicScanner(selection, UTC, Redactor({}), ExtractCache())._extract(records, selection)
    assert repr(list(points.series["tank"]["value.cm"].values)) == "[350.0, nan]"


def test_a_batch_is_marked_like_single_records():
    payloads = [{"level": at, "quality": ["good", "Bad", "uncertain", "good"][at % 4]} for at in range(64)]
    sql = f"{SCALE} where level % 3 > 0"
    singly = [result for record in records_of(*payloads) for result in Sql(sql).apply("raw", 0, [record]).records]
    assert derived(Sql(sql), *payloads) == singly
    assert [dict(record.headers).get("hw-quality") for record in singly[:4]] == [b"bad", b"uncertain", None, b"bad"]


def test_a_missing_field_of_a_valid_reading_stays_unmarked():
    (result,) = derived(Sql(SCALE), {"air_quality": "moderate", "level": None})
    assert "hw-invalid" not in dict(result.headers)


@pytest.mark.parametrize(
    "sql", ["select * from records", "select *, 1 as n from records", "select quality = 'bad' as failed from records"]
)
def test_a_query_that_keeps_or_reads_the_quality_adds_no_header(sql):
    (result,) = derived(Sql(sql), INVALID[0])
    assert not {"hw-quality", "hw-invalid"} & dict(result.headers).keys()


def test_a_bad_message_with_a_null_is_not_taken_for_a_partly_failed_poll():
    values = [b'{"level": 1, "celsius": null, "quality": "%s"}' % quality for quality in (b"good", b"bad")]
    good, bad = with_nulls_marked([Record(b"tank", value) for value in values])
    assert (good.headers, bad.value) == ((("hw-invalid", b'["celsius"]'),), values[1])
    assert InvalidReadings(RuleSpec("high", when="level > 3")).is_doubtful(bad)
    latest = LatestRecord("tank", 0, with_quality_field(bad.value, bad.headers), 0, 0)
    assert {reading.quality for reading in readings_of(latest, DeviceUpdate("", 0, "", "", {}, []))} == {"bad"}


OVEN = {"celsius": "float", "door": "text", "kwh": "float"}
BAKING = {"celsius": 200, "door": "closed", "kwh": 1}


def oven(*payloads, sql=""):
    return derived(Interpreted(OVEN, UTC, Sql(sql) if sql else Unchanged(), reads_devices=True), *payloads)


def current_readings(records):
    feed = DeviceFeed("readings", "mqtt", {})
    feed.add(records)
    update = feed.update_after(0)
    newest = {item.field: item for record in update.records for item in readings_of(record, update, {"celsius", "kwh"})}
    return {name: item.value if item.quality == "good" else "invalid" for name, item in newest.items()}


@pytest.mark.parametrize("sql", ["", "select celsius, door, kwh * 1 as kwh from records"])
@pytest.mark.parametrize(
    ("later", "expected"),
    [
        ([{"kwh": 2}], {"kwh": 2}),
        ([{"kwh": 2}, {"door": "open"}], {"kwh": 2, "door": "open"}),
        ([BAKING | {"celsius": None}], {"celsius": "invalid"}),
        ([{"celsius": None}], {"celsius": "invalid"}),
        ([{"celsius": None, "kwh": 2}], {"celsius": "invalid", "kwh": 2}),
        ([{"celsius": "E-17", "kwh": 2}, {"door": "open"}], {"celsius": "invalid", "kwh": 2, "door": "open"}),
        ([{"quality": "bad"}], dict.fromkeys(OVEN, "invalid")),
        ([{"quality": "offline"}, {"kwh": 3}], dict.fromkeys(OVEN, "invalid") | {"kwh": 3}),
    ],
)
def test_a_field_that_a_message_lacks_keeps_its_current_value(sql, later, expected):
    assert current_readings(oven(BAKING, *later, sql=sql)) == BAKING | expected


@pytest.mark.parametrize("sql", ["", "select celsius, kwh * 1 as kwh from records"])
@pytest.mark.parametrize(
    ("later", "celsius_coverage"),
    [({"celsius": None}, 0.5), ({"celsius": None, "door": "open"}, 0.5), (BAKING | {"celsius": None}, 0.5)],
)
def test_a_null_in_a_message_ends_only_its_own_signal(sql, later, celsius_coverage):
    records = oven(BAKING, later, sql=sql)
    cells = [cells_by_key(records, [], [measure("min", name)], 60)["tank"] for name in ("celsius", "kwh")]
    assert [cell["coverage"] for by_period in cells for cell in by_period.values()] == [celsius_coverage, 1]


def test_a_partial_message_keeps_its_nulls_in_the_topic_and_is_restored_without_them():
    _, partial = records = oven(BAKING, {"door": "open"})
    assert (json.loads(partial.value), headers_column(partial)) == (dict.fromkeys(OVEN) | {"door": "open"}, None)
    newest = NewestRecords()
    newest.add(records)
    assert [json.loads(record.value) for record in newest.records.values()] == [BAKING, {"door": "open"}]
    assert quality_of(without_missing(partial).value, numeric={"celsius", "kwh"}) == "good"


def test_a_last_will_ends_the_values_of_a_stage_with_fields():
    records = oven(BAKING, {"quality": "bad"})
    (cell,) = cells_by_key(records, [], [measure("min", "celsius")], 60)["tank"].values()
    assert (cell["min"], cell["coverage"]) == (200, 0.5)
    assert readings_in(records[1], ["celsius"]) == {"celsius": None}
    other = Interpreted(OVEN, UTC, Unchanged()).apply("raw", 0, records_of({"quality": "uncertain"}, {"state": "on"}))
    assert (list(other.records), sorted(other.failed)) == ([], [0, 1])
