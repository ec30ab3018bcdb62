"""Formats alerts, their history and silences for `hw alert`."""

from __future__ import annotations

from headworks.cli.text import Display, age, columns, cut, wrap_line
from headworks.client.responses import (
    Acknowledged,
    AlertHistory,
    Alerts,
    AlertShape,
    RetiredDevice,
    Silences,
    StoredSilence,
    Unreachable,
)
from headworks.foundation.control_characters import strip_controls
from headworks.foundation.durations import span
from headworks.names import on_node, short, short_names
from headworks.operations.times import clock

OUTPUT_LINES = 3
RANKED_MAX = 10
STATES = {"recovering": "back to normal", "stale": "last known state: its rule or node is not reporting"}


def view(response: Alerts, display: Display) -> list[str]:
    """Render `hw.alerts/1`."""
    lines = [line for alert in response["alerts"] for line in lines_of(alert, display)]
    if any(alert["about"].endswith(":+") for alert in response["alerts"]) and "counts" not in response:
        lines.append("`hw alert ls --all` lists the further keys")
    lines = lines or ["no alerts; `hw status` also shows problems that are too recent to raise one"]
    return lines + _unreachable(response.get("unreachable", []))


def lines_of(alert: AlertShape, display: Display) -> list[str]:
    """Render one alert with its age and acknowledgement."""
    mark = display.paint("✗", "red" if alert["failed"] or alert.get("severity") == "critical" else "yellow")
    waiting = f"; blocking {alert['waiting']} more" if alert["waiting"] else ""
    text = f"{short_names(strip_controls(alert['text']))}{waiting}, for {age(alert['since_at'], display)}"
    lines = wrap_line(f"{mark} {text}", display.width, hang=2)
    lines += [cut(f"  | {strip_controls(line)}", display.width) for line in alert.get("output", ())[-OUTPUT_LINES:]]
    if facts := _facts(alert, display):
        lines += wrap_line(f"  {strip_controls(facts)}", display.width, hang=2)
    if alert["taken_by"]:
        note = f": {strip_controls(alert['note'])}" if alert["note"] else ""
        acknowledged = f"acknowledged by {alert['taken_by']} at {clock(alert['taken_at'], now=display.now)}{note}"
        return [*lines, *wrap_line(f"  {acknowledged}", display.width, hang=2)]
    command = f"hw alert ack {short(alert['about'])}"
    return [*lines, f"  {display.paint(command, 'cyan')}"]


def _facts(alert: AlertShape, display: Display) -> str:
    facts = [alert["severity"]] if alert.get("rule") else []
    if (reading := alert.get("reading")) and reading["value"] is not None:
        facts.append(f"{reading['field']} is now {str(reading['value']).removesuffix('.0')}")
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
    text = f"silenced {silence['pattern']} from {begin} until {end} (ID {silence['id']})"
    if silence["state"] == "expired":
        text = f"ended the silence of {silence['pattern']}"
    lines = filter(None, (text, response["warning"]))
    return [*map(strip_controls, lines), *_unreachable(response["unreachable"], is_change=True)]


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
            clock(item["since_at"], now=display.now),
            span(item["resolved_at"] - item["since_at"]) if item["resolved_at"] else "open",
            item["severity"],
            item["taken_by"] or ("(silenced)" if item["silenced"] else "-"),
            short_names(item["text"]) + (f" ({item['note']})" if item["note"] else ""),
        ]
        for item in response["episodes"]
    ]
    ranking = [[str(item["count"]), span(item["total_s"]), short(item["about"])] for item in response["ranking"]]
    lines = ["no alerts in this period"]
    if ranking:
        lines = _table(("BEGAN", "LASTED", "SEVERITY", "ACKNOWLEDGED", "ALERT"), episodes, display)
        if omitted := response["total"] - len(episodes):
            lines.append(f"… and {omitted:,} more")
        lines += ["", *_table(("TIMES", "TOTAL", "MOST FREQUENT"), ranking[:RANKED_MAX], display)]
    if response["more"]:
        lines.append("only the newest events were searched, so older alerts may be missing")
    return lines + _unreachable(response["unreachable"])


def retired_view(response: RetiredDevice, display: Display) -> list[str]:
    """Render `hw.retirement/1`."""
    outcome = f"resolves {', '.join(response['alerts'])}" if response["alerts"] else "has no open alert on this node"
    text = f"retired {strip_controls(response['key'])}, which {outcome}"
    return [text, *_unreachable(response["unreachable"], is_change=True)]


def _table(head: tuple[str, ...], rows: list[list[str]], display: Display) -> list[str]:
    return columns(head, [[strip_controls(cell) for cell in row] for row in rows], display)


def _unreachable(nodes: list[Unreachable], *, is_change: bool = False) -> list[str]:
    outcome = "does not have this change yet" if is_change else "did not respond"
    return [f"{item['node']} {outcome}: {strip_controls(item['reason'])}" for item in nodes]
