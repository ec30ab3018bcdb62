"""One-phase commits keep records and offsets consistent, whenever the power fails and whatever each file loses."""

import os
import random
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from headworks.errors import Conflict, NotFound, Refused, Unavailable
from headworks.home import Layout
from headworks.streams.broker import maintenance, one_phase_commit, transaction_log
from headworks.streams.broker.coordinator.transaction import Transaction, TransactionState
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END, Move, Transactions
from headworks.streams.client.transactions import commit_shared
from headworks.streams.log import redo_log
from headworks.streams.log.committed_reader import CommittedReader
from headworks.streams.log.partition import Partition
from headworks.streams.log.partition_sync import PartitionSync
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.recovery_point import decode_point
from headworks.streams.log.segment import ActiveSegment
from support.inside import Inside
from support.sizes import FIRST_SEED, size

SOURCE, PLACES = ("in", 0), [("out", 0), ("out", 1)]
KEYS = (b"0", b"1")  # one for each partition
STEPS = ((0,), (1,), (0, 1), (), (0, 1), (0,), (1,))  # the partitions that each transaction writes to
ORDINARY = 4  # this one takes the slow path
CUTS = size("POWER_CUTS", 2)  # of each moment
NEVER_MS = 3_600_000


@pytest.fixture(autouse=True)
def nothing_in_the_background(monkeypatch: pytest.MonkeyPatch) -> None:
    """Timers would mask bugs in the commit itself."""
    monkeypatch.setattr(transaction_log, "SYNC_LATE_MS", NEVER_MS)
    monkeypatch.setattr(one_phase_commit, "FLUSH_MS", NEVER_MS)
    monkeypatch.setattr(redo_log, "SIZE_BYTES_MAX", redo_log.SIZE_BYTES_MIN)  # it is copied for each moment
    monkeypatch.setattr(maintenance, "BETWEEN_MS", NEVER_MS)
    for name in ("fsync", "fdatasync"):  # recovery points give the durable offsets
        monkeypatch.setattr(os, name, lambda _: None)


@pytest.fixture(params=["redo log", "segments"])
def home(tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Path:
    if request.param == "segments":
        monkeypatch.setattr(redo_log, "SIZE_BYTES_MAX", 0)
    with Inside(tmp_path / "home") as inside, inside.cluster(0.0) as client:
        client.create_topic("in", 1, {})
        client.create_topic("out", 2, {})
    return tmp_path / "home"


@pytest.fixture
def client(home: Path) -> Iterator[EmbeddedClient]:
    with Inside(home) as inside, inside.cluster(0.0) as found:
        yield found


def take(writer: Transactions, step: int, *, is_ordinary: bool = False) -> None:
    records, move = [Record(KEYS[number], b"%d" % step) for number in STEPS[step]], Move("g", {SOURCE: step + 1}, {})
    if is_ordinary or step == ORDINARY:
        writer.append("out", records)
        writer.commit(move.group, move.places)
    else:
        writer.commit_records("out", records, move)


def position(client: EmbeddedClient) -> int:
    return next((committed.offset for committed in client.committed("g").values()), 0)


def seen(client: EmbeddedClient) -> list[list[int]]:
    """The steps that a reader of committed records finds in each partition."""
    batches = list(client.fetch(dict.fromkeys(PLACES, 0)))
    return [
        [int(record.value) for batch in batches if batch.partition == number for record in batch.records]
        for _, number in PLACES
    ]


def after(steps: int) -> list[list[int]]:
    return [[step for step in range(steps) if number in STEPS[step]] for _, number in PLACES]


def cut_power(home: Path, copy: Path, loses: Callable[[Path], bool] = lambda _: True) -> Path:
    """A copy in which the chosen partitions have only their synced data."""
    shutil.copytree(home, copy)
    for folder in sorted((copy / Layout.TOPICS).iterdir()):
        for log in folder.glob("*.log") if loses(folder) else ():
            point = decode_point((folder / POINT_NAME).read_bytes())
            os.truncate(log, point.synced if point else 0)
    return copy


class Moment(NamedTuple):
    """The files after a write or sync, with the acknowledged commits and the visible end offsets at that time."""

    folder: Path
    confirmed: int
    ends: dict[str, int]


def moments_of_all_steps(
    home: Path, monkeypatch: pytest.MonkeyPatch, take: Callable[..., None] = take, steps: int = len(STEPS)
) -> list[Moment]:
    moments, ends, confirmed = list[Moment](), dict[str, int](), 0

    def noted(method: Callable[..., object]) -> Callable[..., object]:
        def call(self: object, *arguments: object) -> object:
            result = method(self, *arguments)
            if isinstance(self, Partition):
                ends[self.folder.name] = self.high_watermark
            folder = shutil.copytree(home, home.parent / f"moment{len(moments)}")
            moments.append(Moment(folder, confirmed, dict(ends)))
            return result

        return call

    with Inside(home) as inside, inside.cluster(0.0) as client:
        writer = client.transactions("t")
        position(client)
        with monkeypatch.context() as patch:
            patch.setattr("headworks.streams.log.sync_threads.QUICK_S", 1e9)  # one thread
            patch.setattr(Partition, "is_calm", True)
            patch.setattr(ActiveSegment, "extend", noted(ActiveSegment.extend))
            patch.setattr(Partition, "_advance_watermarks", noted(Partition._advance_watermarks))
            for step in range(steps):
                take(writer, step)
                confirmed += 1
    return moments


def test_a_power_failure_at_any_moment_loses_and_repeats_nothing(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    chance, moments = random.Random(FIRST_SEED), moments_of_all_steps(home, monkeypatch)
    assert len(moments) > 5 * len(STEPS)
    for number, moment in enumerate(moments):
        fixed = [lambda _: True, lambda folder: not folder.name.startswith(transaction_log.TOPIC)]
        for cut, loses in enumerate([*fixed, *[lambda _: chance.random() < 0.5] * (CUTS - 1)]):
            copy = cut_power(moment.folder, home.parent / f"cut{number}-{cut}", loses)
            with Inside(copy) as inside, inside.cluster(5.0) as client:
                writer = client.transactions("t")
                done = position(client)
                assert done >= moment.confirmed, copy
                assert seen(client) == after(done), copy
                shown = {topic_partition: moment.ends.get(f"out-{topic_partition[1]}", 0) for topic_partition in PLACES}
                list(client.fetch(shown))  # a reader that had come so far is not beyond the end
                for step in range(done, len(STEPS)):
                    take(writer, step, is_ordinary=cut % 2 == 1)
                assert seen(client) == after(len(STEPS)), copy


def test_a_power_failure_during_a_shared_commit_splits_no_transaction(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    neighbours = list[Transactions]()

    def take_together(writer: Transactions, step: int) -> None:
        """The neighbour writes its step to two topics, one of which it shares with the writer."""
        client, own, other = writer._cluster, Record(KEYS[0], b"%d" % step), Record(KEYS[1], b"%d" % step)
        neighbours[:] = neighbours or [client.transactions("u")]
        commits = [
            writer.prepare("out", [own], Move("g", {SOURCE: step + 1}, {})),
            neighbours[0].prepare("out", [other], Move("h", {SOURCE: step + 1}, {}), ("in", [other])),
        ]
        assert commit_shared(client, commits) == [None, None]

    chance = random.Random(FIRST_SEED)
    for number, moment in enumerate(moments_of_all_steps(home, monkeypatch, take_together, 2)):
        for cut, loses in enumerate([lambda _: True, *[lambda _: chance.random() < 0.5] * (CUTS - 1)]):
            copy = cut_power(moment.folder, home.parent / f"cut{number}-{cut}", loses)
            with Inside(copy) as inside, inside.cluster(5.0) as client:
                client.transactions("t")
                client.transactions("u")
                done = [next((at.offset for at in client.committed(group).values()), 0) for group in "gh"]
                state = [int(record.value) for batch in client.fetch({SOURCE: 0}) for record in batch.records]
                assert min(done) >= moment.confirmed, copy
                assert [*seen(client), state] == [list(range(steps)) for steps in (*done, done[1])], copy


@pytest.mark.parametrize("home", ["redo log"], indirect=True)
def test_a_small_commit_takes_one_sync(client: EmbeddedClient, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    writer, synced = client.transactions("t"), list[str]()
    take(writer, 2)
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, lambda fd: synced.append(os.readlink(f"/proc/self/fd/{fd}")))
    for step in (0, 1, 2):
        take(writer, step)
    assert synced == [str(home / Layout.REDO_LOG)] * 3


@pytest.mark.parametrize("home", ["segments"], indirect=True)
def test_a_commit_waits_for_its_records_and_its_decision_only(
    client: EmbeddedClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer, done, sync, extend = client.transactions("t"), list[str](), PartitionSync.sync, ActiveSegment.extend
    take(writer, 0)
    monkeypatch.setattr(PartitionSync, "sync", lambda self: done.append(f"sync {self.folder.name}") or sync(self))
    monkeypatch.setattr(
        ActiveSegment, "extend", lambda self, *more: done.append(self.folder.name) or extend(self, *more)
    )
    take(writer, 1)
    decision = ["__transaction_state-0", "sync __transaction_state-0"]
    assert done == ["out-1", "sync out-1", *decision, "__consumer_offsets-0", "out-1"]
    assert (position(client), seen(client)) == (2, after(2))


@pytest.mark.parametrize("mover", ["person", "successor"])
def test_recovery_never_overwrites_a_newer_offset(mover: str, client: EmbeddedClient, home: Path) -> None:
    take(client.transactions("t"), 0)
    if mover == "person":
        client.commit_offsets("g", {SOURCE: 77})
    else:
        client.transactions("t")
        client.transactions("other").commit_records("out", [], Move("g", {SOURCE: 77}, {}))
        client.transactions("t")  # so that recovery reaches it last
    with Inside(cut_power(home, home.parent / "cut")) as inside, inside.cluster(0.0) as later:
        assert position(later) == 77


def test_readers_of_the_files_get_the_records_before_the_marker_is_synced(client: EmbeddedClient, home: Path) -> None:
    writer, offset = client.transactions("t"), 0
    with CommittedReader(home / Layout.TOPICS / "out-0") as reader:
        for step in (0, 2, 5):
            take(writer, step)
            records, offset = reader.read(offset)
            assert [record.value for record in records] == [b"%d" % step]
            assert offset == records[0].offset + 1 == reader.end(), "a power cut can take the marker"


def test_a_producer_that_was_replaced_writes_nothing(client: EmbeddedClient) -> None:
    old = client.transactions("t")
    take(old, 0)
    client.transactions("t")
    with pytest.raises(Conflict):
        take(old, 1)
    assert (position(client), seen(client)) == (1, after(1))


@pytest.mark.parametrize("fails_in", ["out-1", "__transaction_state-0"])
def test_a_full_disk_before_the_decision_aborts_all_and_ends_the_producer(
    fails_in: str, client: EmbeddedClient, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer, extend = client.transactions("t"), ActiveSegment.extend
    take(writer, 0)
    take(writer, 1)

    def full(self: ActiveSegment, *arguments: object) -> None:
        if self.folder.name == fails_in:
            raise OSError(28, "No space left on device")
        extend(self, *arguments)

    with monkeypatch.context() as patch, pytest.raises(Unavailable, match="No space left"):
        patch.setattr(ActiveSegment, "extend", full)
        take(writer, 2)
    with pytest.raises(Unavailable, match="the outcome of its last transaction is unknown"):
        take(writer, 2)
    assert (position(client), seen(client)) == (2, after(2))
    writer = client.transactions("t")
    with Inside(cut_power(home, home.parent / "cut")) as inside, inside.cluster(0.0) as later:
        assert (position(later), seen(later)) == (2, after(2))
    take(writer, 2)
    assert (position(client), seen(client)) == (3, after(3))


@pytest.mark.parametrize("fails_in", ["out-1", "__consumer_offsets-0"])
def test_a_full_disk_after_the_decision_only_delays_it(
    fails_in: str, client: EmbeddedClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer, extend = client.transactions("t"), ActiveSegment.extend
    take(writer, 0)
    failures = [OSError(28, "No space left on device")] * 3

    def full(self: ActiveSegment, data: bytes, headers: list) -> None:
        if self.folder.name == fails_in and headers[0].base_sequence < 0 and failures:
            raise failures.pop()
        extend(self, data, headers)

    monkeypatch.setattr(one_phase_commit, "RETRY_MS", 1)
    monkeypatch.setattr(ActiveSegment, "extend", full)
    take(writer, 1)
    assert (failures, position(client), seen(client)) == ([], 2, after(2))


def test_a_duplicate_commit_request_is_refused(client: EmbeddedClient, monkeypatch: pytest.MonkeyPatch) -> None:
    writer, ask = client.transactions("t"), client.ask
    with monkeypatch.context() as patch, pytest.raises(Conflict, match="cannot repeat"):
        patch.setattr(client, "ask", lambda kind, request: ask(kind, request) and ask(kind, request))
        take(writer, 0)
    assert (position(client), seen(client)) == (1, after(1))


def test_a_commit_excludes_the_open_transaction_of_an_earlier_epoch() -> None:
    transaction = Transaction("t", epoch=5, stage=TransactionState.COMPLETE_COMMIT)
    assert [transaction.has_committed(PLACES[0], epoch, 7) for epoch in (4, 5)] == [False, True]


def test_one_refused_batch_or_offset_writes_nothing(client: EmbeddedClient) -> None:
    client.change_configs("out", {"max.message.bytes": "1000"})
    records = [Record(KEYS[0], b"0"), Record(KEYS[1], bytes(2000))]
    with pytest.raises(Refused, match="limit is 1000") as refused:
        client.transactions("t").commit_records("out", records, Move("g", {SOURCE: 1}, {}))
    assert refused.value.code == "kafka_10"
    with pytest.raises(NotFound):
        client.transactions("t").commit_records("out", records[:1], Move("g", {("gone", 0): 1}, {}))
    assert (position(client), client.offsets(PLACES, END)) == (0, dict.fromkeys(PLACES, 0))
