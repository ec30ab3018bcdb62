"""Topic settings, under Kafka's names, with their defaults. Pure.

`SETTINGS` defines each setting's name, type, parser, formatter and description. All code that lists, validates or
documents settings reads that table. `durability` is specific to Headworks:

    group   a response waits for a sync that is shared with other writes (the default)
    each    every append is synced individually before the broker continues
    none    records survive a broker crash, but not necessarily a power failure

Retention deletes whole segments, so their size and age are derived from it (`_with_segments`), unless `segment.bytes`
or `segment.ms` is set.

`topic_metadata.py` stores the settings.
"""

import json
from collections.abc import Callable, Container, Mapping
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from headworks.errors import Refused
from headworks.model.records.record_schema import schema_fault

DAY_MS = 24 * 3600 * 1000
INT_MAX, LONG_MAX = 2**31 - 1, 2**63 - 1
SCHEMA_BYTES_MAX = 30_000  # old clients read settings whose length is a signed 16-bit number
STRICT_RETENTION = "retention.strict"  # specific to Headworks
SEGMENTS = 8  # segments per retention limit, which sets the precision of retention
SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX = 64 * 1024, 256 * 1024 * 1024
SEGMENT_MS_MIN, SEGMENT_MS_MAX = 10_000, 7 * DAY_MS


class TopicSettings(Struct, frozen=True):
    """The settings of one topic. -1 means unlimited."""

    compact: bool = False
    delete: bool = True
    durability: str = "group"
    retention_ms: int = 7 * DAY_MS
    retention_bytes: int = -1
    is_strict: bool = False
    segment_bytes: int = SEGMENT_BYTES_MAX
    segment_ms: int = SEGMENT_MS_MAX
    max_message_bytes: int = 1024 * 1024 + 12
    append_time: bool = False
    timestamp_after_max_ms: int = 100 * 365 * 86_400_000  # Kafka allows an hour, but a wrong clock must lose no record
    delete_retention_ms: int = DAY_MS
    compaction_lag_min_ms: int = 0
    compaction_lag_max_ms: int = LONG_MAX
    dirty_ratio_min: float = 0.5
    schema: str = ""


class SettingInfo(NamedTuple):
    """The definition of one setting."""

    name: str
    kind: str  # boolean, string, int, long, list or double
    read: Callable[[str], dict[str, Any]]  # text -> fields
    show: Callable[[TopicSettings], str]
    doc: str


def _integer(field: str, minimum: int, maximum: int) -> Callable[[str], dict[str, Any]]:
    def read(text: str) -> dict[str, Any]:
        number = int(text)
        if not minimum <= number <= maximum:
            raise ValueError(f"it must be between {minimum} and {maximum}")
        return {field: number}

    return read


def _choice(field: str, *choices: str) -> Callable[[str], dict[str, Any]]:
    def read(text: str) -> dict[str, Any]:
        if text not in choices:
            raise ValueError(f"it must be one of {', '.join(choices)}")
        return {field: text}

    return read


def _schema(text: str) -> dict[str, Any]:
    if len(text.encode()) > SCHEMA_BYTES_MAX:
        raise ValueError(f"it is larger than {SCHEMA_BYTES_MAX} bytes")
    try:
        fault = schema_fault(json.loads(text)) if text else ""
    except ValueError as error:
        fault = f"{error}"
    if fault:
        raise ValueError(f"it is not a valid JSON Schema ({fault})")
    return {"schema": text}


def _policy(text: str) -> dict[str, Any]:
    words = {word.strip() for word in text.split(",")}
    if not words or words - {"compact", "delete"}:
        raise ValueError("it must be delete, compact, or both separated by a comma")
    return {"compact": "compact" in words, "delete": "delete" in words}


def _time_kind(text: str) -> dict[str, Any]:
    if text not in {"CreateTime", "LogAppendTime"}:
        raise ValueError("it must be CreateTime or LogAppendTime")
    return {"append_time": text == "LogAppendTime"}


def _strictness(text: str) -> dict[str, Any]:
    if text not in {"true", "false"}:
        raise ValueError("it must be true or false")
    return {"is_strict": text == "true"}


def _ratio(text: str) -> dict[str, Any]:
    if not 0 <= float(text) <= 1:
        raise ValueError("it must be between 0 and 1")
    return {"dirty_ratio_min": float(text)}


def _show_policy(settings: TopicSettings) -> str:
    return ",".join(word for word, on in (("compact", settings.compact), ("delete", settings.delete)) if on)


SETTINGS: dict[str, SettingInfo] = {
    setting.name: setting
    for setting in (
        SettingInfo(
            "cleanup.policy",
            "list",
            _policy,
            _show_policy,
            "delete old segments, keep the latest record of each key, or both",
        ),
        SettingInfo(
            "durability",
            "string",
            _choice("durability", "group", "none", "each"),
            lambda settings: settings.durability,
            "when a write is acknowledged: after a batched fsync, without fsync, or after its own fsync",
        ),
        SettingInfo(
            "retention.ms",
            "long",
            _integer("retention_ms", -1, LONG_MAX),
            lambda settings: str(settings.retention_ms),
            "how long records are retained",
        ),
        SettingInfo(
            "retention.bytes",
            "long",
            _integer("retention_bytes", -1, LONG_MAX),
            lambda settings: str(settings.retention_bytes),
            "maximum number of bytes retained per partition",
        ),
        SettingInfo(
            STRICT_RETENTION,
            "boolean",
            _strictness,
            lambda settings: str(settings.is_strict).lower(),
            "whether retention.ms also deletes records that a declared reader has not read",
        ),
        SettingInfo(
            "segment.bytes",
            "int",
            _integer("segment_bytes", 1024, INT_MAX),
            lambda settings: str(settings.segment_bytes),
            "size at which a new segment is started (default: one eighth of retention.bytes)",
        ),
        SettingInfo(
            "segment.ms",
            "long",
            _integer("segment_ms", 1, LONG_MAX),
            lambda settings: str(settings.segment_ms),
            "age at which a new segment is started (default: one eighth of retention.ms)",
        ),
        SettingInfo(
            "max.message.bytes",
            "int",
            _integer("max_message_bytes", 0, 128 * 1024 * 1024),
            lambda settings: str(settings.max_message_bytes),
            "maximum size of a record batch",
        ),
        SettingInfo(
            "message.timestamp.type",
            "string",
            _time_kind,
            lambda settings: "LogAppendTime" if settings.append_time else "CreateTime",
            "whether the producer or the broker sets record timestamps",
        ),
        SettingInfo(
            "message.timestamp.after.max.ms",
            "long",
            _integer("timestamp_after_max_ms", 0, LONG_MAX),
            lambda settings: str(settings.timestamp_after_max_ms),
            "how far a record's timestamp may be in the future",
        ),
        SettingInfo(
            "delete.retention.ms",
            "long",
            _integer("delete_retention_ms", 0, LONG_MAX),
            lambda settings: str(settings.delete_retention_ms),
            "how long compaction keeps tombstones",
        ),
        SettingInfo(
            "min.compaction.lag.ms",
            "long",
            _integer("compaction_lag_min_ms", 0, LONG_MAX),
            lambda settings: str(settings.compaction_lag_min_ms),
            "minimum age of a record before it can be compacted",
        ),
        SettingInfo(
            "max.compaction.lag.ms",
            "long",
            _integer("compaction_lag_max_ms", 1, LONG_MAX),
            lambda settings: str(settings.compaction_lag_max_ms),
            "age at which a record is compacted regardless of the dirty ratio",
        ),
        SettingInfo(
            "min.cleanable.dirty.ratio",
            "double",
            _ratio,
            lambda settings: str(settings.dirty_ratio_min),
            "fraction of uncompacted bytes that triggers compaction",
        ),
        SettingInfo(
            "record.schema",
            "string",
            _schema,
            lambda settings: settings.schema,
            "JSON Schema that record values must match; `hw-version` specifies its version",
        ),
    )
}

# Clients send these Kafka settings when they create topics, but this broker always behaves as in FIXED. Some other
# values are stored and reported, so that tools read back what they set; batches are never recompressed.
KEPT: dict[str, Callable[[str], bool]] = {
    "min.insync.replicas": str.isdigit,
    "compression.type": {"uncompressed", "gzip", "snappy", "lz4", "zstd"}.__contains__,
    "unclean.leader.election.enable": {"true", "false"}.__contains__,
    "preallocate": {"true", "false"}.__contains__,
    "index.interval.bytes": str.isdigit,
}
FIXED = {
    "min.insync.replicas": "1",
    "compression.type": "producer",
    "unclean.leader.election.enable": "false",
    "preallocate": "false",
    "index.interval.bytes": "4096",
}
IGNORED = {
    "flush.messages",
    "flush.ms",
    "file.delete.delay.ms",
    "segment.index.bytes",
    "segment.jitter.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.difference.max.ms",
    "message.format.version",
    "message.downconversion.enable",
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
    "remote.storage.enable",
    "local.retention.ms",
    "local.retention.bytes",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.copy.lag.ms",
    "remote.copy.lag.bytes",
    "errors.deadletterqueue.group.enable",
    "max.decompressed.message.bytes",
}


def settings_of(configs: Mapping[str, str]) -> TopicSettings:
    """Parse Kafka topic configs. Raise `Refused` ("invalid_config") for the first invalid one."""
    fields: dict[str, Any] = {}
    for name, text in configs.items():
        setting = SETTINGS.get(name)
        if setting is None:
            _check_other(name, text)
            continue
        try:
            fields |= setting.read(text)
        except ValueError as error:
            raise Refused(f"cannot set {name} to {text!r}: {error}", code="invalid_config", name=name) from error
    return _with_segments(replace(TopicSettings(), **fields), fields)


def _with_segments(settings: TopicSettings, given: Container[str]) -> TopicSettings:
    """Size the segments so that retention is accurate, but never so small that a topic has thousands."""
    if not settings.delete:
        return settings
    size, age_ms = settings.segment_bytes, settings.segment_ms
    if settings.retention_bytes >= 0 and "segment_bytes" not in given:
        size = min(SEGMENT_BYTES_MAX, max(SEGMENT_BYTES_MIN, settings.retention_bytes // SEGMENTS))
    if settings.retention_ms >= 0 and "segment_ms" not in given:
        age_ms = min(SEGMENT_MS_MAX, max(SEGMENT_MS_MIN, settings.retention_ms // SEGMENTS))
    return replace(settings, segment_bytes=size, segment_ms=age_ms)


def _check_other(name: str, text: str) -> None:
    if name in IGNORED or FIXED.get(name) == text or (name in KEPT and KEPT[name](text)):
        return
    if name in FIXED:
        raise Refused(
            f"cannot set {name} to {text!r}: this broker supports only {FIXED[name]}", code="invalid_config", name=name
        )
    raise Refused(
        f"cannot set {name}: unknown setting", hint=f"use one of {', '.join(SETTINGS)}", code="invalid_config"
    )
