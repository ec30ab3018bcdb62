"""Raises and clears alarms based on the latest readings. Alarms are logged and stored in the database.

Thresholds have hysteresis, so that a value near its limit does not make the alarm flap. Missing readings also raise an
alarm, because a dead sensor would otherwise go unnoticed.
"""

import sqlite3
import time
from dataclasses import dataclass

from database import open_database, transaction
from headworks.unit import topics
from station import begin, complain, say


@dataclass(frozen=True, slots=True)
class Rule:
    """Raises an alarm above `raise_above` and clears it below `clear_below`."""

    name: str
    raise_above: float
    clear_below: float
    text: str


AGE = "age"  # derived value: seconds since the last reading
AT = "at"  # timestamp of the last reading

RULES = (
    Rule("level", 3.0, 2.6, "the tank is nearly full: {value:.2f} m"),
    Rule("temperature", 75.0, 65.0, "the pump is hot: {value:.0f} °C"),
    Rule(AGE, 15.0, 5.0, "the PLC has been silent for {value:.0f} s"),
)


def judge(rules: tuple[Rule, ...], values: dict[str, float], standing: set[str]) -> tuple[list[Rule], list[Rule]]:
    """Return the alarms to raise and to clear. Alarms without a current value are unchanged."""
    known = [rule for rule in rules if rule.name in values]
    raised = [rule for rule in known if rule.name not in standing and values[rule.name] > rule.raise_above]
    cleared = [rule for rule in known if rule.name in standing and values[rule.name] < rule.clear_below]
    return raised, cleared


def latest(database: sqlite3.Connection) -> dict[str, float]:
    """Return the PLC's latest recorded reading and its timestamp; empty if there is none."""
    newest = "SELECT max(n) FROM reading WHERE source = 'plc'"
    rows = database.execute(f"SELECT name, value, at FROM reading WHERE source = 'plc' AND n = ({newest})").fetchall()
    return {AT: rows[0][2], **{name: value for name, value, _ in rows}} if rows else {}


def look(database: sqlite3.Connection, newest: dict[str, float], now: float) -> None:
    """Evaluate the rules once, then store and log any changes."""
    standing = {name for (name,) in database.execute("SELECT name FROM alarm WHERE cleared_at IS NULL")}
    values = {**newest, AGE: now - newest[AT]} if newest else {}
    raised, cleared = judge(RULES, values, standing)
    if not raised and not cleared:
        return
    with transaction(database):
        for rule in raised:
            text = rule.text.format(value=values[rule.name])
            database.execute("INSERT INTO alarm (name, raised_at, text) VALUES (?, ?, ?)", (rule.name, now, text))
            complain(f"ALARM {text}")
        for rule in cleared:
            database.execute("UPDATE alarm SET cleared_at = ? WHERE name = ? AND cleared_at IS NULL", (now, rule.name))
            say(f"cleared: {rule.name} is {values[rule.name]:.1f}")


def main() -> None:
    database = open_database(begin())
    newest = latest(database)  # the PLC may have stopped reporting before this run started
    say(f"watching {', '.join(rule.name for rule in RULES)}")
    for messages in topics.batches("plc.readings", new_only=True, commit_every_s=10):  # a batch at least every second
        for message in messages:
            newest = {AT: message.at, **message.json()}
            look(database, newest, time.time())
        look(database, newest, time.time())


if __name__ == "__main__":
    main()
