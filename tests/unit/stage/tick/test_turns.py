"""The commit of a tick, step by step. The broker is in process, and the test does the work of the worker's threads."""

import json
import threading
import time
from contextlib import suppress
from contextvars import copy_context
from types import SimpleNamespace

import pytest

from headworks.errors import Conflict, Unavailable
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import StageSpec
from headworks.stage import assemble, delivery
from headworks.stage.kafka.chain import ALL
from headworks.stage.run_context import RunContext, run_context
from headworks.stage.tick import seat, tick
from headworks.stage.tick.feed import Subscription
from headworks.stage.tick.ticks import Ticks
from headworks.streams.log.record_batch import Record
from headworks.unit import this_run
from support.inside import Inside
from support.single_stage import SUM
from support.stages import stages_by_hand

COPY = "select n from records"
FETCHES_MAX = 50  # end a test whose stage never recovers


class Worker:
    """`threads` has the work that stages have started outside the tick. Each stage writes to the topic of its name."""

    def __init__(self, client, process):
        self.client, self._process, self._ticks = client, process, Ticks()
        self.tick = self._ticks.current(lambda: client)
        self.threads, self._fetches = [], 0

    def stage(self, name, sql=COPY):
        def create():
            run_context.set(RunContext(this_run, None, self._ticks))
            return seat.Seat(self._process(StageSpec("in", (name,), sql)), threading.Event())

        member = copy_context().run(create)
        member.start()
        self.run_threads()
        return member

    def restart(self, member, name, sql):
        """As after a kill."""
        del self.tick._seated[member]
        member._delivery.reader.leave()
        return self.stage(name, sql)

    def run_threads(self):
        while self.threads:
            self.threads.pop(0)()

    def fetch(self):
        self._fetches += 1
        assert self._fetches < FETCHES_MAX
        if offsets := self.tick.feed.wanted():
            self.tick._fetch(self.client, offsets, 0.0)

    def round(self, *, is_due=False, slow=None):
        """The watchdog evicts the member whose step is `slow`."""
        self.fetch()
        for member in self.tick._seated:
            member._delivery.due_at = 0.0 if is_due else float("inf")
        steps, is_in_time = self.tick._round(self.client), None
        with suppress(StopIteration):
            while True:
                member, run = steps.send(is_in_time)
                run(self.tick._lookups)
                if not (is_in_time := run != slow):
                    returned = threading.Event()
                    returned.set()
                    member.evict(returned)

    def send(self, *numbers, key=b"a", partition=0):
        self.client.producer().append("in", [Record(key, b'{"n": %d}' % n) for n in numbers], partition)

    def results(self, name, field="n"):
        batches = self.client.fetch({(name, 0): 0})
        return [json.loads(record.value)[field] for batch in batches for record in batch.records]

    def position(self, name, partition=0):
        (group,) = (group for group in self.client.list_groups() if group.endswith(f".{name}"))
        return self.client.committed(group)["in", partition].offset


@pytest.fixture
def worker(tmp_path, monkeypatch):
    monkeypatch.setattr("os.fsync", lambda _: None)
    monkeypatch.setattr("os.fdatasync", lambda _: None)
    monkeypatch.setattr(delivery, "BACKOFF_S_MAX", 0.0)
    with Inside(tmp_path) as inside, inside.cluster(0.0) as client, stages_by_hand("inside", monkeypatch) as process:
        client.create_topic("in", 1, {})
        worker, take = Worker(client, process), Subscription.take
        monkeypatch.setattr(assemble, "connect", lambda *_: inside.cluster(0.0))
        monkeypatch.setattr(tick.Tick, "_activate", lambda _: None)
        monkeypatch.setattr(seat.Seat, "_start_thread", lambda _, work: worker.threads.append(work))
        monkeypatch.setattr(Subscription, "take", lambda own, offsets, _: worker.fetch() or take(own, offsets, 0.0))
        yield worker


@pytest.fixture
def requests(monkeypatch):
    """The number of transactions in each shared commit."""
    sizes, commit = [], tick.commit_shared
    monkeypatch.setattr(tick, "commit_shared", lambda client, own: sizes.append(len(own)) or commit(client, own))
    return sizes


def acknowledgements(member):
    offsets = []
    member._delivery._acknowledge = lambda positions: offsets.append(positions[0].offset)
    return offsets


def fail_commits(patch, module, *, is_committed):
    def commit_and_fail(client, commits, commit=module.commit_shared):
        if is_committed:
            commit(client, commits)
        raise Unavailable("the broker is restarting")

    patch.setattr(module, "commit_shared", commit_and_fail)


def test_records_are_counted_and_acknowledged_only_after_the_commit(worker, monkeypatch):
    member, before, commit = worker.stage("copy"), [], tick.commit_shared
    acknowledged = acknowledgements(member)

    def observed(*arguments):
        before.append((worker.results("copy"), member._delivery.counts.received, list(acknowledged)))
        return commit(*arguments)

    monkeypatch.setattr(tick, "commit_shared", observed)
    worker.send(1, 2)
    worker.round()
    assert before == [([], 0, [])]
    assert (worker.results("copy"), member._delivery.counts.received, acknowledged) == ([1, 2], 2, [2])
    assert worker.position("copy") == 2 and member in worker.tick._seated


def test_only_a_stage_that_has_moved_takes_part_in_the_commit(worker, requests):
    member = worker.stage("none", f"{COPY} where n > 5")
    worker.round(is_due=True)
    worker.round()
    assert requests == [] and member in worker.tick._seated
    worker.send(1)
    worker.round()
    worker.round()
    assert (requests, worker.results("none"), worker.position("none")) == ([1], [], 1)


@pytest.mark.parametrize("is_committed", [False, True])
def test_an_unknown_outcome_acknowledges_nothing_and_the_positions_decide(worker, monkeypatch, is_committed):
    members = [worker.stage("copy"), worker.stage("sum", SUM)]
    acknowledged = acknowledgements(members[0])
    worker.send(1, 2)
    with monkeypatch.context() as patch:
        fail_commits(patch, tick, is_committed=is_committed)
        worker.round()
    for member in members:
        assert isinstance(member._error, Unavailable) and member not in worker.tick._seated
        assert (member._delivery._target.written[0].offset, member._delivery.counts.received) == (0, 0)
    assert acknowledged == []
    worker.send(3)
    worker.run_threads()
    worker.round()
    assert (worker.results("copy"), worker.results("sum", "sum")) == ([1, 2, 3], [1, 3, 6])
    assert members[0]._delivery.counts.received == (1 if is_committed else 3)


def test_each_stage_gets_the_outcome_of_its_own_transaction(worker):
    idle, fenced, other = (worker.stage(name) for name in ("idle", "fenced", "other"))
    idle._delivery._read_source = lambda _: []
    worker.client.transactions(fenced._delivery._target._writers[ALL]._id)
    worker.send(1)
    worker.round(is_due=True)
    assert isinstance(fenced._error, Conflict) and list(worker.tick._seated) == [idle, other]
    assert (worker.results("fenced"), worker.results("other")) == ([], [1])


def test_a_turn_that_fails_after_a_write_commits_nothing(worker, monkeypatch):
    def fail():
        raise Unavailable("the source is unavailable")

    failing, _ = worker.stage("sum", SUM), worker.stage("copy")
    worker.send(1, 2)
    with monkeypatch.context() as patch:
        patch.setattr(failing._delivery, "_write_due", fail)
        worker.round()
    assert (failing._delivery._target.written[0].offset, worker.results("sum", "sum")) == (0, [])
    assert worker.results("copy") == [1, 2]
    worker.run_threads()
    worker.round()
    assert (worker.results("sum", "sum"), failing._delivery.counts.received) == ([1, 3], 2)
    worker.restart(failing, "sum", SUM)
    worker.send(3)
    worker.round()
    assert worker.results("sum", "sum") == [1, 3, 6]


def test_a_transaction_that_cannot_be_prepared_is_retried(worker):
    member = worker.stage("copy")
    member._delivery._target._writers[ALL]._has_failed = True
    worker.send(1)
    worker.round()
    assert isinstance(member._error, Unavailable)
    worker.run_threads()
    assert worker.results("copy") == [1]


def test_a_turn_commits_the_position_of_each_partition(worker):
    worker.client.add_partitions("in", 2)
    member = worker.stage("copy")
    member._delivery._records_max = 1
    for partition in (0, 1):
        worker.send(1, 2, partition=partition)
    worker.round()
    written = member._delivery._target.written
    assert [(worker.position("copy", number), written[number].offset) for number in (0, 1)] == [(2, 2)] * 2


def test_a_barrier_learns_of_the_batches_of_a_turn(worker):
    member, followings = worker.stage("copy"), []
    member._delivery._responder = SimpleNamespace(
        step=lambda _, batches: followings.extend(batch.following.offset for batch in batches), reset=lambda: None
    )
    worker.send(1, 2)
    worker.round()
    assert followings == [2]


@pytest.mark.parametrize("batch_bytes_max", [100_000, 100])
def test_all_writes_of_a_turn_commit_with_all_their_state(worker, monkeypatch, requests, batch_bytes_max):
    monkeypatch.setattr("headworks.streams.client.records.BATCH_BYTES_MAX", batch_bytes_max)
    member, keys = worker.stage("sum", SUM), (b"a", b"b", b"c")
    member._delivery._records_max = 1
    for key in keys:
        worker.send(1, 2, key=key)
    worker.round()
    assert (requests, worker.position("sum")) == ([1] if batch_bytes_max > 100 else [], 6)
    worker.restart(member, "sum", SUM)
    for key in keys:
        worker.send(4, key=key)
    worker.round()
    assert worker.results("sum", "sum") == [1, 3] * 3 + [7] * 3


@pytest.mark.parametrize("step", ["begin_turn", "end_turn"])
def test_an_evicted_stage_finishes_its_turn_once(worker, requests, step):
    slow, quick = worker.stage("slow", SUM), worker.stage("quick")
    acknowledged = acknowledgements(slow)
    worker.send(1, 2)
    worker.round(slow=getattr(slow, step))
    assert (requests, list(worker.tick._seated)) == ([1 if step == "begin_turn" else 2], [quick])
    worker.send(3)
    worker.run_threads()
    worker.round()
    assert (worker.results("slow", "sum"), worker.results("quick"), acknowledged) == ([1, 3, 6], [1, 2, 3], [2, 3])
    assert slow._delivery.counts.received == 3 and not slow._delivery.progress.problem


@pytest.mark.parametrize("failure", ["request", "transaction"])
def test_an_evicted_stage_reads_again_if_its_own_commit_fails(worker, monkeypatch, failure):
    slow = worker.stage("slow")
    worker.send(1, 2)
    worker.round(slow=slow.begin_turn)
    if failure == "request":
        fail_commits(monkeypatch, seat, is_committed=False)
    else:
        worker.client.transactions(slow._delivery._target._writers[ALL]._id)
    worker.run_threads()
    assert (worker.results("slow"), slow._delivery.counts.received) == ([1, 2], 2)


def test_a_second_slow_turn_bars_a_stage_from_the_tick(worker):
    slow = worker.stage("slow")
    worker.round(is_due=True, slow=slow.begin_turn)
    worker.run_threads()
    assert slow in worker.tick._seated and slow._delivery._blocked_at is None
    worker.round(is_due=True, slow=slow.begin_turn)
    slow._live = lambda: None
    worker.run_threads()
    assert slow._barred_until > slow._evicted_at


def test_a_refused_record_is_isolated_outside_the_tick(worker):
    worker.client.create_topic("small", 1, {"max.message.bytes": "500"})
    member = worker.stage("small", "select n, printf('%.*c', n, 'x') as note from records")
    suspensions = []
    member._delivery._source.suspend = lambda: suspensions.append(1)  # a live source would keep collecting
    worker.send(1, 999, 2)
    worker.round()
    assert member._barred_until > time.monotonic()
    member._barred_until = 0.0
    worker.run_threads()
    assert suspensions == [1]
    assert worker.results("small") == [1, 2] and not member._delivery.progress.problem
    assert member._delivery.counts == RecordCounts(received=3, delivered=2, dead=1)
