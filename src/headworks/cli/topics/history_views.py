"""Formats the extent of a topic's history, and the effect of a load or correction."""

import shlex
from collections.abc import Iterator
from datetime import tzinfo

from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.foundation.durations import duration_text
from headworks.foundation.sizes import pluralize
from headworks.operations.times import clock

KEYS_MAX = 8
AT_MAX = 253_402_000_000  # shortly before the year 10000


def overview_view(response: Answer, display: Display, zone: tzinfo) -> list[str]:
    """`hw.topic-history/1`."""
    stored = f"{pluralize(response['rows'], 'row')} in {pluralize(response['files'], 'file')}"
    lines = [f"{response['archive']} has {stored}{_extent(response, zone)}", *_coverage(response, zone)]
    rows = [
        [
            str(change["number"]),
            _clock(change["at"], zone),
            change["by"],
            f"{change['removed']:,}",
            f"{change['added']:,}",
            change["note"] or "-",
            _description(change),
        ]
        for change in response["changes"]
    ]
    if not rows:
        return [*lines, "no loads or corrections"]
    return [*lines, "", *columns(["CHANGE", "AT", "BY", "REMOVED", "ADDED", "NOTE", "COMMAND"], rows, display)]


def _coverage(response: Answer, zone: tzinfo) -> Iterator[str]:
    if count := response["unarchived_offsets"]:
        yield f"not archived yet: up to {pluralize(count, 'record')}"
    if at := response["expired_before"]:
        yield f"the archive has deleted rows from before {_clock(at, zone)}"
    if at := response["topic_complete_from"]:
        yield f"the topic has deleted records from before {_clock(at, zone)}"
    for gap in response["gaps"]:
        start = f"from {_clock(gap['from'], zone)} " if gap["from"] else ""
        yield f"gap {start}until {_clock(gap['until'], zone)}: {gap['reason']}"
    if not response["gaps"]:
        yield "no known gaps"


def _description(change: Answer) -> str:
    undone = f"(undone by {change['undone_by']}) " if change["undone_by"] else ""
    return f"{undone}{'load' if change['action'] == 'load' else 'correct'} {change['description']}"


def change_view(response: Answer, display: Display, zone: tzinfo) -> list[str]:
    """`hw.history-change/1`."""
    notes = [f"the history already has {response['skipped']:,} of the rows"] if response["skipped"] else []
    if invalid := response.get("invalid"):
        notes.append(f"invalid readings: {pluralize(invalid, 'row')} with an outage marker or bad quality")
    if intervals := response.get("intervals"):
        is_unknown = any(entry["kind"] == "unknown" for entry in intervals)
        hint = "; declare it with `--interval 15m` or `--interval changes`" if is_unknown else ""
        notes.append(f"interval: {', '.join(map(_interval, intervals[:KEYS_MAX]))}{hint}")
    notes += [f"warning: {warning}" for warning in response["warnings"]]
    if not response["has_effect"]:
        return ["nothing to change", *notes]
    lines = [_summary(response) + _extent(response, zone)]
    if keys := dict.fromkeys(map(_keys, filter(None, [response["removed_keys"], response["added_keys"]]))):
        lines.append(f"keys: {' -> '.join(keys)}")
    if rows := list(map(_column_row, response["columns"])):
        lines += columns(["COLUMN", "TYPE", "OLD VALUES", "NEW VALUES", "OLD SUM", "NEW SUM"], rows, display)
    lines += notes
    if response["done"]:
        undo = f"hw topic correct {shlex.quote(response['topic'])} --undo {response['number']}"
        lines.append(f"recorded as change {response['number']}; to revert it: {undo}")
        lines += [f"to update derived results: {command}" for command in response["recompute"]]
    return lines


def _interval(entry: Answer) -> str:
    names = {"unknown": "unknown", "on_change": "on change"}
    return f"{names.get(entry['kind']) or duration_text(entry['interval_s'])} for {pluralize(entry['keys'], 'key')}"


def _summary(response: Answer) -> str:
    removed, added = (pluralize(response[name], "row") for name in ("removed", "added"))
    if response["removed"] and response["added"]:
        verb, past, subject = "replace", "replaced", f"{removed} with {added}"
    elif response["removed"]:
        verb, past, subject = "delete", "deleted", removed
    elif response["added"]:
        verb, past, subject = "add", "added", added
    elif response["filled_gaps"]:
        verb, past, subject = "close", "closed", pluralize(response["filled_gaps"], "gap")
    elif response["action"] == "load" and not response["rewritten_files"]:
        verb, past, subject = "record", "recorded", "the interval of the readings"
    elif not response["rewritten_files"] and response["action"] in ("delete", "set"):
        verb, past, subject = "change", "changed", "only expired readings"
    elif not response["rewritten_files"] and response["action"] == "undo":
        verb, past, subject = "revert", "reverted", "the change, which affects no stored rows"
    else:
        verb, past, subject = "convert", "converted", pluralize(response["rewritten_files"], "file")
    return f"{past} {subject}" if response["done"] else f"would {verb} {subject}"


def _keys(keys: list[str]) -> str:
    return ", ".join(keys[:KEYS_MAX]) + (" and more" if keys[KEYS_MAX:] else "")


def _column_row(effect: Answer) -> list[str]:
    former, current = effect["former_type"], effect["type"]
    types = " -> ".join(dict.fromkeys([former, current])) if former else f"{current} (new)"
    sums = ["-" if effect[name] is None else f"{effect[name]:,.12g}" for name in ("removed_sum", "added_sum")]
    return [effect["name"], types, f"{effect['removed_values']:,}", f"{effect['added_values']:,}", *sums]


def _extent(rows: Answer, zone: tzinfo) -> str:
    if rows["oldest_at"] is None:
        return ""
    return f", from {_clock(rows['oldest_at'], zone)} to {_clock(rows['newest_at'], zone)} {zone}"


def _clock(at: float, zone: tzinfo) -> str:
    """A device's clock can be outside the calendar."""
    return clock(min(max(at, 0), AT_MAX), zone=zone)
