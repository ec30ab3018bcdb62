"""A partition against a plain list: producers, transactions, crashes, lost views and compaction in any order."""

import os
import shutil
import tempfile
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from headworks.streams.log.committed_reader import CommittedReader
from headworks.streams.log.compaction_jobs import due_compaction
from headworks.streams.log.joined_writes import AppendResult
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record
from support.log_batches import NOW_MS, sent_by
from support.log_model import Model
from support.sizes import size

KEYS = st.sampled_from([b"a", b"b", b"c", b"a long key that is remembered by its digest"])
PAIRS = st.lists(st.tuples(KEYS, st.one_of(st.none(), st.binary(max_size=60))), min_size=1, max_size=4)
PRODUCERS = st.integers(0, 2)


class Machine(RuleBasedStateMachine):
    """Small segments, so that everything happens across their borders."""

    compact = False

    def __init__(self) -> None:
        super().__init__()
        memory = Path("/dev/shm")
        self.home = Path(tempfile.mkdtemp(prefix="hw-", dir=memory if memory.is_dir() else None))
        self.model = Model()
        self.sequences = [0, 0, 0]
        self.last: list[bytes | None] = [None, None, None]
        self.now_ms = NOW_MS

    @initialize()
    def begin(self) -> None:
        policy = "compact" if self.compact else "delete"
        configs = {"segment.bytes": "1024", "cleanup.policy": policy, "min.cleanable.dirty.ratio": "0"}
        self.log = Log.open(self.home)
        self.log.create("t", configs=configs)

    @property
    def partition(self) -> Partition:
        partition = self.log.partition("t")
        assert isinstance(partition, Partition)
        return partition

    def _records(self, pairs: list[tuple[bytes, bytes | None]]) -> list[Record]:
        self.now_ms += 1
        return [Record(key, value, (), self.now_ms) for key, value in pairs]

    @rule(pairs=PAIRS)
    def plain(self, pairs: list[tuple[bytes, bytes | None]]) -> None:
        done = self.partition.write(self._records(pairs), now_ms=self.now_ms)
        assert done.base_offset == self.model.end
        self.model.add(pairs)

    @rule(sent=st.lists(st.tuples(PRODUCERS, PAIRS), min_size=1, max_size=6))
    def send(self, sent: list[tuple[int, list[tuple[bytes, bytes | None]]]]) -> None:
        """Append a group of batches. Producer 0 is idempotent, and the others are transactional."""
        offers, begins = [], []
        for producer, pairs in sent:
            ids = (producer, 0)
            batch = sent_by(ids, self.sequences[producer], self._records(pairs), transactional=producer > 0)
            offers.append(self.partition.validate(batch, now_ms=self.now_ms))
            begins.append((self.model.end, False))
            self.sequences[producer] += len(pairs)
            self.last[producer] = batch
            self.model.add(pairs, producer, transactional=producer > 0)
        done = self.partition.append_all(offers, now_ms=self.now_ms)
        assert [(result.base_offset, result.duplicate) for result in done if isinstance(result, AppendResult)] == begins

    @precondition(lambda self: self.last[0])
    @rule()
    def repeat(self) -> None:
        batch = self.last[0]
        assert batch is not None
        assert self.partition.append(batch, now_ms=self.now_ms).duplicate

    @rule(producer=st.integers(1, 2), commit=st.booleans())
    def end(self, producer: int, commit: bool) -> None:
        self.now_ms += 1
        self.partition.end_transaction(producer, 0, commit=commit, coordinator_epoch=0, now_ms=self.now_ms)
        self.model.finish(producer, commit=commit)

    @rule()
    def settle(self) -> None:
        self.log.flush()
        assert self.partition.high_watermark == self.model.end
        assert self.partition.last_stable_offset == self.model.stable

    @rule(lose=st.sampled_from(["nothing", ".index", ".timeindex", "state.json", "everything"]))
    def die(self, lose: str) -> None:
        """As after kill -9, and then the views are deleted."""
        self.log._sync_threads.close()
        self.partition.abandon()
        os.close(self.log._lock_fd)
        facts = (".log", "recovery-point", "log-start")
        for path in (self.home / "data" / "t-0").iterdir():
            if path.name.endswith(lose) or (lose == "everything" and not path.name.endswith(facts)):
                path.unlink()
        if lose in {"state.json", "everything"} and self.model.start:
            self.last[0] = None  # a producer whose records were deleted leaves no trace
        self.log = Log.open(self.home)
        assert (self.partition.end, self.partition.truncation) == (self.model.end, None)

    def teardown(self) -> None:
        self.log.close()
        shutil.rmtree(self.home)


class Plain(Machine):
    """Nothing is compacted: every record must be there."""

    @rule(offset=st.integers(0, 200), committed=st.booleans(), size=st.sampled_from([1, 200, 100_000]))
    def read(self, offset: int, committed: bool, size: int) -> None:
        self.log.flush()
        offset = max(self.model.start, min(offset, self.model.end))
        seen: list[tuple[int, bytes | None, bytes | None]] = []
        at = offset
        while records := self.partition.records(at, size, isolation=int(committed)):
            seen += [(record.offset, record.key, record.value) for record in records]
            at = records[-1].offset + 1
        assert seen == self.model.visible(offset, committed=committed)

    @rule(offset=st.integers(0, 200), size=st.sampled_from([1, 200, 100_000]))
    def follow(self, offset: int, size: int) -> None:
        """As another process that reads the files."""
        self.log.flush()
        offset = max(self.model.start, min(offset, self.model.end))
        seen: list[tuple[int, bytes | None, bytes | None]] = []
        with CommittedReader(self.partition.folder) as follower:
            at, after = -1, offset
            while after > at:
                at = after
                records, after = follower.read(at, size)
                seen += [(record.offset, record.key, record.value) for record in records]
        assert seen == self.model.followed(offset)

    @rule(offset=st.integers(0, 200))
    def delete(self, offset: int) -> None:
        self.log.flush()
        self.model.start = max(self.model.start, min(offset, self.model.stable))
        assert self.partition.delete_records(self.model.start) == self.model.start

    @invariant()
    def counts_are_right(self) -> None:
        if hasattr(self, "log"):
            assert self.partition.count() == sum(e.key is not None for e in self.model.entries[self.model.start :])


class Compacted(Machine):
    """Old values may be gone, but never the newest, and nothing changes its offset."""

    compact = True

    @rule(patience_ms=st.sampled_from([0, 2 * 24 * 3600 * 1000]))
    def clean(self, patience_ms: int) -> None:
        self.log.flush()
        self.now_ms += patience_ms
        job = due_compaction(self.partition, self.now_ms)
        if job:
            job.run()
            job.finish()

    @rule(offset=st.integers(0, 200))
    def read(self, offset: int) -> None:
        self.log.flush()
        offset = min(offset, self.model.end)
        for committed in (False, True):
            possible = self.model.visible(offset, committed=committed)
            seen = self._seen(offset, committed)
            assert set(seen) <= set(possible) and seen == sorted(seen, key=lambda item: item[0])
        newest = {key: (at, value) for at, key, value in possible}
        contents = {key: (at, value) for at, key, value in seen}
        for key, (at, value) in newest.items():  # a tombstone may be gone, together with all that it deleted
            assert contents.get(key) == (at, value) or (value is None and key not in contents)

    def _seen(self, offset: int, committed: bool) -> list[tuple[int, bytes | None, bytes | None]]:
        seen = []
        while records := self.partition.records(offset, isolation=int(committed)):
            seen += [(record.offset, record.key, record.value) for record in records]
            offset = records[-1].offset + 1
        return seen

    @invariant()
    def counts_are_right(self) -> None:
        if hasattr(self, "log"):
            self.log.flush()
            assert self.partition.count() == len(self._seen(0, committed=False))


@pytest.mark.parametrize("machine", [Plain, Compacted])
def test_a_partition_behaves_like_a_list(machine: type[Machine]) -> None:
    assert settings.default
    steady_examples = size("PARTITION_EXAMPLES", 40, gate=20)
    examples = steady_examples if settings.default.derandomize else settings.default.max_examples
    run_state_machine_as_test(machine, settings=settings(max_examples=examples, stateful_step_count=40))
