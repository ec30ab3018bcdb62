"""Formats open alerts for `hw alert ls` and `hw alert ack`."""

from __future__ import annotations

from headworks.cli.text import Display, age, cut, wrap_line
from headworks.client.responses import Alerts, AlertShape
from headworks.foundation.control_characters import strip_controls
from headworks.names import short, short_names
from headworks.operations.times import clock

OUTPUT_LINES = 3


def view(response: Alerts, display: Display) -> list[str]:
    """Render `hw.alerts/1`, oldest first."""
    if not response["alerts"]:
        return ["no alerts; `hw status` also shows problems that are too recent to raise one"]
    return [line for alert in response["alerts"] for line in lines_of(alert, display)]


def lines_of(alert: AlertShape, display: Display) -> list[str]:
    """Render one alert with its age and acknowledgement."""
    mark = display.paint("✗", "red" if alert["failed"] else "yellow")
    waiting = f"; blocking {alert['waiting']} more" if alert["waiting"] else ""
    text = f"{short_names(strip_controls(alert['text']))}{waiting}, for {age(alert['since_at'], display)}"
    lines = wrap_line(f"{mark} {text}", display.width, hang=2)
    lines += [cut(f"  | {strip_controls(line)}", display.width) for line in alert.get("output", ())[-OUTPUT_LINES:]]
    if alert["taken_by"]:
        note = f": {strip_controls(alert['note'])}" if alert["note"] else ""
        acknowledged = f"acknowledged by {alert['taken_by']} at {clock(alert['taken_at'], now=display.now)}{note}"
        return [*lines, *wrap_line(f"  {acknowledged}", display.width, hang=2)]
    command = f"hw alert ack {short(alert['about'])}"
    return [*lines, f"  {display.paint(command, 'cyan')}"]
