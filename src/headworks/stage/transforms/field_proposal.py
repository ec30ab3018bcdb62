"""Proposes `format` and `fields` for sample messages, for `hw stage try` and `hw init --from`. Pure."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, timedelta, timezone
from decimal import Decimal
from typing import Any, NamedTuple

from headworks.connector_api.fields import ARRIVAL, field_type
from headworks.errors import Refused
from headworks.model.signals.device_values import is_placeholder, number_or_text, parse_time
from headworks.stage.transforms.payloads import Document, documents
from headworks.streams.log.record_batch import Record

PROPOSED_MAX = 40
YEAR_S = 365 * 86400
OFFSET_HOURS_MAX = 14
_TIME_NAME = re.compile(r"time|timestamp|ts|date_?time|dateutc|at|last_seen|received_at|measured_at", re.IGNORECASE)
_IDENTIFIER = re.compile(r"(.*_)?(id|eui|serial|sn|mac|imei|zip|code|version|ver|firmware|fw)", re.IGNORECASE)
_DOTTED_FORMATS = ("%d.%m.%Y %H:%M:%S", "%d.%m.%Y %H:%M", "%d.%m.%y %H:%M:%S", "%d.%m.%y %H:%M")  # the day is first
Path = tuple[str, ...]


class ProposedFields(NamedTuple):
    """`entries` has the definitions by name. `zone_note` is a YAML comment for a `time` without an offset."""

    payload_format: str
    entries: dict[str, str]
    zone_note: str


def proposal(records: Sequence[Record], payload_format: str) -> list[str]:
    """Lines of YAML; none if no record is readable."""
    chosen, entries, note = proposed_fields(records, payload_format)
    lines = [
        f"  {name}: {text if re.fullmatch(r'[A-Za-z][A-Za-z0-9_. ]*', text) else json.dumps(text)}"
        + note * (name == "time")
        for name, text in entries.items()
    ]
    return [*[f"format: {chosen}"] * (chosen != "json"), "fields:", *lines] if lines else []


def proposed_fields(records: Sequence[Record], payload_format: str = "") -> ProposedFields:
    """Without a format, that of the last record is used."""
    samples, chosen = defaultdict[Path, list[Any]](list), payload_format or _format_of(records[-1].value or b"")
    for record in records:
        with suppress(Refused):
            for document in documents(record.value or b"", chosen) if record.value else ():
                for path, value in _leaves(document, ()):
                    samples[path] += [] if value is None or value == "" or is_placeholder(value) else [value]
    now_ms, entries = records[-1].timestamp_ms, dict[str, str]()
    note = ""
    for path, values in list(samples.items())[:PROPOSED_MAX]:
        steps = [step if re.fullmatch(r"\w[\w:-]*", step) else f"'{step}'" for step in path]
        text = "." * (field_type(".".join(steps)) is not None) + ".".join(steps)
        is_time_name = "time" not in entries and _TIME_NAME.fullmatch(path[-1])
        if is_time_name and (patterns := [item for item in ("", *_DOTTED_FORMATS) if _are_times(values, now_ms, item)]):
            entries["time"] = f"{text} format='{patterns[0]}'" if patterns[0] else text
            note = _zone_note(values, now_ms, patterns[0])
        else:
            name = _name(path, entries)
            entries[name] = f"{text * (text != name)} {_type(name, values, now_ms)}".strip()
    return ProposedFields(chosen, entries, note)


def _format_of(payload: bytes) -> str:
    for candidate in () if payload.lstrip()[:1] in b'{["' else ("influx", "form"):
        with suppress(Refused):
            documents(payload, candidate)
            return candidate
    return "json"


def _leaves(document: Document, path: Path) -> Iterator[tuple[Path, Any]]:
    for name, value in document.items():
        if name.isprintable() and "'" not in name and len(name) < 100 and len(path) < 8:
            yield from _leaves(value, (*path, name)) if type(value) is dict else [((*path, name), value)]


def _name(path: Path, taken: dict[str, str]) -> str:
    """The shortest end of the path that is free, in snake case."""
    words = [re.sub(r"\W+", "_", re.sub(r"(?<=[a-z])(?=[A-Z])", "_", step)).strip("_").lower() for step in path]
    names = ["_".join(words[-count:]) for count in range(1, len(words) + 1)]
    names += [f"value_{names[-1][:50]}", f"field_{len(taken) + 1}"]
    reserved = {*taken, "time", "key", "headers", ARRIVAL, "null", "true", "false"}
    return next(
        (name for name in names if name not in reserved and re.fullmatch(r"[a-z]\w{0,62}", name)), names[-1] + "_"
    )


def _are_times(values: list[Any], now_ms: int, pattern: str = "") -> bool:
    """A number counts only if one sample is recent, since it may be an uptime."""
    with suppress(ValueError):
        times = [parse_time(value, UTC, now_ms, pattern).timestamp() for value in values]
        is_recent = any(abs(time - now_ms / 1000) < YEAR_S for time in times)
        return is_recent or (bool(values) and all(type(value) is str and ":" in value for value in values))
    return False


def _zone_note(values: list[Any], now_ms: int, pattern: str) -> str:
    """A comment for times without an offset. Only the user knows the device's zone, with its daylight saving time."""
    moment = parse_time(values[-1], UTC, now_ms, pattern)
    if moment == parse_time(values[-1], timezone(timedelta(hours=1)), now_ms, pattern):
        return ""
    hours = round((moment.timestamp() - now_ms / 1000) / 900) / 4
    observed = f" (it is at UTC{hours:+g})" if abs(hours) <= OFFSET_HOURS_MAX else ""
    return f"  # no offset: add zone=NAME unless the device uses the stage's zone{observed}"


def _type(name: str, values: list[Any], now_ms: int) -> str:
    """Whole numbers are floats too, because a device prints 21.0 as 21."""
    kinds = {type(number_or_text(value) if type(value) is str else value) for value in values}
    if _IDENTIFIER.fullmatch(name) and kinds <= {int, Decimal, str}:
        return "int" if {*map(type, values)} == {int} else "text"
    if kinds <= {int, Decimal}:
        return "decimal" if any(type(value) is int and abs(value) > 2**53 for value in values) else "float"
    if kinds == {bool} or all(str(value).lower() in ("on", "off", "true", "false") for value in values):
        return "bool"
    return "json" if list in kinds else "timestamptz" if _are_times(values, now_ms) else "text"
