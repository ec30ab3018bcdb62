"""A reading stays invalid through `fields` and SQL, for every reader."""

from __future__ import annotations

import json
from datetime import UTC

import pytest

from headworks.foundation.redact import Redactor
from headworks.historian.charts.cache import ExtractCache
from headworks.historian.charts.request import Selection
from headworks.historian.charts.topic_scan import TopicScanner
from headworks.model.alarms.rules import RuleSpec
from headworks.model.signals.device_readings import DeviceUpdate, LatestRecord
from headworks.records.doubtful_readings import with_bad_values_marked, with_quality_field
from headworks.signals.readings import quality_of, readings_of
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.invalid_readings import InvalidReadings
from headworks.stage.signals.feed import DeviceFeed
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
    good, bad = with_bad_values_marked([Record(b"tank", value) for value in values])
    assert (good.headers, bad.value) == ((), values[1])
    assert InvalidReadings(RuleSpec("high", when="level > 3")).is_doubtful(bad)
    latest = LatestRecord("tank", 0, with_quality_field(bad.value, bad.headers), 0, 0)
    assert {reading.quality for reading in readings_of(latest, DeviceUpdate("", 0, "", "", {}, []))} == {"bad"}
