"""The permitted differences between the results of a release and of the working tree.

Each names its row in docs/upgrading/. A new entry must correct a wrong result.
"""

import json
import re
from ast import literal_eval
from collections.abc import Callable
from typing import Any, NamedTuple

from support.differential.incidents import ACKNOWLEDGEMENT, DEVICE_ALERT, LIMIT_ALERT, LIST_ALERT, TASK_RUNS
from support.differential.stages import PLACEHOLDERS, Pair, Stage, is_numeric

MARKS = ("hw-invalid", "hw-quality")
_WORD_READING = re.compile(rb'"[ab]":"(?![\d.]+")', re.IGNORECASE)


class Difference(NamedTuple):
    """The rows that two consecutive versions made of one input."""

    stage: Stage
    pairs: list[Pair]
    old: list[Any]
    new: list[Any]

    @property
    def strings(self) -> list[str]:
        return [value for pair in self.pairs for value in pair if isinstance(value, str)]


def is_same(old: Any, new: Any) -> bool:
    """Unlike `==`, this distinguishes 1, 1.0 and true."""
    return json.dumps(old) == json.dumps(new)


def _corrects_comparison(difference: Difference) -> bool:
    stage, pairs, old, new = difference
    if stage.reference is None or not difference.strings:
        return False
    verdict = stage.reference(*pairs[0])
    if stage.sql.startswith("select *"):
        return len(old) != len(new) == bool(verdict)
    return is_same(new, [{**old[0], "result": verdict}])


def _reads_bare_number(difference: Difference) -> bool:
    is_bare = difference.stage.shape == "bare" and difference.stage.reference is None
    return is_bare and any(map(is_numeric, difference.strings))


def _has_placeholder(difference: Difference) -> bool:
    return any(text in PLACEHOLDERS for text in difference.strings)


def _reads_numeric_strings(difference: Difference) -> bool:
    is_aggregate = difference.stage.sql.startswith(("select avg(", "select max("))
    return bool(difference.strings) if is_aggregate else _corrects_comparison(difference)


def _moves_time_field(difference: Difference) -> bool:
    def other_columns(rows: list[Any]) -> list[Any]:
        return [{name: row[name] for name in row if name not in ("time", "value_time")} for row in rows]

    stage, _, old, new = difference
    return (stage.shape, stage.settings.get("to")) == ("timed", "sqlite") and other_columns(old) == other_columns(new)


def _yields_boolean(difference: Difference) -> bool:
    return difference.stage.reference is not None and difference.old == difference.new


def _keeps_type_of_value(difference: Difference) -> bool:
    """0.1.0 stored integers as doubles in Parquet, and numeric strings as numbers in SQLite's numeric columns."""

    def with_doubles(rows: list[Any]) -> list[Any]:
        return [{name: float(value) if is_numeric(value) else value for name, value in row.items()} for row in rows]

    return "to" in difference.stage.settings and with_doubles(difference.old) == with_doubles(difference.new)


def _marks_invalid_values(difference: Difference) -> bool:
    """Only the headers for invalid readings are new, and only where a text has become null or a number."""

    def unmarked(row: dict[str, Any]) -> dict[str, Any]:
        if "$headers" in row:
            return row | {
                "$headers": repr(tuple(item for item in literal_eval(row["$headers"]) if item[0] not in MARKS))
            }
        return {name: value for name, value in row.items() if name != "headers" or (value and MARKS[0] not in value)}

    is_rows = all(isinstance(row, dict) for row in difference.new)
    has_cause = bool(difference.strings) or any(None in pair for pair in difference.pairs)
    return is_rows and has_cause and is_same(difference.old, list(map(unmarked, difference.new)))


class PlantDifference(NamedTuple):
    """One result of the plant in two versions, with all results of the later one.

    See `plant_results.py` and `incidents.py`.
    """

    name: str
    old: list[Any]
    new: list[Any]
    results: dict[str, list[Any]]


def _orders_by_arrival(difference: PlantDifference) -> bool:
    """The changes of a PLC with a wrong clock gain a header, and raise the same alarms as those of the exact one."""
    name, old, new, results = difference
    subject, _, clock = name.rpartition(" ")
    if clock not in ("slow", "frozen"):
        return False
    if subject == "records plc":
        changes = [record | {"$headers": record["$headers"] | {"hw-order-time": "arrival_time"}} for record in old[1:]]
        return is_same(new, old[:1] + changes)
    expected = json.dumps(results[f"{subject} exact"]).replace("exact", clock)
    return not old and is_same(new, json.loads(expected))


def _reports_each_device(difference: PlantDifference) -> bool:
    """Listings and messages have the device's ID instead of the list's, whose events and acknowledgement must stay."""
    name, old, new, results = difference
    view, _, id = name.partition(" ")
    if id == LIST_ALERT and view in ("listed", "messages"):
        return not new and results.get(f"{view} {DEVICE_ALERT}") == old
    return id == DEVICE_ALERT and not old


def _warns_of_missing_limit(difference: PlantDifference) -> bool:
    name, old, new, _ = difference
    if name == "exit status of hw status --strict with a missing limit":
        return (old, new) == ([0], [3])
    return name.endswith(f" {LIMIT_ALERT}") and not old


def _warns_once_of_missing_limit(difference: PlantDifference) -> bool:
    """On a busy machine, 0.5.0 reports the warning before its keys, and then takes them for further ones."""
    name, old, new, _ = difference
    return name.endswith(f" {LIMIT_ALERT}") and (old, new) == (["AlertRaised", "AlertRepeated"], ["AlertRaised"])


def _restores_alert_of_list(difference: PlantDifference) -> bool:
    """Its acknowledgement also covers the device."""
    events = ["AlertRaised", "AlertTaken", "AlertSolved"]
    restored = {
        f"events {LIST_ALERT}": events,
        f"events {DEVICE_ALERT}": events,
        ACKNOWLEDGEMENT: [0],
        TASK_RUNS: ["called"],
    }
    return difference.new == restored.get(difference.name)


def _ignores_old_readings(difference: PlantDifference) -> bool:
    """The false alarms are gone, and so is the false warning about the clock."""
    _, _, id = difference.name.partition(" ")
    return id in ("rule:high:imported", "rule:high:delayed", "stage-warning:main/alert-high") and not difference.new


def _marks_doubtful_readings(difference: PlantDifference) -> bool:
    """The first message was retained, and the third was `n/a`."""
    name, old, new, _ = difference
    if name != "records rooms attic":
        return False
    added = {0: {"hw-retained": "1"}, 2: {"hw-invalid": '["celsius"]'}}
    return new == [record | {"$headers": record["$headers"] | added.get(n, {})} for n, record in enumerate(old)]


def _marks_invalid_outputs(difference: PlantDifference) -> bool:
    """See `irregular_topic.py`. The results of a query differ only in the headers for invalid readings."""
    name, old, new, _ = difference
    if not name.startswith("output ") or name == "output copies":
        return False
    return old == [
        (key, value, tuple(item for item in headers if item[0] not in MARKS), time_ms)
        for key, value, headers, time_ms in new
    ]


def _keeps_alarm_on_text(difference: PlantDifference) -> bool:
    """A key that has sent a word instead of a number has fewer recoveries. Its alarms begin and end as before."""
    name, old, new, results = difference
    if not (name.startswith("transitions ") and old and new):
        return False
    has_word = any(_WORD_READING.search(value or b"") for value in results[f"input {name.split()[-1]}"])
    remaining = iter(old)
    is_part = all(transition in remaining for transition in new)
    return has_word and is_part and (new[0], new[-1]["state"]) == (old[0], old[-1]["state"])


Changes = dict[tuple[str, str], Callable[[Difference], bool]]  # by the version that made it, and the manual's area
CORRECTIONS: Changes = {
    ("0.6.0", "invalid readings"): _marks_invalid_values,
    ("0.4.0", "comparisons"): _corrects_comparison,
    ("0.3.0", "numeric strings"): _reads_numeric_strings,
}
# Changes of design that were released, so that reverting them would break newer programs. This list must not grow.
RELEASED_BREAKS: Changes = {
    ("0.3.0", "bare numbers"): _reads_bare_number,
    ("0.3.0", "placeholders"): _has_placeholder,
    ("0.3.0", "table targets"): _moves_time_field,
    ("0.2.0", "stage SQL"): _yields_boolean,
    ("0.2.0", "column types"): _keeps_type_of_value,
}
PLANT_CORRECTIONS: dict[tuple[str, str], Callable[[PlantDifference], bool]] = {
    ("0.6.0", "device alerts"): _restores_alert_of_list,
    ("0.6.0", "late records"): _ignores_old_readings,
    ("0.6.0", "limit warnings"): _warns_once_of_missing_limit,
    ("0.6.0", "invalid readings"): _marks_doubtful_readings,
    ("0.5.0", "device alerts"): _reports_each_device,
    ("0.5.0", "device clocks"): _orders_by_arrival,
    ("0.5.0", "missing limits"): _warns_of_missing_limit,
}
TOPIC_CORRECTIONS: dict[tuple[str, str], Callable[[PlantDifference], bool]] = {
    ("0.6.0", "invalid readings"): _marks_invalid_outputs,
    ("0.6.0", "current values"): _keeps_alarm_on_text,
}


def is_listed(version: str, difference: Difference) -> bool:
    """Whether a listed change of this version explains a difference."""
    changes = CORRECTIONS | RELEASED_BREAKS
    return any(explains(difference) for (made_in, _), explains in changes.items() if made_in == version)


def is_listed_for_plant(version: str, difference: PlantDifference) -> bool:
    """Whether a listed correction of this version explains a difference."""
    return any(explains(difference) for (made_in, _), explains in PLANT_CORRECTIONS.items() if made_in == version)
