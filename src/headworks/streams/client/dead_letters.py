"""Provenance headers, and the format of dead letters.

Every record that Headworks writes carries these headers:

    hw-producer   the writer: `main/plc-poller`, or `hw` for the command line
    hw-version    the version of its topic's schema, such as 1.2
    hw-schema     the schema's path under the home's metadata/schemas/: `plc.raw/1.2`

A consumer accepts the major versions in the topic's `accepts:`. A record that has another version, does not match the
schema or has failed too often goes to `<topic>.dlq`, with its own headers and these:

    hw-dead-topic, hw-dead-partition, hw-dead-offset   its original position
    hw-dead-group, hw-dead-attempts, hw-dead-reason    the group, its number of attempts, and the error
    hw-dead-table                                      only for a row: the table that a stage read it from

A redriven record has `hw-redriven-for: TOPIC GROUP`, and other groups skip it. The header includes the topic so that it
has no effect when a program copies the record elsewhere. The record gets the current time, or retention could delete it
immediately; `hw-redriven-time` holds the original timestamp, which stages restore.

The original stays in the topic, so the redriven record is a copy that queries, charts and archives must not count
(`is_copy`). `hw-redriven-from: TOPIC PARTITION OFFSET GROUP` identifies the original and the group that failed on it.

Pure. Used by `headworks/unit/topics.py`, `hw topic produce` and `redrive`.
"""

import re
from collections.abc import Iterable
from operator import itemgetter
from typing import NamedTuple

from headworks.model.records.record_schema import record_schema
from headworks.model.records.schema_versions import converters_for
from headworks.model.specs import TopicSpec
from headworks.model.stage.specs import stage_of_group
from headworks.streams.log.record_batch import Fields, Headers, Record, header_text

DEAD = ".dlq"
DEAD_HEADER = "hw-dead-"
REDRIVEN = "hw-redriven"  # the number of redrives
REDRIVEN_FOR = "hw-redriven-for"
REDRIVEN_FROM = "hw-redriven-from"
REDRIVEN_TIME = "hw-redriven-time"  # in milliseconds since the epoch
TABLE = f"{DEAD_HEADER}table"
BEFORE_TOPIC = f"{DEAD_HEADER}before-topic"  # the record came from a source that cannot be replayed
WINDOW_RESULT = "hw-window-result"  # marks a result that a target has refused; it was never in the source
LATE_REASON = "the record arrived late"  # begins the reason of a record whose window had closed
REASON_BYTES_MAX = 2000
_TIMESTAMP = re.compile(r"[0-9]{1,18}")
_NOT_IN_TOPICS = re.compile(r"[^A-Za-z0-9._-]")
_ORIGINAL = re.compile(r"(\S+) ([0-9]{1,9}) ([0-9]{1,18}) (.*)")


class Original(NamedTuple):
    """The record that a redrive has copied. `group` has failed on it, and `time_ms` is its timestamp."""

    partition: int
    offset: int
    group: str
    time_ms: int


def topic_for(source: str) -> str:
    """The topic for the dead letters of a topic or table."""
    return _NOT_IN_TOPICS.sub("_", source) + DEAD


def with_provenance(record: Record, producer: str, spec: TopicSpec | None) -> Record:
    """Add the `hw-` provenance headers that the record does not have yet."""
    provenance = {"hw-producer": producer}
    if spec is not None and spec.schema is not None:
        provenance |= {"hw-version": spec.schema.version, "hw-schema": f"{spec.name}/{spec.schema.version}"}
    existing = {name for name, _ in record.headers}
    more = tuple((name, value.encode()) for name, value in provenance.items() if name not in existing)
    return record._replace(headers=(*record.headers, *more))


def is_accepted(record: Record, spec: TopicSpec) -> bool:
    """Whether consumers accept this record's version, directly or after conversion."""
    if not spec.accepts or not (version := header_text(record, "hw-version")):
        return True
    if spec.schema is not None and converters_for(version, spec.schema.convert):
        version = spec.schema.version
    return version.partition(".")[0] in map(str, spec.accepts)


def fault(record: Record, spec: TopicSpec | None, *, is_known_to_fit: bool = False) -> str:
    """Return why a consumer cannot use this record, or an empty string. Unversioned records are accepted.

    `is_known_to_fit` skips the schema check for a value that was already validated.
    """
    if spec is None:
        return ""
    version = header_text(record, "hw-version")
    major = version.partition(".")[0]
    if version and spec.accepts and major not in map(str, spec.accepts):
        return f"the record has version {version}, but {spec.name} accepts only {', '.join(map(str, spec.accepts))}"
    if is_known_to_fit or spec.schema is None or (version and major != spec.schema.version.partition(".")[0]):
        return ""
    return record_schema(spec.schema.text).fault(record.value)


def dead(record: Record, origin: tuple[str, int], group: str, attempts: int, reason: str) -> Record:
    """Turn a record into a dead letter."""
    fields = {
        "topic": origin[0], "partition": origin[1], "offset": record.offset, "group": group, "attempts": attempts,
        "reason": reason,
    }  # fmt: skip
    more: Headers = tuple(
        (DEAD_HEADER + name, str(value).encode(errors="backslashreplace")[:REASON_BYTES_MAX])
        for name, value in fields.items()
    )
    return record._replace(headers=(*alive(record).headers, *more))


def alive(record: Record) -> Record:
    """Strip the dead-letter and redrive-recipient headers."""
    kept = (header for header in record.headers if not header[0].startswith((DEAD_HEADER, REDRIVEN_FOR, REDRIVEN_FROM)))
    return record._replace(headers=tuple(kept))


def original_time_ms(letter: Record) -> int:
    """The timestamp that the record of a dead letter had before any redrive."""
    noted = header_text(letter, REDRIVEN_TIME) or header_text(letter, f"{DEAD_HEADER}time")
    return int(noted) if _TIMESTAMP.fullmatch(noted) else letter.timestamp_ms


def redriven(record: Record, topic: str = "", group: str = "", *, replaces_original: bool = False) -> Record:
    """Prepare a dead letter for redriving to one group or, without `group`, to all consumers."""
    times = header_text(record, REDRIVEN)
    others = tuple(header for header in alive(record).headers if header[0] not in (REDRIVEN, REDRIVEN_TIME))
    others += ((REDRIVEN_TIME, str(original_time_ms(record)).encode()),)
    count = int(times) + 1 if times.isdecimal() else 1
    address = ((REDRIVEN_FOR, f"{topic} {group}".encode()),) if group else ()
    origin = " ".join([topic, *(header_text(record, DEAD_HEADER + name) for name in ("partition", "offset", "group"))])
    if _ORIGINAL.fullmatch(origin) and not replaces_original:
        others += ((REDRIVEN_FROM, origin.encode()),)
    return record._replace(headers=(*others, (REDRIVEN, str(count).encode()), *address), timestamp_ms=0)


def recipient(record: Record, topic: str) -> str:
    """The only group that receives this record in this topic, or an empty string if all do."""
    for name, value in record.headers:
        if name == REDRIVEN_FOR and value:
            where, _, group = value.decode("utf-8", "replace").partition(" ")
            return group if where == topic else ""
    return ""


def has_redriven(records: Iterable[Fields]) -> bool:
    """Whether any record was redriven, here or upstream. Faster than examining each."""
    return any(name.startswith(REDRIVEN) for headers in set(map(itemgetter(2), records)) for name, _ in headers)


def original_of(record: Record, topic: str) -> Original | None:
    """None unless the record was redriven to this topic. Its headers may lack the original."""
    match, time_ms = _ORIGINAL.fullmatch(header_text(record, REDRIVEN_FROM)), header_text(record, REDRIVEN_TIME)
    if match is None or match[1] != topic or not _TIMESTAMP.fullmatch(time_ms):
        return None
    return Original(int(match[2]), int(match[3]), match[4], int(time_ms))


def is_copy(record: Record, topic: str) -> bool:
    """Whether a record only repeats an earlier one of this topic, for a reader that has failed on it."""
    return bool(recipient(record, topic)) or original_of(record, topic) is not None


def for_group(record: Record, topic: str, group: str) -> Record | None:
    """The record as a group receives it, or None if it was redriven for another group."""
    for name, _ in record.headers:
        if name in (REDRIVEN_FOR, REDRIVEN_TIME):
            break
    else:
        return record
    if only := recipient(record, topic):
        if only != group:
            return None
        record = alive(record)
    return as_original(record) if stage_of_group(group) else record


def as_original(record: Record) -> Record:
    """Restore the timestamp of a redriven record, and remove the headers that make it a copy."""
    if not _TIMESTAMP.fullmatch(original := header_text(record, REDRIVEN_TIME)):
        return record
    headers = tuple(
        header for header in record.headers if header[0] not in (REDRIVEN_TIME, REDRIVEN_FROM, REDRIVEN_FOR)
    )
    return record._replace(headers=headers, timestamp_ms=int(original))
