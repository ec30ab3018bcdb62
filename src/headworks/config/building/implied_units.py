"""The units that other keys stand for: the archive of a topic's `history`, and the task of a report's `send`.

Each is built from generated keys, as if the file had declared them. Read next: `alert_rules.py`, for those of rules.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from headworks.config.building.declared import Declared
from headworks.config.reading.diagnostics import Location
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode, core_value
from headworks.config.schema.reports import ReportSettings
from headworks.config.schema.topics import Topic
from headworks.foundation.durations import duration_text
from headworks.model.history.reports import DAY_MINUTES, NAMED_PERIODS, SEND_DELAY_S, SHIFT, ReportSpec, ShiftSpec
from headworks.model.scheduling.triggers import Cron
from headworks.model.specs import AlertSettings, TopicSpec, UnitSpec

HISTORY_S_MIN = 3600.0
SEND_RETRIES = 10  # about 75 minutes
_DAYS_OF_PERIOD = {"week": "* * Mon", "month": "1 * *", "year": "1 1 *"}  # the last three fields of cron
_CATCH_UP = {"hour": "1d", SHIFT: "7d", "day": "7d"}  # after a longer downtime, older periods are not sent

type _Setting = str | Sequence[_Setting] | Mapping[str, _Setting]


class ImpliedUnit(NamedTuple):
    """A generated unit of `section`. `complete` adds to its spec what no key can express."""

    section: str
    name: str
    location: Location
    settings: MappingNode
    complete: Callable[[UnitSpec], UnitSpec] = lambda unit: unit
    topic: TopicSpec | None = None  # that it needs


def archive_name(topic: str) -> str:
    """The name identifies the stage's files. For `readings`, it is the name that the manual has always used."""
    return "archive" if topic == "readings" else f"archive-{topic.replace('.', '-')}"


def history_stages(file: Declared, topics: Mapping[str, Topic]) -> Iterator[ImpliedUnit]:
    """The archive stage of each topic with `history`."""
    for topic, settings in topics.items():
        if settings.history is None:
            continue
        path = ("topics", topic, "history")
        if settings.history < HISTORY_S_MIN:
            file.refuse(path, "`history` must be at least 1h", "write a duration such as `730d`, or `forever`")
            continue
        retention = "" if settings.history == math.inf else f"&retention={duration_text(settings.history)}"
        stage = {"from": topic, "to": f"parquet:${{data_dir}}/?merge=daily{retention}", "data": "true"}
        location, _ = file.at(path, key=True)
        yield ImpliedUnit("stages", archive_name(topic), location, _mapping(stage, location))


def report_tasks(
    file: Declared,
    sections: Mapping[str, ReportSettings],
    reports: Sequence[ReportSpec],
    shifts: Sequence[ShiftSpec],
    alerts: AlertSettings,
) -> Iterator[ImpliedUnit]:
    """The task of each report with `send`."""
    for report in reports:
        path, send = ("reports", report.name, "send"), sections[report.name].send
        if send is False:
            continue
        period = report.per if send is True else send
        if period not in NAMED_PERIODS:
            file.refuse(path, f"a report cannot be sent after each `{period}`", f"write {', '.join(NAMED_PERIODS)}")
        elif period == SHIFT and not shifts:
            file.refuse(path, "the platform has no shifts", "add `shifts:` at the top level, or write `send: day`")
        elif not report.to and not alerts.unfiltered:
            hint = "add `to: smtp://HOST?to=ADDRESS` to `alerts:`, or to the report"
            file.refuse(path, "the report has no destination", hint, key=True)
        else:
            location, _ = file.at(path, key=True)
            settings = _mapping(_sending_task(report, period, shifts), location)
            yield ImpliedUnit("tasks", f"report-{report.name}", location, settings, _delayed)


def _sending_task(report: ReportSpec, period: str, shifts: Sequence[ShiftSpec]) -> dict[str, _Setting]:
    policy = {"missed": "all", "overlap": "buffer_all"}
    if period in _CATCH_UP:
        policy["missed_within"] = _CATCH_UP[period]
    return {
        "description": f"Sends the report {report.name} after each {period}",
        "command": ["hw", "report", report.name, "--last", period, "--send", "--if-due"],
        "trigger": [{"cron": expression, **policy} for expression in _period_ends(report, period, shifts)],
        "retries": str(SEND_RETRIES),
        "rerun_safe": "true",
        "uses_topics": "true",
    }


def _period_ends(report: ReportSpec, period: str, shifts: Sequence[ShiftSpec]) -> list[str]:
    """Cron expressions for every time at which a period can end. `--if-due` skips the days without that shift."""
    if period == "hour":
        return [f"{report.day_starts_minute % 60} * * * *"]
    minutes = {report.day_starts_minute}
    if period == SHIFT:
        worked = [shift for shift in shifts if not shift.is_rest] or shifts
        minutes = {(shift.minute + shift.length_minutes) % DAY_MINUTES for shift in worked}
        if len(worked) > 1:  # one may interrupt another
            minutes |= {shift.minute for shift in worked}
    days = _DAYS_OF_PERIOD.get(period, "* * *")
    return [f"{minute % 60} {minute // 60} {days}" for minute in sorted(minutes)]


def _delayed(task: UnitSpec) -> UnitSpec:
    triggers = (replace(item, offset_s=SEND_DELAY_S) if isinstance(item, Cron) else item for item in task.triggers)
    return replace(task, triggers=tuple(triggers))


def _mapping(settings: Mapping[str, _Setting], location: Location) -> MappingNode:
    entries = {key: _node(value, location) for key, value in settings.items()}
    return MappingNode(location, entries, dict.fromkeys(entries, location))


def _node(value: _Setting, location: Location) -> Node:
    if isinstance(value, str):
        return ScalarNode(location, value, core_value(value))
    if isinstance(value, Mapping):
        return _mapping(value, location)
    return SequenceNode(location, [_node(item, location) for item in value])
