"""Finds the current value of each key for a rule that is new or has changed.

The device table has the values of live sources, even if retention has deleted their records. It trails the topic by a
second, so the newest records are read too. Those of a derived topic are only there.

Read next: `AlertRule.judge_current`, and `signals/current_values.py` for the other side.
"""

import time
from collections.abc import Sequence
from hashlib import blake2b
from math import inf
from typing import NamedTuple

import msgspec

from headworks.foundation.http_client import with_query
from headworks.foundation.sizes import first_few
from headworks.model.alarms.rules import RuleSpec
from headworks.model.signals.current_values import PATH, KnownDevice, RuleStart
from headworks.model.signals.validity import has_measurement
from headworks.records.doubtful_readings import headers_of_poll
from headworks.records.event_order import RETAINED, is_late, order_ms
from headworks.records.frames import Frame
from headworks.records.truncation import marker_indexes
from headworks.records.typed_records import decode_fields
from headworks.signals.readings import quality_of
from headworks.stage.alarms.verdicts import Evaluator
from headworks.stage.signals.device_time import arrival_ms_of
from headworks.stage.signals.topic_tail import NewestRecords, batches_between, edge_offsets
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.log.record_batch import Record
from headworks.unit.calls import Endpoint, call_once

HISTORY_S = 300.0  # the age of the oldest record that counts as recent
RECENT_OFFSETS_MAX, OFFSETS_MAX = 20_000, 2_000_000  # that are read, over all partitions
TIMEOUT_S, BRIEF_TIMEOUT_S = 20.0, 2.0
DIGEST_BYTES = 8  # of a subject


class CurrentValue(NamedTuple):
    """The newest record of a key and shape. See `KnownRecord` for `is_ordered`."""

    record: Record
    device: KnownDevice
    is_ordered: bool = False
    is_merged: bool = False  # from several records


class CurrentValues(NamedTuple):
    """`values` are oldest first. `unread` has the devices whose last record may be beyond `OFFSETS_MAX`.

    `frame` has the records of `values`, so that the rules that share them decode them only once.
    """

    values: list[CurrentValue]
    inherited: frozenset[str] = frozenset()
    unread: tuple[str, ...] = ()
    unconfirmed: frozenset[str] = frozenset()
    frame: Frame | None = None


class TopicTail:
    """The end of a topic. With `by`, the records of each subject are kept apart, as if they had different keys."""

    def __init__(self, by: str = "") -> None:
        self.by = Evaluator(RuleSpec("", by=by)) if by else None
        self.is_truncated = False

    def read(self, client: KafkaClient, topic: str, *, is_recent: bool) -> dict[tuple[bytes, int], Record]:
        """The newest records by key and shape, as of now."""
        ends = edge_offsets(client, topic, END)
        starts = edge_offsets(client, topic, int((time.time() - HISTORY_S) * 1000) if is_recent else START)
        count = (RECENT_OFFSETS_MAX if is_recent else OFFSETS_MAX) // len(ends)
        offsets = {number: max(start, ends[number] - count) for number, start in starts.items()}
        self.is_truncated = offsets != starts
        newest = NewestRecords()
        for batch in batches_between(client, topic, dict(offsets), ends):
            records = [record for record in batch.records if record.offset >= offsets[batch.partition]]
            if markers := marker_indexes(records):
                newest.records.clear()
                records = records[max(markers) + 1 :]
            newest.add(_with_subjects(records, self.by.subjects(records)) if self.by else records)
            offsets[batch.partition] = batch.following
        if self.by is None:
            return newest.records
        return {identity: _without_subject(record) for identity, record in newest.records.items()}


def _with_subjects(records: Sequence[Record], subjects: Sequence[bytes]) -> list[Record]:
    digests = (blake2b(subject, digest_size=DIGEST_BYTES).digest() for subject in subjects)
    return [record._replace(key=digest + (record.key or b"")) for record, digest in zip(records, digests, strict=True)]


def _without_subject(record: Record) -> Record:
    return record._replace(key=(record.key or b"")[DIGEST_BYTES:] or None)


def fetch_rule_start(key_pattern: str, *, with_devices: bool = True) -> RuleStart:
    """Ask the system process about the keys that match, or all. Raises Error or OSError if it is unavailable."""
    endpoint = Endpoint()
    if not endpoint.path:
        return RuleStart()
    target = with_query(PATH, {"key": key_pattern, "devices": int(with_devices)})
    response = call_once(endpoint, "GET", target, b"", TIMEOUT_S if with_devices else BRIEF_TIMEOUT_S)
    return msgspec.msgpack.decode(response, type=RuleStart)


def current_values(start: RuleStart, tail: TopicTail, client: KafkaClient, topic: str) -> CurrentValues:
    """Combine the device table with the end of the topic."""
    known = {(item.key.encode(), item.shape): item for item in start.records}
    is_in_table = start.origin == "devices" and tail.by is None  # it has only the last subject of each key
    newest = tail.read(client, topic, is_recent=is_in_table or start.origin == "recent")
    for identity, item in known.items():
        if not item.is_retained and identity in newest and RETAINED in newest[identity].headers:
            del newest[identity]
    # The end of the topic may have a delayed record, but not the newer one that came before it.
    table_ms = {key: item.time_ms for (key, _), item in known.items() if not (item.is_retained or item.is_ordered)}
    for identity, record in list(newest.items()):
        is_in_table = record.value is not None and (start.origin == "devices" or identity in known)
        if is_in_table and is_late(order_ms(record), table_ms.get(identity[0], 0)):
            del newest[identity]
    older = [
        Record(key or None, item.value, (RETAINED,) * item.is_retained + headers_of_poll(item.value), item.time_ms)
        for (key, shape), item in known.items()
        if (key, shape) not in newest
    ]
    ordered = {key for (key, _), item in known.items() if item.is_ordered}
    records, now = [*older, *newest.values()], time.time()
    deleted = {record.key: number for number, record in enumerate(records) if record.value is None}
    values, keys = [], set[str]()
    for number, record in enumerate(records):
        key = (record.key or b"").decode(errors="replace")
        keys.add(key)
        if (device := start.devices.get(key)) is None:
            arrived_at = min(now, (arrival_ms_of(record) or record.timestamp_ms) / 1000)
            if arrived_at <= start.retired_at.get(key, -inf):
                continue
            device = KnownDevice(now - arrived_at, now - arrived_at)
        if number > deleted.get(record.key, -1):
            values.append(CurrentValue(record, device, record.key in ordered))
    values.sort(key=lambda value: RETAINED not in value.record.headers)
    is_partial = start.origin == "topic" and tail.is_truncated
    unread = tuple(sorted(start.devices.keys() - keys)) if is_partial else ()
    return CurrentValues(values, start.inherited, unread, start.unconfirmed, Frame([value.record for value in values]))


def with_other_shapes(subjects: Sequence[bytes], indexes: set[int]) -> set[int]:
    """The indexes of all records whose subject has its newest record among `indexes`."""
    newest = _newest_indexes(subjects) if indexes else {}
    return {index for index, subject in enumerate(subjects) if newest[subject] in indexes} if indexes else set()


def invalidated(frame: Frame, subjects: Sequence[bytes], by: str) -> set[int]:
    """The indexes of the records whose subject has since sent a last will, or a bad record of the same fields."""

    def find() -> set[int]:
        newest = _newest_indexes(subjects)
        older = [index for index, subject in enumerate(subjects) if newest[subject] != index]
        return {index for index in older if _ends(frame.values[newest[subjects[index]]], frame.values[index])}

    return frame.once(("invalidated", by), find)


def _ends(newer: bytes | None, older: bytes | None) -> bool:
    if quality_of(newer or b"") != "bad":
        return False
    fields = decode_fields(newer) or {}
    shared = {name: fields[name] for name in decode_fields(older) or () if name in fields}
    return has_measurement(shared) or not has_measurement(fields)


def _newest_indexes(subjects: Sequence[bytes]) -> dict[bytes, int]:
    return {subject: index for index, subject in enumerate(subjects)}


def contradiction_warning(keys: list[str]) -> str:
    """The warning about keys whose retained message violates a rule, unlike their live reading."""
    names = first_few(keys)
    if len(keys) == 1:
        return f"a retained message of {names} violates the rule, but its last live reading does not; check the device"
    return f"retained messages of {names} violate the rule, but their last live readings do not; check the devices"
