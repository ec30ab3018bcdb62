"""Executes this process's requests in groups, with optimistic concurrency control.

Queued requests run against the replica and are sent as one `multi` while the next group accumulates. The `multi` is
conditional on the head's version, so it succeeds only if no other process has written meanwhile, and every result, even
of a read, reflects the latest state. Otherwise nothing is applied, the replica catches up from the log, and the group
is retried.

If the connection is lost before the response, the outcome is unknown. Once the session has reconnected, ZooKeeper
accepts nothing from the old connection, so one read of the log settles it. Requests whose callers have given up are not
resent.

Next: `housekeeper.py`.
"""

import asyncio
import secrets
from collections import deque
from collections.abc import Callable
from typing import Any

import msgspec
from kazoo.exceptions import BadVersionError, ConnectionLoss, NoNodeError
from msgspec import Struct

from headworks.errors import Corrupt, Denied, Error, Unavailable
from headworks.store.errors import NotSent
from headworks.store.types import Batch
from headworks.store.zookeeper.draft import Draft, Rules
from headworks.store.zookeeper.history import ZookeeperHistory, numbered
from headworks.store.zookeeper.log import Commits, Head, ZookeeperLog
from headworks.store.zookeeper.replica import Replica
from headworks.store.zookeeper.session import (
    Change,
    Check,
    Create,
    Rejected,
    Remove,
    SetData,
    ZookeeperSession,
    refusal,
)
from headworks.store.zookeeper.tree import ReadableTree
from headworks.store.zookeeper.write_priority import WritePriority

WAITING_MAX = 100_000
GROUP_MAX = 256
GROUP_BYTES = 384 * 1024
MULTI_BYTES = 1_000_000  # ZooKeeper accepts 1,048,575 bytes per request (jute.maxbuffer)
QUIET_S = 0.002  # a lone writer sends its next request within this time
RETRY_S = 0.02
REFUSED_S = 1.0
LOADS_MAX = 10
REVS_BETWEEN_EPOCHS = 1_000_000  # so that no revision of a lost history is used again
ENDED_MAX = 10_000  # leases
CLOSE_S = 1.0  # time to finish background work when no requests are queued


class Request(Struct, eq=False):
    """`work` runs on a draft, possibly more than once. `size_bytes` estimates how much it writes."""

    work: Callable[[Draft], Any]
    answer: asyncio.Future[Any]
    size_bytes: int = 0


class Sequencer:
    """The sole writer of the replica. `open` loads the store, and `close` completes the queued requests."""

    def __init__(self, session: ZookeeperSession, log: ZookeeperLog, rules: Rules) -> None:
        self.history = ZookeeperHistory(session, log)
        self._session = session
        self._log = log
        self._rules = rules
        self._tree = ReadableTree(log.root, log.folder, "/zookeeper")
        self._replica = Replica()
        self._head = Head("")
        self._version: int | None = None  # of the head; None: the replica may be behind
        self._last: Commits | None = None  # used to detect a restored log
        self._lost: Head | None = None  # a head that ZooKeeper has lost
        self._connection = 0  # the connection on which the version was read
        self._is_new_connection = True  # nothing has been read on that connection yet
        self._has_changed = False
        self._ended: set[int] = set()  # leases
        self._write_priority = WritePriority(session, f"{log.folder}/turn")
        self._waiting: deque[Request] = deque()
        self._in_flight: list[Request] = []
        self._to_retry: list[Request] = []  # the last group, if it must be retried
        self._is_behind_a_write = False  # whether a `multi` has reached ZooKeeper since that group was queued
        self._wake = asyncio.Event()
        self._closing = False
        self._broken: Error | None = None
        self._task: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Load the store, or create it."""
        while self._task is None:
            await self._session.ready()
            try:
                await self._adopt_connection()
                await self._load()
                self._task = asyncio.create_task(self._run(), name="store")
            except ConnectionLoss:
                if self._session.refusal:
                    raise Denied(f"cannot open the store in ZooKeeper: {self._session.refusal}") from None
                await asyncio.sleep(RETRY_S)

    @property
    def head(self) -> Head:
        """The latest head known to this process."""
        return self._head

    def submit(self, request: Request) -> None:
        """Queue a request. Raises `NotSent` if it cannot be accepted."""
        if self._broken is not None:
            raise self._broken
        if self._closing:
            raise NotSent("cannot use the store: it is closed")
        if len(self._waiting) >= WAITING_MAX:
            raise NotSent(f"cannot write to the store: {WAITING_MAX} requests are already queued")
        self._waiting.append(request)
        self._wake.set()

    async def request[T](self, work: Callable[[Draft], T], size_bytes: int = 0) -> T:
        """Run `work` and return its result, without a timeout."""
        request = Request(work, asyncio.get_running_loop().create_future(), size_bytes)
        self.submit(request)
        result: T = await request.answer
        return result

    def withdraw(self, request: Request) -> bool:
        """Remove a request from the queue. Returns True if it was queued, and so will never be applied."""
        for requests in (self._waiting, self._to_retry):
            if request in requests:
                requests.remove(request)
                return True
        return False

    async def close(self, timeout_s: float) -> None:
        """Complete the queued requests, waiting at most `timeout_s`."""
        self._closing = True
        self._wake.set()
        if self._task is not None:
            has_work = self._in_flight or self._to_retry or self._waiting
            await asyncio.wait([self._task], timeout=timeout_s if has_work else CLOSE_S)
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        self._refuse(NotSent("cannot use the store: it is closed"))
        self.history.close()

    def _refuse(self, error: Error) -> None:
        for request in (*self._to_retry, *self._waiting):
            _finish(request, None, error)
        self._to_retry = []
        self._waiting.clear()

    async def _run(self) -> None:
        while self._to_retry or self._waiting or not self._closing:
            try:
                await self._session.ready()
                await self._step()
            except ConnectionLoss:
                await asyncio.sleep(RETRY_S)
            except Denied, Unavailable:
                await asyncio.sleep(REFUSED_S)
            except Exception as error:  # fail later callers, who would hang without this task
                bug = Unavailable(f"cannot use the store: {error!r}", hint="restart this process")
                self._broken = error if isinstance(error, Error) else bug
                self._refuse(self._broken)
                self.history.end(self._broken)
                return

    async def _step(self) -> None:
        """Perform the next pending action."""
        if self._connection != self._session.connections:
            await self._adopt_connection()
        if self._version is None:
            await self._catch_up()
            if self._is_behind_a_write:  # the replica is then recent enough for read-only requests
                self._to_retry = [request for request in self._to_retry if not self._read(request)]
        elif requests := self._take():
            await self._execute(requests)
        elif not self._has_changed:
            await self._wake.wait()
            self._wake.clear()
        else:  # the change is often our own, and reading it back would only delay us
            try:
                async with asyncio.timeout(QUIET_S):
                    await self._wake.wait()
            except TimeoutError:
                await self._catch_up()

    def _take(self) -> list[Request]:
        self._wake.clear()
        requests, self._to_retry = self._to_retry, []
        if requests:
            return requests
        size_bytes = 0
        while self._waiting and len(requests) < GROUP_MAX:
            size_bytes += self._waiting[0].size_bytes
            if requests and size_bytes > GROUP_BYTES:
                break
            requests.append(self._waiting.popleft())
        return requests

    # One group.

    def _read(self, request: Request) -> bool:
        """Complete a request if it is read-only. Returns False if it would write."""
        draft = self._draft()
        value, error = _attempt(request, draft)
        if self._writes(draft):
            draft.undo()
            return False
        _finish(request, value, error)
        return True

    def _draft(self) -> Draft:
        return Draft(self._replica, self._head, self._rules, self._ended)

    def _writes(self, draft: Draft) -> bool:
        return draft.head != self._head or bool(draft.ends)

    async def _execute(self, requests: list[Request]) -> None:
        draft = self._draft()
        results = [(request, *_attempt(request, draft)) for request in requests]
        self._in_flight, self._is_behind_a_write = requests, False
        try:
            committed = await self._commit(draft)
        except Error as refused:  # nothing was applied
            draft.undo()
            for request in requests:
                _finish(request, None, refused)
            return
        finally:
            self._in_flight = []
        if not committed:
            draft.undo()
            self._to_retry = [request for request in requests if not request.answer.done()]
            return
        self._head = draft.head
        self._tree.forget()
        for request, value, error in results:
            _finish(request, value, error)
        self.history.publish(draft.head, draft.batches)  # in the same step of the event loop

    async def _commit(self, draft: Draft) -> bool:
        """Try to commit the draft. Returns False if nothing was applied and a retry may succeed."""
        writes = self._writes(draft)
        try:
            if writes and not self._write_priority.is_ready:
                await self._write_priority.prepare()
                self._version = None
                return False
            changes, commits = await self._changes(draft)
        except ConnectionLoss:
            return False
        try:
            results = await self._session.multi(changes)
        except Rejected as rejected:
            self._is_behind_a_write = True
            self._handle_rejection(changes[rejected.at], rejected.reason, draft)
            return False
        except ConnectionLoss:
            self._version = None
            if not await self._was_done(commits):
                return False
        else:
            if isinstance(changes[0], SetData):
                self._version = results[0].version
        if writes:
            self._write_priority.pass_on()
        self._last = commits or self._last
        return True

    async def _changes(self, draft: Draft) -> tuple[list[Change], Commits | None]:
        """Build the `multi`. The head comes first, since a stale version causes most failures. The log comes last, in
        the remaining space.
        """
        assert self._version is not None
        path = self._log.head_path
        if not self._writes(draft):
            return [Check(path, self._version)], None
        draft.finish()
        changes = [SetData(path, msgspec.json.encode(draft.head), self._version), self._write_priority.change()]
        changes += [Check(self._log.lease_path(lease)) for lease in draft.leases]
        changes += [Remove(self._log.lease_path(end.lease), end.version) for end in draft.ends]
        changes += self._tree.changes(draft)
        if not draft.batches:
            return changes, None
        size_bytes = sum(len(getattr(change, "data", b"")) + 2 * len(change.path) + 60 for change in changes)
        first = draft.head.rev - len(draft.batches) + 1
        commits = Commits(self._head.rev, first, secrets.randbits(62), tuple(draft.batches))
        data = await self._log.encode(commits, MULTI_BYTES - size_bytes)
        return [*changes, Create(self._log.path(first), data)], commits

    def _handle_rejection(self, change: Change, reason: Exception, draft: Draft) -> None:
        """Adjust to the reason that ZooKeeper rejected a draft. Raises if a retry cannot help."""
        if change.path == self._log.head_path and isinstance(reason, (BadVersionError, NoNodeError)):
            self._version = None
            if isinstance(change, SetData):
                self._write_priority.fail()
        elif change.path == self._write_priority.path:
            self._write_priority.lose()
        elif lease := self._log.lease_at(change.path):
            if isinstance(reason, BadVersionError):
                for end in draft.ends:
                    end.renewed = end.renewed or end.lease == lease
            else:
                if len(self._ended) >= ENDED_MAX:  # only a cache
                    self._ended.clear()
                self._ended.add(lease)
        elif change.path.startswith(f"{self._log.folder}/") or not self._tree.learn(change, reason):
            raise refusal(reason)

    async def _was_done(self, commits: Commits | None) -> bool:
        """Whether the last `multi`, whose response was lost, was applied. One without commits is safe to repeat."""
        while True:
            await self._session.ready()
            try:
                await self._adopt_connection()
                return commits is not None and await self._log.has(commits)
            except ConnectionLoss:
                await asyncio.sleep(RETRY_S)

    # Catching up.

    async def _adopt_connection(self) -> None:
        """Start using a new connection with a write barrier.

        Afterwards, requests on the old connection have been applied or never will be, and this server has everything
        that any other has acknowledged. A write guarantees this; `sync` does not.
        """
        self._version = None
        connection = self._session.connections
        try:
            await self._session.multi([Check(self._log.head_path)])
        except Rejected:
            pass  # the store does not exist
        self._connection, self._is_new_connection, self._is_behind_a_write = connection, True, True

    async def _catch_up(self) -> None:
        """Apply the commits of other processes."""
        self._has_changed = False
        head, version = await self._log.head(self._note_change)
        if self._lost is None and not await self._continues(head):
            self._lost = self._head
        if self._lost is not None:
            await self._load()
            return
        try:
            while self._head.rev < head.rev:
                for commits in await self._log.read(head, self._head.rev):
                    self._apply(commits, head)
                if self._head.rev < head.rev and self._wants_to_write() and not await self._write_priority.hold():
                    self._version = None  # this head is not the newest
                    return
        except NoNodeError:  # this process has fallen behind the retained log
            await self._load()
            return
        self._head, self._version, self._is_new_connection = head, version, False

    def _wants_to_write(self) -> bool:
        waiting = (*self._to_retry, *self._waiting)
        return any(request.size_bytes for request in waiting) or (
            bool(self._to_retry) and self._write_priority.was_overtaken
        )

    def _apply(self, commits: Commits, newest: Head) -> None:
        for events in commits.batches:
            self._replica.apply(events)
        self._last = commits
        self._head = msgspec.structs.replace(newest, rev=commits.last)
        self.history.publish(self._head, commits.batches)

    def _note_change(self) -> None:
        self._has_changed = True
        self._wake.set()

    async def _continues(self, head: Head) -> bool:
        """Whether `head` descends from our state. It does not after ZooKeeper has been restored."""
        if (head.store_id, head.epoch) != (self._head.store_id, self._head.epoch) or head.rev < self._head.rev:
            return False
        if not self._is_new_connection or self._last is None or self._last.last <= head.compact_rev:
            return True
        return await self._log.has(self._last)

    async def _load(self) -> None:
        """Load the whole store from the checkpoint and the log."""
        failures = 0
        while True:
            head, version = await self._log.head(self._note_change)
            try:
                self._replica, recent = await self._read_all(head)
            except NoNodeError as gone:  # there is a newer checkpoint
                failures += 1
                if failures == LOADS_MAX:
                    raise Corrupt("cannot load the store from ZooKeeper: some of its data is missing") from gone
                continue
            self._head, self._version = head, version
            if await self._begin_epoch():
                break
        self._lost = None
        self.history.begin(self._head, recent)

    async def _read_all(self, head: Head) -> tuple[Replica, list[Batch]]:
        """Build a replica, and return it with the batches since the checkpoint."""
        replica = Replica(await self._log.load_checkpoint(head))
        rev = head.checkpoint.rev if head.checkpoint else 0
        recent: list[Batch] = []
        while rev < head.rev:
            for commits in await self._log.read(head, rev):
                for batch in numbered(head, commits.first, commits.batches):
                    replica.apply(batch.events)
                    recent.append(batch)
                rev, self._last = commits.last, commits
        return replica, recent

    async def _begin_epoch(self) -> bool:
        """Start a new epoch if this process is the first to detect lost commits, so that all others notice too.

        Returns False if the store must be reloaded first.
        """
        lost = self._lost
        if lost is None or (lost.store_id, lost.epoch) != (self._head.store_id, self._head.epoch):
            return True
        draft = self._draft()
        draft.begin_epoch(max(lost.rev, self._head.rev) + REVS_BETWEEN_EPOCHS)
        if not await self._commit(draft):
            return False
        self._head = draft.head
        return True


def _attempt(request: Request, draft: Draft) -> tuple[Any, Error | None]:
    try:
        return request.work(draft), None
    except Error as refused:  # raised before any change
        return None, refused


def _finish(request: Request, value: Any, error: Error | None) -> None:
    if request.answer.done():
        return
    if error is None:
        request.answer.set_result(value)
    else:
        request.answer.set_exception(error)
