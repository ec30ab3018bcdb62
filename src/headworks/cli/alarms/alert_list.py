"""Formats alerts, their history and silences for `hw alert`."""

import json
from collections.abc import Callable, Iterator

from headworks.cli.text import Display, age, columns, cut, wrap_line
from headworks.client.responses import (
    Acknowledged,
    AlarmReading,
    AlertEpisode,
    AlertHistory,
    Alerts,
    AlertShape,
    AlertTable,
    Covered,
    RetiredDevice,
    Silences,
    StoredSilence,
    Unreachable,
)
from headworks.foundation.control_characters import strip_controls
from headworks.foundation.durations import span
from headworks.foundation.sizes import pluralize
from headworks.names import on_node, short, short_names
from headworks.operations.times import clock
lazy from headworks.cli.query_output import print_csv_rows
lazy from headworks.model.alarms.controls import shown_id

OUTPUT_LINES = 3
RANKED_MAX = 10
ENDED_MAX = 20
CURRENT_S = 10.0  # an older value is shown with its age
PRUNED = "some episodes of this period are no longer stored"
STATES = {"recovering": "no longer active", "stale": "last known state: its rule or node is not reporting"}


def view(response: Alerts, display: Display, *, is_search: bool = False) -> list[str]:
    """Render `hw.alerts/1`."""
    lines = [line for alert in response["alerts"] for line in lines_of(alert, display)]
    if any(alert["about"].endswith(":+") for alert in response["alerts"]) and "counts" not in response:
        lines.append("`hw alert ls --all` lists the further keys")
    if is_search and not lines:
        lines = ["no matching open alerts"]
    lines = lines or ["no alerts; `hw status` also shows problems that are too recent to raise one"]
    if ended := response.get("ended"):
        shown = ended if "counts" in response else ended[:ENDED_MAX]
        lines += ["", "ended, but not acknowledged:", *(line for alert in shown for line in lines_of(alert, display))]
        if len(shown) < len(ended):
            lines.append(f"`hw alert ls --all` lists {len(ended) - len(shown):,} more")
    return lines + _unreachable(response.get("unreachable", []))


def lines_of(alert: AlertShape, display: Display) -> list[str]:
    """Render one alert with its age and acknowledgement."""
    mark = display.paint("✗", "red" if alert["failed"] or alert.get("severity") == "critical" else "yellow")
    waiting = f"; blocking {alert['waiting']} more" if alert["waiting"] else ""
    period = f"for {age(alert['since_at'], display)}"
    if alert.get("state") == "ended" and (ended_at := alert["resolved_at"]):
        mark, period = "-", f"at {clock(alert['since_at'], now=display.now)} for {span(ended_at - alert['since_at'])}"
    text = f"{strip_controls(_headline(alert))}{waiting}, {period}"
    lines = wrap_line(f"{mark} {text}", display.width, hang=2)
    lines += [cut(f"  | {strip_controls(line)}", display.width) for line in alert.get("output", ())[-OUTPUT_LINES:]]
    if facts := _facts(alert, display):
        lines += wrap_line(f"  {strip_controls(facts)}", display.width, hang=2)
    if warning := alert.get("warning"):
        lines += wrap_line(f"  warning: {strip_controls(warning)}", display.width, hang=2)
    if alert["taken_by"]:
        note = f": {strip_controls(alert['note'])}" if alert["note"] else ""
        acknowledged = f"acknowledged by {alert['taken_by']} at {clock(alert['taken_at'], now=display.now)}{note}"
        return [*lines, *wrap_line(f"  {acknowledged}", display.width, hang=2)]
    command = f"hw alert ack {alert['episode'] if alert.get('state') == 'ended' else short(alert['about'])}"
    return [*lines, f"  {display.paint(command, 'cyan')}"]


def _headline(alert: AlertShape | AlertEpisode) -> str:
    if not alert.get("headline"):
        return short_names(alert["text"])
    return f"rule {alert['rule']}: {alert['headline']}" + (f" (on {alert['node']})" if alert["node"] else "")


def _reading_facts(reading: AlarmReading, display: Display) -> Iterator[str]:
    has_failed = reading.get("device_state", "") not in ("", "good")
    if reading["value"] is not None:
        value, at = str(reading["value"]).removesuffix(".0"), reading["at"]
        if at and (has_failed or display.now - at > CURRENT_S):
            yield f"{reading['field']} was {value} ({age(at, display)} ago)"
        else:
            yield f"{reading['field']} is now {value}"
    if has_failed:
        yield f"the device is {reading['device_state']}"


def _facts(alert: AlertShape, display: Display) -> str:
    facts = [alert["severity"]] if alert.get("rule") else []
    if (count := alert.get("occurrences", 1)) > 1:
        facts.append(f"occurred {count:,} times")
    if reading := alert.get("reading"):
        facts += _reading_facts(reading, display)
    if state := STATES.get(alert.get("state", "")):
        facts.append(state)
    if silence := alert.get("silence"):
        note = f": {silence['note']}" if silence["note"] else ""
        facts.append(f"silenced by {silence['by']} until {clock(silence['until_at'], now=display.now)}{note}")
    return "; ".join(facts)


def acknowledged_view(response: Acknowledged, display: Display) -> list[str]:
    """Render `hw.acknowledgements/1`."""
    lines = [line for alert in response["alerts"] for line in lines_of(alert, display)]
    return lines + [f"cannot find an alert for {short(id)}" for id in response["missing"]]


def silence_view(response: StoredSilence, display: Display) -> list[str]:
    """Render `hw.silence/1`."""
    silence = response["silence"]
    begin, end = (clock(at, now=display.now) for at in (silence["from_at"], silence["until_at"]))
    period = f"from {begin} until {end} (ID {silence['id']})"
    text = f"silenced {silence['pattern']} {period}"
    if silence["state"] == "expired":
        text = response["warning"] or f"ended the silence of {silence['pattern']}"
    elif response["warning"]:
        text = f"warning: {response['warning']}; saved {silence['pattern']} {period}"
    lines = [text]
    if coverage := response.get("coverage"):
        lines += _covered(coverage["alerts"], "open alert", shown_id) + _covered(coverage["devices"], "device")
        lines += _covered(coverage["rules"], "rule") + _covered(coverage["units"], "unit")
    return [*map(strip_controls, lines), *_unreachable(response["unreachable"], is_change=True)]


def _covered(covered: Covered, noun: str, name_of: Callable[[str], str] = short) -> list[str]:
    omitted = covered["count"] - len(covered["names"])
    names = ", ".join(map(name_of, covered["names"])) + (f" and {omitted:,} more" if omitted else "")
    return [f"  covers {pluralize(covered['count'], noun)}: {names}"] if covered["count"] else []


def silences_view(response: Silences, display: Display) -> list[str]:
    """Render `hw.silences/1`."""
    rows = [
        [
            item["id"], on_node(item["pattern"], item["node"]), item["state"], clock(item["from_at"], now=display.now),
            clock(item["until_at"], now=display.now), item["by"], item["note"],
        ]
        for item in response["silences"]
    ]  # fmt: skip
    return _table(("ID", "PATTERN", "STATE", "FROM", "UNTIL", "BY", "NOTE"), rows, display) if rows else ["no silences"]


def history_view(response: AlertHistory, display: Display) -> list[str]:
    """Render `hw.alerts.history/1`."""
    episodes = [
        [
            item.get("id") or "-",
            clock(item["since_at"], now=display.now),
            span(item["resolved_at"] - item["since_at"]) if item["resolved_at"] else "open",
            item["severity"],
            ", ".join(item["acknowledged_by"]) or ("(silenced)" if item["silenced"] else "-"),
            _headline(item) + (f" ({item['note']})" if item["note"] else ""),
        ]
        for item in response["episodes"]
    ]
    ranking = [[str(item["count"]), span(item["total_s"]), short(item["about"])] for item in response["ranking"]]
    lines = ["no alerts in this period"]
    if ranking:
        lines = _table(("EPISODE", "BEGAN", "LASTED", "SEVERITY", "ACKNOWLEDGED", "ALERT"), episodes, display)
        if omitted := response["total"] - len(episodes):
            lines.append(f"… and {omitted:,} more")
        lines += ["", *_table(("TIMES", "TOTAL", "MOST FREQUENT"), ranking[:RANKED_MAX], display)]
        if (unranked := response.get("alert_count", 0) - RANKED_MAX) > 0:
            lines.append(f"… and {unranked:,} more")
    if response["more"]:
        lines.append(PRUNED)
    return lines + _unreachable(response["unreachable"])


def print_history_csv(table: AlertTable) -> None:
    """Print `hw.alerts.table/1`."""
    names, rows = table["columns"], table["rows"]
    numeric = [not any(isinstance(row[n], str) for row in rows) for n in range(len(names))]
    texts = (tuple(cell if isinstance(cell, str | None) else json.dumps(cell) for cell in row) for row in rows)
    print_csv_rows(names, numeric, texts)


def retired_view(response: RetiredDevice, display: Display) -> list[str]:
    """Render `hw.retirement/1`."""
    alerts = strip_controls(", ".join(map(shown_id, response["alerts"])))
    outcome = f"resolves {alerts}" if alerts else "resolves no alert on this node"
    text = f"retired {strip_controls(response['key'])}, which {outcome}"
    warnings = [f"warning: {strip_controls(warning)}" for warning in response["warnings"]]
    return [text, *warnings, *_unreachable(response["unreachable"], is_change=True)]


def _table(head: tuple[str, ...], rows: list[list[str]], display: Display) -> list[str]:
    return columns(head, [[strip_controls(cell) for cell in row] for row in rows], display)


def _unreachable(nodes: list[Unreachable], *, is_change: bool = False) -> list[str]:
    outcome = "does not have this change yet" if is_change else "did not respond"
    return [f"{item['node']} {outcome}: {strip_controls(item['reason'])}" for item in nodes]
