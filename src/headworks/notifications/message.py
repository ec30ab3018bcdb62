"""Builds one message for a batch of events or records.

Events about the same unit become one item, with the newest event, their number, and the last output. Records of other
topics and files are listed as they are. Pure, except for the machine's time zone.
"""

import re
import shlex
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import msgspec

from headworks.foundation.control_characters import last_state, one_line, plain, strip_controls
from headworks.model.alarms.alerts import SEVERITIES
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC
from headworks.names import instance_of, short, short_names

ITEMS_MAX = 20  # per message; the rest are counted
SUBJECT_CHARACTERS_MAX = 150
LINES_MAX = 20  # of output, or records
LINE_CHARACTERS_MAX = 1000
CHAT_ITEMS_MAX, CHAT_LINES_MAX, CHAT_CHARACTERS_MAX = 10, 5, 150
SAMPLE = {
    "kind": "RunFailed",
    "about": "main/example",
    "text": "main/example#1 failed: exited with status 1 (this is only a test)",
}
EVENT_LABELS = {
    "RunFailed": "failed",
    "RunEnded": "succeeded",
    "RunStopped": "was stopped",
    "GaveUp": "will not be restarted",
    "LimitReached": "keeps failing",
}
REPORT = "Report"  # the kind of the items of a report's summary
OPEN_ALERTS = {"AlertRaised", "AlertRepeated"}
ALERTS = OPEN_ALERTS | {"AlertTaken", "AlertSolved"}
PLANT_PREFIXES = ("rule:", "device:", "gateway:")  # of the IDs of alerts whose readers are operators
_START = re.compile(
    r"^\S+ (failed|finished|ended|stopped|is \w+): "
)  # event text prefix; stored events may have `ended`

Record = Mapping[str, Any]


class Item(msgspec.Struct, frozen=True):
    """The summary of one unit's events."""

    title: str
    unit: str = ""
    run: str = ""
    kind: str = ""
    at: float = 0.0
    code: int | None = None
    signal: str | None = None
    count: int = 1  # events about this unit; the newest is described
    output: list[str] = []
    commands: list[str] = []  # that show details
    fix: str = ""  # advice for the operator
    severity: str | msgspec.UnsetType = msgspec.UNSET
    link: str | msgspec.UnsetType = msgspec.UNSET  # to the console
    keys: list[str] | msgspec.UnsetType = msgspec.UNSET  # all new devices of a digest
    labels: dict[str, str] | msgspec.UnsetType = msgspec.UNSET  # of the device
    since: float | msgspec.UnsetType = msgspec.UNSET  # the start of an alert's problem
    until: float | msgspec.UnsetType = msgspec.UNSET


class Alert(msgspec.Struct, frozen=True):
    """A whole message, as `--format json` sends it."""

    platform: str
    host: str
    subject: str
    items: list[Item]
    more: int = 0  # the number of omitted units
    zone: str = ""  # of the times in its text; by default the machine's
    schema: str = "hw.alert/1"


def alert_of(
    records: Iterable[Record],
    platform: str,
    host: str,
    *,
    home: str = "",
    otherwise: Sequence[Item] = (),
    zone: ZoneInfo | None = None,
) -> Alert:
    """The message for these records, or for `otherwise` if there are none. `home` is the value for `--home`."""
    events: dict[str, list[Record]] = {}
    others: dict[str, list[Record]] = {}
    for record in records:
        event = record.get("value")
        if record.get("topic") == EVENTS_TOPIC and isinstance(event, dict) and "kind" in event:
            events.setdefault(instance_of(str(event.get("about", ""))), []).append(record)
        else:
            others.setdefault(str(record.get("topic", "")), []).append(record)
    by_urgency = sorted(events.values(), key=lambda matched: urgency(matched[-1]["value"]))
    items = [_summarize_events(matched, home) for matched in by_urgency]
    items += [_summarize_data(*entry) for entry in others.items()]
    items = items or list(otherwise)
    subject = items[0].title + (f", and {len(items) - 1} more" if len(items) > 1 else "")
    subject = f"[{platform}@{host}] {' '.join(subject.split())}"
    if len(subject) > SUBJECT_CHARACTERS_MAX:
        subject = subject[: SUBJECT_CHARACTERS_MAX - 1] + "…"
    return Alert(platform, host, subject, items[:ITEMS_MAX], max(0, len(items) - ITEMS_MAX), zone.key if zone else "")


def urgency(event: Record) -> tuple[int, int]:
    """Sorts the events of a message: new alerts by severity, then reminders and other events, and recoveries last."""
    kind, data = event["kind"], event.get("data") or {}
    severity = data.get("severity")
    rank = SEVERITIES.index(severity) if severity in SEVERITIES else len(SEVERITIES)
    if kind == "AlertRaised" or (kind == "AlertRepeated" and data.get("recurrence")):
        return 0, rank
    return (2 if kind in ALERTS - OPEN_ALERTS else 1), rank


def without_records(unit: str, after: Iterable[str]) -> list[Item]:
    """The cause of a run without records: runs that are no longer in the history, or the absence of data."""
    ended = [Item(f"{short(run)} has ended", instance_of(run), run) for run in after]
    return ended or [Item(f"no data arrived for {short(unit)}", unit)]


def _summarize_events(records: Sequence[Record], home: str) -> Item:
    """Summarize one unit. Several events of one run, such as `RunFailed` and `GaveUp`, count once."""
    newest = records[-1]
    event = newest["value"]
    data = next(
        (matched for entry in reversed(records) if (matched := entry["value"].get("data") or {}).get("run")), {}
    )
    subject, run = str(event.get("about", "")), str(data.get("run") or "")
    runs = {entry["value"].get("data", {}).get("run") for entry in records} - {None}
    output: list[Any] = next((entry["output"] for entry in reversed(records) if entry.get("output")), [])
    kind = str(event["kind"])
    of_health = kind.startswith("Health") or (kind in ALERTS and ":" in subject)
    of_unit = "/" in subject and not of_health  # else it is about a request or the platform
    more = f" --home {shlex.quote(home)}" if home else ""
    commands = [f"hw why {short(subject)}{more}"] if of_unit else [f"hw {'health' if of_health else 'status'}{more}"]
    if subject.startswith("node:"):
        commands = [f"hw node ls{more}"]
    advice = event.get("data") or {}
    if kind in ALERTS and advice.get("command"):
        commands = [
            _sanitized(f"{advice['command']}{more}" if advice["command"].startswith("hw ") else advice["command"])
        ]
    if kind in OPEN_ALERTS and not advice.get("by"):
        commands.append(f"hw alert ack {shlex.quote(short(subject))}{more}")
    has_ended = kind in ALERTS and "since" in advice and "until" in advice
    return Item(
        title=title_of(event),
        unit=subject,
        run=run,
        kind=kind,
        at=float(event.get("at") or newest.get("time") or 0.0),
        since=advice.get("since", msgspec.UNSET) if kind in ALERTS else msgspec.UNSET,
        until=advice["until"] if has_ended else msgspec.UNSET,
        code=data.get("code"),
        signal=data.get("signal"),
        count=len(runs) or len(records),
        output=[]
        if kind in ALERTS - OPEN_ALERTS
        else [_sanitized(last_state(str(line))) for line in output[-LINES_MAX:]],
        commands=commands,
        fix=_sanitized(str(advice.get("fix", ""))) if kind in OPEN_ALERTS else "",
        severity=advice.get("severity", msgspec.UNSET),
        link=newest.get("link") or msgspec.UNSET,
        labels=newest.get("labels") or msgspec.UNSET,
    )


def digest_item(group: str, source: str, names: Sequence[str], at: float) -> Item:
    """One item for the new alerts of a flood. `source` is their rule or node."""
    keys = [_sanitized(name) for name in names]
    title = f"{source}: {len(keys):,} more in alarm: {', '.join(keys)}"
    lines = textwrap.wrap(
        title, CHAT_CHARACTERS_MAX, max_lines=1 + CHAT_LINES_MAX, placeholder=" …", break_on_hyphens=False
    )
    return Item(lines[0], group, kind="AlertDigest", at=at, output=lines[1:], commands=["hw alert ls --all"], keys=keys)


def brief_form(alert: Alert) -> Alert:
    """Only titles, places, times and links, for a receiver that has refused the full message."""
    items = [
        msgspec.structs.replace(
            item, title=item.title[:CHAT_CHARACTERS_MAX], output=[], commands=[], fix="", keys=msgspec.UNSET
        )
        for item in alert.items
    ]
    return msgspec.structs.replace(alert, items=items)


def title_of(event: Mapping[str, Any]) -> str:
    """`backup failed: exited with status 1`."""
    text, subject = _sanitized(str(event.get("text", ""))), short(str(event.get("about", "")))
    label = EVENT_LABELS.get(str(event["kind"]))
    if label is not None and (start := _START.match(text)):
        return f"{subject} {label}: {text[start.end() :]}"
    text = short_names(text)
    if str(event["kind"]).startswith("Health") or event["kind"] in ALERTS - {"AlertTaken"}:
        return text
    return text if subject in text else f"{subject}: {text}"


def _summarize_data(topic: str, records: Sequence[Record]) -> Item:
    """Summarize files, or the records of a user's topic."""
    count = len(records)
    if not topic:
        title, shown = f"{count} file{'s' if count > 1 else ''}", [entry.get("file", entry) for entry in records]
    else:
        title, shown = (
            f"{count} record{'s' if count > 1 else ''} from {topic}",
            [entry.get("value") for entry in records],
        )
    lines = [entry if isinstance(entry, str) else msgspec.json.encode(entry).decode() for entry in shown[-LINES_MAX:]]
    return Item(
        title, at=float(records[-1].get("time") or 0.0), count=count, output=[_sanitized(line) for line in lines]
    )


def text_of(alert: Alert, *, with_links: bool = True) -> str:
    """The message as plain text."""
    parts = [
        f"{item.title}\n{details(item, alert.zone)}" + (f"\n  {item.link}" if with_links and item.link else "")
        for item in alert.items
    ]
    if alert.more:
        parts.append(f"… and {alert.more} more")
    return "\n\n".join([*parts, f"Sent by Headworks: platform {alert.platform} on {alert.host}."]) + "\n"


def details(item: Item, zone: str) -> str:
    """An item's body: its place, time and last output. Only one about the platform has shell commands."""
    lines = [*place_and_time(item, zone), *(f"| {line}" for line in item.output), item.fix]
    if not item.unit.startswith(PLANT_PREFIXES):
        lines += item.commands
    return "\n".join(f"  {line}" for line in lines if line)


def place_and_time(item: Item, zone: str) -> list[str]:
    """The labels of an item's device, and the period of its problem or else the time of its event."""
    place = ", ".join(f"{name}: {value}" for name, value in (item.labels or {}).items())
    if item.since and item.until:
        times = f"from {_format_time(item.since, zone)} to {_format_time(item.until, zone)}"
    elif item.since:
        times = f"since {_format_time(item.since, zone)}"
    else:
        times = _format_time(item.at, zone) if item.at else ""
    facts = [f"{times} ({zone})" if times and "/" in zone else times]
    facts += [f"run {short(item.run)}"] if item.run else []
    facts += [f"{item.count} times"] if item.count > 1 and item.unit else []
    return [line for line in (_sanitized(place), ", ".join(filter(None, facts))) if line]


def _format_time(at: float, zone: str) -> str:
    try:
        return f"{datetime.fromtimestamp(at).astimezone(ZoneInfo(zone) if zone else None):%Y-%m-%d %H:%M:%S %Z}"
    except ValueError, OverflowError, OSError:  # a record may have any time
        return f"Unix time {at:.0f}"


def short_forms(alert: Alert) -> Iterator[Alert]:
    """Yield ever shorter versions for chat services, dropping output lines first and then units."""
    if any(item.kind == REPORT for item in alert.items):  # each item is a table, which is shown whole or not at all
        for count in range(len(alert.items), -1, -1):
            yield msgspec.structs.replace(alert, items=alert.items[:count])
        return
    for lines in range(CHAT_LINES_MAX, 1, -1):
        yield _shorten(alert, CHAT_ITEMS_MAX, lines)
    for items in range(CHAT_ITEMS_MAX, -1, -1):
        yield _shorten(alert, items, 1)


def _shorten(alert: Alert, items_max: int, lines_max: int) -> Alert:
    items = [
        msgspec.structs.replace(
            item,
            title=item.title[:CHAT_CHARACTERS_MAX],
            fix=item.fix[:CHAT_CHARACTERS_MAX],
            output=[line[:CHAT_CHARACTERS_MAX] for line in item.output[-lines_max:]],
        )
        for item in alert.items[:items_max]
    ]
    return msgspec.structs.replace(alert, items=items, more=alert.more + len(alert.items) - len(items))


def _sanitized(text: str) -> str:
    """One line without colours and control characters."""
    return one_line(plain(strip_controls(text)))[:LINE_CHARACTERS_MAX]
