"""Applies the options `retention` and `merge` of an archive, in a thread beside the delivery.

Only files of this writer are touched, including those from before a restore. Its newest file always stays, because it
holds the position and the columns. Sorting runs in a process of low priority, which returns its memory afterwards.
Files are never deleted during a backup, which would miss both the old and the new ones. After a change of
`retention`, the files of a directory stay recoverable for a day (`history/files/recoverable_files.py`).

A stage that has not imported pyarrow runs each round in a child process; see `history/files/arrow_calls.py`.
"""

import logging
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext, suppress
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from headworks.connectors.parquet.declaration import stores_decimals
from headworks.errors import Corrupt, Error, Unavailable
from headworks.foundation.disk_space import disk_space
from headworks.foundation.durations import backoff_s, duration
from headworks.history.files.arrow_calls import exit_with_parent, has_arrow
from headworks.history.files.journal import expired_undo_files, read_journal
from headworks.history.files.recoverable_files import RecoverableFiles
from headworks.history.files.rewrite import Rewrite
from headworks.history.files.storage import DirectoryStorage, Storage, StoredFile
from headworks.history.files.writers import same_writers, writer_of
from headworks.model.signals.spans import KEEPS_STATES_PATH, SignalTopic
from headworks.model.stage.specs import Address
from headworks.native.inherited_files import number_of, popen_options
from headworks.native.programs import popen
from headworks.stage.trusted_time import trusted_now
from headworks.unit.calls import Endpoint, call_once
lazy from headworks.history.files.due_files import expired_files, next_merge
lazy from headworks.history.files.expiry_mark import mark_expired
lazy from headworks.history.files.file_index import TIME_MIN, FileIndex, Summary
lazy from headworks.history.files.last_states import update_last_states  # Arrow's functions take much memory
lazy from headworks.history.files.lineage import lineage_path, read_lineage
lazy from headworks.history.series.summaries import SummaryFiles
lazy from headworks.stage.route import Route

INTERVAL_S_MIN, INTERVAL_S_MAX, FILES_PER_INTERVAL = 5.0, 600.0, 10
RETRY_INTERVALS_MAX = 6
BLOCKED_S = 6 * 3600.0  # of waiting for locks in one round
MERGE_S_MAX = 12 * 3600.0
MERGE_MODULE = "headworks.history.files.merging"
SUMMARIES_MODULE = "headworks.history.series.upkeep"
ROUND_MODULE = "headworks.connectors.parquet.runtime.maintenance"
POLL_S = 0.2
STATE_ATTEMPTS_MAX = 3  # in a bucket that may be unreachable, or full
log = logging.getLogger("headworks")


class _ChildRoute(NamedTuple):
    """The part of a `Route` that a round needs."""

    target: Address
    target_group: str
    stopping: threading.Event


class Maintenance:
    """`warning` describes the last round if it failed."""

    def __init__(self, route: Route | _ChildRoute, storage: Storage, every_s: float) -> None:
        options = route.target.options
        self._route, self._storage = route, storage
        self._keep_s = duration(options["retention"]) if "retention" in options else 0.0
        self._merges = "merge" in options
        self._interval_s = min(max(FILES_PER_INTERVAL * every_s, INTERVAL_S_MIN), INTERVAL_S_MAX)
        self._home = os.environ.get("HEADWORKS_HOME", "")
        self._recoverable = RecoverableFiles(storage) if isinstance(storage, DirectoryStorage) else None
        self._is_started, self._blocked_s = False, 0.0
        self._state_failures = 0
        self.warning = ""

    def start(self) -> None:
        """Run until the stage stops, also while it cannot write: retention may free the disk. Idempotent."""
        if self._is_started:
            return
        self._is_started = True
        if self._keep_s or self._merges or (self._recoverable and self._recoverable.has_state):
            threading.Thread(target=self._run, name="archive maintenance", daemon=True).start()

    def _has_recoverable_files(self) -> bool:
        return self._recoverable is not None and self._recoverable.exist

    def _run(self) -> None:
        failures = 0
        while not self._route.stopping.is_set():
            try:
                if isinstance(self._storage, DirectoryStorage) and not has_arrow():
                    self._run_in_child(self._storage)
                else:
                    self.run_once()
                self._summarise()
                failures, self.warning = 0, ""
            except Exception as error:  # the archive must not grow unnoticed, whatever the cause
                if not self._route.stopping.is_set():
                    failures += 1
                    self.warning = f"cannot merge or expire the files of {self._route.target.shown}: {error}"
                    log.warning("%s", self.warning, exc_info=not isinstance(error, Error | OSError))
            self._rest(backoff_s(max(1, failures), self._interval_s, RETRY_INTERVALS_MAX * self._interval_s))

    def _rest(self, wait_s: float) -> None:
        """Wait for the next round, which comes early if it can free a low disk."""
        while wait_s > INTERVAL_S_MIN and self._has_recoverable_files():
            assert isinstance(self._storage, DirectoryStorage)
            wait_s -= INTERVAL_S_MIN
            with suppress(OSError):
                if self._route.stopping.wait(INTERVAL_S_MIN) or disk_space(self._storage.directory).is_low:
                    return
        self._route.stopping.wait(wait_s)

    def _summarise(self) -> None:
        """Trends are right without summaries, so a failure is only logged."""
        if not isinstance(storage := self._storage, DirectoryStorage):
            return
        try:
            listed = storage.list_files()
            writers = same_writers(storage, listed, writer_of(self._route.target_group))
            own = [file for file in listed if file.name.writer in writers]
            if SummaryFiles(storage.summaries_directory, {}).is_due(own, round(time.time() * 1000)):
                self._child_output(SUMMARIES_MODULE, storage, own)
        except (Error, OSError) as error:
            if not self._route.stopping.is_set():
                log.info("cannot summarise the files of %s: %s", self._route.target.shown, error)

    def _run_in_child(self, storage: DirectoryStorage) -> None:
        """The child takes the locks itself, and a round may be killed at any point. A new archive needs none."""
        if not (storage.list_files() or RecoverableFiles(storage).has_state or read_journal(storage).corrections):
            return
        endpoint = Endpoint()
        env = {**os.environ, "HEADWORKS_SOCKET": endpoint.path, "HEADWORKS_TOKEN": endpoint.token}
        request = (self._route.target, self._route.target_group)
        output = self._child_output(ROUND_MODULE, storage, request, env=env)
        messages, failure = msgspec.json.decode(output, type=tuple[list[tuple[int, str]], str])
        for level, message in messages:
            log.log(level, "%s", message)
        if failure:
            raise Unavailable(failure)

    def run_once(self) -> None:
        """Do all work that is due. A recompute can take its turn between two merges."""
        self._blocked_s, storage = 0.0, self._storage
        if not isinstance(storage, DirectoryStorage):
            self._expire(FileIndex(storage), nullcontext())
            return
        rewrite, index = Rewrite(storage.directory, storage.prefix, self._pause, self._home), FileIndex(storage)
        while True:
            with rewrite.exclusive() as lock:
                rewrite.complete()
                self._restore_or_free(rewrite)
                remaining = self._expire(index, rewrite.unobserved())
                self._expire_undo_files(storage, rewrite)
                if not self._may_merge() or not (originals := next_merge(remaining, index, time.time())):
                    return
                rewrite.staged.mkdir()
                superseded = self._prepare(storage, originals, lock)
                rewrite.commit(superseded)
            log.info("merged %s files of %s", len(superseded), self._route.target.shown)
            self._pause(POLL_S)

    def _restore_or_free(self, rewrite: Rewrite) -> None:
        assert self._recoverable is not None
        if self._recoverable.are_needed_by(self._keep_s):
            with rewrite.unobserved():
                count = self._recoverable.restore()
            log.info("restored %s expired files of %s", count, self._route.target.shown)
        elif self._recoverable.exist and self._recoverable.are_due(trusted_now()):
            self._recoverable.discard()
        self._recoverable.note_retention(self._keep_s)

    def _may_merge(self) -> bool:
        """Original files must be merged in order, so merging waits while earlier ones can return."""
        assert self._recoverable is not None
        return self._merges and not any(name.is_original for name in self._recoverable.names())

    def _expire(self, index: FileIndex, unobserved: AbstractContextManager[None]) -> list[StoredFile]:
        """Returns the writer's remaining files. A damaged one is reported after the others have been deleted."""
        listed = self._storage.list_files()
        writers = same_writers(self._storage, listed, writer_of(self._route.target_group))
        summaries, damage = dict[StoredFile, "Summary"](), None
        for file in _without_newest([file for file in listed if file.name.writer in writers], self._route):
            self._pause(0)
            try:
                if not index.summary(file).is_stage_output:
                    raise Corrupt(f"{file.name.text} was not written by a stage", hint="move the file away")
                summaries[file] = index.summary(file)
            except Corrupt as error:
                damage = damage or error
        index.save(listed)
        if expired := expired_files(summaries, trusted_now(), self._keep_s) if self._keep_s else []:
            with unobserved:
                self._delete({file: summaries[file] for file in expired})
            note = "; for a day, `hw rollback` restores them" if self._has_recoverable_files() else ""
            log.info("deleted %s expired files of %s%s", len(expired), self._route.target.shown, note)
        if damage:
            raise damage
        return sorted(summaries.keys() - expired)

    def _expire_undo_files(self, storage: DirectoryStorage, rewrite: Rewrite) -> None:
        if not self._keep_s or self._has_recoverable_files():
            return
        before_ms = round(max(0, trusted_now().cutoff(self._keep_s)) * 1000)
        if expired := expired_undo_files(storage, before_ms):
            with rewrite.unobserved():
                for path in expired:
                    path.unlink()

    def _delete(self, expired: dict[StoredFile, Summary]) -> None:
        """The mark is written first, unless the storage is too full. Rows of a wrong clock cannot move it far."""
        before_ms = max((summary.newest_ms + 1 for summary in expired.values() if summary.rows), default=TIME_MIN)
        before_ms = min(before_ms, round((time.time() - self._keep_s) * 1000))
        recoverable = self._recoverable
        keeps = recoverable is not None and recoverable.begin(self._keep_s, trusted_now())
        self._keep_last_states(expired, before_ms)
        with suppress(OSError, Unavailable):
            self._mark(expired, before_ms)
        for file in expired:
            self._pause(0)
            if recoverable and keeps and not file.name.partition:
                recoverable.keep(file)
            else:
                self._storage.delete(file)
        self._mark(expired, before_ms)

    def _mark(self, expired: dict[StoredFile, Summary], before_ms: int) -> None:
        """Advance the expiry mark, and date the merged files before it, so that readers do not report them as lost.

        Until now, the lineage dates such a file by the end of its day, which other files may share.
        """
        storage = self._storage
        mark_expired(storage, before_ms)
        if not isinstance(storage, DirectoryStorage):
            return
        for writer in {file.name.writer for file in expired if file.name.day}:
            path = lineage_path(storage.directory, storage.prefix + writer)
            lineage = read_lineage(path)
            for file, summary in expired.items():
                if (name := file.name.text) in lineage.merged:
                    lineage.merged[name] = min(lineage.merged[name], summary.newest_ms)
            lineage.save(path, TIME_MIN)

    def _keep_last_states(self, expired: Iterable[StoredFile], before_ms: int) -> None:
        """If the disk is full, the files must go anyway. Reports then find that the states are outdated."""
        storage = self._storage
        try:
            if _has_signals() or read_journal(storage).corrections:
                update_last_states(storage, expired, before_ms, lambda: self._pause(0))
            elif storage.read_states():
                storage.write_states(b"")
        except (Error, OSError) as error:
            self._state_failures += 1
            is_stopping, is_transient = self._route.stopping.is_set(), isinstance(error, Unavailable)
            if is_stopping or (is_transient and self._state_failures < STATE_ATTEMPTS_MAX):
                raise
            log.warning("cannot keep the last states of %s: %s", self._route.target.shown, error)
        self._state_failures = 0

    def _prepare(self, storage: DirectoryStorage, originals: Sequence[StoredFile], lock: int) -> list[str]:
        """The process inherits the lock where it can."""
        output = self._child_output(MERGE_MODULE, storage, originals, **popen_options([number_of(lock)]))
        return msgspec.json.decode(output, type=list[str])

    def _child_output(self, module: str, storage: DirectoryStorage, request: object, **options: Any) -> bytes:
        """The process reads the request as a line of JSON, and exits when its stdin closes."""
        command = [sys.executable, "-P", "-m", module, str(storage.directory), storage.prefix]
        if storage.stores_decimals:
            command.append("--decimals")
        pipe = subprocess.PIPE
        with popen(command, stdin=pipe, stdout=pipe, stderr=pipe, **options) as process:
            assert process.stdin is not None
            lifeline, process.stdin = process.stdin, None  # `communicate` would close it
            with lifeline, ExitStack() as cleanup:
                cleanup.callback(process.kill)
                lifeline.write(msgspec.json.encode(request) + b"\n")
                lifeline.flush()
                for _ in range(int(MERGE_S_MAX / POLL_S)):
                    self._pause(0)
                    with suppress(subprocess.TimeoutExpired):
                        output, errors = process.communicate(timeout=POLL_S)
                        break
                else:
                    raise Unavailable("a merge has not finished within 12 hours")
        if process.returncode:
            last_line = errors.decode(errors="replace").strip().rpartition("\n")[2]
            raise Unavailable(last_line or f"the merge exited with status {process.returncode}")
        return bytes(output)

    def _pause(self, wait_s: float) -> None:
        self._blocked_s += wait_s
        if self._route.stopping.wait(wait_s):
            raise Unavailable("the stage is stopping")
        if self._blocked_s > BLOCKED_S:
            raise Unavailable("a query, backup or recompute has been using them for hours")


def _has_signals() -> bool:
    """Whether the keys of the topic are devices. Other archives must not keep any row beyond their retention."""
    endpoint = Endpoint()
    if not (endpoint.path and endpoint.token):
        return True
    with suppress(Error, OSError):  # in doubt, keep them until the next expiry
        return msgspec.json.decode(call_once(endpoint, "GET", KEEPS_STATES_PATH), type=SignalTopic).has_signals
    return True


def _without_newest(own: Sequence[StoredFile], route: Route | _ChildRoute) -> Iterator[StoredFile]:
    writer = writer_of(route.target_group)
    numbers = {file: file.name.number for file in own if file.name.is_original and file.name.writer == writer}
    newest = max(numbers.values(), default=0)
    return (file for file in own if numbers.get(file) != newest)


class _Messages(logging.Handler):
    """Collects the log of a round for the stage."""

    def __init__(self) -> None:
        super().__init__()
        self.entries = list[tuple[int, str]]()

    def emit(self, record: logging.LogRecord) -> None:
        self.entries.append((record.levelno, record.getMessage()))


def main() -> None:
    """Runs one round. Arguments: the directory and the prefix. Prints the log, and the error if there is one."""
    target, group = msgspec.json.decode(sys.stdin.buffer.readline(), type=tuple[Address, str])
    exit_with_parent()
    log.addHandler(messages := _Messages())
    log.setLevel(logging.INFO)
    route, failure = _ChildRoute(target, group, threading.Event()), ""
    storage = DirectoryStorage(Path(sys.argv[1]), sys.argv[2], stores_decimals=stores_decimals(target))
    try:
        Maintenance(route, storage, every_s=0.0).run_once()
    except (Error, OSError) as error:
        failure = str(error)
    sys.stdout.buffer.write(msgspec.json.encode((messages.entries, failure)))


if __name__ == "__main__":
    main()
