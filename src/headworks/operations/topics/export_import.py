"""`hw topic export` and `hw topic import`. Called by `cli/commands/topic.py`.

An export consists of:

* `DIRECTORY/topic.json`: the topic's name, partitions and settings
* `DIRECTORY/<partition>/*.log`: its record batches, as segments that Kafka's own tools can read

Aborted transactions and transaction markers are omitted. The producer ID is stripped from idempotent and transactional
batches, because it means nothing to another broker. Everything else is preserved through an import. An external cluster
does not expose its batches, so its records are packed into new ones.

An import can be interrupted at any time and resumed with the same command. It keeps no checkpoint: it compares the
topic with the files and writes the remainder, and refuses a topic that contains anything else. It never resends a
record, which could create a duplicate. If the topic was compacted in the meantime, each missing record must have been
superseded by a newer one with the same key.
"""

import json
import os
import struct
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from mmap import ACCESS_READ, mmap
from pathlib import Path
from typing import Annotated

import google_crc32c
import msgspec

from headworks.errors import Conflict, Corrupt, Refused, Unavailable
from headworks.foundation.files import replace, sync_tree
from headworks.foundation.sizes import pluralize
from headworks.native.locks import lock_file, open_lock
from headworks.operations.listener import Reporter
from headworks.streams.client import topics
from headworks.streams.client.interface import END, START, KafkaClient, StoredBatch, TopicPartition
from headworks.streams.client.topic_lookup import partitions_of
from headworks.streams.log.producer_state import TRANSACTIONAL
from headworks.streams.log.record_batch import CRC_FROM, BatchHeader, Record, fault, pack, read_header, seal, unpack
lazy from headworks.config.building.topics import is_reserved

ABOUT, SCHEMA = "topic.json", "hw.topic.export/1"
_CRC, _ATTRIBUTES, _PRODUCER = struct.Struct(">I"), struct.Struct(">h"), struct.Struct(">qhi")
_PRODUCER_AT = 43
_CRC_AT = CRC_FROM - 4  # from this byte on, a batch does not depend on its position
_FROM_0 = bytes(8)  # the base offset, which the broker assigns; Apache Kafka rejects any other value
_RESUME_HINT = "rerun the command to resume"


class _Manifest(msgspec.Struct):
    """The fields of `topic.json` that an import reads."""

    partitions: Annotated[int, msgspec.Meta(ge=1, lt=2**31)]
    settings: dict[str, str]
    name: str = ""


def write_files(report: Reporter, cluster: KafkaClient, name: str, directory: Path) -> None:
    """Export the topic's current records. A failed export is removed again."""
    partitions = partitions_of(cluster, name)
    if (directory / ABOUT).exists():
        raise Conflict(f"cannot export to {directory}: it already contains an export", hint="choose an empty directory")
    created = [
        path for path in (directory, *(directory / str(number) for _, number in partitions)) if not path.exists()
    ]
    try:
        count = _copy(cluster, partitions, directory, created)
        manifest = {
            "schema": SCHEMA,
            "name": name,
            "partitions": len(partitions),
            "settings": cluster.topic_configs(name),
        }
        # Written last, because it marks the export as complete.
        replace(directory / ABOUT, f"{json.dumps(manifest, indent=1)}\n".encode(), durable=True, mode=0o666)
    except BaseException:
        _remove_created(created)
        raise
    report(f"exported {pluralize(count, 'record')} from {name} to {directory}")


def _remove_created(created: list[Path]) -> None:
    """Remove the created paths in reverse order; directories only if they are empty."""
    for path in reversed(created):
        with suppress(OSError):
            path.rmdir() if path.is_dir() else path.unlink()


def _copy(cluster: KafkaClient, partitions: list[TopicPartition], directory: Path, created: list[Path]) -> int:
    """Copy all partitions and return the record count. Each file is added to `created` before it is opened."""
    starts, ends = cluster.offsets(partitions, START), cluster.offsets(partitions, END)
    count = 0
    for partition in partitions:
        partition_dir = directory / str(partition[1])
        partition_dir.mkdir(parents=True, exist_ok=True)
        created.append(partition_dir / f"{starts[partition]:020}.log")
        if others := sorted({*partition_dir.glob("*.log")} - {created[-1]}):  # an import would read them too
            created.pop()
            raise Conflict(
                f"cannot export to {directory}: {others[0]} already exists", hint="choose an empty directory"
            )
        with created[-1].open("wb") as file:
            for batch in read_batches(cluster, partition, starts[partition], ends[partition]):
                if batch.counts:
                    file.write(without_producer(batch.header, batch.data))
                    count += batch.header.records
        sync_tree(created[-1])
    return count


def read_batches(cluster: KafkaClient, source: TopicPartition, at: int, end: int) -> Iterator[StoredBatch]:
    """The batches of a partition from `at` on that begin before `end`."""
    while at < end:
        batches, following = cluster.persist(partial(cluster.stored, source, at))
        yield from (batch for batch in batches if batch.header.base_offset < end)
        if following == at:
            return
        at = following


def without_producer(header: BatchHeader, batch: bytes) -> bytes:
    """Strip the producer ID from a batch, if it has one. Pure."""
    if header.producer_id < 0:
        return batch
    data = bytearray(batch)
    _ATTRIBUTES.pack_into(data, CRC_FROM, header.attributes & ~TRANSACTIONAL)
    _PRODUCER.pack_into(data, _PRODUCER_AT, -1, -1, -1)
    _CRC.pack_into(data, CRC_FROM - 4, google_crc32c.value(bytes(data[CRC_FROM:])))
    return bytes(data)


def read_files(
    report: Reporter, cluster: KafkaClient, directory: Path, *, topic: str | None = None, embedded: bool = False
) -> None:
    """Import an export. `topic` overrides its topic name; `embedded` is true for the embedded broker."""
    with _import_lock(directory):
        name, partitions = _ensure_topic(cluster, directory, topic=topic, embedded=embedded)
        starts, ends = (cluster.persist(partial(cluster.offsets, partitions, where)) for where in (START, END))
        imported = {
            partition: _count_imported(cluster, directory, partition, (starts[partition], ends[partition]))
            for partition in partitions
        }
        count = foreign = 0
        try:
            for partition in partitions:
                batches = _skip_records(_batches(directory / str(partition[1])), imported[partition])
                written, between = _send(cluster, partition, batches, ends[partition])
                count, foreign = count + written, foreign + between
        except Unavailable as error:
            message = f"cannot import all of {directory} to {name} ({error.message})"
            raise Unavailable(message, hint=_RESUME_HINT, code=error.code) from error
        except KeyboardInterrupt, SystemExit:
            report(f"{directory} was only partly imported into {name}; {_RESUME_HINT}")
            raise
    before = sum(ends.values()) - sum(starts.values())
    report(f"{pluralize(count, 'record')} written to {name}" + (f"; {before} already present" if before else ""))
    if foreign:
        report(f"other producers wrote {pluralize(foreign, 'record')} to {name}, interleaved with the import", "yellow")


@contextmanager
def _import_lock(directory: Path) -> Iterator[None]:
    """Lock the directory, because two concurrent imports would each write every record."""
    lock = open_lock(directory)
    try:
        with suppress(OSError):  # not every file system supports locks
            try:
                lock_file(lock, wait=False)
            except BlockingIOError:
                raise Conflict(f"cannot import {directory}: another import of it is in progress") from None
        yield
    finally:
        os.close(lock)


def _ensure_topic(
    cluster: KafkaClient, directory: Path, *, topic: str | None = None, embedded: bool = False
) -> tuple[str, list[TopicPartition]]:
    """Return the topic's name and partitions, creating the topic if it is missing."""
    try:
        manifest = msgspec.json.decode((directory / ABOUT).read_bytes(), type=_Manifest, strict=False)
    except (OSError, ValueError, RecursionError, msgspec.DecodeError) as error:
        problem = f"cannot import {directory}: {ABOUT} is missing or invalid ({error})"
        raise Refused(problem, hint="use a directory that `hw topic export` wrote") from error
    name, partitions, settings = topic or manifest.name, manifest.partitions, manifest.settings
    if not name:
        raise Refused(f"cannot import {directory}: {ABOUT} has no topic name", hint="pass one after the directory")
    if omitted := [path.name for path in directory.iterdir() if path.name.isdecimal() and int(path.name) >= partitions]:
        problem = f"cannot import {directory}: {ABOUT} omits partition {min(omitted, key=int)}"
        raise Refused(problem, hint="correct `partitions` in that file, or remove the partition's directory")
    if name not in cluster.topics():
        supported = {key: value for key, value in settings.items() if embedded or key not in topics.EMBEDDED_ONLY}
        with suppress(Conflict):  # the platform has just created it from its declaration
            topics.create(cluster, name, partitions, supported)
        cluster.persist(lambda: topics.require_topics(cluster, [name]))
    existing = partitions_of(cluster, name)
    if len(existing) < partitions:
        raise Conflict(
            f"cannot import {directory}: {name} has {pluralize(len(existing), 'partition')}, "
            f"but the export needs {partitions}"
        )
    return name, existing


def _count_imported(cluster: KafkaClient, directory: Path, partition: TopicPartition, span: tuple[int, int]) -> int:
    """The number of records already imported into a partition. Raises Conflict if it contains others."""
    start, end = span
    if start == end:
        return 0
    # The import began at the first existing record, or at 0 if retention has since deleted some.
    counts = [
        end - first_offset
        for first_offset in {start, 0}
        if _match(cluster, directory, partition, (first_offset, start, end))
    ]
    if len(counts) != 1:
        or_empty = f", or delete this topic's records: hw topic empty {partition[0]} --yes"
        raise Conflict(
            f"cannot import {directory}: {partition[0]} already contains other records",
            hint=f"specify another topic{'' if is_reserved(partition[0]) else or_empty}",
        )
    return counts[0]


def _match(cluster: KafkaClient, directory: Path, partition: TopicPartition, span: tuple[int, int, int]) -> bool:
    """Whether an import that began at `span[0]` accounts for the records from `span[1]` to `span[2]`."""
    at, start, end = span
    existing = _ExistingRecords(read_batches(cluster, partition, start, end))
    compacted = Compacted() if "compact" in cluster.topic_configs(partition[0]).get("cleanup.policy", "") else None
    for batch in _batches(directory / str(partition[1])):
        first, at = at, at + _records(batch)
        if at <= start:
            continue
        if first < start:
            return False
        if existing.has(batch, first):
            if compacted:
                compacted.leaves(batch, first, existing.take(at))
            else:
                existing.skip()
        else:
            expected = batch if at <= end else _first_records(batch, end - first)  # the cluster stored only a part
            actual = existing.take(min(at, end))
            if not (
                compacted.leaves(expected, first, actual) if compacted else _has_same_records(expected, first, actual)
            ):
                return False
        if at >= end:
            return not (compacted and compacted.missing)
    return False


class _ExistingRecords:
    """The records of a partition, in offset order."""

    def __init__(self, batches: Iterator[StoredBatch]) -> None:
        self._batches = batches
        self._next: StoredBatch | None = next(batches, None)
        self._remainder: list[Record] = []  # the rest of a partly consumed batch

    def has(self, batch: bytes, offset: int) -> bool:
        """Whether exactly this batch comes next, at this offset."""
        stored = self._next
        if self._remainder or stored is None or not stored.counts or stored.header.base_offset != offset:
            return False
        return without_producer(stored.header, stored.data)[_CRC_AT:] == batch[_CRC_AT:]

    def skip(self) -> None:
        """Skip the next batch."""
        self._next = next(self._batches, None)

    def take(self, end: int) -> list[Record]:
        """Consume the records before the offset `end`."""
        while self._next is not None and self._next.header.base_offset < end:
            self._remainder += self._next.records
            self.skip()
        records = [record for record in self._remainder if record.offset < end]
        self._remainder = self._remainder[len(records) :]
        return records


def _has_same_records(batch: bytes, at: int, existing: Sequence[Record]) -> bool:
    return [record._replace(offset=offset) for offset, record in enumerate(unpack(batch), at)] == list(existing)


def _first_records(batch: bytes, count: int) -> bytes:
    """The first records of a batch."""
    return seal(pack(unpack(batch)[:count]), 0)


def _skip_records(batches: Iterable[bytes], count: int) -> Iterator[bytes]:
    """Drop the first `count` records, which are already written."""
    for batch in batches:
        size = _records(batch)
        if count == 0:
            yield batch
        elif count < size:
            yield seal(pack(unpack(batch)[count:]), 0)
        count = max(0, count - size)


class Compacted:
    """Tracks the records of a compacted topic. `missing` holds keys whose record is gone but not yet superseded."""

    def __init__(self) -> None:
        self.missing: set[bytes | None] = set()

    def leaves(self, batch: bytes, at: int, existing: Sequence[Record]) -> bool:
        """Whether compaction could have reduced a batch written at this offset to the records in `existing`."""
        left = {record.offset: record for record in existing}
        for offset, record in enumerate(unpack(batch), at):
            if left.get(offset) == record._replace(offset=offset):
                del left[offset]
                self.missing.discard(record.key)
            elif record.value is None:  # tombstones expire
                self.missing.discard(record.key)
            else:
                self.missing.add(record.key)
        return not left


def _send(cluster: KafkaClient, partition: TopicPartition, batches: Iterable[bytes], at: int) -> tuple[int, int]:
    """Write batches from offset `at`. Returns the number of records written, and of foreign ones in between."""
    count = foreign = 0
    for batch in batches:
        offset, records = cluster.append_batch(partition, _FROM_0 + batch[len(_FROM_0) :]), _records(batch)
        count, foreign, at = count + records, foreign + offset - at, offset + records
    return count, foreign


def _records(batch: bytes) -> int:
    header = read_header(batch)
    assert header is not None
    return header.records


def _batches(directory: Path) -> Iterator[bytes]:
    """The batches to send for the files of a partition."""
    for path in sorted(directory.glob("*.log")):
        if not path.stat().st_size:
            continue
        with path.open("rb") as file, mmap(file.fileno(), 0, access=ACCESS_READ) as pages, memoryview(pages) as data:
            at = 0
            while at < len(data):
                header = read_header(data, at)
                batch = b"" if header is None else bytes(data[at : at + header.size])
                if header is None or fault(header, batch):
                    raise Corrupt(
                        f"cannot import {path}: incomplete or corrupt batch at byte {at}",
                        hint="earlier batches may have been imported; repair the file and rerun the command to resume",
                    )
                if header.records:
                    yield without_gaps(header, batch)
                at += header.size


def without_gaps(header: BatchHeader, batch: bytes) -> bytes:
    """Repack a batch if compaction left offset gaps, which brokers reject from a producer. Pure."""
    return batch if header.records == header.last_offset_delta + 1 else seal(pack(unpack(batch)), 0)
