"""Compares expected and actual results, and formats them in the syntax of test files. Pure."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from itertools import groupby
from math import isclose
from typing import Any

import msgspec

from headworks.model.records.wire_format import without_schema_id
from headworks.pipeline_tests.cases import TIME_KEYS, Entry
from headworks.records.record_fields import text_of
from headworks.records.typed_records import encode_exact
from headworks.streams.log.record_batch import Record

TOLERANCE = 1e-12  # relative; for the rounding errors of doubles
LOOKAHEAD_MAX = 20  # entries that are skipped in search of the next match
CONTEXT_LINES = 2
_decode = msgspec.json.Decoder(float_hook=Decimal).decode  # keeps the scale of 1.10
_NOT_IN_YAML = re.compile("[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")


def entry_of(record: Record, *, with_headers: bool = True) -> Entry:
    """The properties of a record. A string `value` always stands for its own bytes, not for a JSON string."""
    value = text_of(record.value)
    with suppress(msgspec.DecodeError, ValueError, ArithmeticError, RecursionError):
        parsed = _decode(without_schema_id(record.value or b""))
        looks_binary = isinstance(parsed, dict) and parsed.keys() == {"base64"}
        if not (isinstance(parsed, str | None) or looks_binary):
            value = parsed
    entry = {"key": text_of(record.key), "time": record.timestamp_ms, "value": value}
    if with_headers and record.headers:
        entry["headers"] = {name: text_of(text) for name, text in record.headers}
    return entry


def entry_text(entry: Entry) -> str:
    """One line of YAML."""
    parts = (f"{key}: {_time_text(value) if key in TIME_KEYS else yaml_value(value)}" for key, value in entry.items())
    return f"{{{', '.join(parts)}}}"


def yaml_value(value: Any) -> str:
    """JSON that is also valid YAML."""
    text = msgspec.json.format(encode_exact(value), indent=0).decode()
    return _NOT_IN_YAML.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def _time_text(time_ms: int) -> str:
    try:
        moment = datetime.fromtimestamp(time_ms / 1000, UTC)
    except ValueError, OverflowError, OSError:
        return str(time_ms)
    return moment.isoformat(timespec="milliseconds" if time_ms % 1000 else "seconds").replace("+00:00", "Z")


def differences(expected: Sequence[Entry], actual: Sequence[Entry]) -> list[str]:
    """A diff with `-` for missing and `+` for unexpected entries; empty if they match."""
    aligned = list(_aligned(expected, actual))
    if all(sign == " " for sign, _ in aligned):
        return []
    specified = list(dict.fromkeys(key for entry in expected for key in entry))
    lines = []
    for sign, group in groupby(aligned, lambda pair: pair[0]):
        run = []
        for _, entry in group:
            keys = [*specified, "value", "reason"] if specified else [key for key in entry if key != "headers"]
            run.append(f"{sign} {entry_text({key: entry[key] for key in keys if key in entry})}")
        if sign == " " and len(run) > 2 * CONTEXT_LINES + 1:
            run[CONTEXT_LINES:-CONTEXT_LINES] = [f"  … {len(run) - 2 * CONTEXT_LINES} more match"]
        lines += run
    return lines


def _aligned(expected: Sequence[Entry], actual: Sequence[Entry]) -> Iterator[tuple[str, Entry]]:
    """difflib needs hashable items, but an expected entry is a pattern."""
    left = right = 0
    while left < len(expected) or right < len(actual):
        missing, extra = _next_match(expected[left : left + LOOKAHEAD_MAX], actual[right : right + LOOKAHEAD_MAX])
        if missing or extra:
            yield from (("-", entry) for entry in expected[left : left + missing])
            yield from (("+", entry) for entry in actual[right : right + extra])
        else:
            yield " ", actual[right]
            missing = extra = 1
        left += missing
        right += extra


def _next_match(expected: Sequence[Entry], actual: Sequence[Entry]) -> tuple[int, int]:
    """The indexes of the nearest pair that matches. Without one, the first entries count as changed."""
    for distance in range(LOOKAHEAD_MAX):
        for left, entry in enumerate(expected[: distance + 1]):
            if distance - left < len(actual) and _matches(entry, actual[distance - left]):
                return left, distance - left
    return 1, 1


def _matches(expected: Entry, actual: Entry) -> bool:
    for key, value in expected.items():
        if key == "reason":
            is_met = str(value) in actual.get(key, "")
        elif key == "headers":
            is_met = all(actual.get(key, {}).get(name) == text for name, text in value.items())
        else:
            is_met = _is_equal(value, actual.get(key))
        if not is_met:
            return False
    return True


def _is_equal(expected: Any, actual: Any) -> bool:
    kinds = {type(expected), type(actual)}
    if kinds == {dict}:
        return expected.keys() == actual.keys() and all(_is_equal(expected[key], actual[key]) for key in expected)
    if kinds == {list}:
        return len(expected) == len(actual) and all(map(_is_equal, expected, actual))
    if kinds <= {int, float, Decimal} and kinds != {int}:
        return isclose(Decimal(expected), Decimal(actual), rel_tol=TOLERANCE)
    return len(kinds) == 1 and bool(expected == actual)
