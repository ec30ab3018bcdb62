"""A topic's `history` and a report's `send` stand for units that a file could also declare."""

from datetime import datetime
from itertools import islice
from zoneinfo import ZoneInfo

import pytest

from headworks.config import ConfigError
from headworks.config.differences.compare import changed_settings
from headworks.core.scheduling.fire_times import next_instant
from headworks.foundation.redact import Redactor
from headworks.historian.reports.ranges import ReportRequest, calendar_of, ends_at, requested_span
from headworks.model.history.reports import SEND_DELAY_S
from support.config import loaded_from

BERLIN = ZoneInfo("Europe/Berlin")
ALERTS = "alerts: {to: 'smtp://127.0.0.1:1?to=ops@example.org'}"
THREE_SHIFTS = '{early: "06:00", late: "14:00", night: "22:00"}'


def platform(directory, *lines):
    return loaded_from(directory, "\n".join(["platform: p", "zone: Europe/Berlin", *lines])).spec


def report(settings):
    return f"reports: {{r: {{topic: t, measures: {{m: {{sum: v}}}}, {settings}}}}}"


@pytest.mark.parametrize(("history", "option"), [("730d", "&retention=730d"), ("forever", "")])
def test_history_replaces_the_archive_stage_without_a_change(tmp_path, history, option):
    stage = f'stages: {{archive: {{from: readings, to: "parquet:${{data_dir}}/?merge=daily{option}", data: true}}}}'
    declared = platform(tmp_path, "topics: {readings: {}}", stage)
    implied = platform(tmp_path, f"topics: {{readings: {{history: {history}}}}}")
    assert list(implied.units) == ["main/archive"] and changed_settings(declared, implied, Redactor([])) == []


def test_each_topic_has_its_own_archive(tmp_path):
    spec = platform(tmp_path, "topics: {plc.raw: {history: 30d}, minutes: {history: 1 week}, other: {}}")
    assert {name: unit.stage.source for name, unit in spec.units.items()} == {
        "main/archive-plc-raw": "plc.raw",
        "main/archive-minutes": "minutes",
    }
    assert spec.units["main/archive-minutes"].stage.targets[0].endswith("/archive-minutes/?merge=daily&retention=7d")


def sent_periods(spec, start, count):
    """Follow the task's schedule as `hw report --if-due` does, and return when it sends which period."""
    task, (declared,) = spec.units["main/report-r"], spec.reports
    request = ReportRequest("r", last=task.command[task.command.index("--last") + 1])
    calendar, now = calendar_of(spec, declared), datetime.fromisoformat(start).replace(tzinfo=BERLIN).timestamp()

    def periods(now):
        while True:
            now = min(next_instant(trigger, now) for trigger in task.triggers)
            if ends_at(request, calendar, now - SEND_DELAY_S):
                span = requested_span(request, declared, calendar, now - SEND_DELAY_S)
                yield " ".join(f"{calendar.local(at):%d.%H:%M}" for at in (span.start, span.stop, now * 1000))

    return list(islice(periods(now), count))


@pytest.mark.parametrize(
    ("shifts", "settings", "expected"),
    [
        (THREE_SHIFTS, "per: shift, send: true", ["27.14:00 27.22:00 27.22:05", "27.22:00 28.06:00 28.06:05"]),
        (THREE_SHIFTS, "per: shift, send: day", ["27.00:00 28.00:00 28.00:05", "28.00:00 29.00:00 29.00:05"]),
        (THREE_SHIFTS, "send: hour, day_starts: '06:30'", ["27.14:30 27.15:30 27.15:35", "27.15:30 27.16:30 27.16:35"]),
        (THREE_SHIFTS, "send: week", ["23.00:00 30.00:00 30.00:05", "30.00:00 06.00:00 06.00:05"]),
        (THREE_SHIFTS, "send: month, day_starts: '23:58'", ["01.23:58 01.23:58 02.00:03"] * 2),
        (THREE_SHIFTS, "send: year", ["01.00:00 01.00:00 01.00:05"] * 2),
        (
            '{day: {days: Mo-Fr, start: "08:00", stop: "16:00"}}',
            "send: shift",
            ["27.08:00 27.16:00 27.16:05", "30.08:00 30.16:00 30.16:05"],
        ),
        (
            '{short: {days: Fr, start: "18:00", stop: "18:02"}, all: "06:00"}',
            "send: shift",
            ["27.06:00 27.18:00 27.18:05", "27.18:00 27.18:02 27.18:07", "27.18:02 28.06:00 28.06:05"],
        ),
    ],
)
def test_each_period_is_sent_once_after_its_end(tmp_path, shifts, settings, expected):
    """It is Friday, and the clocks go forward on Sunday."""
    spec = platform(tmp_path, f"shifts: {shifts}", ALERTS, report(settings))
    assert sent_periods(spec, "2026-03-27 15:00", len(expected)) == expected


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        (["topics: {t: {history: 30m}}"], "`history` must be at least 1h"),
        (["topics: {readings: {history: 1d}}", "tasks: {archive: {command: [ls]}}"], "duplicate unit name `archive`"),
        ([report("send: true")], "the report has no destination"),
        ([report("send: true"), "alerts: {routes: [{to: 'http://127.0.0.1:1'}]}"], "the report has no destination"),
        ([report("send: shift"), ALERTS], "the platform has no shifts"),
        ([report("send: true, per: 15m"), ALERTS], "a report cannot be sent after each `15m`"),
    ],
)
def test_an_unusable_setting_is_refused(tmp_path, lines, message):
    with pytest.raises(ConfigError) as error:
        platform(tmp_path, *lines)
    assert [item.message for item in error.value.errors] == [message]


def test_a_plan_shows_a_listed_key_by_its_name(tmp_path):
    changes = changed_settings(platform(tmp_path, report("")), platform(tmp_path, report("keys: water")), Redactor([]))
    assert [(change.key, change.new) for change in changes] == [("reports.r.keys.water", "listed")]
