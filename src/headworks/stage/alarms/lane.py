"""A lane is a thread with rules that read together: one position, one decoding, one commit and one report of alarms.

    open the rules → read → each rule takes its turn → commit → report the alarms → read …

Normally all rules of a topic are in one lane. Rules that are new, edited or retrying open and catch up in another, and
then join it. A slow rule keeps its lane, and the others move to a new one. A failing rule leaves until its next retry.

Each rule has its own offsets and transactional ID within the commit, so it can be stopped or moved by itself.

Read next: `lanes.py`, which has them all, and `rule_delivery.py`.
"""

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import ceil, inf
from typing import NamedTuple, Protocol

from headworks.errors import Error
from headworks.model.alarms.rule_reports import RuleReport
from headworks.model.stage.positions import Position
from headworks.records.frames import value_bytes
from headworks.stage import memory
from headworks.stage.alarms.alarm_reports import Post, send_alarms
from headworks.stage.alarms.lane_reader import FRAME_RECORDS_MAX, LaneReader
from headworks.stage.alarms.rule_run import RuleRun
from headworks.stage.alarms.rule_source import Shared
from headworks.stage.alarms.starting_values import StartingValues
from headworks.stage.interface import Batch
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.tick.slots import next_slot
from headworks.stage.transforms.decoding import RecordDecoder
from headworks.streams.client.interface import END
from headworks.streams.client.transactions import commit_shared

NEAR_OFFSETS_MAX = 2 * FRAME_RECORDS_MAX  # between the positions of rules that share a lane
WAIT_S_MAX = 5.0  # between rounds, each of which counts as a heartbeat
PAUSE_S_PER_RULE, PAUSE_S_MAX = 0.008, 0.4  # between rounds, which bounds the rate of tiny frames
BUSY_OFFSETS_MIN = 500  # with such a backlog, there is no pause
TURN_S_MAX, TURN_S_PER_RECORD, TURN_S_PER_BYTE = 0.25, 50e-6, 100e-9  # the first reader of a frame decodes it for all
ASIDE_S = 30.0  # after a slow turn
COMMIT_S_PER_RULE, COMMIT_S_MAX = 0.1, 5.0  # between the commits of positions alone
COMMITS_PER_S = 40  # of positions alone, which makes them less frequent beyond 200 rules


class Stage(Protocol):
    """The owner of the lanes. Its lock guards the `runs`, `positions` and `turn` of each."""

    lock: threading.RLock
    post: Post

    def start_lane(self, runs: Sequence[RuleRun], *, is_open: bool) -> None: ...
    def take_back(self, run: RuleRun) -> None: ...
    def merge(self, lane: Lane) -> None: ...
    def note_round(self, *, is_urgent: bool) -> None: ...


class Turn(NamedTuple):
    """The turn that a rule is taking. It is slow if it takes longer than `allowance_s`."""

    run: RuleRun
    began_at: float
    allowance_s: float


def commit_interval_s(rules: int) -> float:
    """For how long the position of a rule may wait while its state does not change."""
    return max(min(ceil(COMMIT_S_PER_RULE * rules), COMMIT_S_MAX), rules // COMMITS_PER_S)


class Lane:
    """`run` is the work of its thread. `positions` is empty until its rules are open."""

    def __init__(self, runs: Sequence[RuleRun], stage: Stage, *, is_open: bool) -> None:
        route = runs[0].delivery.route
        self._stage, self._is_open, self._topic = stage, is_open, route.source.name
        self.woken = PollableEvent()
        self._shared = Shared(route.client(route.source), RecordDecoder(route))
        self._reader = LaneReader(route.client(route.source), self._topic, self.woken)
        self._starting = StartingValues(self._shared.client, self._topic)
        self.runs = dict[RuleRun, None]()
        self.positions = dict[int, Position]()
        self.kind: object = None  # equal for lanes that read the same records in the same order
        self.turn: Turn | None = None
        self._aside_until = -inf
        self._lag = 0
        self._pause_s = 0.0  # before the next round
        self.ended = threading.Event()
        self.add(runs)

    def add(self, runs: Sequence[RuleRun]) -> None:
        """Take rules that are not behind `positions`."""
        for run in runs:
            run.delivery.attach(self._shared)
            self.runs[run] = None

    def run(self) -> None:
        """Until no rule is left."""
        while not self.ended.is_set():
            self.woken.wait(self._pause_s)
            self.step()

    def step(self) -> None:
        """Open the rules, or take a round. An error of the lane itself is one of each rule."""
        self._pause_s = 0.0
        try:
            if self.positions:
                self._round()
            else:
                self._open()
        except Exception as error:
            self._fail_all(error)
        if not self.runs:
            self._reader.close()
            self._shared.client.close()
            self.ended.set()

    def _members(self) -> list[RuleRun]:
        with self._stage.lock:
            return list(self.runs)

    def _attempt(self, run: RuleRun, step: Callable[[], object]) -> bool:
        if not (has_succeeded := run.attempt(step)):
            self._release(run)
        return has_succeeded

    def _release(self, run: RuleRun) -> None:
        with self._stage.lock:
            del self.runs[run]
        self._stage.take_back(run)

    def _fail_all(self, error: Exception) -> None:
        with self._stage.lock:
            self.positions = {}  # no other lane joins it
        self._shared.forget()
        for run in self._members():
            run.fail(error)
            self._release(run)

    # --- opening

    def _open(self) -> None:
        """Open the rules unless they come from another lane, and keep those that can read together."""
        if not self._is_open:
            self._open_rules()
        if not (runs := self._members()):
            return
        leader = max(runs, key=lambda run: sum(at.offset for at in run.delivery.offered.values())).delivery
        near = [
            run for run in runs if run.delivery.kind == leader.kind and is_near(run.delivery.offered, leader.offered)
        ]
        if len(near) < len(runs):
            self._move_out(set(runs).difference(near))
        positions = {number: min(run.delivery.offered[number] for run in near) for number in leader.offered}
        known_partitions = min(run.delivery.known_partitions for run in near)
        self._reader.seek(positions, known_partitions=known_partitions, by_key=leader.is_by_key)
        with self._stage.lock:
            self.positions, self.kind = positions, leader.kind
        self._measure_lag()

    def _open_rules(self) -> None:
        self._recall_facts(self._members())
        for run in self._members():
            self._end_stopped(self._stopping() if self.woken.is_set() else ())
            if run in self.runs and not self._attempt(run, run.delivery.open):
                self._shared.forget()
                self._reader.open()  # if the topic is unavailable, the others need not wait for their own timeouts
        self._starting.begin_backlog(self._members())

    def _recall_facts(self, runs: Sequence[RuleRun]) -> None:
        with suppress(OSError, Error):  # each rule asks if it needs to
            receipts = self._stage.post([RuleReport(run.token, wants_facts=True) for run in runs])
            for run, receipt in zip(runs, receipts, strict=True):
                if receipt.facts is not None:
                    run.call(partial(memory.preload, receipt.facts))

    def _move_out(self, runs: set[RuleRun]) -> None:
        with self._stage.lock:
            moving = [run for run in self.runs if run in runs]
            self.runs = {run: None for run in self.runs if run not in runs}
            self._stage.start_lane(moving, is_open=True)

    # --- a round

    def _round(self) -> None:
        """Evaluate the next records and the timers that are due, and commit the results."""
        stopping = self._stopping()
        batches = self._reader.next_batches(0.0 if stopping else self._wait_s())
        with self._stage.lock:
            self.positions |= {batch.partition: batch.following for batch in batches}
            runs = list(self.runs)
            for run in runs if batches else ():
                run.delivery.offer(batches)
        if batches:
            self._stage.note_round(is_urgent=False)
        starting_bytes = self._starting.provide(runs) if self._lag <= NEAR_OFFSETS_MAX else 0
        self._shared.forget()
        self._take_turns(runs, _allowance_s(batches, starting_bytes))
        self._finish_turns([run for run in self._members() if run.delivery.is_in_turn])
        self._end_stopped(stopping)
        if batches or self._lag:
            self._measure_lag()
        if batches and self._lag < BUSY_OFFSETS_MIN:
            self._pause_s = min(PAUSE_S_PER_RULE * (len(runs) - 1), PAUSE_S_MAX)
        if self.may_merge:
            self._stage.merge(self)

    def _stopping(self) -> list[RuleRun]:
        self.woken.clear()
        return [run for run in self._members() if run.stopping.is_set()]

    def _wait_s(self) -> float:
        now = time.monotonic()
        due_at = min(run.delivery.due_at for run in self._members())
        return max(0.0, min(due_at, next_slot(now, WAIT_S_MAX)) - now)

    def _take_turns(self, runs: Sequence[RuleRun], allowance_s: float) -> None:
        commit_s = commit_interval_s(len(runs))
        for run in runs:
            if run.delivery.is_in_turn:  # it has taken its turn in the lane that it comes from
                continue
            with self._stage.lock:
                if run not in self.runs:
                    continue
                self.turn = Turn(run, time.monotonic(), allowance_s)
            began_s = time.thread_time()
            has_succeeded = run.attempt(partial(run.delivery.take_turn, commit_s))
            with self._stage.lock:
                if time.thread_time() - began_s > allowance_s:
                    self.set_aside()
                self.turn = None
            if not has_succeeded:
                self._release(run)

    def set_aside(self) -> None:
        """Leave the thread to the rule whose turn it is, because it cannot be interrupted. Hold the stage's lock."""
        assert self.turn is not None
        self._aside_until = time.monotonic() + ASIDE_S
        if others := self.runs.keys() - {self.turn.run}:
            self._move_out(others)

    @property
    def may_merge(self) -> bool:
        """Whether it is open, and has no rule that could delay those of another lane."""
        may_delay = time.monotonic() < self._aside_until or self._starting.is_awaited
        return bool(self.runs and self.positions) and not may_delay

    def _finish_turns(self, runs: Sequence[RuleRun]) -> None:
        errors = self._commit(runs)
        runs = [run for run in runs if self._attempt(run, partial(run.delivery.confirm_turn, errors.get(run)))]
        send_alarms([(run.token, run.delivery.reports) for run in runs if run.delivery.has_checked], self._stage.post)
        urgencies = [run.note_turn() for run in runs if self._attempt(run, run.delivery.end_turn)]
        if urgencies:
            self._stage.note_round(is_urgent=any(urgencies))

    def _commit(self, runs: Sequence[RuleRun]) -> dict[RuleRun, Exception | None]:
        commits = {run: run.delivery.commit for run in runs if run.delivery.commit is not None}
        if not commits:
            return {}
        try:
            return dict(zip(commits, commit_shared(self._shared.client, list(commits.values())), strict=True))
        except Error as error:
            return dict.fromkeys(commits, error)

    def _end_stopped(self, runs: Sequence[RuleRun]) -> None:
        for run in runs:
            if run in self.runs:
                run.end()
                self._release(run)

    def _measure_lag(self) -> None:
        partitions = [(self._topic, number) for number in self.positions]
        with suppress(Error):  # the next read has the error too
            ends = self._shared.once((END, *self.positions), lambda: self._shared.client.offsets(partitions, END))
            self._lag = sum(max(0, end - self.positions[number].offset) for (_, number), end in ends.items())


def is_near(positions: Mapping[int, Position], others: Mapping[int, Position]) -> bool:
    """Whether few records lie between two positions in the same partitions."""
    return sum(abs(at.offset - others[number].offset) for number, at in positions.items()) <= NEAR_OFFSETS_MAX


def _allowance_s(batches: Sequence[Batch], other_bytes: int) -> float:
    records = sum(len(batch.records) for batch in batches)
    size_bytes = other_bytes + sum(value_bytes(batch.records) for batch in batches)
    return TURN_S_MAX + TURN_S_PER_RECORD * records + TURN_S_PER_BYTE * size_bytes
