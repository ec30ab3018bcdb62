"""A broker with concurrent writers in one process, for power cuts. Each run first verifies what earlier runs were
promised, and exits with status 1 if anything is lost or repeated.

    python -m support.commit_workload HOME ACKS             verify and stop
    python -m support.commit_workload HOME ACKS POINT SEED  then write until a seeded moment in one of the `POINTS`

`ACKS` is a file on another disk. The run kills itself, which leaves the page cache as a power cut would find it.
"""

import json
import os
import pkgutil
import random
import signal
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import Any

from headworks.errors import Refused
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import START, Move
from headworks.streams.log.record_batch import Record
from support.inside import Inside

LOG = "headworks.streams.log"
POINTS = {
    "commit": f"{LOG}.redo_log:RedoLog.commit",
    "checkpoint": f"{LOG}.redo_log:RedoLog.checkpoint",
    "roll": f"{LOG}.segments:LogSegments.roll",
    "compaction": f"{LOG}.log_cleaner:LogCleaner.put_in_place",
    "retention": f"{LOG}.partition:Partition.drop_unused_segments",
    "deletion": f"{LOG}.log:Log.delete",
    "re-creation": f"{LOG}.log:Log.create",
    "replay": f"{LOG}.recovery.redo_replay:_restore",
}
SMALL = {"segment.bytes": "20000"}
TOPICS = {
    "plain": {},
    "rolled": SMALL,
    "trimmed": {**SMALL, "retention.bytes": "30000"},
    "compacted": {**SMALL, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"},
}
SOURCE, KEYS, RECREATED = ("in", 0), (b"0", b"1"), "recreated"  # one key for each partition
LARGE_EVERY, LARGE_BYTES = 25, 40_000  # these commits bypass the redo log


def read_partition(client: EmbeddedClient, topic: str, number: int) -> list[bytes]:
    """Starts again if retention has deleted a segment meanwhile, which may be due as soon as the broker starts."""
    topic_partition = (topic, number)
    while True:
        start = client.offsets([topic_partition], START)
        try:
            return read_from(client, topic_partition, start[topic_partition])
        except Refused:
            if client.offsets([topic_partition], START) == start:
                raise


def read_from(client: EmbeddedClient, topic_partition: tuple[str, int], offset: int) -> list[bytes]:
    values: list[bytes] = []
    while batches := [batch for batch in client.fetch({topic_partition: offset}) if batch.following > offset]:
        values += [record.value for batch in batches for record in batch.records]
        offset = batches[-1].following
    return values


def verify_stage(client: EmbeddedClient, topic: str, acknowledged: int) -> int:
    """The records agree with the position, which is returned."""
    client.transactions(topic)
    position = next((committed.offset for committed in client.committed(topic).values()), 0)
    assert position >= acknowledged, f"{topic}: position {position}, but {acknowledged} was acknowledged"
    for number in range(len(KEYS)):
        steps = [int(value) for value in read_partition(client, topic, number)]
        first = steps[0] if steps and topic == "trimmed" else 0
        is_compacted = topic == "compacted" and steps == sorted(set(steps)) and steps[-1:] == [position - 1]
        assert is_compacted or steps == list(range(first, position)), f"{topic}-{number}: {steps} at {position}"
    return position


def verify_recreated(client: EmbeddedClient, generation: int, acknowledged: int) -> None:
    values = read_partition(client, RECREATED, 0) if RECREATED in client.topics() else []
    assert len(values) >= acknowledged, f"{values}, but {acknowledged} were acknowledged"
    assert values == [b"%9d %9d" % (generation, number) for number in range(len(values))], f"{generation}: {values}"


class Workload:
    def __init__(self, inside: Inside, acks: Path) -> None:
        self._inside, self._acks = inside, acks.open("a+b", buffering=0)
        self._acks.seek(0)
        acknowledged = dict(map(json.loads, self._acks.read().splitlines()))
        self.acknowledgements = threading.Semaphore(0)
        with inside.cluster() as client:
            for topic, configs in {SOURCE[0]: {}, **TOPICS}.items():
                if topic not in client.topics():
                    assert topic not in acknowledged
                    client.create_topic(topic, len(KEYS), configs)
            self._positions = {topic: verify_stage(client, topic, acknowledged.get(topic, 0)) for topic in TOPICS}
            self._generation, records = acknowledged.get(RECREATED, (0, 0))
            verify_recreated(client, self._generation, records)
            for topic, position in self._positions.items():  # it was visible, so it must last
                self._acknowledge(topic, position)

    def _acknowledge(self, name: str, value: object) -> None:
        self._acks.write(json.dumps([name, value]).encode() + b"\n")
        self.acknowledgements.release()

    def start(self) -> None:
        for topic in TOPICS:
            threading.Thread(target=self._run_stage, args=[topic]).start()
        threading.Thread(target=self._recreate).start()

    def wait_for_writes(self, writes: int) -> None:
        self.acknowledgements = threading.Semaphore(0)
        for _ in range(writes):
            self.acknowledgements.acquire()

    def _run_stage(self, topic: str) -> None:
        writer = self._inside.cluster().transactions(topic)
        for step in count(self._positions[topic]):
            size = LARGE_BYTES if topic == "plain" and step % LARGE_EVERY == LARGE_EVERY - 1 else 500
            records = [Record(key, b"%*d" % (size, step)) for key in KEYS]
            writer.commit_records(topic, records, Move(topic, {SOURCE: step + 1}, {}))
            self._acknowledge(topic, step + 1)

    def _recreate(self) -> None:
        """Generations get shorter, so that a stale extent would fit behind the records of the next one."""
        client = self._inside.cluster()
        for generation in count(self._generation):
            self._acknowledge(RECREATED, (generation, 0))
            if RECREATED in client.topics():
                client.delete_topic(RECREATED)
            self._acknowledge(RECREATED, (generation + 1, 0))
            client.create_topic(RECREATED, 1, {})
            producer = client.producer()
            for number in range(6 - generation % 4):
                producer.append(RECREATED, [Record(None, b"%9d %9d" % (generation + 1, number))], 0)
                self._acknowledge(RECREATED, (generation + 1, number + 1))


def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def before_call(name: str, number: int, action: Callable[[], None]) -> None:
    """Run `action` before a call of the named function, counted from 0."""
    owner_name, _, attribute = name.replace(":", ".").rpartition(".")
    owner, calls = pkgutil.resolve_name(owner_name), count()
    function = getattr(owner, attribute)

    def counted(*arguments: Any, **options: Any) -> Any:
        if next(calls) == number:
            action()
        return function(*arguments, **options)

    setattr(owner, attribute, counted)


def die_in(point: str, chance: random.Random) -> None:
    def die_at_a_sync() -> None:
        before_call("os:fdatasync", chance.randrange(4), die)

    before_call(POINTS[point], chance.randrange(3), die_at_a_sync)


def speed_up() -> None:
    from headworks.streams.broker import maintenance, one_phase_commit
    from headworks.streams.log import redo_log

    maintenance.EVERY_MS = maintenance.BETWEEN_MS = one_phase_commit.FLUSH_MS = 100
    redo_log.SIZE_BYTES_MAX = 2 * redo_log.SIZE_BYTES_MIN


def fail(error: BaseException | None) -> None:
    traceback.print_exception(error)
    os._exit(1)


@contextmanager
def failing_at_once() -> Iterator[None]:
    """Stopping the broker first would fail the writers, and their errors would hide this one."""
    try:
        yield
    except Exception as error:
        fail(error)


def main(home: str, acks: str, point: str = "", seed: str = "0") -> None:
    threading.excepthook = lambda failure: fail(failure.exc_value)
    chance = random.Random(seed)
    if point:
        speed_up()
    if point == "replay":
        die_in(point, chance)
    with Inside(Path(home)) as inside, failing_at_once():
        workload = Workload(inside, Path(acks))
        if not point:
            return
        workload.start()
        workload.wait_for_writes(chance.randrange(30, 90))
        if point in POINTS.keys() - {"replay"}:
            die_in(point, chance)
            threading.Event().wait()
        die()


if __name__ == "__main__":
    main(*sys.argv[1:])
