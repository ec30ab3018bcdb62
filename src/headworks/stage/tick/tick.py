"""The thread that fetches for its readers, gives each seated delivery its turn, and commits their writes together.

A turn may block after all, for example on a slow query or an unresponsive system process. A thread cannot be
interrupted, so the watchdog leaves it to that delivery, and continues the round in a new one. For that, the rounds are
a generator, which yields each step of a delivery to whichever thread is current.

Read next: `seat.py`.
"""

import threading
import time
from collections.abc import Callable, Generator, Hashable, Mapping, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass
from math import ceil, inf
from typing import NamedTuple, Protocol

from headworks.errors import Error
from headworks.host.stage_workers import TICK_THREAD_NAME
from headworks.stage.kafka.fetch_buffer import is_full
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.tick.feed import Feed, Subscription
from headworks.stage.worker_threads import name_thread
from headworks.streams.client.connection import CANCELLED
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import KafkaClient, RecordBatch
from headworks.streams.client.transactions import PreparedCommit, commit_shared

WAIT_S_MAX = 20.0  # for input
PAUSE_S_PER_READER, PAUSE_S_MAX = 0.008, 0.4  # between rounds, which bounds the rate of tiny frames
BUSY_OFFSETS_MIN = 200  # after such a fetch, the tick rests for as long as all its readers allow
RETRY_S = 0.2
GATHER_S = 0.02  # the records of one polled source wait for those of the others
WATCH_S, LATE_S = 0.05, 0.02  # between the watchdog's checks, and the delay that shows a lack of CPU time
Lookups = dict[Hashable, object]  # the responses that the deliveries of one round share


class Member(Protocol):
    """A delivery in the tick; see `Seat`. No method raises an exception."""

    commit: PreparedCommit | None
    is_in_turn: bool

    @property
    def due_at(self) -> float: ...
    @property
    def must_leave(self) -> bool: ...
    @property
    def allowance_s(self) -> float: ...

    def begin_turn(self, lookups: Lookups) -> None: ...
    def confirm(self, error: Exception | None) -> None: ...
    def end_turn(self, lookups: Lookups) -> None: ...
    def leave(self) -> None: ...
    def evict(self, returned: threading.Event) -> None: ...


class _Step(NamedTuple):
    member: Member
    run: Callable[[Lookups], None]


@dataclass
class _Running:
    member: Member
    left_s: float  # counted down by the watchdog
    returned: threading.Event  # set if the step returns after its eviction


_Steps = Generator[_Step, bool]  # receives whether each step has returned in time


class Tick:
    """Thread-safe. It has threads only while it has readers or members."""

    def __init__(self, connect: Callable[[], KafkaClient]) -> None:
        self._connect = connect
        self._woken = PollableEvent()
        self.feed = Feed(self._wake_for_fetch)
        self._lock = self.feed.lock
        self._seated = dict[Member, None]()  # except those that the current round is serving
        self._lookups = Lookups()
        self._is_active = self._is_waiting = False
        self._running: _Running | None = None
        self._in_round = threading.Event()
        self._paused_until = 0.0

    def subscribe(self, topic: str, offsets: Mapping[int, int], patience_s: float = 0.0) -> Subscription:
        """See `Feed.subscribe`."""
        with self._lock:
            subscription = self.feed.subscribe(topic, offsets, patience_s)
            self._activate()
            return subscription

    def seat(self, member: Member) -> None:
        """Give a delivery its turns from now on, until it must leave."""
        with self._lock:
            self._check_in(member)
            self._activate()
        self.wake()

    def recall(self, member: Member) -> None:
        """Release a member that must leave. If it is in a turn, that happens afterwards."""
        if self._check_out(member):
            member.leave()
        self.wake()

    def wake(self) -> None:
        """Begin a round."""
        self._woken.set()

    def _wake_for_fetch(self) -> None:
        if self._is_waiting:  # otherwise the next fetch has yet to choose its offsets
            self.wake()

    def _check_out(self, member: Member) -> bool:
        with self._lock:
            return self._seated.pop(member, False) is None

    def _check_in(self, member: Member) -> None:
        with self._lock:
            if member.must_leave:
                member.leave()
            else:
                self._seated[member] = None

    # --- the threads

    def _activate(self) -> None:
        if not self._is_active:
            self._is_active = True
            self._in_round = in_round = threading.Event()
            steps = self._rounds(in_round)
            _start(lambda: self._drive(steps, None))
            _start(lambda: self._watch(steps, in_round))

    def _drive(self, steps: _Steps, was_in_time: bool | None) -> None:
        returned = threading.Event()
        with suppress(StopIteration):
            while True:
                member, run = steps.send(was_in_time)  # type: ignore[arg-type]
                self._running = running = _Running(member, member.allowance_s, returned)
                run(self._lookups)
                with self._lock:
                    if self._running is not running:
                        returned.set()
                        return
                    self._running = None
                was_in_time = True

    def _watch(self, steps: _Steps, in_round: threading.Event) -> None:
        while in_round.wait() and self._is_active and in_round is self._in_round:
            began_at = time.monotonic()
            time.sleep(WATCH_S)
            is_starved = time.monotonic() - began_at > WATCH_S + LATE_S  # more threads would only make that worse
            with self._lock:
                if is_starved or (running := self._running) is None:
                    continue
                running.left_s -= WATCH_S
                if running.left_s < 0:
                    self._running = None
                    running.member.evict(running.returned)
                    _start(lambda: self._drive(steps, False))

    # --- the rounds

    def _rounds(self, in_round: threading.Event) -> _Steps:
        client: KafkaClient | None = None
        try:
            while self._has_users():
                try:
                    client = client or self._new_client()
                    self._await_input(client)
                except Exception:  # each reader meets the error again, in its own thread
                    self.feed.fail()
                    time.sleep(RETRY_S)
                if self._seated:
                    in_round.set()
                    yield from self._round(client)
                    in_round.clear()
        finally:
            in_round.set()
            if client is not None:
                with suppress(Error):
                    client.close()

    def _has_users(self) -> bool:
        with self._lock:
            self._is_active = bool(self._seated or self.feed.subscriptions)
            return self._is_active

    def _new_client(self) -> KafkaClient:
        client = self._connect()
        if isinstance(client, EmbeddedClient):
            client.cancel, client.long_poll_s = self._woken, 0.0
        return client

    def _await_input(self, client: KafkaClient) -> None:
        if (pause_s := self._paused_until - time.monotonic()) > 0:
            time.sleep(pause_s)
        self._woken.clear()
        with self._lock:
            self.feed.drop_stragglers()
            self._is_waiting = True
            offsets = self.feed.wanted()
            due_at = min((member.due_at for member in self._seated), default=inf)
        wait_s = max(0.0, min(due_at - time.monotonic(), WAIT_S_MAX))
        try:
            if offsets:
                self._fetch(client, offsets, wait_s)
            elif self._woken.wait(wait_s) and len(self._seated) > 1 and not self.feed.subscriptions:
                time.sleep(GATHER_S)
        finally:
            self._is_waiting = False

    def _fetch(self, client: KafkaClient, offsets: Mapping[tuple[str, int], int], wait_s: float) -> None:
        try:
            response = list(client.fetch(offsets, ceil(wait_s * 1000)))
        except Error as error:
            if error.code != CANCELLED:
                raise
            return
        readers = self.feed.distribute(offsets, response)
        if not is_full(response):
            pause_s = min(PAUSE_S_PER_READER * (readers - 1), PAUSE_S_MAX)
            if not self._seated and _offset_count(offsets, response) >= BUSY_OFFSETS_MIN:
                pause_s = max(pause_s, self.feed.patience_s)
            self._paused_until = time.monotonic() + pause_s

    def _round(self, client: KafkaClient | None) -> _Steps:
        self._lookups, in_turn = Lookups(), list[Member]()
        with self._lock:
            members = list(self._seated)
        for member in filter(self._check_out, members):
            if not (yield _Step(member, member.begin_turn)):
                continue
            if member.is_in_turn:
                in_turn.append(member)
            else:
                self._check_in(member)
        self._commit(client, in_turn)
        self._lookups = Lookups()
        for member in in_turn:
            if (yield _Step(member, member.end_turn)):
                self._check_in(member)

    def _commit(self, client: KafkaClient | None, members: Sequence[Member]) -> None:
        commits = {member: member.commit for member in members if member.commit is not None}
        errors: Sequence[Exception | None] = []
        try:
            if commits:
                errors = commit_shared(client or self._connect(), list(commits.values()))
        except Exception as error:
            errors = [error] * len(commits)
        outcomes = dict(zip(commits, errors, strict=True))
        for member in members:
            member.confirm(outcomes.get(member))


def _offset_count(offsets: Mapping[tuple[str, int], int], response: Sequence[RecordBatch]) -> int:
    following = {(batch.topic, batch.partition): batch.following for batch in response}
    return sum(end - offsets[partition] for partition, end in following.items())


def _start(work: Callable[[], None]) -> None:
    """The thread belongs to no stage, although one of them starts it."""

    def run() -> None:
        name_thread(TICK_THREAD_NAME)
        work()

    Context().run(threading.Thread(target=run, name=TICK_THREAD_NAME, daemon=True).start)
