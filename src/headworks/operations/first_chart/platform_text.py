"""The commented platform.yaml of `hw init --from`. Pure."""

import glob
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import yaml

from headworks.config.reading.variables import escape
from headworks.operations.first_chart.panels import Chart, FirstReading
from headworks.operations.first_chart.tag_lists import TagList, plain_text
from headworks.stage.transforms.field_proposal import ProposedFields

COMMENT_COLUMN = 28
UNIT_CHARS_MAX = 16
TEXT_CHARS_MAX = 80  # of a comment or a title
_PLAIN = re.compile(r"[A-Za-z][\w.-]*( [\w.-]+)*", re.ASCII)
_KEYWORDS = ("y", "n", "yes", "no", "on", "off", "true", "false", "null")
_SQL_KEYWORDS = (  # that a device might use as a name
    *("all", "and", "any", "array", "as", "at", "by", "case", "check", "column", "default", "desc", "end", "false"),
    *("from", "full", "group", "in", "index", "is", "left", "limit", "not", "null", "offset", "on", "or", "order"),
    *("primary", "right", "select", "set", "table", "to", "true", "update", "values", "window"),
)
_HEAD = """\
# yaml-language-server: $schema=platform.schema.json
# Start this platform with `hw up`, which prints the link to its dashboard.
# After an edit, run `hw apply` in this directory. `hw stage try STAGE --edited` checks a stage first.
# `hw explain stages` describes the keys.

platform: {name}
{zone}

topics:
  readings: {{history: 730d}} # hw query "select * from history.readings" --from 1h

stages:                     # collect, transform and store records
"""
_CONSOLE = "console: {}                 # the web console; `hw console` prints a login link\n"
_DASHBOARD = """
dashboards:
  overview:
    topic: readings
    period: 15m
    panels:                 # up to 24; `value` shows the latest reading, and `trend` a chart
"""
_EXAMPLES = """
# For an alarm, uncomment this rule and set its limit. `hw explain alerts` describes mail and webhooks.
# alerts:
#   to: smtp://mail.example.org?to=you@example.org
#   rules:
#     high: {{topic: readings{key}, when: {condition}, for: 10s}}

# For a table of daily values, uncomment this report and run `hw report daily`. A counter needs the measure `increase`.
# For a row per shift, write `per: shift`, and add `shifts: {{early: "06:00", late: "14:00", night: "22:00"}}`.
# reports:
#   daily:
#     topic: readings
#     per: day
#     send: true            # after each day, to `alerts.to`
#     measures:
#       {measure}{key}}}
"""


class StageDraft(NamedTuple):
    """`source` is in the syntax of the configuration, and all other text is literal."""

    name: str
    source: str
    description: str = ""
    tags: TagList | None = None
    fields: ProposedFields | None = None


def platform_text(
    name: str,
    stages: Sequence[StageDraft],
    charts: Sequence[Chart],
    *,
    zone: str = "UTC",
    example: FirstReading | None = None,
) -> str:
    """Without charts, there is no dashboard. `example` is the signal of a rule and a report in comments."""
    zone_line = _commented(f"zone: {zone}", "for days, shifts and schedules; taken from this machine")
    text = _HEAD.format(name=_scalar(name), zone=zone_line)
    for stage in stages:
        text += "".join(f"{line}\n" for line in _stage_lines(stage)) + "\n"
    text += _CONSOLE
    if charts:
        panels = (_panel(kind, chart) for kind in ("value", "trend") for chart in charts)
        text += _DASHBOARD + "".join(f"      - {panel}\n" for panel in panels)
    return text + (_examples(example) if example else "")


def _examples(reading: FirstReading) -> str:
    """The limit is somewhat above the current value."""
    column = _column(reading.field)
    if isinstance(reading.value, bool):
        condition, measure = f"{column} = true", f"hours: {{time_in: {_literal(f'{column} = true')}"
    else:
        limit = float(f"{reading.value + max(1, abs(reading.value) / 5):.2g}")
        condition, measure = f"{column} > {limit:.15g}", f"mean: {{mean: {_literal(column)}"
        measure += f", unit: {_literal(plain_text(reading.unit, UNIT_CHARS_MAX))}" if reading.unit else ""
    key = f", key: {_literal(glob.escape(reading.device))}" if reading.device else ""
    return _EXAMPLES.format(key=key, condition=_literal(condition), measure=measure)


def _column(field: str) -> str:
    is_plain = re.fullmatch(r"[A-Za-z_]\w*", field, re.ASCII) and field.lower() not in _SQL_KEYWORDS
    return field if is_plain else '"' + field.replace('"', '""') + '"'


def _stage_lines(stage: StageDraft) -> Iterator[str]:
    yield _commented(f"  {_scalar(stage.name)}:", plain_text(stage.description, TEXT_CHARS_MAX))
    yield f"    from: {_scalar(stage.source)}"
    if stage.tags:
        yield _commented(f"    tags: {_literal(stage.tags.address)}", "a row for each value to read")
    if stage.fields:
        yield from _field_lines(stage.fields)
        yield "    # device_interval: changes  # if devices send only changes; otherwise their interval, such as 30s"
    yield "    to: readings"


def _field_lines(fields: ProposedFields) -> Iterator[str]:
    """A time without an offset would be read as UTC, so it is only suggested."""
    if fields.payload_format != "json":
        yield f"    format: {fields.payload_format}"
    yield _commented("    fields:", "NAME: PATH TYPE, from the messages that were received; add any others")
    for name, definition in fields.entries.items():
        entry = f"{_scalar(name)}: {_literal(definition)}"
        yield f"      # {entry}{fields.zone_note}" if name == "time" and fields.zone_note else f"      {entry}"


def _panel(kind: str, chart: Chart) -> str:
    title = "" if chart.title == chart.field else plain_text(chart.title, TEXT_CHARS_MAX)
    keys: Mapping[str, str] = {kind: chart.field, "key": chart.key, "title": title, "unit": chart.unit}
    return "{" + ", ".join(f"{key}: {_literal(value)}" for key, value in keys.items() if value) + "}"


def _commented(line: str, comment: str) -> str:
    return f"{line:{COMMENT_COLUMN - 1}} # {comment}" if comment else line


def _literal(text: str) -> str:
    """A string in which `${` is no variable."""
    return _scalar(escape(text))


def _scalar(text: str) -> str:
    if _PLAIN.fullmatch(text) and text.lower() not in _KEYWORDS:
        return text
    if '"' in text and text.isprintable():
        return "'" + text.replace("'", "''") + "'"
    return str(yaml.safe_dump(text, default_style='"', width=math.inf, allow_unicode=True)).rstrip("\n")
