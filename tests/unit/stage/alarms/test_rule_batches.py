"""A rule gives the same results on batches as on single records."""

import json
from random import Random

import pytest

from headworks.model.alarms.rules import RuleSpec
from headworks.model.stage.record_counts import RecordCounts
from headworks.records.frames import Frame
from headworks.records.truncation import truncate_marker
from headworks.records.typed_records import TYPES_HEADER
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.frame_subjects import TimedRecords
from headworks.stage.alarms.key_patterns import KeyPatterns
from headworks.stage.alarms.key_times import KeyTimes
from headworks.stage.alarms.plain_limits import Extent
from headworks.stage.alarms.verdicts import VERDICTS, Evaluator
from headworks.stage.transforms.state_store import StateStore
from headworks.streams.log.record_batch import Record

RULES = [
    {"when": "c > 90"},
    {"when": "C / 2 > 45", "until": "c < 40", "for_s": 0.2},
    {"when": "c > 90 or c = 'fault'", "key": "pump-1*"},
    {"when": "c > top and quality = 'good'", "by": "line"},
    {"when": "c > 90", "by": "split_part(key, '-', 1) || line", "forget_s": 5},
    {"when": "c > 90", "by": "c"},
    {"when": "value > 90 or value = 'fault'"},
    {"when": "nested ->> 'c' > 90 and time > 0 and key <> 'pump-3'"},
    {"when": "json(c) + 0 > 90 or headers is not null"},
    {"when": "(select max(c) from records) > 90"},
    {"when": "c is null"},
    {"silent_s": 1, "by": "line || key", "key": "pump-*"},
    {"silent_s": 1, "key": "pump-1*"},
]
ODD_VALUES = [None, True, "95", "07", "n/a", "fault", 2**70, [1], 91, 90.0]


def random_record(random, number, odd_share):
    def is_odd():
        return random.random() < odd_share

    time_ms = 1_700_000_000_000 + 10 * number - (random.randrange(2000) if is_odd() else 0)
    key = random.choice(["pump", "valve" * 9]) + f"-{random.randrange(30)}"
    value = random.choice(ODD_VALUES) if is_odd() else round(random.uniform(0, 94), 2)
    fields = {"c": value, "top": 90, "line": random.choice([1, "1", "a", None]), "quality": "good"}
    data = json.dumps(fields | {"nested": {"c": value}}).encode()
    if is_odd():
        data = random.choice([None, b"{}", b"{", str(value).encode(), json.dumps({"value": value}).encode()])
    if is_odd() and random.random() < 0.01:
        return truncate_marker(["id"], time_ms, number)
    headers = ((TYPES_HEADER, b'{"c": "float64"}'),) if is_odd() else ()
    return Record(None if is_odd() else key.encode(), data, headers, time_ms, number)


def results_of(rule, batches):
    rule.timers.now += 1
    transitions, counts = [], RecordCounts()
    for batch in batches:
        result = rule.apply("readings", 0, batch)
        transitions += result.records
        counts += result.counts(len(batch))
    transitions += sorted(rule.check_timers(rule.timers.now, rule.timers.heard_s), key=repr)
    return transitions, counts


@pytest.mark.parametrize("settings", RULES, ids=str)
def test_batches_and_single_records_agree(settings, monkeypatch):
    monkeypatch.setattr("headworks.stage.alarms.plain_limits.BLOCK_RECORDS", 25)
    random, spec = Random(0), RuleSpec("rule", **settings)
    batched, single = AlertRule(spec, "readings"), AlertRule(spec, "readings")
    sent = transitions = 0
    for _ in range(50):
        odd_share, count = random.choice([0, 0.02, 0.3]), random.choice([4, 33, 60, 300])
        records = [random_record(random, sent + number, odd_share) for number in range(count)]
        sent += count
        expected = results_of(single, [[record] for record in records])
        assert results_of(batched, [records]) == expected
        transitions += len(expected[0])
    assert transitions


@pytest.mark.parametrize("settings", RULES[:4], ids=str)
def test_ordinary_records_are_not_evaluated_one_by_one(settings, monkeypatch):
    random, evaluated, evaluate = Random(0), [], Evaluator.evaluate
    monkeypatch.setattr(Evaluator, "evaluate", lambda self, record: evaluated.append(record) or evaluate(self, record))
    records = [random_record(random, number, 0) for number in range(2000)]
    assert AlertRule(RuleSpec("rule", **settings), "readings").apply("readings", 0, records).records
    assert len(evaluated) <= 4  # once for each `line`


def test_an_odd_value_sends_only_its_like_through_the_slow_path(monkeypatch):
    evaluated, evaluate = [], Evaluator.evaluate
    monkeypatch.setattr(Evaluator, "evaluate", lambda self, record: evaluated.append(record) or evaluate(self, record))
    values = [b'{"c": "n/a"}' if number % 100 == 0 else b'{"c": 1}' for number in range(2000)]
    records = [Record(b"pump", value, (), number, number) for number, value in enumerate(values)]
    result = AlertRule(RuleSpec("rule", when="json(c) + 0 > 90"), "readings").apply("readings", 0, records)
    assert len(result.failed) == len(evaluated) == 20


PLAIN_RULES = [
    {"when": "c > 90"},
    {"when": "C >= 90", "until": "c < 40", "for_s": 0.2},
    {"when": "(c < -5 or c = 50) and not quality <> 'good'", "key": "pump-1*"},
    {"when": "c = 'fault' or c > 90.5"},
    {"when": "c = true or missing > 1"},
]
RANGES = [(0, 30), (0, 30), (0, 30), (41, 49), (35, 45), (85, 95), (91, 99), (-9, -6), (49, 51), (0, 1)]
CONSTANTS = [*ODD_VALUES, 90, 90.5, 50, 40, 1, 0, False, float("nan"), float("inf"), 2**53 + 1]


def similar_records(random, first):
    """A batch whose values are constant or in a narrow range, with at most one odd record."""
    draw = random.choice([random.uniform, random.randint])
    low, high = random.choice(RANGES)
    count = random.choice([1, 3, 20])
    values = [draw(low, high) for _ in range(count)] if random.random() < 0.8 else [random.choice(CONSTANTS)] * count
    if random.random() < 0.1:
        values[random.randrange(count)] = random.choice(CONSTANTS)
    quality = random.choice(["good", "good", "bad"])
    headers = random.choice([(), (), ((TYPES_HEADER, b'{"c": "float64"}'),), ((TYPES_HEADER, b'{"c": "text"}'),)])
    start_ms = 1_700_000_000_000 + 10 * first - random.choice([0] * 9 + [500])
    data = [json.dumps({"c": value, "quality": quality}).encode() for value in values]
    records = [Record(b"pump-%d" % n, data[n], headers, start_ms + n, first + n) for n in range(count)]
    if random.random() < 0.1:
        records[-1] = random_record(random, first + count - 1, 0.5)
    return records


@pytest.mark.parametrize("settings", PLAIN_RULES, ids=str)
def test_skipping_batches_changes_no_result(settings, monkeypatch):
    monkeypatch.setattr("headworks.stage.alarms.alert_rule.LISTED_S_MIN", 0.0)
    monkeypatch.setattr("headworks.stage.alarms.key_patterns.PART_FRACTION_MAX", 0.6)
    monkeypatch.setattr("headworks.stage.alarms.plain_limits.BLOCK_RECORDS", 6)
    random, spec, patterns = Random(0), RuleSpec("rule", **settings), KeyPatterns()
    skipping, single = AlertRule(spec, "readings"), AlertRule(spec, "readings")
    skips = transitions = 0
    for first in range(0, 6000, 20):
        records = similar_records(random, first)
        expected = results_of(single, [[record] for record in records])
        counts = skipping.skip(Frame(records), patterns) if skipping.can_skip else None
        if counts is None:
            assert results_of(skipping, [records]) == expected
        else:
            assert (results_of(skipping, [])[0], counts) == expected
        assert skipping._times.by_key == single._times.by_key
        skips += counts is not None
        transitions += len(expected[0])
    assert skips > 10
    assert transitions


@pytest.mark.parametrize(
    "settings",
    [
        *({"when": when} for when in ("c > top", "c % 2 > 0", "c > 1 + 2", "c > 1 = d > 2", "c > 1e3", "abs(c) > 5")),
        *({"when": when} for when in ("time > 5", "KEY = 'a'", "c > 1 or d", "c between 1 and 2", "a.c > 1", "-c > 1")),
        {"when": "c > 90", "until": "c < top"},
        {"when": "c > 90", "by": "line"},
        {"when": "c > 90", "labels": ("line=2",)},
        {"when": "c > 90", "key": "unseen*"},
        {"silent_s": 1},
    ],
    ids=str,
)
def test_only_plain_limits_can_skip(settings):
    assert not AlertRule(RuleSpec("rule", **settings), "readings").can_skip


def test_values_with_a_nan_have_no_range():
    assert Extent.of([1.0, float("nan"), 2.0]).range is None


def test_a_truncation_is_not_skipped():
    rule = AlertRule(RuleSpec("rule", when="c > 90", key="pump"), "readings")
    rule.apply("readings", 0, [Record(b"pump", b'{"c": 95}')])
    assert rule.skip(Frame([truncate_marker(["id"], 0, 1)]), KeyPatterns()) is None


def test_healthy_batches_need_one_query(monkeypatch):
    scanned, scan = [], Evaluator._scan
    monkeypatch.setattr(Evaluator, "_scan", lambda self, group: scanned.append(group) or scan(self, group))
    rule = AlertRule(RuleSpec("rule", when="c > 90 and quality = 'good'"), "readings")
    for second in range(5):
        values = [b'{"c": %d, "quality": "good"}' % (second + n) for n in range(9)]
        assert rule.skip(Frame([Record(b"pump", value, (), second) for value in values]), KeyPatterns())
    assert len(scanned) == 1


@pytest.mark.parametrize("when", ["c > 90", "c > 90 and d = 1"])
def test_a_violation_after_a_burst_costs_only_its_own_block(when, monkeypatch):
    scanned, scan = [], Evaluator._scan
    monkeypatch.setattr(Evaluator, "_scan", lambda self, group: scanned.extend(group.indexes) or scan(self, group))
    applied, apply = [], AlertRule._apply_completed
    monkeypatch.setattr(AlertRule, "_apply_completed", lambda *given: applied.append(given[2].offset) or apply(*given))
    values = [*(n % 50 for n in range(20_000)), 95, 5]
    records = [Record(b"pump", b'{"c": %d, "d": 1}' % value, (), n, n) for n, value in enumerate(values)]
    result = AlertRule(RuleSpec("rule", when=when), "readings").apply("readings", 0, records)
    assert [json.loads(record.value)["state"] for record in result.records] == ["firing", "resolved"]
    assert (scanned, applied) == ([0, 20_000, 20_001], [20_000, 20_001])


def test_a_rule_with_a_pattern_reads_only_its_part_and_still_notices_another_case():
    patterns, rule = KeyPatterns(), AlertRule(RuleSpec("rule", when="c > 90", key="pump-*"), "readings")
    rule.apply("readings", 0, [Record(b"pump-1", b'{"c": 5}')])
    keys = [b"pump-1", b"PUMP-2", *(b"valve-%d" % n for n in range(30))]
    batch = Frame([Record(key, b'{"c": 95}' if key.startswith(b"v") else b'{"c": 5}') for key in keys])
    assert rule.skip(batch, patterns) == RecordCounts(received=32, delivered=1, filtered=31)
    assert "only in case" in rule.warning
    assert [record.key for record in patterns.narrowed(batch, "pump-*")] == keys[:2]
    assert patterns.narrowed(batch, "valve-1") is batch, "the batch was divided before the pattern was known"
    assert len(patterns.narrowed(Frame(batch), "valve-1")) == 1


def test_long_runs_of_several_sources_get_their_own_verdicts() -> None:
    values = [*[b'{"c": 5}'] * 20, *[b'{"d": 5}'] * 30, *[b'{"c": 95}'] * 25, *[b'{"d": 5}'] * 20]
    frame, evaluator = Frame(Record(b"k", value) for value in values), Evaluator(RuleSpec("hot", when="c > 90"))
    codes = evaluator.evaluate_batch(frame, b"\1" * len(frame)).codes
    assert [VERDICTS[code].violates for code in codes] == [0] * 20 + [None] * 30 + [1] * 25 + [None] * 20


def test_times_of_a_batch_equal_those_of_single_records() -> None:
    chance = Random(0)
    for _ in range(100):
        batched, single, now_ms = KeyTimes(StateStore("rule")), KeyTimes(StateStore("rule")), 10**9
        for _ in range(20):
            now_ms += chance.choice([1000, 1000, 9000, 30_000])
            keys = chance.sample([b"a", b"b", b"c", b"d"], chance.randint(1, 4))
            times_ms = [now_ms + chance.choice([0, 0, 0, -3000, -40_000, 25_000]) for _ in keys]
            late = [key for key, time_ms in zip(keys, times_ms, strict=True) if time_ms < single.newest_ms(key)]
            timed = TimedRecords.of(keys, keys, times_ms)
            assert batched.late_keys(timed) == late
            batched.note_all(timed, now_ms / 1000)
            for key, time_ms in zip(keys, times_ms, strict=True):
                single.note(key, time_ms, now_ms / 1000)
            if chance.random() < 0.1:
                for times in (batched, single):
                    times.set_back(b"a", now_ms - 100_000)
            assert batched.by_key == single.by_key
            assert list(map(batched.interval, keys)) == list(map(single.interval, keys))
