"""Missing limits, labels, and the violations that a rule reports."""

import json
import sqlite3
import time
from contextlib import closing
from random import Random

import pytest

from headworks.connector_api.claims import digest
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.rule_reports import RuleReceipt
from headworks.model.alarms.rules import KeysToRetire, RuleSpec
from headworks.records.sql.predicates import Predicate
from headworks.stage.alarms import alarm_reports, violations
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.streams.log.record_batch import Record
from support.config import loaded_from

START = 1_700_000_000
RANGE = "c > high or c < low"


class Rule:
    """Records are a second apart."""

    def __init__(self, **settings):
        self.rule, self.sent = AlertRule(RuleSpec("r", **settings), "readings"), 0

    def send(self, *values, key="p"):
        records = [
            Record(key.encode(), json.dumps(value).encode(), (), (START + n) * 1000, n)
            for n, value in enumerate(values, self.sent)
        ]
        self.sent += len(records)
        self.rule.timers.now += 1
        result = self.rule.apply("readings", 0, records)
        assert not result.failed
        transitions = result.records + self.rule.check_timers(self.rule.timers.now, 0)
        return [json.loads(record.value)["state"] for record in transitions]

    def restart(self, **settings):
        store, self.rule = self.rule.store, AlertRule(RuleSpec("r", **settings), "readings")
        is_changed, self.rule.store = store.kind not in self.rule.store.valid_kinds, store
        if is_changed:
            self.rule.reset(is_rewound=False)
        self.rule.restore()

    def violations(self):
        return self.rule.unreported.oldest()


@pytest.mark.parametrize(
    "settings",
    [
        {"when": RANGE},
        {"when": "c not between low and high"},
        {"when": "running and not (low <= c and high >= c) -- or not"},
        {"when": RANGE, "until": "c < high - 2 and c > low + 2"},
        {"when": "c > high", "until": "c < low"},
    ],
    ids=str,
)
def test_an_alarm_ends_although_another_limit_is_missing(settings):
    rule = Rule(**settings)
    states = [rule.send({"c": c, "high": 80, "low": None, "running": True}) for c in (99, None, 105, 40, 120)]
    assert states == [["firing"], [], [], ["resolved"], ["firing"]]
    first = rule.violations()[0]
    assert (first.since_at, first.peak_at, first.resolved_at) == (START, START + 2, START + 3)
    assert (first.field, first.limit, first.peak, first.headline) == ("c", 80, 105, "p: c is 99, above 80")


@pytest.mark.parametrize(
    ("settings", "values"),
    [
        ({"when": "c > 90 or bar > 5"}, [{"c": 99}, {"bar": 9}, {"bar": 1}]),
        ({"when": "c > 90 and bar > 5"}, [{"c": 99, "bar": 9}, {"c": 99}, {}]),
        ({"when": "c > 90", "until": "c < 80 and reset = 1"}, [{"c": 99}, {"c": 20}]),
        ({"when": RANGE, "until": "c < high - 2 and c > low"}, [{"c": 99, "high": 80}, {"c": 79, "high": 80}]),
        ({"when": RANGE}, [{"c": 99, "high": 80, "low": 1}, {"c": 99, "low": 1}]),
    ],
    ids=str,
)
def test_an_alarm_stays_until_its_own_comparison_is_false(settings, values):
    rule = Rule(**settings)
    assert rule.send(*values) == ["firing"] and len(rule.violations()) == 1


def test_crossing_the_other_limit_is_a_new_violation():
    rule = Rule(when="c > 80 or c < 10")
    assert rule.send({"c": 99}, {"c": 5}, {"c": 2}, {"c": 40}) == ["firing", "resolved"]
    assert [(item.limit, item.peak, item.resolved_at - START) for item in rule.violations()] == [
        (80, 99, 1),
        (10, 2, 3),
    ]


def test_an_alarm_whose_limit_was_removed_hides_no_other_violation():
    rule = Rule(when=RANGE)
    assert rule.send({"c": 99, "high": 80, "low": 10}, {"c": 40, "high": None, "low": 10}) == ["firing"]
    assert rule.send({"c": 5, "low": 10}, {"c": 40, "low": 10}) == ["resolved"]
    assert [(item.limit, item.peak, item.outcome) for item in rule.violations()] == [
        (80, 99, "superseded"),
        (10, 5, "recovered"),
    ]


def test_a_recovery_without_the_other_limit_cancels_for():
    rule = Rule(when=RANGE, for_s=3)
    assert rule.send(*({"c": c, "high": 80} for c in (99, 40, 40, 40, 90, 97, 91, 91, 40))) == ["firing", "resolved"]
    assert [(item.since_at, item.peak) for item in rule.violations()] == [(START + 4, 97)]


@pytest.mark.parametrize("count", [1, 5], ids=["single", "batch"])
def test_keys_without_a_limit_are_named(count):
    rule = Rule(when=RANGE)
    values = {"none": {"c": 40}, "half": {"c": 40, "high": 80}, "dead": {"high": 80, "low": 1}, "door": {"open": 1}}
    for key, value in values.items():
        rule.send(*[value] * count, key=key)
    assert rule.rule.warning.count("cannot check") == 2
    assert "none against `high` and `low`" in rule.rule.warning and "check half against `low`" in rule.rule.warning
    assert len(set(rule.rule.undecided)) == 3
    rule.rule.retire({"none": time.time()})
    rule.send(*[{"c": 40, "high": 80, "low": 1}] * count, key="half")
    assert not rule.rule.warning


def test_an_optional_limit_raises_no_warning():
    rule = Rule(when="c > high or (low is not null and c < low)")
    assert not rule.send({"c": 40, "high": 80, "low": None}) and not rule.rule.warning


@pytest.mark.parametrize(
    ("when", "value", "summary"),
    [
        ("value < 3", 2.5, "value is 2.5, below 3"),
        ("outlet - inlet >= top + 1", {"outlet": 9, "inlet": "2", "top": 4}, "outlet - inlet is 7, above 5"),
        ("state = 'fault'", {"state": "fault", "more": [1]}, "state is fault"),
        ("c is null", {"other": 1}, "c is null"),
    ],
)
def test_a_rule_without_a_message_describes_the_violation(when, value, summary):
    rule = Rule(when=when)
    rule.send(value)
    assert rule.violations()[0].text == f"p: {summary}"


def test_a_changed_rule_ends_its_violations_and_keeps_the_unreported_ones():
    rule = Rule(when="c > 90")
    rule.send({"c": 99}, {"c": 1}, {"c": 99})
    rule.restart(when="c > 90", by="line")
    assert [item.outcome for item in rule.violations()] == ["recovered", "rule changed"]


def test_violations_wait_until_they_are_durable_and_are_limited(monkeypatch):
    monkeypatch.setattr(violations, "UNREPORTED_MAX", 5)
    monkeypatch.setattr(violations, "VIOLATIONS_MAX", 2)
    rule, stored = Rule(when="c > 90"), []
    rule.send(*[{"c": 99}, {"c": 1}] * 6)
    assert "missing from the history" in rule.rule.warning
    refusal = RuleReceipt(alarms=KeysToRetire({}, is_stored=False))
    alarm_reports.send_alarms([("", alarm_reports.AlarmReports(rule.rule))], lambda _: [refusal])

    def store(reports):
        stored.extend(item.resolved_at - START for item in reports[0].alarms.violations)
        return [RuleReceipt(alarms=KeysToRetire({}))]

    alarm_reports.send_alarms([("", alarm_reports.AlarmReports(rule.rule))], store)
    rule.restart(when="c > 90")
    assert stored == [1, 3, 5, 7, 9] and not rule.violations()


@pytest.mark.parametrize("count", [1, 5], ids=["single", "batch"])
def test_a_rule_follows_the_labels_of_its_devices(count):
    settings = {"when": "c > 90", "labels": ("line=2",)}
    rule = Rule(**settings)
    assert not rule.send(*[{"c": 99, "line": 1}] * count)
    rule.rule.timers.now += 60
    assert not rule.send({"c": 99}) and "no device so far has the labels `line=2`" in rule.rule.warning
    assert rule.send({"c": 1, "line": 2}, *[{"c": 99}] * count) == ["firing"]
    rule.restart(**settings)
    assert not rule.send(*[{"c": 99}] * count), "the label is unknown after the restart"
    assert rule.send(*[{"c": 99, "line": 3}] * count) == ["resolved"]
    assert rule.violations()[0].outcome == "rule changed" and rule.rule.alarms.dropped == ["p"]


def test_a_rule_on_a_derived_topic_selects_by_the_columns_of_a_list(tmp_path):
    (tmp_path / "pumps.csv").write_text("name,host,line\na,127.0.0.1,1\nb,127.0.0.2,2\n")
    text = """
platform: p
stages:
  poll: {from: 'modbus://*', fields: {c: holding 0 int16}, hosts: 'csv:pumps.csv', to: raw}
  trim: {from: raw, sql: select c from records, to: readings}
alerts: {rules: {r: {topic: readings, when: c > 90, labels: line=2}}}
"""
    spec = loaded_from(tmp_path, text).spec.units["main/alert-r"].stage.rule
    rule = Rule(when=spec.when, labels=spec.labels, listed_labels=spec.listed_labels)
    assert [rule.send({"c": 99}, key=key) for key in "ab"] == [[], ["firing"]]


ATOMS = [
    "a > b", "1 >= a", '"b" < a+1', "a <> b", "a is not null", "a between b and 2", "a NOT BETWEEN 1 AND b", "a",
    "a in (1, 2)", "case when a > 1 or b then 0 else 1 end", "'ü or (' > 'a'", "(a, b) < (1, 1)", "a << 1 > b",
    "(select a > 1 or b)", "a > b = 0", "a /* or */ <= max(b, 1)", "a between 0 and 1 between b and 1", "a = not b > 1",
]  # fmt: skip


def random_condition(random, depth):
    if not depth:
        return random.choice(ATOMS)
    form = random.choice(["{} or {}", "{} AND {}", "not {}", "({})", "not({})or({})", "({}) is true"])
    return form.format(*(random_condition(random, random.randrange(depth)) for _ in range(2)))


def test_the_comparisons_of_a_condition_agree_with_sqlite():
    random = Random(0)
    with closing(sqlite3.connect(":memory:")) as database:

        def value(sql, row):
            return database.execute(f"select ({sql}) from (select ? as a, ? as b)", row).fetchone()[0]

        for _ in range(500):
            condition, row = random_condition(random, 4), random.choices([0, 1, 2, 3, None], k=2)
            predicate = Predicate(condition)
            true = [number for number, item in enumerate(predicate.comparisons) if value(item.sql, row)]
            assert predicate.holds(true) == bool(value(condition, row)), (condition, row)
            for item in (predicate.comparisons[number] for number in true if predicate.comparisons[number].direction):
                assert value(f"({item.reading}) {'>=' if item.direction > 0 else '<='} ({item.limit})", row), item
            assert Predicate(condition[: random.randrange(len(condition))]).comparisons, "also for invalid SQL"


def test_a_violation_that_had_ended_before_the_rule_found_it_has_its_period():
    rule = Rule(when="c > 90")
    rule.send({"c": 99}, {"c": 40})
    past = rule.rule.alarms.listed[0].occurrence
    assert past.period == (START, START + 1)
    rule.sent = int(time.time()) - START - 1
    rule.send({"c": 99}, {"c": 40})
    brief = rule.rule.alarms.listed[0].occurrence
    assert brief.period is None
    alert = Alert(Problem("rule:r:p", "", occurrence=past, period=past.period), START, past.at, past.at)
    alert = alert.recurred(Problem("rule:r:p", "", occurrence=brief), time.time())
    assert (alert.since_at, alert.problem.period) == (brief.since_at, None)


def test_a_rule_keeps_its_alarms_if_a_migration_has_converted_its_subject():
    def store_of(by):
        return Rule(when="n > 5", by=by).rule.store

    stored_by_0_6 = f"rule {digest('readings', '', 'n / 100 || n // 7', '', 'True')}"
    assert stored_by_0_6 in store_of("n // 100 || n // 7").valid_kinds
    assert stored_by_0_6 not in store_of("n / 100 || n // 7").valid_kinds, "it may have truncated"
    assert store_of("n / 100").kind not in store_of("n // 100").valid_kinds, "an edit changes the subjects"
    assert store_of("n // 100").kind not in store_of("n / 100").valid_kinds
