"""`hw test` on pipelines, in a directory without a platform or secrets."""

from decimal import Decimal

import pytest

from headworks.config.reading.diagnostics import render
from headworks.errors import Refused
from headworks.operations.working_copy import load_platform
from headworks.pipeline_tests.cases import parse_cases
from headworks.pipeline_tests.differences import differences
from headworks.pipeline_tests.execution import Execution
from headworks.pipeline_tests.recording import recorded_test, save_test
from headworks.streams.log.record_batch import Record

PLATFORM = """
version: 2
platform: plant
env: {TOKEN: "${secret:token}", KEY: "${file:private/key}"}
env_file: .env
services:
  db: {use: postgresql}
stages:
  sensors: {from: "mqtts://reader:${secret:mqtt}@broker/plant/#", fields: {n: data.n float}, to: raw}
  copy: {from: raw, to: copy}
  sums: {from: raw, window: 1m, sql: "${file:sums.sql}", to: "service:db?table=sums"}
  replica: {from: raw, sql: select * from records where n > 0, to: ["service:db?table=n&upsert=id", log]}
  named:
    from: raw
    lookup: {sites: "service:db?table=sites"}
    sql: select site from records join sites on sites.meter = records.key
    to: named
alerts:
  rules:
    high: {topic: raw, when: n > 5, for: 10m}
reports:
  hourly: {topic: copy, per: hour, hold: 1h, measures: {used: {increase: n}}}
"""


@pytest.fixture(scope="module")
def copy(tmp_path_factory):
    directory = tmp_path_factory.mktemp("clone")
    (directory / "platform.yaml").write_text(PLATFORM)
    (directory / "sums.sql").write_text("select sum(n) as n from records")
    return load_platform([str(directory)])


def failures(copy, body):
    (case,) = parse_cases(f"tests: {{example: {{{body}}}}}", "a.hwtest.yaml")
    verdict = Execution(case, copy, f"{copy.platform.root}/no-home").verdict()
    assert verdict.passed == (not verdict.failures)
    return {failure.subject: failure.diff for failure in verdict.failures}


def test_payloads_pass_through_fields_windows_and_lookups(copy):
    body = """
      lookups: {sites: [{meter: 7, site: North}]},
      input: {"stage:sensors": [{key: 7, value: '{"data": {"n": "0.1"}}'}, {key: 8, value: {data: {n: 0.2}}}]},
      expect: {"stage:sums": [{time: 0s, value: {n: 0.3}}], named: [{key: 7, value: {site: South}}]}"""
    diff = ['- {key: "7", value: {"site": "South"}}', '+ {key: "7", value: {"site": "North"}}']
    assert failures(copy, body) == {"expect named": diff}


def test_a_report_is_computed_from_the_results_of_stages(copy):
    readings = "[{key: 7, time: 30m, value: {n: 10}}, {key: 7, time: 90m, value: {n: 14}}]"
    rows = "[{time: 0s, key: 7, used: 2, coverage: 0.5}, {until: 2h, used: 3}]"
    for topic in ("raw", "copy"):
        (diff,) = failures(copy, f"input: {{{topic}: {readings}}}, reports: {{hourly: {rows}}}").values()
        assert diff[1] == "- {used: 3, until: 2026-01-01T02:00:00Z}" and "used: 2.0" in diff[2]
    (diff,) = failures(copy, f"input: {{raw: {readings}}}, reports: {{hourly: [{{kwh: 1}}]}}").values()
    assert "no column `kwh`" in diff[0]


def test_dead_letters_fail_a_test_unless_they_are_expected(copy):
    body = "input: {raw: [{value: {n: 1}}, {time: 61s, value: {n: 2}}, {time: 5s, value: 3}]}, "
    body += 'expect: {"stage:sums": [{}, {}]}'
    assert list(failures(copy, body)) == ["dead_letters sums"]
    assert not failures(copy, body + ", dead_letters: {sums: [{value: 3, reason: late}]}")
    assert failures(copy, body + ", dead_letters: {sums: [{value: 3, reason: early}]}")


def test_a_captured_row_that_leaves_a_filter_is_deleted_only_from_a_replica(copy):
    body = """
      input: {raw: [{key: 1, headers: {hw-change: {op: update, key: [id]}}, value: {id: 1, n: 0}}]},
      expect: {"stage:replica": [{key: 1, value: null}], log: []}"""
    assert not failures(copy, body)


def test_a_time_weighted_mean_requires_a_window(tmp_path):
    (tmp_path / "platform.yaml").write_text(PLATFORM.replace("select site", "select time_weighted_avg(n, time)"))
    with pytest.raises(Refused) as caught:
        load_platform([str(tmp_path)])
    assert "`time_weighted_avg` requires `window`" in render(caught.value)


def test_the_clock_runs_until_the_given_time(copy):
    body = "input: {raw: [{key: a, value: {n: 6}}]}, alarms: {high: [{subject: a, state: firing}]}, until: "
    assert not failures(copy, body + "10m")
    assert failures(copy, body + "599s") == {"alarms high": ['- {subject: "a", state: "firing"}']}


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("input: {raw: []}", "a test needs"),
        ("input: {raw: []}, expcet: {copy: []}", "did you mean `expect`"),
        ("input: {raw: []}, expect: {copy: }", "must be a list"),
        ("input: {raw: [{n: 1}]}, expect: {copy: []}", "belong under `value`"),
        ("input: {raw: [{key: a}]}, expect: {copy: []}", "has no `value`"),
        ("input: {raw: [1]}, expect: {copy: []}", "expected a map"),
        ("input: {raw: [{time: 30, value: 1}]}, expect: {copy: []}", "invalid time"),
        ("input: {raw: [{time: 2m, value: 1}]}, until: 1m, expect: {copy: []}", "before the last record"),
        ("input: {raw: [{value: {base64: a}}]}, expect: {copy: []}", "cannot encode"),
        ("input: {sensors: []}, expect: {copy: []}", "did you mean `stage:sensors`"),
        ("input: {raw: []}, expect: {cpoy: []}", "did you mean `copy`"),
        ("input: {raw: []}, expect: {raw: []}", "no input of the test leads to"),
        ("input: {raw: []}, alarms: {low: []}", "no rule `low`"),
        ("input: {raw: []}, dead_letters: {sum: []}", "no stage `sum`"),
        ("input: {raw: []}, expect: {named: []}", "needs the rows of its lookup"),
        ("input: {raw: []}, lookups: {site: []}, expect: {copy: []}", "no stage has the lookup"),
    ],
)
def test_an_invalid_test_is_refused_with_its_location(copy, body, message):
    with pytest.raises(Refused) as caught:
        failures(copy, body)
    assert message in render(caught.value) and "a.hwtest.yaml:1" in render(caught.value)


@pytest.mark.parametrize(
    ("expected", "actual"),
    [(1, True), (1, "1"), (0, None), (10**18, 10**18 + 1), ({}, {"a": None}), ([1], [1, 1]), (1, Decimal("1.000001"))],
)
def test_the_diff_distinguishes_similar_values(expected, actual):
    assert differences([{"value": expected}], [{"value": actual}])


def test_a_diff_realigns_after_a_missing_record():
    entries = [{"value": number} for number in range(10)]
    assert differences(entries, entries[:8] + entries[9:])[2:] == [
        "  … 4 more match", "  {value: 6}", "  {value: 7}", "- {value: 8}", "  {value: 9}",
    ]  # fmt: skip


def test_recorded_input_is_read_back_unchanged(copy, tmp_path):
    values = [b'{"a":1.10,"b":"${x}"}', b'"text"', b"null", b"", None, b"\xff\0", "\x85\u2028😀\n".encode(), b"12"]
    values.append(b'{"base64":"aGk="}')
    records = [Record(b"007", value, (("h", b"1"),), 1_700_000_000_001 + at, at) for at, value in enumerate(values)]
    path = save_test(str(tmp_path / "real"), recorded_test(copy, "main/copy", records, {}, str(tmp_path)))
    (case,) = parse_cases(path.read_bytes(), path.name)
    assert case.inputs[0].records == records
    assert len(case.expectations[0].entries) == len(records)
    assert Execution(case, copy, str(tmp_path)).verdict().passed
    with pytest.raises(Refused, match="exists"):
        save_test(str(path), "")
