"""For how long a reading is valid, given the spans of its sources. Times are in minutes."""

import pytest

from headworks.model.signals.spans import Enrolment
from headworks.model.signals.validity import ON_CHANGE, UNKNOWN, quality_named
from headworks.signals.timelines import NEVER_MS, Lifetime, Timelines
from support.spans import TOPIC, sampled, source

MINUTE = 60_000


def spans(*periods, **settings):
    return source(*((start * MINUTE, end * MINUTE, *rest) for start, end, *rest in periods), **settings)


def valid(sources, reading, following=None, *, key="a", origin=None, lifetime=None, gap_edges=()):
    timeline = Timelines(sources, TOPIC, [edge * MINUTE for edge in gap_edges]).of(key, origin)
    reading_ms, next_ms = round(reading * MINUTE), NEVER_MS if following is None else round(following * MINUTE)
    parts = timeline.valid_parts(reading_ms, next_ms, lifetime or Lifetime.of(timeline.timing_at(reading_ms)))
    return [(start_ms / MINUTE, end_ms / MINUTE) for start_ms, end_ms in parts]


@pytest.mark.parametrize(
    ("recovery", "expected"), [("none", [(10, 60)]), ("values", [(10, 60), (120, 150)]), ("history", [(10, 150)])]
)
def test_an_outage_ends_a_value_unless_the_source_recovers_its_messages(recovery, expected):
    assert valid([spans((0, 60), (120, 180, recovery))], 10, 150) == expected


@pytest.mark.parametrize(
    ("reading", "expected"),
    [(60.5, []), (64.9, []), (65, [(65, 150)]), (119.9, [(120, 150)])],
    ids=["before the crash", "from a fast clock", "recovered", "from a slow clock"],
)
def test_readings_within_an_outage(reading, expected):
    assert valid([spans((0, 60), (120, 180))], reading, 150) == expected


def test_a_restart_between_two_samples_loses_nothing():
    sources = [spans((0, 60), (61, 180), timing=sampled(600))]
    assert valid(sources, 55, 65) == [(55, 65)]
    assert valid(sources, 55, 100) == [(55, 60), (61, 77.5)]


def test_history_before_the_first_span_has_no_outages_and_no_kind():
    sources = [spans((600, 660))]
    assert valid(sources, 10, 20) == [(10, 20)]
    assert valid(sources, 10) == [(10, 660)]
    assert Timelines(sources, TOPIC).of("a").timing_at(10 * MINUTE) == UNKNOWN
    assert Timelines(sources, TOPIC).of("a").timing_at(598 * MINUTE) == ON_CHANGE


def test_an_outage_concerns_only_the_keys_of_its_source():
    assert valid([spans((0, 60), (120, 180))], 10, 150, key="other") == [(10, 150)]


def test_a_key_that_a_stage_derives_has_the_outages_of_its_sources():
    sources = [spans((0, 60), (120, 180), derivation="mapped")]
    assert valid(sources, 10, 150, key="renamed") == [(10, 60)]


def test_a_filter_or_a_window_hides_the_kind():
    sources = [spans((0, 60), timing=sampled(1), derivation="reduced")]
    assert Timelines(sources, TOPIC).of("a").timing_at(MINUTE) == UNKNOWN


def test_a_stage_that_moves_continues_its_collection():
    sources = [spans((0, 60)), spans((59, 120), name="renamed")]
    assert valid(sources, 10) == [(10, 120)]


def test_each_node_of_a_per_node_topic_has_its_own_outages():
    sources = [spans((0, 60), origin="north"), spans((0, 180), origin="south")]
    assert [valid(sources, 10, origin=origin) for origin in ("north", "south")] == [[(10, 60)], [(10, 180)]]


def test_a_value_ends_when_its_device_leaves_the_list():
    collecting = spans((0, 60), (61, 180, "values"))
    collecting.enrolments.append(Enrolment(61 * MINUTE, None, ["a"], 2))
    assert valid([collecting], 10) == [(10, 60)]


def test_a_silent_edge_node_ends_only_unlimited_values():
    sources = [spans((0, 60), is_open=True)]
    assert valid(sources, 50) == [(50, 60)]
    assert valid(sources, 50, lifetime=Lifetime(30 * MINUTE)) == [(50, 80)]
    assert valid([spans((0, 60))], 50, lifetime=Lifetime(30 * MINUTE)) == [(50, 60)]


def test_a_load_has_its_own_kind_and_ends_its_last_value():
    sources = [spans((600, 700), timing=sampled(1)), spans((0, 60), (620, 630), name="load", is_load=True)]
    timeline = Timelines(sources, TOPIC).of("a")
    kinds = [timeline.timing_at(minute * MINUTE).kind for minute in (10, 100, 610, 625, 640)]
    assert kinds == ["on_change", "unknown", "sampled", "on_change", "sampled"]
    loaded = [spans((0, 60), is_load=True)]
    assert valid(loaded, 10, 100) == [(10, 60)]
    assert valid(loaded, 10, 100, lifetime=Lifetime()) == [(10, 100)]


def test_a_loaded_value_is_not_held_until_a_much_later_load():
    loads = [spans((0, 60), (6000, 6060), is_load=True)]
    assert valid(loads, 10, 6010) == [(10, 60)]
    assert valid(loads, 6010) == [(6010, 6060)]


def test_a_gap_in_the_history_ends_a_value():
    assert valid([], 10, 100, gap_edges=(40, 50)) == [(10, 40)]


def test_the_fingerprint_of_a_finished_period_ignores_later_spans():
    def fingerprint(*periods):
        return Timelines([spans(*periods)], TOPIC).fingerprint(range(100 * MINUTE))

    assert fingerprint((0, 200)) == fingerprint((0, 300), (400, 500))
    assert fingerprint((0, 50)) != fingerprint((0, 200))
    assert fingerprint((0, 50), (400, 500)) != fingerprint((0, 50), (400, 500, "history"))


@pytest.mark.parametrize(
    ("texts", "quality"),
    [
        (["bad", "Bad", "BAD", "BadNotConnected", "Bad_Stale", "bad (timeout)", "Comm Failure", "invalid"], "bad"),
        (["Device Failure", "SENSOR_FAILURE", "Out of Service", "Config Error", "Last Known Value"], "bad"),
        (["Sensor Not Accurate", "EU Units Exceeded", "Sub-Normal"], "uncertain"),
        (["uncertain", "UncertainLastUsableValue", "Questionable"], "uncertain"),
        (["good", "Good", "GoodLocalOverride", "badge", "", None, True, 0.98], "good"),
        ([0, 192, 192.0, "192", "0x80000000"], "uncertain"),
        ([False, "false"], "bad"),
    ],
)
def test_spellings_of_quality(texts, quality):
    assert {quality_named(text) for text in texts} == {quality}
