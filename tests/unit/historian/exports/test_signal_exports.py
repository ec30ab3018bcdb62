"""Resampling, the rows of raw exports, and their files. The plant model compares them with the truth."""

import csv
import io
import json
import random
import zipfile
from itertools import accumulate, pairwise, product

import pytest

from headworks.errors import NotFound, Refused
from headworks.foundation.redact import Redactor
from headworks.historian.exports import files, table
from headworks.historian.exports.request import Limits
from headworks.historian.reports.running import finished
from headworks.history.series.reader import SeriesReader
from headworks.model.signals.spans import CollectingSource, Enrolment, Span
from headworks.model.signals.validity import ON_CHANGE, Timing
from headworks.streams.log.record_batch import Record
from support.reports import DAY, HOUR, MINUTE, local
from support.signal_tables import TOPIC, MemoryHistory

START, NOW = local("2026-03-02 08:00"), local("2027-01-01")
EVERY_MINUTE = Timing("sampled", 60, 150)
A, B = ("a", "v"), ("b", "v")


def history_of(timing=ON_CHANGE, **readings):
    """Each key has its values by the seconds after `START`."""
    records = [
        Record(key.encode(), json.dumps({"v": value}).encode(), (), START + round(time_s * 1000))
        for key, values in readings.items()
        for time_s, value in values.items()
    ]
    enrolments = [Enrolment(0, timing, list(readings))] if timing else []
    return MemoryHistory(records, [CollectingSource("s", {TOPIC: "copied"}, [Span(0, NOW)], enrolments)], NOW)


def minutes(history, method, count=6):
    return [value for _, value in history.rows([A], START, START + count * MINUTE, every="1m", method=method)]


@pytest.mark.parametrize(
    ("method", "expected"),
    [
        ("mean", [17.5, 20, 20, None, 4, 0.1]),
        ("last", [20, 20, 20, None, 1, 0.1]),
        ("min", [10, 20, 20, None, 1, 0.1]),
        ("max", [20, 20, 20, None, 7, 0.1]),
        ("interpolate", [10, 20, 20, None, None, 0.1]),
    ],
)
def test_a_value_on_change_counts_from_before_the_range_until_it_is_invalid(method, expected):
    history = history_of(a={-86_400: 10, 15: 20, 130: "unavailable", 280: 7, 290: 1, 300: 0.1})
    assert minutes(history, method) == expected


def test_samples_are_interpolated_unless_the_next_is_overdue_or_invalid():
    history = history_of(EVERY_MINUTE, a={-30: 0, 30: 6, 100: 20, 400: 1, 450: None, 470: 0, 530: 6})
    assert minutes(history, "interpolate", 9) == [3, 12, 20, 20, 20, None, None, 1, 1]


def test_an_interpolated_value_does_not_depend_on_the_end_of_the_range():
    history = history_of(Timing("sampled", 86_400, 200_000), a={0: 0, 86_400: 1440})
    assert minutes(history, "interpolate", 3) == [0, 1, 2]


@pytest.mark.parametrize(("method", "expected"), [("max", 30), ("min", 20), ("mean", 24), ("last", 30)])
def test_an_interval_has_only_the_values_of_the_range(method, expected):
    history = history_of(a={0: 99, 300: 1, 840: 20, 1440: 30, 1800: 98, 2400: 2})
    rows = history.rows([A], START + 15 * MINUTE, START + 30 * MINUTE, every="1h", method=method)
    assert list(rows) == [(START + 15 * MINUTE, expected)]


def test_booleans_are_shares_and_texts_are_the_longest():
    switch, mode = history_of(a={0: False, 45: True}), history_of(a={0: "auto", 20: "off", 50: "auto", 55: "manual"})
    assert [minutes(switch, method, 1) for method in ("mean", "max", "interpolate")] == [[0.25], [1], [0]]
    assert [minutes(mode, method, 1) for method in ("mean", "last", "interpolate")] == [["off"], ["manual"], ["auto"]]


@pytest.mark.parametrize("seed", range(2))
def test_summaries_change_no_result(monkeypatch, seed):
    rng = random.Random(seed)
    times = accumulate(rng.choices([0.0001, 60, 61, 400, 9000], [3, 60, 30, 3, 1], k=1500), initial=-20_000)
    values = {time_s: rng.choices([rng.random(), 0.1, None, "E-17"], [40, 40, 1, 1])[0] for time_s in times}
    history = history_of([EVERY_MINUTE, ON_CHANGE][seed % 2], a=values)

    def results():
        requests = product(("1h", "day"), ("mean", "last", "min", "max"), ("UTC", "Europe/Berlin"))
        return [
            -1 if value is None else value
            for every, method, zone in requests
            for _, value in history.rows(
                [A], START + 7 * MINUTE, START + DAY - 1234, every=every, method=method, zone=zone
            )
        ]

    with monkeypatch.context() as patched:
        patched.setattr(SeriesReader, "segments", None)
        summarised = results()
    monkeypatch.setattr(table, "summary_width_ms", lambda _: None)
    assert summarised == pytest.approx(results(), rel=1e-12)


def test_raw_rows_have_each_change_of_any_signal(monkeypatch):
    monkeypatch.setattr(table, "PART_ROWS", 2)
    history = history_of(EVERY_MINUTE, a={-10: 1, 20: 1, 30.5: 2}, b={20: "on", 40: "unavailable", 190: "off"})
    rows = [((time_ms - START) / 1000, *values) for time_ms, *values in history.rows([A, B], START, START + 200_000)]
    assert rows == [
        (0, 1, None),
        (20, 1, "on"),
        (30.5, 2, "on"),
        (40, 2, None),
        (180.5, None, None),
        (190, None, "off"),
    ]


@pytest.mark.parametrize(
    ("start", "until", "every", "hours"),
    [
        ("2026-03-28 12:00", "2026-03-30", "day", [12, 23]),
        ("2026-10-25", "2026-10-26", "1d", [25]),
        ("2026-10-25", "2026-10-26", "8h", [9, 8, 8]),
        ("2026-10-25", "2026-10-26", "1h", [1] * 25),
        ("2026-10-24 23:00", "2026-10-25 07:00", "shift", [8, 1]),
        ("2026-10-20", "2026-10-21", "shift", [8, 8, 8]),
        ("2026-02-10", "2026-04-02", "month", [456, 743, 24]),
        ("2026-03-03", "2026-11-01", "15m", [0.25] * (243 * 96)),
        ("2026-03-03 00:00:07", "2026-03-03 00:00:21", "10s", [3 / 3600, 10 / 3600, 1 / 3600]),
    ],
    ids=lambda value: "" if isinstance(value, list) else value,
)
def test_intervals_follow_the_zone(start, until, every, hours):
    export, _ = history_of(a={0: 1}).export([A], {"from": start, "until": until, "every": every})
    assert [(end - begin) / HOUR for begin, end in pairwise(export.edges_ms)] == hours


def test_relative_ranges_and_other_zones():
    history = history_of(a={0: 1})
    assert history.export([A], {"last": "day", "zone": "UTC"})[0].period.start == local("2026-12-30 01:00")
    export, result = history.export([A], {"from": "2h", "until": "tomorrow", "every": "1h", "zone": "Asia/Kolkata"})
    assert list(result.times_ms) == [NOW - 120 * MINUTE, NOW - 90 * MINUTE, NOW - 30 * MINUTE]
    assert export.period.stop == NOW + 30 * MINUTE


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ({}, "no start"),
        ({"from": "1h", "method": "mean"}, "needs an interval"),
        ({"from": "1h", "every": "1m", "method": "median"}, "unknown method"),
        *(({"from": "1h", "every": every}, "invalid interval") for every in ("7m", "0s", "0.5s", "total", "2d", "inf")),
        ({"from": "1h", "zone": "../x"}, "time zone"),
        ({"from": "2030-01-01", "until": "2030-01-02"}, "future"),
        ({"from": "0", "every": "1s"}, "more than 1,000,000 rows"),
    ],
)
def test_invalid_requests_are_refused(parameters, message):
    with pytest.raises(Refused, match=message):
        history_of(a={0: 1}).export([A], parameters)


def test_limits_count_the_rows_of_all_signals_and_repeated_texts(monkeypatch):
    history, hour = (
        history_of(a={1: 1, 3: 2}, b={2: "x" * 100}),
        {"from": "2026-03-02 08:00", "until": "2026-03-02 09:00"},
    )
    history.export([A, B], hour, Limits(3, 6))
    for limits in (Limits(2, 6), Limits(3, 5)):
        with pytest.raises(Refused, match="more than"):
            history.export([A, B], hour, limits)
    monkeypatch.setattr(files, "TEXT_BYTES_MAX", 150)
    with pytest.raises(Refused, match="the file has more"):
        finished(files.file_content(*history.export([A, B], hour), "xlsx", Redactor({})))


def test_a_file_refuses_only_signals_that_never_had_a_reading():
    history = history_of(EVERY_MINUTE, a={0: 1}, retired={-90 * 86_400: 1}, new={86_400: 1}, failed={0: "unavailable"})

    def read(*signals):
        export, _ = history.export(signals, {"from": "2026-03-02 08:00", "until": "2026-03-02 09:00"})
        return finished(table.read_table(export, history.open, must_exist=True))

    assert all(column.is_empty for column in read(("retired", "v"), ("new", "v"), ("failed", "v")).columns)
    for key, field in (("aa", "v"), ("a", "w")):
        with pytest.raises(NotFound, match=f"the key '{key}' with the field '{field}'"):
            read(A, ("new", "v"), (key, field))


def test_a_merge_during_the_export_starts_it_again(monkeypatch):
    history = history_of(a={0: 1})
    attempts = iter([None, history.reader])

    def reader(signals, period):
        if (real := next(attempts)) is None:
            raise FileNotFoundError
        return real(signals, period)

    monkeypatch.setattr(history, "reader", reader)
    assert minutes(history, "mean", 1) == [1]


def test_files_have_distinct_headings_and_no_formulas():
    history = history_of(None, a={0: -1.5, 1.25: 2.0}, b={0: "=1+1"})
    signals = [
        A,
        {"key": "a", "field": "v", "node": "ignored"},
        {"key": "b", "field": "v", "name": "@SUM(A1)"},
        {"key": "c", "field": "v", "name": "Time"},
    ]
    export = history.export(signals, {"from": str(START // 1000), "until": str((START + DAY) // 1000)})
    text = finished(files.file_content(*export, "csv", Redactor({}))).decode("utf-8-sig")
    assert list(csv.reader(io.StringIO(text))) == [
        ["time (Europe/Berlin)", "a.v", "a.v_2", "'@SUM(A1)", "Time_2"],
        ["2026-03-02 08:00:00.000", "-1.5", "-1.5", "'=1+1", ""],
        ["2026-03-02 08:00:01.250", "2", "2", "'=1+1", ""],
    ]
    book = zipfile.ZipFile(io.BytesIO(finished(files.file_content(*export, "xlsx", Redactor({})))))
    sheet, about = (book.read(f"xl/worksheets/sheet{number}.xml").decode() for number in (1, 2))
    assert "<t>=1+1</t>" in sheet and "<v>-1.5</v>" in sheet and "<f>" not in sheet
    assert "Time_2 has no valid value" in about and "the interval of a.v is unknown" in about


@pytest.mark.parametrize("signals", ["", "[]", "[1]", '[{"topic":"t","key":"k"}]', "[" * 5000])
def test_malformed_signals_are_refused(signals):
    with pytest.raises(Refused, match="cannot export the signals"):
        files.request_of({"signals": signals, "from": "1h"}, "csv")
