"""Repeatedly kills a broker under load from stock clients, and records the responses that they received.

Each broker is forked from a process with everything imported, so it starts quickly. The clients are confluent-kafka's:
idempotent and transactional producers, and a group that reads and commits. They have no special recovery code, so a
crash affects them as it would any client.

    with Lives(home) as lives, Clients(lives.address, seed) as clients:
        for _ in range(100):
            lives.start(); clients.work(20); lives.kill()
        lives.start()
        problems = clients.judge()

`python -m support.broker_lives <home>` is the process that forks.
"""

import os
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from support.log_checker import ABORTED, COMMITTED, IN_DOUBT, OPEN, PLAIN, History, Sent, check
from support.processes import end_tree
from support.waiting import TIMEOUT_S, wait_for

PARTITIONS = 2
UNDER_WAY_MAX = 200
STARVED_S = 3.0  # a transaction that has taken so long may end before the next kill
TOPIC, GROUP = "work", "readers"
PATIENT: dict[str, Any] = {  # detect a crash and reconnect quickly, and retry for ever
    "reconnect.backoff.ms": 1,
    "reconnect.backoff.max.ms": 20,
    "retry.backoff.ms": 5,
    "topic.metadata.refresh.fast.interval.ms": 20,
}


class Lives:
    """A restartable broker with a stable `address`."""

    def __init__(self, home: Path) -> None:
        command = [sys.executable, "-m", "support.broker_lives", str(home)]
        tests = Path(__file__).parents[1]
        self.process = subprocess.Popen(
            command, cwd=tests, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )
        self.pid, self.address, self.count = 0, "", 0
        self.start()

    def __enter__(self) -> Lives:
        return self

    def __exit__(self, *_: object) -> None:
        end_tree(self.process.pid)
        self.process.communicate()

    def start(self) -> None:
        """Start the broker unless it is running, and wait until it listens."""
        assert self.process.stdin and self.process.stdout
        if self.pid:
            return
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        reply_lines = [self.process.stdout.readline().split() for _ in range(2)]
        known = {words[0]: words[-1] for words in reply_lines if words}
        assert set(known) == {"pid", "listening"}, reply_lines
        self.pid, self.address = int(known["pid"]), known["listening"]
        self.count += 1

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit."""
        assert self.process.stdout
        os.kill(self.pid, signal.SIGKILL)
        assert self.process.stdout.readline() == "ended 9\n", "it ended by itself"
        self.pid = 0

    def pause(self, during_s: float) -> None:
        """Suspend the broker briefly, as if its machine were swapping."""
        os.kill(self.pid, signal.SIGSTOP)
        time.sleep(during_s)
        os.kill(self.pid, signal.SIGCONT)


class Clients:
    """Two kinds of producers for each partition and one reader, each in a thread of its own."""

    def __init__(self, address: str, seed: int, durability: str = "group") -> None:
        self.address, self.seed, self.durability = address, seed, durability
        self.histories = [History() for _ in range(PARTITIONS)]
        self.acknowledged = 0
        self.committed = dict.fromkeys(range(PARTITIONS), 0)
        self.problems: list[str] = []
        self._ending = False
        self._transacted_at = [time.monotonic()] * PARTITIONS
        works: list[Callable[[], None]] = [self._read]
        works += [lambda number=number: self._write(number) for number in range(PARTITIONS)]  # type: ignore[misc]
        works += [lambda number=number: self._transact(number) for number in range(PARTITIONS)]  # type: ignore[misc]
        self._threads = [threading.Thread(target=self._noting, args=(work,), daemon=True) for work in works]

    def __enter__(self) -> Clients:
        self._create()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ending = True

    def _create(self) -> None:
        from confluent_kafka.admin import AdminClient, NewTopic

        admin = AdminClient({"bootstrap.servers": self.address})
        topic = NewTopic(TOPIC, PARTITIONS, 1, config={"durability": self.durability})
        admin.create_topics([topic])[TOPIC].result(TIMEOUT_S)

    def _noting(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception as error:
            self.problems.append(f"refused: {error!r}")

    def work(self, acknowledgements: int) -> None:
        """Wait for this many more acknowledgements, and until no transaction is starved. librdkafka takes longer to
        find its coordinator than most broker processes last, and a transaction timeout fences its producer.
        """
        enough, starved_at = self.acknowledged + acknowledgements, time.monotonic() - STARVED_S

        def has_worked() -> bool:
            return self.acknowledged >= enough and min(self._transacted_at) > starved_at

        wait_for(lambda: has_worked() or self.problems, "acknowledgements and transactions", timeout_s=2 * TIMEOUT_S)

    # --- the clients ------------------------------------------------------------------------------------------------

    def _producer(self, **more: Any) -> Any:
        from confluent_kafka import Producer

        settings = {**PATIENT, "bootstrap.servers": self.address, "linger.ms": 1, "message.timeout.ms": 0}
        return Producer({**settings, "enable.idempotence": True, "logger": None, "log_level": 0, **more})

    def _send(self, producer: Any, partition: int, sent: Sent) -> None:
        def delivered(error: Any, message: Any) -> None:
            if error is None:
                sent.offset = message.offset()
                self.acknowledged += 1
            elif sent.fate == PLAIN:
                self.problems.append(f"refused: {sent.value!r} with {error}")

        self.histories[partition].sent[sent.value] = sent
        producer.produce(TOPIC, sent.value, partition=partition, on_delivery=delivered)

    def _write(self, partition: int) -> None:
        producer, number = self._producer(), 0
        while not self._ending:
            if len(producer) < UNDER_WAY_MAX:
                self._send(producer, partition, Sent(partition, b"plain %d %d" % (partition, number)))
                number += 1
            producer.poll(0 if len(producer) < UNDER_WAY_MAX else 0.01)
        assert producer.flush(TIMEOUT_S) == 0

    def _transact(self, partition: int) -> None:
        """Run random transactions, and abort half of them."""
        chance, number = random.Random(f"{self.seed} {partition}"), 0
        producer = self._transactional(partition)
        while not self._ending:
            producer.begin_transaction()
            values = []
            for _ in range(chance.randint(1, 5)):
                values.append(Sent(PARTITIONS + partition, b"transaction %d %d" % (partition, number), OPEN))
                self._send(producer, partition, values[-1])
                number += 1
            if commits := chance.random() < 0.5:
                for sent in values:
                    sent.fate = IN_DOUBT
                commits = _until_done(producer.commit_transaction)
            if not commits:
                producer = self._abort(producer, partition)
            for sent in values:
                sent.fate = COMMITTED if commits else ABORTED
            self._transacted_at[partition] = time.monotonic()

    def _transactional(self, partition: int) -> Any:
        producer = self._producer(**{"transactional.id": f"t{partition}", "message.timeout.ms": 60_000})
        _until_done(producer.init_transactions)
        return producer

    def _abort(self, producer: Any, partition: int) -> Any:
        """Return the producer to continue with. If a crash lost the request that opens the transaction, there is
        nothing to abort. librdkafka then fails fatally, as it does with Apache Kafka, and needs a new producer.
        """
        from confluent_kafka import KafkaException

        try:
            _until_done(producer.abort_transaction)
        except KafkaException as failure:
            if failure.args[0].name() != "INVALID_TXN_STATE":
                raise
            return self._transactional(partition)
        return producer

    def _read(self) -> None:
        """Records must not vanish once read, and a committed offset must not decrease."""
        from confluent_kafka import Consumer, KafkaException, TopicPartition

        settings = {"bootstrap.servers": self.address, "group.id": GROUP, "isolation.level": "read_uncommitted"}
        settings |= {"auto.offset.reset": "error", "enable.auto.commit": False, "log_level": 0}
        consumer = Consumer({**PATIENT, **settings})
        places = [TopicPartition(TOPIC, number, 0) for number in range(PARTITIONS)]
        consumer.assign(places)
        while not self._ending:
            ends: dict[int, int] = {}
            for message in consumer.consume(500, 0.05):
                if message.error() is None:
                    self.histories[message.partition()].saw(0, [(message.offset(), message.value())], committed=False)
                    ends[message.partition()] = message.offset() + 1
                elif message.error().name() == "_AUTO_OFFSET_RESET":
                    self.problems.append(f"lost place: {message.error()}")
            try:
                if ends:
                    moved = [TopicPartition(TOPIC, partition, offset) for partition, offset in ends.items()]
                    consumer.commit(offsets=moved, asynchronous=False)
                    self.committed |= ends
                for position in consumer.committed(places, 1):
                    if max(position.offset, 0) < self.committed[position.partition]:  # negative: never committed
                        self.problems.append(f"went back: {position} after {self.committed[position.partition]}")
            except KafkaException:
                continue  # the broker is down: the next batch commits the offset
        consumer.close()

    # --- the end ----------------------------------------------------------------------------------------------------

    def judge(self) -> list[str]:
        """Finish in-flight work, read all records, and return the violations. The broker must be running."""
        self._ending = True
        for thread in self._threads:
            thread.join(2 * TIMEOUT_S)
            assert not thread.is_alive(), "a client hangs"
        problems = list(self.problems)
        for partition, history in enumerate(self.histories):
            violations = check(history, self._all(partition, committed=False), self._all(partition, committed=True))
            problems += [f"partition {partition}: {problem}" for problem in violations]
        return problems

    def _all(self, partition: int, *, committed: bool) -> list[tuple[int, bytes]]:
        from confluent_kafka import Consumer, TopicPartition

        isolation = "read_committed" if committed else "read_uncommitted"
        settings = {"bootstrap.servers": self.address, "group.id": "judge", "isolation.level": isolation}
        consumer = Consumer({**settings, "enable.partition.eof": True, "auto.offset.reset": "error"})
        consumer.assign([TopicPartition(TOPIC, partition, 0)])
        records, at_end, deadline = [], False, time.monotonic() + 2 * TIMEOUT_S
        while not at_end:
            assert time.monotonic() < deadline, f"{len(records)} records came"
            for message in consumer.consume(10_000, 0.5):
                if message.error() is None:
                    records.append((message.offset(), message.value()))
                else:
                    at_end = at_end or message.error().name() == "_PARTITION_EOF"
        consumer.close()
        return records


def _until_done(call: Callable[[float], None]) -> bool:
    """Retry retriable errors. Return False if the transaction must be aborted."""
    from confluent_kafka import KafkaException

    deadline = time.monotonic() + 2 * TIMEOUT_S
    while True:
        try:
            call(5.0)
            return True
        except KafkaException as failure:
            error = failure.args[0]
            if error.txn_requires_abort():
                return False
            if not error.retriable() or time.monotonic() > deadline:
                raise


def main(home: str) -> None:
    """Fork a broker for each line."""
    from headworks.streams.__main__ import main as serve

    for _ in sys.stdin:
        pid = os.fork()
        if pid == 0:
            print(f"pid {os.getpid()}", flush=True)  # here, so that its lines do not mix with those of the broker
            os._exit(serve([home]))
        status = os.waitpid(pid, 0)[1]
        print(f"ended {status}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
