"""The sync threads, which make appends durable while the log's owner accepts more.

Each partition with new records requests a sync once. Appends that arrive during a sync accumulate for the next one, so
a slow disk leads to larger groups, not longer queues. Several threads let the disk merge the syncs of different
partitions. The owner is woken once for all pending results. When few writes are waiting and the disk is fast, the owner
syncs inline, because two context switches would take as long as the sync.

Partitions with a small tail share one sync of the redo log instead (`redo_log.py`).

A failed sync is fatal: the state of the disk is unknown, and a retry could falsely report success.
"""

import threading
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from typing import NamedTuple

from headworks.errors import Unavailable
from headworks.streams.log.partition import Partition
from headworks.streams.log.partition_sync import LogEnd
from headworks.streams.log.redo_log import RedoLog

THREADS = 4
QUICK_S = 0.002  # the longest that an inline sync may block the owner
RETRY_DELAY_S = 0.1  # between attempts to reopen closed files


class SyncResult(NamedTuple):
    """The outcome of a sync: the partition is durable up to `written`, or the sync failed with `error`."""

    partition: Partition | None
    written: LogEnd | None
    error: OSError | None


class SyncThreads:
    """A pool of threads that sync partitions and then call `wake`."""

    def __init__(self, wake: Callable[[], None], redo: RedoLog) -> None:
        self._wake, self._redo = wake, redo
        self._small: deque[Partition] = deque()  # waiting for the redo log
        self._is_commit_queued = False
        self._commit_took_s = QUICK_S
        self._woken = False
        self._took_s = QUICK_S  # the duration of the last sync
        self._stopping = threading.Event()
        self._done: deque[SyncResult] = deque()
        self._requested: SimpleQueue[Callable[[], bool] | None] = SimpleQueue()
        self._threads = [threading.Thread(target=self._run, name="syncing", daemon=True) for _ in range(THREADS)]
        for thread in self._threads:
            thread.start()

    def request_sync(self, partitions: list[Partition], *, may_block: bool = False) -> bool:
        """Queue these partitions for syncing. Their `sync_requested` stays set until the sync begins.

        With `may_block`, fast syncs run inline. Returns whether that produced results for `take`.
        """
        small, large = list[Partition](), list[Partition]()
        for partition in partitions:
            (small if self._redo.is_on and partition.fits_redo_log else large).append(partition)
        self._small += small
        left = self._sync_quickly(large) if may_block else large
        for partition in left:
            self._requested.put(partial(self.sync, partition))
        is_committed = bool(small) and may_block and not left and self._commit_quickly()
        if small and not is_committed and not self._is_commit_queued:
            self._is_commit_queued = True
            self._requested.put(self._commit_queued)
        return is_committed or len(left) < len(large)

    def _commit_quickly(self) -> bool:
        if self._commit_took_s >= QUICK_S or self._redo.is_nearly_full or not self._redo.lock.acquire(blocking=False):
            return False
        try:
            return self._commit()
        finally:
            self._redo.lock.release()

    def _commit_queued(self) -> bool:
        with self._redo.lock:  # partitions gather while the previous commit holds it
            self._is_commit_queued = False
            return self._commit()

    def _commit(self) -> bool:
        """Like `sync`, for all partitions that wait for the redo log. The caller holds its lock."""
        partitions = [self._small.popleft() for _ in range(len(self._small))]
        if not partitions:
            return True
        for partition in partitions:
            partition.sync_requested = False
        began_at = time.perf_counter()
        try:
            ends = self._redo.commit([partition.disk for partition in partitions])
            self._done += [SyncResult(partition, ends[partition.disk], None) for partition in partitions]
        except OSError as error:
            self._done.append(SyncResult(None, None, error))
        except Unavailable:
            self._small += partitions
            return False
        self._commit_took_s = time.perf_counter() - began_at
        return True

    def _sync_quickly(self, partitions: list[Partition]) -> list[Partition]:
        """Sync inline as long as all syncs are expected to finish within `QUICK_S`. Return the remaining partitions."""
        until = time.perf_counter() + QUICK_S
        if len(partitions) > 1 and len(partitions) * self._took_s < QUICK_S:  # the disk works on all at once
            for partition in partitions:
                partition.segments.active.start_writeback()
        for done, partition in enumerate(partitions):
            if time.perf_counter() + (len(partitions) - done) * self._took_s >= until or not self.sync(partition):
                return partitions[done:]
        return []

    def report(self, error: OSError) -> None:
        """Report a sync that failed elsewhere, so that it stops the broker like any other."""
        self._done.append(SyncResult(None, None, error))
        self._wake()

    def take(self) -> list[SyncResult]:
        """Remove and return the pending results."""
        self._woken = False  # cleared first, so that any later result wakes the owner again
        return [self._done.popleft() for _ in range(len(self._done))]

    def _run(self) -> None:
        while (attempt := self._requested.get()) is not None:
            while not attempt() and not self._stopping.wait(RETRY_DELAY_S):
                pass
            if not self._woken:
                self._woken = True
                self._wake()

    def sync(self, partition: Partition) -> bool:
        """Sync a partition in the calling thread.

        Returns False if its files could not be reopened. Nothing is lost, and the caller should retry.
        """
        partition.sync_requested = False  # cleared first, so that any later append requests another sync
        began_at = time.perf_counter()
        try:
            self._done.append(SyncResult(partition, partition.sync(), None))
        except OSError as error:
            self._done.append(SyncResult(partition, None, error))
        except Unavailable:
            return False
        self._took_s = time.perf_counter() - began_at
        return True

    def close(self) -> None:
        """Finish the queued syncs and stop the threads."""
        self._stopping.set()
        for _ in self._threads:
            self._requested.put(None)
        for thread in self._threads:
            thread.join()
