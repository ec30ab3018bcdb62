"""Reads the tests of a `NAME.hwtest.yaml`, and reports all its errors with their locations."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple

from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.regular_files import read_regular_file
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.yaml_nodes import TEXT_BYTES_MAX, MappingNode, Node, ScalarNode, SequenceNode, read
from headworks.errors import Refused
from headworks.foundation.durations import duration
from headworks.records.sql.results import milliseconds
from headworks.records.typed_records import encode_exact
from headworks.stage.transforms.transform import value_bytes
from headworks.streams.log.record_batch import Record

STAGE_PREFIX = "stage:"  # distinguishes a stage from a topic of the same name
DEFAULT_START_MS = 1_767_225_600_000  # 2026-01-01 UTC
INTERVAL_MS = 1000  # between input records without a time
TIME_KEYS = ("time", "until")
Entry = dict[str, Any]  # the specified properties of a record, alarm, dead letter or row; times are in milliseconds
Section = Literal["expect", "alarms", "dead_letters", "reports"]
_RECORD_KEYS = ("key", "time", "headers", "value")
_ENTRY_KEYS: dict[Section, Sequence[str]] = {
    "expect": _RECORD_KEYS,
    "alarms": ("subject", "state", "text"),
    "dead_letters": (*_RECORD_KEYS, "reason"),
    "reports": (),  # any of its columns
}


class Input(NamedTuple):
    """The records for a topic or stage, in order of arrival."""

    name: str
    location: Location
    records: list[Record]


class Expectation(NamedTuple):
    """Everything that a topic, stage, rule or report must produce."""

    section: Section
    name: str
    location: Location
    entries: list[Entry]


class Case(NamedTuple):
    """One test. The clock runs from `start_ms`, at least up to `until_ms`."""

    name: str
    location: Location
    inputs: list[Input]
    lookups: dict[str, list[dict[str, Any]]]
    start_ms: int
    until_ms: int
    expectations: list[Expectation]


def read_cases(path: Path) -> list[Case]:
    """The tests of a file. Raises ConfigError."""
    try:
        text = read_regular_file(str(path), TEXT_BYTES_MAX + 1)
    except OSError as error:
        raise Refused(f"cannot read {path}: {error.strerror}") from error
    return parse_cases(text, str(path))


def parse_cases(text: str | bytes, file: str) -> list[Case]:
    """Like `read_cases`, from the text of the file."""
    report = Report()
    root = read(text, file, report)
    report.raise_errors()
    parser = _Parser(report)
    tests = parser.mapping(parser.mapping(root, ("tests",)).get("tests"))
    cases = [parser.case(name, tests.keys[name], node) for name, node in tests.entries.items()]
    if not (cases or report.errors):
        report.add(Location(file, 1), "the file has no tests", "add `tests: {NAME: {input: …, expect: …}}`")
    report.raise_errors()
    return cases


class _Parser:
    """After reporting an error, each method returns a harmless value."""

    def __init__(self, report: Report) -> None:
        self._report = report

    def case(self, name: str, location: Location, node: Node) -> Case:
        error_count = len(self._report.errors)
        test = self.mapping(node, ("start", "until", "lookups", "input", *_ENTRY_KEYS))
        start_ms = self._time(test.get("start"), DEFAULT_START_MS)
        inputs = [
            Input(source, at, list(self._records(items, start_ms)))
            for source, at, items in self._lists(test.get("input"))
        ]
        lookups = {
            table: [_json_value(self.mapping(row)) for row in rows]
            for table, _, rows in self._lists(test.get("lookups"))
        }
        expectations = [
            Expectation(section, subject, at, [self._entry(item, keys, start_ms) for item in items])
            for section, keys in _ENTRY_KEYS.items()
            for subject, at, items in self._lists(test.get(section))
        ]
        if not (inputs and expectations) and len(self._report.errors) == error_count:
            self._report.add(location, "a test needs `input`, and `expect`, `alarms`, `dead_letters` or `reports`")
        until_ms = self._time(test.get("until"), start_ms) if "until" in test.entries else 0
        has_start = "start" in test.entries
        first_ms = min((source.records[0].timestamp_ms for source in inputs if source.records), default=start_ms)
        last_ms = max((record.timestamp_ms for source in inputs for record in source.records), default=start_ms)
        if 0 < until_ms < last_ms:
            self._report.add(test.keys["until"], "`until` is before the last record", "a duration counts from `start`")
        clock_ms = min(start_ms, first_ms) if has_start else first_ms
        return Case(name, location, inputs, lookups, clock_ms, until_ms, expectations)

    def mapping(self, node: Node | None, keys: Sequence[str] = ()) -> MappingNode:
        if not isinstance(node, MappingNode):
            if node is not None:
                self._report.add(node.location, "expected a map", f"allowed keys: {', '.join(keys)}" if keys else "")
            return MappingNode(Location("", 0))
        for key, location in node.keys.items():
            if keys and key not in keys:
                hint = did_you_mean(key, keys) + "\nthe fields of a record belong under `value`" * ("value" in keys)
                self._report.add(location, f"unknown key `{key}`", hint, width=len(key))
        return node

    def _lists(self, node: Node | None) -> Iterator[tuple[str, Location, list[Node]]]:
        section = self.mapping(node)
        for name, items in section.entries.items():
            if isinstance(items, SequenceNode):
                yield name, section.keys[name], items.items
            else:
                self._report.add(section.keys[name], f"`{name}` must be a list", "write `[]` for an empty one")

    def _records(self, items: Sequence[Node], start_ms: int) -> Iterator[Record]:
        next_ms = start_ms
        for offset, item in enumerate(items):
            entry = self._entry(item, _RECORD_KEYS, start_ms)
            if isinstance(item, MappingNode) and "value" not in entry and entry.keys() <= {*_RECORD_KEYS}:
                self._report.add(item.location, "the record has no `value`", "write `value: null` for a tombstone")
            time_ms = entry.get("time", next_ms)
            next_ms = max(next_ms if offset else 0, time_ms + INTERVAL_MS)
            try:
                key, value = (value_bytes(entry.get(part), encode_exact) for part in ("key", "value"))
                headers = [(name, value_bytes(text, encode_exact)) for name, text in entry.get("headers", {}).items()]
                yield Record(key, value, tuple(headers), time_ms, offset)
            except (TypeError, ValueError) as error:
                self._report.add(item.location, f"cannot encode the record: {error}")

    def _entry(self, node: Node, keys: Sequence[str], start_ms: int) -> Entry:
        entry: Entry = {}
        for key, child in self.mapping(node, keys).entries.items():
            if key in TIME_KEYS:
                entry[key] = self._time(child, start_ms)
            elif not keys:
                entry[key] = _json_value(child)
            elif key == "headers":
                entry[key] = {name: _text(value) for name, value in self.mapping(child).entries.items()}
            else:
                entry[key] = _json_value(child) if key == "value" else _text(child)
        return entry

    def _time(self, node: Node | None, start_ms: int) -> int:
        if node is None:
            return start_ms
        if isinstance(node, ScalarNode):
            with suppress(ValueError):
                return start_ms + round(duration(node.text) * 1000)
            if isinstance(node.value, str):
                with suppress(Refused):
                    return milliseconds(node.value)
        hint = "write a duration since `start`, such as 90s, or a time such as 2026-01-31T12:00:00Z"
        self._report.add(node.location, "invalid time", hint)
        return start_ms


def _text(node: Node) -> Any:
    """Keys and headers are strings, even if they look like numbers."""
    return node.text if isinstance(node, ScalarNode) and node.value is not None else _json_value(node)


def _json_value(node: Node) -> Any:
    """Fractions keep all their digits."""
    if isinstance(node, MappingNode):
        return {key: _json_value(child) for key, child in node.entries.items()}
    if isinstance(node, SequenceNode):
        return list(map(_json_value, node.items))
    if isinstance(node.value, float):
        with suppress(ArithmeticError):  # .inf and .nan
            return Decimal(node.text)
    return node.value
