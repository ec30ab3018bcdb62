"""Prints sparklines of the last half hour and saves them to report.txt."""

import os
import sqlite3
import time

from database import open_database
from station import begin, say

MINUTES = 30
BARS = "▁▂▃▄▅▆▇█"
UNITS = {"level": "m", "flow": "m³/h", "pressure": "bar", "temperature": "°C", "pump": "of the time"}
UNITS |= {"cpu": "%", "memory": "%", "disk": "%"}


def curve(values: list[float | None]) -> str:
    """Draw one character per value, scaled from minimum to maximum, or a dot for a missing value."""
    known = [value for value in values if value is not None]
    low = min(known, default=0.0)
    span = (max(known, default=0.0) - low) or 1.0
    return "".join("·" if value is None else BARS[round((value - low) / span * (len(BARS) - 1))] for value in values)


def report(database: sqlite3.Connection, now: float) -> str:
    """Format one line per measurement, followed by the active alarms."""
    end = int(now // 60 * 60)
    minutes = range(end - MINUTES * 60, end, 60)
    rows = database.execute("SELECT source, name, minute, mean FROM minute WHERE minute >= ?", (minutes[0],)).fetchall()
    means = {(source, name, minute): mean for source, name, minute, mean in rows}
    lines = [time.strftime("The station at %H:%M, the last half hour", time.localtime(end)), ""]
    for source, name in sorted({(source, name) for source, name, _, _ in rows}, reverse=True):
        values = [means.get((source, name, minute)) for minute in minutes]
        last = next((value for value in reversed(values) if value is not None), 0.0)
        lines.append(f"  {source + ' ' + name:<18}{curve(values)} {last:8.2f} {UNITS.get(name, '')}")
    alarms = database.execute("SELECT text FROM alarm WHERE cleared_at IS NULL ORDER BY raised_at").fetchall()
    lines += ["", *(f"  ALARM {text}" for (text,) in alarms)] if alarms else ["", "  no alarm"]
    return "\n".join(lines)


if __name__ == "__main__":
    folder = begin()
    text = report(open_database(folder), time.time())
    # Replace the file atomically, so that readers never see a partial report.
    fresh = folder / "report.new"
    fresh.write_text(text + "\n")
    os.replace(fresh, folder / "report.txt")
    say(text)
