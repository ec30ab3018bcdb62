"""Clients that keep writing to a log while its process is repeatedly killed, and record the responses.

Each partition has an idempotent and a transactional producer, each with at most five batches in flight. After a crash
they resend unacknowledged batches in order with the same sequence numbers, as Kafka's clients do. The transactional
producer occasionally restarts with a higher epoch, which aborts its open transaction.

    with Station(home) as station:
        station.live(kill_after=30)      # one life: so many acknowledgements, then SIGKILL
        problems = station.judge()
"""

import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil

from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.recovery_point import RecoveryPoint, decode_point
from support.log_batches import sent_by
from support.log_checker import ABORTED, COMMITTED, OPEN, PLAIN, History, Sent, check
from support.log_victim import COMPACTING, PARTITIONS, now_ms, send_frame, take_frames
from support.processes import end_tree
from support.waiting import wait_for

UNDER_WAY_MAX = 5
TIMEOUT_S = 60.0


@dataclass
class Order:
    """An unacknowledged request to the engine."""

    verb: str
    args: tuple[Any, ...]
    values: list[Sent] = field(default_factory=list)
    token: int = -1


class Producer:
    """One producer of one partition."""

    def __init__(self, producer_id: int, partition: int, history: History, chance: random.Random) -> None:
        self.id, self.partition, self.history, self.chance = producer_id, partition, history, chance
        self.transactional = producer_id % 2 == 1
        self.epoch = self.sequence = self.count = 0
        self.left = 0  # batches until the transaction ends
        self.open: list[Sent] = []
        self.orders: deque[Order] = deque()
        self.full = False  # after a full disk, later requests are refused too

    def next_order(self) -> Order | None:
        """The next request, or None if the in-flight limit is reached."""
        if self.full:
            return None
        if self.transactional and self.left == 0 and self.open:
            return None if self.orders else self.finish()
        if len(self.orders) >= UNDER_WAY_MAX or any(order.verb == "end" for order in self.orders):
            return None
        if self.transactional and self.left == 0:
            self.left = self.chance.randint(1, 8)
        self.left -= self.transactional
        return self._append()

    def _append(self) -> Order:
        values = []
        for _ in range(self.chance.randint(1, 4)):
            self.count += 1
            value = b"%d:%d:" % (self.id, self.count) + b"x" * self.chance.randint(0, 900)
            values.append(Sent(self.id, value, OPEN if self.transactional else PLAIN))
        at_ms = now_ms()
        records = [Record(sent.value[:20], sent.value, (), at_ms) for sent in values]  # all keys differ
        batch = sent_by((self.id, self.epoch), self.sequence, records, transactional=self.transactional)
        self.sequence += len(values)
        self.history.sent |= {sent.value: sent for sent in values}
        if self.transactional:
            self.open += values
        return self._add(Order("append", (batch,), values))

    def finish(self) -> Order:
        """Commit or abort the transaction."""
        commit = self.chance.random() < 0.6
        for sent in self.open:
            sent.fate = COMMITTED if commit else ABORTED
        self.open = []
        return self._add(Order("end", ((self.id, self.epoch), commit)))

    def replaced(self) -> None:
        """A new instance takes over with a higher epoch, which aborts the open transaction."""
        if self.transactional and self.open:
            self.epoch, self.sequence, self.left = self.epoch + 1, 0, 0
            self.orders.clear()
            for sent in self.open:
                sent.fate = ABORTED
            self.open = []
            self._add(Order("end", ((self.id, self.epoch), False)))

    def _add(self, order: Order) -> Order:
        self.orders.append(order)
        return order


class Station:
    """The clients and the process that they share."""

    def __init__(self, home: Path, *, flaw: str = "", seed: int = 0) -> None:
        self.home, self.chance = home, random.Random(seed)
        self.histories = [History(compacted=flaw == COMPACTING) for _ in range(PARTITIONS)]
        self.producers = [
            Producer(2 * number + kind, number, self.histories[number], self.chance)
            for number in range(PARTITIONS)
            for kind in (0, 1)
        ]
        self.tokens = self.acknowledged = 0
        self.lives = 0
        self._waiting: dict[int, Callable[..., None]] = {}
        self._folder = tempfile.TemporaryDirectory(prefix="hw-")
        self._address = f"{self._folder.name}/sock"
        command = [sys.executable, "-m", "support.log_victim", str(home), self._address, flaw]
        tests = Path(__file__).parents[1]
        self.process = subprocess.Popen(command, cwd=tests, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def __enter__(self) -> Station:
        return self

    def __exit__(self, *_: object) -> None:
        end_tree(self.process.pid)
        self.process.communicate()
        self._folder.cleanup()

    # --- one life ---------------------------------------------------------------------------------------------------

    def live(self, kill_after: int) -> None:
        """Start the engine, and kill it after this many acknowledgements."""
        pid = self.start()
        self.work(kill_after)
        self.kill(pid)

    def start(self) -> int:
        """Start the engine and return its pid."""
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(b"\n")
        self.process.stdin.flush()
        pid = int(self.process.stdout.readline())
        self.connection = socket.socket(socket.AF_UNIX)
        self.connection.settimeout(TIMEOUT_S)
        self.connection.connect(self._address)
        self._buffer = bytearray()
        self._waiting.clear()
        self.lives += 1
        for producer in self.producers:
            if self.chance.random() < 0.1:
                producer.replaced()
            for order in producer.orders:
                self._ask(producer, order)
        return pid

    def kill(self, pid: int) -> None:
        """Send SIGKILL and wait for the exit."""
        assert self.process.stdout
        os.kill(pid, signal.SIGKILL)
        assert self.process.stdout.readline() == b"ended\n"
        self.connection.close()

    def work(self, acknowledgements: int) -> None:
        """Keep all producers and a reader busy for this many acknowledgements."""
        self.acknowledged = 0
        for number in range(PARTITIONS):
            self.read(number, isolation=self.chance.randint(0, 1))
        while True:
            for producer in self.producers:
                while order := producer.next_order():
                    self._ask(producer, order)
            if self.acknowledged >= acknowledgements:
                return
            self.listen()

    def listen(self) -> None:
        """Process some responses."""
        data = self.connection.recv(1 << 20)
        if not data:
            raise AssertionError("the engine ended by itself")
        self._buffer += data
        for token, *answer in take_frames(self._buffer):
            self._waiting.pop(token)(*answer)

    def _ask(self, producer: Producer, order: Order) -> None:
        def answered(result: str, offset: int = -1) -> None:
            self.acknowledged += 1
            if result == "disk" or (producer.full and result == "out_of_order_sequence"):
                producer.full = True
                return
            if result != "ok":
                producer.history.problems.append(f"refused: {order.verb} of producer {producer.id} with {result}")
            producer.orders.remove(order)
            for number, sent in enumerate(order.values):
                sent.offset = offset + number if offset >= 0 else -1
            if self.acknowledged % 5 == 0 and offset >= 0:
                self.read(producer.partition, isolation=self.chance.randint(0, 1), offset=max(0, offset - 10))

        self._send(order.verb, producer.partition, *order.args, then=answered)

    def _send(self, verb: str, partition: int, *args: object, then: Callable[..., None]) -> None:
        self.tokens += 1
        self._waiting[self.tokens] = then
        send_frame(self.connection, (self.tokens, verb, partition, *args))

    def read(self, partition: int, *, isolation: int, offset: int = -1) -> None:
        """Request records, by default from an offset that was already read."""
        history = self.histories[partition]

        def answered(result: str, high_watermark: int = 0, records: Any = ()) -> None:
            if result == "ok":
                history.saw(high_watermark, records, committed=bool(isolation))
            else:
                history.problems.append(f"refused: read at {start} with {result}")

        start = self.chance.randint(0, history.high_watermark) if offset < 0 else offset
        self._send("read", partition, start, isolation, then=answered)

    def fill_disk(self) -> None:
        """Write until every producer has hit the full disk."""
        while self._waiting or not all(producer.full for producer in self.producers):
            for producer in self.producers:
                while order := producer.next_order():
                    self._ask(producer, order)
            self.listen()

    def try_again(self) -> None:
        """Resend the refused requests once space is available."""
        for producer in self.producers:
            producer.full = False
            for order in producer.orders:
                self._ask(producer, order)

    def pause(self, pid: int) -> None:
        """Suspend and resume the busy engine."""
        os.kill(pid, signal.SIGSTOP)
        wait_for(lambda: psutil.Process(pid).status() == psutil.STATUS_STOPPED)
        os.kill(pid, signal.SIGCONT)

    def cut_power(self) -> None:
        """Simulate a power cut on the files of a dead engine."""
        cut_power(self.home, self.chance)

    # --- the end ----------------------------------------------------------------------------------------------------

    def judge(self) -> list[str]:
        """Wait for in-flight requests, read all records, and return the violations."""
        pid = self.start()
        while self._waiting or any(producer.open for producer in self.producers):
            for producer in self.producers:
                if producer.open and not producer.orders:
                    self._ask(producer, producer.finish())
            self.listen()
        problems = []
        for number, history in enumerate(self.histories):
            violations = check(history, self._all(number, 0), self._all(number, 1))
            problems += [f"partition {number}: {problem}" for problem in violations]
        self.kill(pid)
        return problems

    def _all(self, partition: int, isolation: int) -> list[tuple[int, bytes]]:
        out: list[tuple[int, bytes]] = []
        offset, more = 0, True
        while more:
            got: list[Any] = []
            self._send("read", partition, offset, isolation, then=lambda *answer, got=got: got.append(answer))
            while not got:
                self.listen()
            more = bool(got[0][2])
            out += got[0][2]
            offset = out[-1][0] + 1 if out else 0
        return out


def cut_power(home: Path, chance: random.Random) -> None:
    """Simulate a power cut: synced data survives, and anything after it is arbitrary."""
    for folder in (home / "data").iterdir():
        if not (folder / "recovery-point").exists():  # it has never been used
            continue
        point = decode_point((folder / "recovery-point").read_bytes()) or RecoveryPoint(0, 0, 0, b"")
        for path in folder.glob("*.log"):
            synced = point.synced if int(path.stem) == point.base_offset else 0
            if int(path.stem) >= point.base_offset:
                kept = chance.randint(synced, path.stat().st_size)
                lost = path.stat().st_size - kept
                os.truncate(path, kept)
                if chance.random() < 0.5:  # the size reached the disk, the content did not
                    os.truncate(path, kept + lost)
        after = point._replace(written=point.synced, boot_id=b"another start...")
        (folder / "recovery-point").write_bytes(after.encode())
