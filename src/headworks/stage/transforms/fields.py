"""Applies `fields` and `format`: turns payloads into typed records, before the stage's own transform.

A batch is processed column by column, and JSON members that no rule reads are never built. Each result depends only
on its own record, and on what earlier ones have shown about its device's clock.

Read next: `connector_api/fields.py` for the syntax, `payloads.py`, `field_values.py`.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta, tzinfo
from decimal import Decimal
from functools import lru_cache, partial
from itertools import repeat
from math import inf
from typing import Any
from urllib.parse import parse_qsl

import msgspec
from msgspec import UNSET

from headworks.connector_api.claims import digest
from headworks.connector_api.fields import ARRIVAL, FIELDS_MAX, FieldRule, parse_rule
from headworks.errors import Error, Refused
from headworks.model.records.field_types import FLOAT64, FieldType
from headworks.model.records.wire_format import KEY_ID_HEADER, VALUE_ID_HEADER
from headworks.model.signals.device_readings import KEY_BYTES_MAX
from headworks.model.signals.validity import INVALID_HEADER, QUALITY, has_measurement
from headworks.model.stage.specs import FORMAT_FIELD
from headworks.records.doubtful_readings import PARTIAL, rated_at_most, ratings_of, with_doubt_of, with_scope
from headworks.records.event_order import DEVICE_TIME_HEADER, HISTORICAL, WRONG_CLOCK, instant_ms
from headworks.records.typed_records import (
    CACHED_HEADERS_MAX,
    DEPTH_MAX,
    TYPES_HEADER,
    decode_fields,
    encode_exact,
    parse_types,
    raw_types,
    types_header,
)
from headworks.stage import memory
from headworks.stage.databases.column_values import EPOCH
from headworks.stage.notices import Notices
from headworks.stage.signals.clock_offsets import ClockOffsets
from headworks.stage.signals.device_time import ARRIVAL_TYPES, LIVE_AGE_S_MAX, stamp
from headworks.stage.transforms.field_values import USES_ARRIVAL, Converter, Report
from headworks.stage.transforms.payloads import Document, documents
from headworks.stage.transforms.transform import Result, Transform, lookups_of
from headworks.streams.log.record_batch import Headers, Record

MATCHED_FACT = "fields"  # the digests of the definitions that have matched
_ANY_VALUE = ("text", "json")  # the kinds of types to which every value converts
_MS = timedelta(milliseconds=1)
_new_record = partial(tuple.__new__, Record)
_encode = msgspec.json.Encoder(decimal_format="number").encode


class Interpreter:
    """Not thread-safe. `fields` has the definitions by name.

    `unseen` has the fields that no record has had so far. `missing` is the same, but empty before the first record.
    """

    def __init__(self, fields: Mapping[str, str], zone: tzinfo, report: Report, age_s_max: float | None = None) -> None:
        self._format, self._report = fields.get(FORMAT_FIELD, "json"), report
        self.rules = [parse_rule(name, text) for name, text in fields.items() if name != FORMAT_FIELD]
        self._needs_time, self.missing = "time" in fields, set[str]()
        self.unseen = {rule.name for rule in self.rules}
        if self._format == "influx" and not self._needs_time:
            self.rules.append(parse_rule("time", ""))
        self._converters = [Converter(rule, zone, report) for rule in self.rules]
        self._checked = [item for item in self._converters if item.rule.type and item.rule.type.kind not in _ANY_VALUE]
        self._age_s_max = next((rule.age_s_max for rule in self.rules if rule.age_s_max), age_s_max)
        self._expects_old_times = any(rule.age_s_max for rule in self.rules)
        self._reads_files = age_s_max == inf  # only their rows have an order that tells the instant
        self.clocks = ClockOffsets(None)
        self.reads_devices = False  # whose messages may be partial
        self._wildcards = [converter for converter in self._converters if converter.rule.name.endswith("*")]
        named = [rule for rule in self.rules if not rule.name.endswith("*")]
        self._consumed = {rule.path for rule in named if not rule.metadata}
        outputs = [rule for rule in named if rule.name not in ("time", "key")]
        readings = [rule for rule in self.rules if not (rule.name in ("time", "key") or rule.metadata or rule.good)]
        self._readings = [rule.name for rule in readings]
        self._sources = None if self._wildcards or not readings else {rule.path[0].casefold() for rule in readings}
        computed = (rule for rule in named if rule.good or rule.path != (rule.name,))
        self._quality = next((rule for rule in computed if rule.name.lower() == QUALITY), None)  # unless it is copied
        self._types = {rule.name: rule.type for rule in outputs if rule.type}
        self._names = [rule.name for rule in outputs]
        if any(rule.name == "time" for rule in named):
            self._types, self._names = self._types | ARRIVAL_TYPES, [*self._names, ARRIVAL]
        self._row = _struct(dict.fromkeys(self._names, Any))
        self.is_fixed = bool(self._readings) and not self._wildcards  # all results have the same fields
        self._roots = _root_types(self.rules)
        self._decode = msgspec.json.Decoder(_struct(self._roots), float_hook=Decimal).decode
        self._headers = lru_cache(CACHED_HEADERS_MAX)(self._typed_headers)

    def apply(self, records: Sequence[Record], near_ms: int = 0) -> tuple[list[Record], Sequence[int], dict[int, str]]:
        """The results, the index of the input of each, and the reasons for inputs without one.

        `near_ms` replaces the arrival time in resolving a local time that occurs twice.
        """
        failed = dict[int, str]()
        origins, roots, payloads = self._decoded(records, failed)
        inputs = records if isinstance(origins, range) else [records[index] for index in origins]
        if not inputs:
            return [], [], failed
        keys, values, headers, times_ms, offsets = zip(*inputs, strict=True)
        raw = {rule.name: _read(rule, inputs, roots, payloads) for rule in self.rules}
        self.missing = self.unseen = {name for name in self.unseen if raw[name].count(UNSET) == len(inputs)}
        near = [near_ms] * len(inputs) if near_ms else list(map(instant_ms, inputs)) if self._reads_files else times_ms
        named = [converter for converter in self._converters if converter not in self._wildcards]
        columns = {converter.rule.name: converter.column(raw[converter.rule.name], near) for converter in named}
        ratings, empty = ratings_of(inputs), self._without_readings(raw, values)
        bad = {index for index, rating in ratings.items() if rating.quality == "bad"}
        if self._quality is not None and "bad" in (qualities := columns[self._quality.name]):
            bad |= {index for index, quality in enumerate(qualities) if quality == "bad"}
        if "key" in columns:
            keys = tuple(old if new is None else new.encode() for old, new in zip(keys, columns["key"], strict=True))
        if "time" in columns:
            times_ms, columns[ARRIVAL], headers = self._times(columns["time"], raw["time"], inputs, keys, empty)
        rows = map(self._row, *(columns[name] for name in self._names)) if self._names else [self._row()] * len(inputs)
        new_values: Iterator[bytes] | tuple[bytes, ...]
        new_headers: Iterator[Headers] | tuple[Headers, ...]
        if self.is_fixed:
            new_values = map(_encode if not payloads else _encode_row, rows)
            is_uniform = headers.count(headers[0]) == len(headers)
            new_headers = repeat(self._headers(headers[0])) if is_uniform else map(self._headers, headers)
        else:
            new_values, new_headers = zip(*map(self._with_rest, rows, payloads, headers), strict=True)
        results = list(map(_new_record, zip(keys, new_values, new_headers, times_ms, offsets, strict=False)))
        lacking, invalid = self._incomplete(raw, inputs)
        for index, names in self._invalid_fields(raw, columns).items():
            invalid.setdefault(index, []).extend(names)
        for index in ratings:
            results[index] = with_doubt_of(inputs[index], results[index], self._sources)
        for index, names in invalid.items():
            results[index] = rated_at_most("good", results[index], names)
        for index in bad:
            results[index] = self._bad_result(results[index], {name: raw[name][index] for name in self._readings})
        for index in lacking - bad:
            results[index] = results[index]._replace(headers=(*results[index].headers, PARTIAL))
        if payloads and None in values:  # tombstones
            results = [old if old.value is None else new for old, new in zip(inputs, results, strict=True)]
        if foreign := empty - bad:  # a last will has nothing but its quality
            failed |= {origins[index]: "the value has none of the `fields`" for index in sorted(foreign)}
            kept = [index for index in range(len(results)) if index not in foreign]
            return [results[index] for index in kept], [origins[index] for index in kept], failed
        return results, origins, failed

    def _bad_result(self, result: Record, readings: Mapping[str, Any]) -> Record:
        """A device's bad message concerns the `readings` that it has. One without any concerns all of them."""
        result = rated_at_most("bad", result)
        if not self.reads_devices:
            return result
        fields = decode_fields(result.value) or {}
        names = readings if self.is_fixed else fields
        sent = {name: fields[name] for name in names if readings.get(name) is not UNSET}
        is_complete = self.is_fixed and len(sent) == len(readings)
        return with_scope(result, is_scoped=has_measurement(sent) and not is_complete)

    def find_misfit(self, records: Sequence[Record]) -> tuple[int, str] | None:
        """The index of a record with a value that `apply` would lose because it does not convert, and the reason."""
        if not self._checked:
            return None
        origins, roots, payloads = self._decoded(records, {})
        inputs = [records[index] for index in origins]
        for converter in self._checked:
            rule = converter.rule
            values = _read(rule, inputs, roots, payloads)
            owners, names = origins, [rule.name] * len(values)
            if converter in self._wildcards:
                leaves = [
                    (origin, path, leaf)
                    for origin, value in zip(origins, values, strict=True)
                    for path, leaf in _leaves(value, rule.path)
                    if path not in self._consumed
                ]
                owners = [origin for origin, _, _ in leaves]
                names = [_flattened_name(rule, path) for _, path, _ in leaves]
                values = [leaf for _, _, leaf in leaves]
            results = converter.column(values, [records[index].timestamp_ms for index in owners])
            for index, result in enumerate(results) if None in results else ():
                if result is None and not converter.is_absent(values[index]):
                    return owners[index], converter.problem(names[index], values[index])
        return None

    def _decoded(
        self, records: Sequence[Record], failed: dict[int, str]
    ) -> tuple[Sequence[int], dict[str, list[Any]], list[Document]]:
        """The index of each payload's record, the members that the rules read, and off the fast path the payloads."""
        if (roots := self._decode_roots(records)) is not None:
            return range(len(records)), roots, []
        origins, payloads = self._parse(records, failed)
        return origins, {name: [payload.get(name, UNSET) for payload in payloads] for name in self._roots}, payloads

    def _decode_roots(self, records: Sequence[Record]) -> dict[str, list[Any]] | None:
        """The fast path: the top-level members that the rules read, if all values are standard JSON objects."""
        if not (self.is_fixed and self._format == "json" and records):
            return None
        values: list[Any] = [record.value for record in records]
        with suppress(msgspec.DecodeError, TypeError, ValueError, ArithmeticError, RecursionError):
            if max(map(len, values)) <= 2 * DEPTH_MAX or all(
                v.count(b"{") + v.count(b"[") <= DEPTH_MAX for v in values
            ):
                columns = zip(*map(msgspec.structs.astuple, map(self._decode, values)), strict=True)
                return dict(zip(self._roots, map(list, columns), strict=True))
        return None

    def _parse(self, records: Sequence[Record], failed: dict[int, str]) -> tuple[list[int], list[Document]]:
        origins, payloads = list[int](), list[Document]()
        for index, record in enumerate(records):
            try:
                parsed = [{}] if record.value is None else documents(record.value, self._format)
            except Refused as error:
                if (roots := self._decode_roots([record])) is None:
                    failed[index] = error.message
                    continue
                parsed = [{name: value for name, (value,) in roots.items()}]  # the damage is in an unused member
            origins += [index] * len(parsed)
            payloads += parsed
        return origins, payloads

    def _invalid_fields(self, raw: Mapping[str, list[Any]], columns: Mapping[str, list[Any]]) -> dict[int, list[str]]:
        """The readings of each record that have become null. Unlike a missing one, they end the previous value."""
        invalid = dict[int, list[str]]()
        for name in self._readings:
            if name in columns and (column := columns[name]) is not raw[name] and None in column:
                for index, (given, value) in enumerate(zip(raw[name], column, strict=True)):
                    if value is None and given is not None and given is not UNSET:
                        invalid.setdefault(index, []).append(name)
        return invalid

    def _incomplete(
        self, raw: Mapping[str, list[Any]], inputs: Sequence[Record]
    ) -> tuple[set[int], dict[int, list[str]]]:
        """The messages that lack a reading, and the fields in which their sender has reported a failure with null.

        The empty cells of a file are no failures, and a record with declared types lists its own.
        """
        lacking, failed = set[int](), dict[int, list[str]]()
        names = [name for name in self._readings if not name.endswith("*")]
        if not any(UNSET in raw[name] or None in raw[name] for name in names):
            return lacking, failed
        for index, row in enumerate(zip(*map(raw.__getitem__, names), strict=True)):
            if self.reads_devices and UNSET in row:
                lacking.add(index)
            if None in row and (self.reads_devices or not (self._reads_files or raw_types(inputs[index]))):
                failed[index] = [name for name, value in zip(names, row, strict=True) if value is None]
        return lacking, failed

    def _without_readings(self, raw: Mapping[str, list[Any]], values: Sequence[bytes | None]) -> set[int]:
        """Messages of another kind become dead letters, since a row of nulls would lose their content."""
        empty = set[int]()
        for number, name in enumerate(self._readings):
            column = raw[name]
            empty = {index for index in (empty if number else range(len(values))) if column[index] is UNSET}
            if not empty:
                break
        return {index for index in empty if values[index] is not None}

    def _times(
        self,
        moments: list[Any],
        raw: list[Any],
        inputs: Sequence[Record],
        keys: Sequence[bytes | None],
        empty: set[int],
    ) -> tuple[tuple[int, ...], list[Any], tuple[Headers, ...]]:
        """The timestamps, the arrival times and the headers."""
        times_ms, arrivals, headers, fields = [], [], [], dict[str, Any]()
        for index, (moment, record) in enumerate(zip(moments, inputs, strict=True)):
            device_ms = record.timestamp_ms if moment is None else (moment - EPOCH) // _MS
            time_ms, reason = stamp(fields, device_ms, record.timestamp_ms, self._age_s_max)
            marks: Headers = ()
            if index not in empty and record.value is not None:
                if moment is not None and (reason or self.clocks.is_news(device_ms, record.timestamp_ms)):
                    time_ms, marks = self._checked_time(keys[index], moment, record.timestamp_ms, reason)
                elif self._needs_time and (raw[index] is None or raw[index] is UNSET):
                    self._report("time", "field `time`: a record has none", USES_ARRIVAL)
            times_ms.append(time_ms)
            arrivals.append(fields[ARRIVAL])
            headers.append(record.headers + marks)
        return tuple(times_ms), arrivals, tuple(headers)

    def _checked_time(self, key: bytes | None, moment: datetime, arrival_ms: int, reason: str) -> tuple[int, Headers]:
        """The timestamp of a reading whose clock may be wrong, and its further headers. See `stamp` for `reason`.

        A clock that keeps running months behind has started from a default, such as the date of its firmware.
        """
        name, device_ms = (key or b"")[:KEY_BYTES_MAX].decode(errors="replace"), (moment - EPOCH) // _MS
        is_wrong = False
        if self._expects_old_times and device_ms < arrival_ms:
            self.clocks.forget(name)
        else:
            is_wrong = self.clocks.observe(name, device_ms, arrival_ms)
        is_past = not self._reads_files and arrival_ms - device_ms > LIVE_AGE_S_MAX * 1000
        if is_past and is_wrong and self.clocks.is_running(name):
            reason = "from a clock that was never set"
        if reason:
            self._report("clock", f"field `time`: {moment.isoformat(timespec='seconds')} is {reason}", USES_ARRIVAL)
            return arrival_ms, ((DEVICE_TIME_HEADER, moment.isoformat().encode()),)
        if is_wrong:
            return device_ms, (WRONG_CLOCK,)
        return device_ms, (HISTORICAL,) if is_past else ()

    def _with_rest(self, row: Any, payload: Document, headers: Headers) -> tuple[bytes, Headers]:
        """Add the flattened objects or, if no rule selects a reading, the members that no rule has read."""
        fields, types = dict(zip(self._names, msgspec.structs.astuple(row), strict=True)), []
        if not self._wildcards:
            fields |= {name: v for name, v in payload.items() if (name,) not in self._consumed and name not in fields}
        for converter in self._wildcards:
            rule = converter.rule
            for path, value in _leaves(_walk([payload], rule.path)[0], rule.path):
                name = _flattened_name(rule, path)
                if path in self._consumed:
                    continue
                if name in fields or len(fields) >= FIELDS_MAX:
                    cause = "its name is taken" if name in fields else f"the record has over {FIELDS_MAX} fields"
                    self._report(rule.name, f"field `{name[:63]}`: {cause}", "it is dropped")
                    continue
                fields[name] = converter.convert(value, name=name)
                types += [(name, rule.type)] if rule.type else []
        return encode_exact(fields), self._headers(headers, tuple(types))

    def _typed_headers(self, headers: Headers, flattened: tuple[tuple[str, FieldType], ...] = ()) -> Headers:
        inherited = {} if self._readings else parse_types(dict(headers).get(TYPES_HEADER))
        types = {name: known for name, known in inherited.items() if (name,) not in self._consumed}
        stale = [TYPES_HEADER, VALUE_ID_HEADER, *(KEY_ID_HEADER for rule in self.rules if rule.name == "key")]
        if self._readings:  # it has the names of the payload
            stale.append(INVALID_HEADER)
        kept = tuple([header for header in headers if header[0] not in stale])
        return kept + types_header(types | self._types | dict(flattened))


class Interpreted:
    """A `Transform` that interprets the records for another one.

    Devices may send different fields, so a stage remembers which definitions have matched records of its `source`.
    """

    def __init__(
        self,
        fields: Mapping[str, str],
        zone: tzinfo,
        transform: Transform,
        source: str = "",
        *,
        accepts_any_age: bool = False,
        reads_devices: bool = False,
    ) -> None:
        self._notices, self._transform = Notices(), transform
        self.lookups = lookups_of(transform)
        self._interpreter = Interpreter(fields, zone, self._report, inf if accepts_any_age else None)
        self._interpreter.reads_devices = reads_devices
        settings = source, fields.get(FORMAT_FIELD, "")
        self._digests = {name: digest(*settings, name, text) for name, text in fields.items() if name != FORMAT_FIELD}
        self._is_remembering, self._unmatched = bool(source), set(self._digests)
        with suppress(Error):
            matched = memory.recall(MATCHED_FACT).split() if source else ()
            self._unmatched = {name for name in self._digests if self._digests[name] not in matched}

    def _report(self, subject: str, problem: str, result: str) -> None:
        self._notices.add(subject, f"{problem}, so {result}")

    def apply(self, topic: str, partition: int, records: Sequence[Record]) -> Result:
        interpreted, origins, failed = self._interpreter.apply(records)
        if not self._unmatched <= self._interpreter.unseen:
            self._unmatched = self._unmatched & self._interpreter.unseen
            if self._is_remembering:
                matched = (item for name, item in self._digests.items() if name not in self._unmatched)
                memory.remember(MATCHED_FACT, " ".join(matched))
        result = self._transform.apply(topic, partition, interpreted)
        return result.traced_back(origins, failed, len(records))

    @property
    def warning(self) -> str:
        names = ", ".join(f"`{name}`" for name in sorted((self._interpreter.missing & self._unmatched) - {"time"}))
        missing = names and f"no record so far has a value at the path of {names}"
        return "; ".join(
            filter(None, (str(self._notices), str(self._interpreter.clocks), missing, self._transform.warning))
        )


def _struct(types: Mapping[str, Any]) -> Callable[..., Any]:
    names = {f"field_{index}": name for index, name in enumerate(types)}
    return msgspec.defstruct("Row", [(at, types[name], UNSET) for at, name in names.items()], rename=names, gc=False)


def _encode_row(row: Any) -> bytes:
    """Lenient JSON may have infinite values, which only `encode_exact` can write."""
    return encode_exact(dict(zip(row.__struct_encode_fields__, msgspec.structs.astuple(row), strict=True)))


def _root_types(rules: Sequence[FieldRule]) -> dict[str, Any]:
    """The decoder's type for each top-level member. Fractions are Decimals unless only doubles are needed."""
    paths = [(rule.path, rule.type == FLOAT64 and not rule.is_scaled) for rule in rules if not rule.metadata]
    exact = {path[0] for path, is_double in paths if path and (path[1:] or not is_double)}
    return {path[0]: Any if path[0] in exact else float | str | bool | None for path, _ in paths if path}


def _read(
    rule: FieldRule, records: Sequence[Record], roots: Mapping[str, list[Any]], payloads: list[Document]
) -> list[Any]:
    """The value of a rule in each record, or UNSET."""
    if rule.metadata:
        return [_metadata(rule, record) for record in records]
    return _walk(roots[rule.path[0]], rule.path[1:]) if rule.path else payloads


def _walk(values: list[Any], path: Sequence[str]) -> list[Any]:
    for step in path:
        values = [value.get(step, UNSET) if type(value) is dict else _element(value, step) for value in values]
    return values


def _element(value: Any, step: str) -> Any:
    with suppress(ValueError, IndexError):
        return value[int(step)] if type(value) is list else None if value is None else UNSET
    return UNSET


def _leaves(value: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Any]]:
    if type(value) is dict:
        for name, child in value.items():
            yield from _leaves(child, (*path, name))
    elif value is not UNSET:
        yield path, value


def _flattened_name(rule: FieldRule, path: tuple[str, ...]) -> str:
    return rule.name[:-1] + "_".join(path[len(rule.path) :] or path[-1:])


def _metadata(rule: FieldRule, record: Record) -> Any:
    name = rule.path[0].lower() if rule.metadata == "$header" else f"http.{rule.metadata[1:]}"
    matches = (value for header, value in record.headers if header.lower() == name)
    if (data := record.key if rule.metadata in ("$topic", "$key") else next(matches, None)) is None:
        return UNSET
    text = data.decode(errors="replace")
    if rule.metadata == "$query":
        return dict(parse_qsl(text, keep_blank_values=True)).get(rule.path[0], UNSET)
    if rule.metadata == "$header" or not rule.path:
        return text
    return _element((text.removeprefix("/") if rule.metadata == "$path" else text).split("/"), rule.path[0])
