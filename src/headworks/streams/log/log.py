"""The log: all topics of one home, stored in Kafka's file formats. No sockets, no asyncio, no clock.

    log = Log.open(home, wake=lambda: loop.call_soon_threadsafe(log.advance))
    topic = log.create("orders", partitions=3, configs={"retention.ms": "3600000"})
    partition = log.partition("orders", 0)
    result = partition.append(batches, now_ms=now_ms)        # written, not yet synced
    partition.when(result.last_offset + 1, send_response)    # called once the high watermark reaches it
    fetched = partition.read(offset, bytes_max=1 << 20, isolation=COMMITTED)

**One thread owns a log** and makes all calls. The log's own threads only sync files. They call `wake`, and the owner
then calls `advance()`, which raises high watermarks and runs waiting callbacks. Without an event loop, `log.flush()`
waits for the disk and does the same.

Times are milliseconds since the epoch. `protocol/error_codes.py` translates error codes for clients. `Unavailable` with
the code "disk" is recoverable; with "broken", the state of the disk is unknown and the broker must stop.

Read next: `partition.py`, `journal_partition.py` (another process's journal as a partition), `committed_reader.py`
(reading without the broker), `topic_settings.py`, `producer_state.py` (idempotence and transactions), `sync_threads.py`
and `redo_log.py` (one sync for many small appends).
"""

import os
import shutil
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from itertools import chain
from pathlib import Path
from uuid import NAMESPACE_URL, UUID, uuid4, uuid5

from msgspec.structs import replace

from headworks.errors import Conflict, Corrupt, Denied, Error, NotFound, Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.disk_space import disk_space
from headworks.foundation.timeline import Moment
from headworks.home import Layout
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file
from headworks.streams.log import topic_metadata
from headworks.streams.log.compaction_jobs import MaintenanceJob, due_compaction
from headworks.streams.log.journal_partition import JournalPartition
from headworks.streams.log.open_files import OpenFiles, exhausted, is_exhausted, own_shares
from headworks.streams.log.partition import Partition
from headworks.streams.log.partition_sync import LogEnd
from headworks.streams.log.producer_state import OpenTransaction
from headworks.streams.log.reader import Reader
from headworks.streams.log.recovery.redo_replay import LOCK_NAME
from headworks.streams.log.recovery.repair import REQUEST_NAME, RepairJob
from headworks.streams.log.redo_log import RedoLog
from headworks.streams.log.retention import NO_READERS, apply_retention, apply_size_limit
from headworks.streams.log.segment import base_offsets, sync_directory
from headworks.streams.log.sync_threads import SyncThreads
from headworks.streams.log.topic_metadata import Topic
from headworks.streams.log.topic_settings import SEGMENT_BYTES_MIN, TopicSettings, settings_of

Call = Callable[[], None]
Guard = Callable[[str, bool], bool]  # (topic name, written by the platform) -> whether access is allowed
IDS_NAME = "producer-ids"
MAINTENANCE_BATCH = 50  # partitions per call of `maintain`
SEGMENTS_PER_LOW_SPACE = 4  # with the default retention, so that a small disk can be trimmed in time
UNDELETED = "the files of a deleted topic with this name are still in use"
PRODUCER_IDS = 1000  # reserved per block


class Log:
    """The topics and partitions of a home. Create it with `Log.open`."""

    def __init__(self, home: Path, lock_fd: int, wake: Call, soon: Callable[[Call], None] | None) -> None:
        self.home = home
        self._data, self._metadata = home / Layout.TOPICS, home / Layout.TOPIC_SETTINGS
        self._lock_fd = lock_fd
        self._topics, damaged = topic_metadata.load(self._metadata)
        self.undescribed = {name: error for name, error in damaged.items() if not name.startswith("__")}
        self._names: dict[UUID, str] = {}  # by id, derived from `_names_of`
        self._names_of: Mapping[str, Topic] = {}
        self._partitions: dict[tuple[str, int], Partition] = {}
        self._mounted: dict[str, list[JournalPartition]] = {}
        self.files = OpenFiles(own_shares().files)
        self._due: list[tuple[str, int]] = []
        self._damaged: dict[tuple[str, int], Corrupt] = {}  # reopened once per maintenance round, not on every request
        self.problems: dict[tuple[str, int], str] = {}  # errors of corrupt partitions and of failed maintenance
        self.shortage = ""  # the resource that was exhausted at the last check
        self.partitions_default = 1  # for topics created without a partition count
        self.guard: Guard | None = None  # the permissions of the current client
        self.readers = NO_READERS
        self.on_roll: Call = lambda: None  # called when a full segment has been synced
        self.before_close: list[Call] = []  # stops the threads that run the jobs of `maintain`
        self._low_bytes = disk_space(self._data).low_bytes
        self._producer_ids = range(0)  # reserved but not yet assigned
        self._broken = ""
        self._deletions = topic_metadata.unfinished_deletions(self._metadata)  # markers, by topic name
        self._complete_deletions()
        self._adopt()
        self.redo = RedoLog(home)
        self._sync_threads = SyncThreads(wake, self.redo)
        self._call_soon = soon
        self._unsynced: list[Partition] = []

    @classmethod
    def open(cls, home: Path, *, wake: Call | None = None, soon: Callable[[Call], None] | None = None) -> Log:
        """Open or create the log of a home. Raise `Conflict` if another process has locked it.

        `soon` defers a call to the end of the owner's turn, where syncs are started.
        """
        for name in (Layout.TOPICS, Layout.TOPIC_SETTINGS):
            (home / name).mkdir(mode=0o700, parents=True, exist_ok=True)
        fd = open_descriptor(home / Layout.TOPIC_SETTINGS / LOCK_NAME, os.O_RDWR | os.O_CREAT, 0o640)
        try:
            lock_file(fd, wait=False)
            return cls(home, fd, wake or (lambda: None), soon)
        except BlockingIOError:
            os.close(fd)
            raise Conflict(f"cannot open the log in {home}: it is locked by another process") from None
        except BaseException:
            os.close(fd)
            raise

    # --- the disk ---------------------------------------------------------------------------------------------------

    def _request_sync(self, partition: Partition) -> None:
        """Request a sync. With `soon`, defer it so that writes that arrived together share it."""
        if self._call_soon is None:
            self._sync_threads.request_sync([partition])
            return
        if not self._unsynced:
            self._call_soon(self._sync)
        self._unsynced.append(partition)

    def _sync(self) -> None:
        partitions, self._unsynced = self._unsynced, []
        if self._sync_threads.request_sync(partitions, may_block=all(partition.is_calm for partition in partitions)):
            self.advance()

    def advance(self) -> None:
        """Apply finished syncs: raise high watermarks and run callbacks. Raise `Unavailable` if a sync failed."""
        for partition, written, error in self._sync_threads.take():
            if error:
                self._mark_broken(error)
            elif partition and written and not partition.broken:
                self._advance_partition(partition, written)

    def _advance_partition(self, partition: Partition, written: LogEnd) -> None:
        partition.advance(written)
        if partition.rolled:  # a fast producer would leave thousands of segments until the next maintenance
            partition.rolled = False
            with suppress(OSError, Unavailable):  # the next maintenance retries
                apply_size_limit(partition, self.readers)
            self.on_roll()

    def flush(self) -> None:
        """Wait until all writes are durable, including those that the callbacks make."""
        while waiting := [p for p in self._partitions.values() if p.high_watermark < p.end and not p.broken]:
            for partition in waiting:
                try:
                    self._advance_partition(partition, partition.sync())
                except OSError as error:
                    self._mark_broken(error)
        self.advance()

    def _mark_broken(self, error: OSError) -> None:
        self._broken = f"fsync failed ({error.strerror})"
        for partition in self._partitions.values():
            partition.broken = self._broken
        raise Unavailable(
            f"cannot sync the log in {self.home}: {error.strerror}", hint="restart the broker", code="broken"
        ) from error

    def close(self) -> None:
        """Sync and release the lock. A log that is never closed (kill -9) is recovered when next opened."""
        for stop in self.before_close:
            stop()
        self._sync_threads.close()
        try:
            for partition in self._partitions.values():
                partition.close()
            if not self._broken:
                self.redo.checkpoint()
        finally:
            self.redo.close()
            self._partitions.clear()
            os.close(self._lock_fd)

    def __enter__(self) -> Log:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # --- topics -----------------------------------------------------------------------------------------------------

    @property
    def topics(self) -> Mapping[str, Topic]:
        """All topics that the current client may use, sorted by name."""
        if self.guard is None:
            return self._topics
        return {name: topic for name, topic in self._topics.items() if self.may_use(name)}

    def may_use(self, name: str) -> bool:
        """Whether the current client may use a topic."""
        topic = self._topics.get(name)
        is_ours = topic is not None and topic.internal and not topic.read_only  # the broker needs it for its responses
        return self.guard is None or is_ours or self.guard(name, topic is not None and topic.read_only)

    def check_shared(self, name: str) -> None:
        """Raise Denied when the current client may not use this topic."""
        if not self.may_use(name):
            hint = "other users may read and write the topics in `shared_topics:`, but not delete or reconfigure them"
            raise Denied(f"cannot use topic {name!r}: it belongs to another user", hint=hint, code="not_shared")

    def topic(self, name: str) -> Topic:
        """Look up a topic. Raise if it is forbidden, unknown or has corrupt metadata."""
        topic = self._topics.get(name)
        self.check_shared(name)
        if name in self.undescribed:
            raise self.undescribed[name].with_traceback(None)
        if topic is None:
            raise NotFound(f"cannot find the topic {name!r}", code="unknown_topic", topic=name)
        return topic

    def name_of(self, topic_id: UUID) -> str:
        """The name of the topic with this id."""
        if self._names_of is not self._topics:
            self._names, self._names_of = {topic.id: topic.name for topic in self._topics.values()}, self._topics
        if topic_id not in self._names:
            raise NotFound(f"cannot find a topic with the id {topic_id}", code="unknown_topic_id")
        return self._names[topic_id]

    def check_new(self, name: str, partitions: int = 1, configs: Mapping[str, str] | None = None) -> None:
        """Raise what `create` would raise."""
        topic_metadata.check(name, partitions, configs or {})
        if name in self.undescribed:
            raise self.undescribed[name].with_traceback(None)
        if name in self._topics:
            raise Conflict(f"cannot create topic {name!r}: it already exists", code="topic_exists", topic=name)
        topic_metadata.check_file_name(self._metadata, name, chain(self._topics, self.undescribed))
        self._complete_deletions()
        if name.lower() in map(str.lower, self._deletions):
            raise Unavailable(f"cannot create topic {name!r}: {UNDELETED}", hint="try again later", code="disk")
        if not name.startswith("__"):  # the broker's own topics are always created
            self._check_room(partitions)

    @property
    def partition_count(self) -> int:
        """The total number of partitions, excluding read-only topics."""
        return sum(topic.partitions for topic in self._topics.values() if not topic.read_only)

    def _check_room(self, more: int) -> None:
        topic_metadata.check_room(self._data, self.partition_count, more)

    def create(
        self,
        name: str,
        *,
        partitions: int = 1,
        configs: Mapping[str, str] | None = None,
        internal: bool = False,
        now_ms: int = 0,
    ) -> Topic:
        """Create a topic durably."""
        self.check_new(name, partitions, configs)
        configs = dict(configs or {})
        topic = Topic(name, uuid4(), partitions, configs, settings_of(configs), internal, created_ms=now_ms)
        self._save(topic, new=range(partitions))
        return topic

    def _save(self, topic: Topic, new: Iterable[int] = ()) -> None:
        """Save the metadata, and create the `new` partitions' directories so that a later removal is detected."""
        try:
            for number in new:
                self._directory(topic.name, number).mkdir(exist_ok=True)
            if new:
                sync_directory(self._data)
            topic_metadata.save(self._metadata, topic)
        except OSError as error:
            raise Unavailable(
                f"cannot write the metadata of topic {topic.name!r}: {error.strerror}", code="disk"
            ) from error
        self._topics = dict(sorted({**self._topics, topic.name: topic}.items()))

    def delete(self, name: str) -> None:
        """Delete a topic and its records."""
        topic = self._writable(name)
        self._deletions[name] = topic_metadata.mark_deleted(self._metadata, name)
        self._damaged = {key: error for key, error in self._damaged.items() if key[0] != name}
        self.problems = {key: problem for key, problem in self.problems.items() if key[0] != name}
        self._topics = {other: kept for other, kept in self._topics.items() if other != name}
        for number in range(topic.partitions):
            partition = self._partitions.pop((name, number), None)
            if partition:
                self.files.forget(partition)
                partition.abandon()
        self._complete_deletions()

    def grow(self, name: str, partitions: int) -> Topic:
        """Increase the number of partitions to `partitions`."""
        topic = self._writable(name)
        if partitions <= topic.partitions:
            raise Refused(
                f"cannot resize {name!r} from {topic.partitions} to {partitions} partitions: the number of partitions "
                "can only increase",
                code="invalid_partitions",
            )
        topic_metadata.check(name, partitions, {})
        self._check_room(partitions - topic.partitions)
        self._save(replace(topic, partitions=partitions), new=range(topic.partitions, partitions))
        return self._topics[name]

    def configure(self, name: str, changes: Mapping[str, str | None]) -> Topic:
        """Change settings. None restores the default."""
        topic = self._writable(name)
        merged = {**topic.configs, **changes}
        configs = {key: value for key, value in merged.items() if value is not None}
        topic = replace(topic, configs=configs, settings=settings_of(configs))
        self._save(topic)
        for (other, _), partition in self._partitions.items():
            if other == name:
                partition.settings = self._settings(topic)
        return topic

    def _settings(self, topic: Topic) -> TopicSettings:
        if not topic.has_default_retention or "segment.bytes" in topic.configs or not self._low_bytes:
            return topic.settings
        segment_bytes = max(SEGMENT_BYTES_MIN, self._low_bytes // SEGMENTS_PER_LOW_SPACE)
        return replace(topic.settings, segment_bytes=min(topic.settings.segment_bytes, segment_bytes))

    def _writable(self, name: str) -> Topic:
        topic = self.topic(name)
        if topic.read_only:
            raise Refused(f"cannot change {name!r}: it is managed by the platform", code="read_only")
        return topic

    def mount(self, name: str, *directories: Path) -> Topic:
        """Expose other processes' journals as a read-only topic. Mounts are not persistent."""
        topic_metadata.check(name, len(directories), {})
        if name in self._topics and name not in self._mounted:
            raise Conflict(
                f"cannot mount {name!r}: a topic with that name already exists", code="topic_exists", topic=name
            )
        topic = Topic(name, uuid5(NAMESPACE_URL, f"mounted:{name}"), len(directories), internal=True, read_only=True)
        known = {mounted.folder: mounted for mounted in self._mounted.get(name, [])}
        self._mounted[name] = [
            known.pop(directory) if directory in known else JournalPartition(directory) for directory in directories
        ]
        for mounted in known.values():
            self._close(mounted)
        self._topics = dict(sorted({**self._topics, name: topic}.items()))
        return topic

    def unmount(self, name: str) -> None:
        """Remove a mounted topic, leaving its journals intact."""
        for mounted in self._mounted.pop(name, []):
            self._close(mounted)
        self._topics = {other: kept for other, kept in self._topics.items() if other != name}

    def _close(self, mounted: JournalPartition) -> None:
        self.files.forget(mounted)
        mounted.close()

    def refresh(self) -> None:
        """Poll the mounted topics that have waiting clients."""
        for partitions in self._mounted.values():
            for mounted in partitions:
                if mounted.watched:
                    with suppress(Error):  # the waiting client reads again, and gets the error
                        mounted.refresh()

    # --- partitions -------------------------------------------------------------------------------------------------

    def partition(self, name: str, number: int = 0) -> Partition | JournalPartition:
        """Return a partition, opening and recovering it on first use. Partitions of mounted topics are read-only."""
        if self.guard is not None:
            self.check_shared(name)
        cached = self._partitions.get((name, number))
        if cached is not None:
            if not cached.closed:
                return cached
            self.files.forget(cached)
        topic = self.topic(name)
        if not 0 <= number < topic.partitions:
            raise NotFound(f"cannot find partition {number} of {name!r}", code="unknown_topic", topic=name)
        if topic.read_only:
            mounted = self._mounted[name][number]
            self.files.opened(mounted)
            mounted.refresh()
            return mounted
        if self._broken:
            raise Unavailable(f"cannot open {name}-{number}: {self._broken}", hint="restart the broker")
        if (name, number) in self._damaged:
            raise self._damaged[name, number].with_traceback(None)
        directory = self._directory(name, number)
        try:
            self.redo.forget(directory.name)
        except OSError as error:
            self._sync_threads.report(error)
            self._mark_broken(error)
        removal_error = None if directory.exists() else topic_metadata.missing_directory_error(directory)
        try:
            if removal_error and not topic.internal:
                raise removal_error  # an empty replacement would reuse offsets
            partition = Partition(directory, self._settings(topic), self._request_sync, internal=topic.internal)
            partition.stage_positions = lambda: self.readers.stage_positions(partition)
            partition.damage |= {-1: removal_error} if removal_error else {}
        except OSError as error:
            if is_exhausted(error):
                raise exhausted(f"open {name}-{number}", error) from error
            raise Unavailable(f"cannot open {name}-{number}: {error.strerror}", code="disk") from error
        except Corrupt as error:
            self._damaged[name, number] = error
            raise
        self._partitions[name, number] = partition
        partition.segments.on_open = lambda: self.files.opened(partition)
        self.files.opened(partition)
        return partition

    def open_partitions(self) -> list[Partition]:
        """The open partitions. After a round of `maintain`, they include all that have records."""
        return [partition for partition in self._partitions.values() if not partition.closed]

    def open_transactions(self) -> list[tuple[tuple[str, int], OpenTransaction]]:
        """The open transactions of all open partitions, with their (topic, partition). `maintain` opens the rest."""
        return [(key, transaction) for key, opened in self._partitions.items() for transaction in opened.transactions()]

    @property
    def round_complete(self) -> bool:
        """Whether `maintain` has visited all partitions and would start again."""
        return not self._due

    def maintain(self, now_ms: int, now: Moment | None = None) -> list[MaintenanceJob]:
        """Apply retention to the next few partitions, and return their due jobs. Call it every second.

        Call each job's `run` in any thread, then `finish` in the owner's, even if `run` raised. `now` adds the history
        of the clock to `now_ms`. No job may run after `close`; see `before_close`.
        """
        now = now or Moment.at(now_ms / 1000)
        if not self._due:
            topics = [topic for topic in self._topics.values() if not topic.read_only]
            self._due = [(topic.name, number) for topic in topics for number in range(topic.partitions)]
            self.shortage = ""
            self._refresh_redo()
            self._complete_deletions()
        batch, self._due = self._due[:MAINTENANCE_BATCH], self._due[MAINTENANCE_BATCH:]
        jobs: list[MaintenanceJob] = []
        for key in batch:
            self._damaged.pop(key, None)  # it may have been repaired
            try:
                job = self._maintain_partition(*key, now_ms, now)
                damage = self._partitions[key].damage if key in self._partitions else {}
                self.problems[key] = "; ".join(error.message for error in damage.values())
                if not damage:
                    del self.problems[key]
                jobs += [job] if job else []
            except (Error, OSError) as error:  # the other partitions still need maintenance
                if is_exhausted(error):
                    self.shortage = str(error)
                else:
                    self.problems[key] = error.message if isinstance(error, Error) else str(error)
        return jobs

    def _refresh_redo(self) -> None:
        try:
            self.redo.refresh()
        except Unavailable as error:
            self.shortage = str(error)
        except OSError as error:
            self._sync_threads.report(error)

    def _maintain_partition(self, name: str, number: int, now_ms: int, now: Moment) -> MaintenanceJob | None:
        directory = self._directory(name, number)
        unused = (name, number) not in self._partitions and directory.exists() and not any(directory.iterdir())
        if name not in self._topics or unused:
            return None
        partition = self.partition(name, number)
        assert isinstance(partition, Partition)
        partition.check_files()
        if partition.closed:
            return self._maintain_partition(name, number, now_ms, now)
        partition.request_late_sync()
        if not partition.cleaning and (directory / REQUEST_NAME).exists():
            return RepairJob(partition, now_ms)
        apply_retention(partition, now_ms, now, self.readers)
        return due_compaction(partition, now_ms, now)

    def verify(self) -> list[Corrupt]:
        """Read every topic in full. Return one error per corrupt segment, with file and position."""
        damaged: list[Corrupt] = []
        for topic in self._topics.values():
            if not topic.read_only:
                for number in range(topic.partitions):
                    partition = self._partitions.get((topic.name, number))
                    if partition:
                        partition.sync()  # unsynced data would count as a write in progress
                    with Reader(self._directory(topic.name, number)) as reader:
                        damaged += reader.verify(gaps=topic.settings.compact)
        return damaged

    def _directory(self, name: str, number: int) -> Path:
        return self._data / f"{name}-{number}"

    def _complete_deletions(self) -> None:
        """Remove the directories of deleted topics. A marker stays while files remain, or the topic would return."""
        for name, marker in list(self._deletions.items()):
            with suppress(OSError):
                directories = topic_metadata.partition_directories(self._data, name)
                for directory in directories:
                    shutil.rmtree(directory, ignore_errors=True)
                if not any(map(_has_files, directories)):
                    marker.unlink(missing_ok=True)
                    del self._deletions[name]

    def _adopt(self) -> None:
        """Recreate the metadata of topics that have segments but lost their metadata file."""
        for directory in self._data.iterdir():
            name, _, number = directory.name.rpartition("-")
            if (
                number.isdigit()
                and name not in self._topics
                and name not in self.undescribed
                and name not in self._deletions
                and base_offsets(directory)
                and not topic_metadata.case_twin(self._metadata, name, chain(self._topics, self.undescribed))
            ):
                self._save(topic_metadata.recreated(name, topic_metadata.partition_directories(self._data, name)))

    def new_producer_id(self) -> int:
        """Return an id that was never assigned before, even across kill -9. A file stores the upper bound."""
        if not self._producer_ids:
            try:
                self._producer_ids = self._reserve_producer_ids()
            except OSError as error:
                raise Unavailable(f"cannot assign a producer id: {error.strerror}", code="disk") from error
        first, self._producer_ids = self._producer_ids[0], self._producer_ids[1:]
        return first

    def _reserve_producer_ids(self) -> range:
        path = self._metadata / IDS_NAME
        try:
            start = int(path.read_text())
        except FileNotFoundError, ValueError:  # new or lost; a reused id would make records look like duplicates
            used = any(base_offsets(directory) for directory in self._data.iterdir())
            start = 1 << 40 | uuid4().int >> 88 if used else 0
        files.replace(path, str(start + PRODUCER_IDS).encode(), durable=True)
        return range(start, start + PRODUCER_IDS)


def _has_files(directory: Path) -> bool:
    """`rmtree` never empties a symlink, so that does not count."""
    if directory.is_symlink() or not directory.is_dir():
        return False
    with os.scandir(directory) as entries:
        return any(entry.is_file() for entry in entries)
