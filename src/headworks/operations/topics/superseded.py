"""Finds the dead letters that would overwrite a newer record, in a stage's target or in their own compacted topic.

The evidence is the source partition: a dead letter is superseded if a later record there has the same identity, unless
that record waits for the same redrive. Read next: `streams/client/overwrites.py`, `redrive.py`.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.operations.topics.records import follow_records
from headworks.records.captured_changes import TABLE_HEADER
from headworks.records.typed_records import decode_fields
from headworks.streams.client.dead_letters import DEAD_HEADER, REDRIVEN, original_of, original_time_ms, recipient
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.client.overwrites import RECORD_KEY, Overwrites, overwrites_of
from headworks.streams.log.record_batch import Record, header_text

Verdict = Literal["current", "superseded", "unknown"]
Identity = tuple[str | None, ...]
Partition = tuple[str, int]
COMPACTION = Overwrites((RECORD_KEY,))


class _Reader(NamedTuple):
    group: str
    rule: Overwrites


class _Letter(NamedTuple):
    partition: Partition
    offset: int
    readers: list[_Reader]


class _Newest:
    """The last records of one identity. A redriven copy has the age of its original, but arrives at its own offset."""

    __slots__ = ("offset", "original_offset")

    def __init__(self) -> None:
        self.offset = self.original_offset = -1


class Supersession:
    """Call `add` with all dead letters of a redrive, and `scan` before each series of `verdict` calls."""

    def __init__(self, cluster: KafkaClient, is_compacted: Callable[[str], bool]) -> None:
        self._cluster, self._is_compacted = cluster, is_compacted
        self._topics = cluster.topics()
        self._newest = defaultdict[Partition, dict[_Reader, dict[Identity, _Newest]]](dict)
        self._waiting = set[tuple[Partition, str, int]]()  # with the group and offset
        self._unread: dict[Partition, int] = {}
        self._starts: dict[Partition, int] = {}  # known after the first scan

    def add(self, letter: Record) -> None:
        """Look for the records that follow this one."""
        if (parsed := self._parse(letter)) is None:
            return
        partition, offset, readers = parsed
        self._unread[partition] = min(self._unread.get(partition, offset + 1), offset + 1)
        for reader in readers:
            self._waiting.add((partition, reader.group, offset))
            self._newest[partition].setdefault(reader, {}).setdefault(_identity(letter, reader.rule), _Newest())

    def scan(self) -> None:
        """Read the records that have arrived since the previous call."""
        is_first = not self._starts
        for partition, end in self._cluster.offsets(list(self._unread), END).items() if self._unread else ():
            offsets = {partition: self._unread[partition]}
            for _, record in follow_records(self._cluster, offsets, {partition: end}):
                if is_first or not header_text(record, REDRIVEN):  # later copies are those of this redrive
                    self._note(partition, record)
            self._unread[partition] = offsets[partition]
        if is_first and self._unread:  # afterwards, so that it covers the records that expired during the scan
            self._starts = self._cluster.offsets(list(self._unread), START)

    def verdict(self, letter: Record) -> Verdict:
        """Whether a dead letter is still the latest record of its identity."""
        parsed = self._parse(letter)
        verdicts = set(self._verdicts(letter, parsed)) if parsed else set()
        return "superseded" if "superseded" in verdicts else "unknown" if "unknown" in verdicts else "current"

    def _verdicts(self, letter: Record, parsed: _Letter) -> Iterator[Verdict]:
        was_copy = bool(header_text(letter, REDRIVEN))  # its offset is then that of the copy
        for reader in parsed.readers:
            newest = self._newest[parsed.partition][reader][_identity(letter, reader.rule)]
            if (newest.offset if was_copy else newest.original_offset) > parsed.offset:
                yield "unknown" if reader.rule.is_computed else "superseded"
            elif reader.rule is not COMPACTION and self._starts[parsed.partition] > parsed.offset + 1:
                yield "unknown"

    def _note(self, partition: Partition, record: Record) -> None:
        original, only_for = original_of(record, partition[0]), recipient(record, partition[0])
        for reader, identities in self._newest[partition].items():
            if only_for not in ("", reader.group) or (partition, reader.group, record.offset) in self._waiting:
                continue
            if (newest := identities.get(_identity(record, reader.rule))) is not None:
                newest.offset = record.offset
                newest.original_offset = max(newest.original_offset, original.offset if original else record.offset)

    def _parse(self, letter: Record) -> _Letter | None:
        """None unless the dead letter can overwrite anything."""
        names = ("topic", "partition", "offset", "group")
        topic, number, offset, group = (header_text(letter, DEAD_HEADER + name) for name in names)
        if topic not in self._topics or not number.isdecimal() or not offset.isdecimal():
            return None
        rules = [COMPACTION] if self._is_compacted(topic) else []
        if (rule := overwrites_of(letter)) and (not rule.if_compacted or self._is_compacted(rule.if_compacted)):
            is_readable = None not in _identity(letter, rule)  # otherwise a corrected stage must derive the fields
            rules.append(rule if is_readable else replace(rule, is_computed=True))
        return _Letter((topic, int(number)), int(offset), [_Reader(group, rule) for rule in rules]) if rules else None


def _identity(record: Record, rule: Overwrites) -> Identity:
    """A missing field is None. Where the fields are computed, only records of one key can share them."""
    key = (record.key or b"").decode(errors="backslashreplace")
    if rule.is_computed or rule.fields == (RECORD_KEY,):
        return (key,) if rule is COMPACTION else (key, header_text(record, TABLE_HEADER))
    fields = _deleted_fields(key, rule.fields) if record.value is None else decode_fields(record.value) or {}
    values = {"key": key, "time": original_time_ms(record)} | {name.casefold(): value for name, value in fields.items()}
    identity = [values.get(name.casefold()) for name in rule.fields]
    return tuple(None if value is None else str(value) for value in identity)


def _deleted_fields(key: str, names: tuple[str, ...]) -> dict[str, Any]:
    """The key of a tombstone is an object, an array or a single value."""
    value: Any = key
    with suppress(msgspec.DecodeError):
        value = key if names == ("key",) else msgspec.json.decode(key)
    if isinstance(value, dict):
        return value
    return dict(zip(names, value if isinstance(value, list) else [value], strict=False))
