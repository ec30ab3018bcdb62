"""The embedded broker beside Apache Kafka: the same clients, on the same disk, in turns.

    python benchmarks/streams.py [--rounds 7] [--warm-up 2] [--records 300000] [--alone]

Each round measures both: records written and read in batches (100 B and 1 KB), requests with one record each over many
connections, and the latency from one client to another. Headworks syncs before it responds, and Kafka by default does
not; in the rows marked `both sync`, it does too (`flush.messages=1`).

Kafka runs with the JVM options of its start script. Both servers keep running across rounds, and the warm-up rounds are
discarded, so that the JIT compiler has done its work. Start time and idle memory come from separate starts. Figures are
medians with their ranges. A ratio above 1 means that Headworks is better, and `tie` that the ranges overlap.

Needs Java and Maven for Kafka; without them, or with `--alone`, only ours is measured.
"""

import argparse
import os
import shutil
import socket
import statistics
import struct
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import psutil
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.apache import apache, why_not
from support.broker_server import Wire, running
from support.ports import own_folder

CONNECTIONS, ECHOES = 100, 500
FETCH_BYTES, PASSES = 1 << 20, 5
STARTS_MAX = 3
KAFKA_SETTINGS = "log.segment.delete.delay.ms=0\n"  # or deleted topics would be written back during later measures
Server = Callable[[], AbstractContextManager[str]]  # yields its address
Results = dict[str, list[float]]  # by row


class Broker(NamedTuple):
    """A running server."""

    address: str
    pids: set[int]


class Measure(NamedTuple):
    """A row. `more`: whether a higher figure is better."""

    name: str
    unit: str
    more: bool
    take: Callable[[Broker, int], float]


def create(address: str, **configs: str) -> str:
    """A new topic with one partition."""
    name = f"bench-{time.time_ns()}"
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
    settings = {key.replace("_", "."): value for key, value in configs.items()}
    admin.create_topics([NewTopic(name, 1, 1, config=settings)])[name].result(60)
    return name


def delete_topics(address: str) -> None:
    """Keep the data of one measure from filling the disk and the page cache during the next."""
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
    names = [name for name in admin.list_topics(timeout=60).topics if name.startswith("bench-")]
    for deletion in admin.delete_topics(names).values():
        deletion.result(60)
    os.sync()


def write(address: str, topic: str, records: int, size: int) -> float:
    """Seconds until all records were acknowledged."""
    settings = {"linger.ms": 5, "queue.buffering.max.messages": 2_000_000, "batch.size": 1_000_000}
    producer, value = Producer({"bootstrap.servers": address, "acks": "all", **settings}), b"x" * size
    producer.list_topics(topic)
    began_at = time.perf_counter()
    for number in range(records):
        producer.produce(topic, value)
        if number % 10_000 == 0:
            producer.poll(0)
    assert producer.flush(600) == 0
    return time.perf_counter() - began_at


def written(size: int, **configs: str) -> Callable[[Broker, int], float]:
    """MB a second."""

    def take(broker: Broker, records: int) -> float:
        return records * size / 1e6 / write(broker.address, create(broker.address, **configs), records, size)

    return take


def read(broker: Broker, records: int) -> float:
    """MB a second of 1 KB records. By default librdkafka pauses for a second whenever its queue is full."""
    topic = create(address := broker.address)
    write(address, topic, records, 1000)
    settings = {"queued.max.messages.kbytes": 500_000, "fetch.queue.backoff.ms": 1}
    consumer = Consumer({"bootstrap.servers": address, "group.id": "bench", **settings})
    consumer.assign([TopicPartition(topic, 0, 0)])
    began_at, seen = time.perf_counter(), 0
    while seen < records:
        seen += len(consumer.consume(min(records - seen, 10_000), 1))
    took = time.perf_counter() - began_at
    consumer.close()
    return records / 1000 / took


def fetch_all(wire: Wire, topic: str, records: int) -> None:
    """Read a partition with Fetch version 4, and decode only the batch headers."""
    name, buffer, offset = topic.encode(), bytearray(2 * FETCH_BYTES), 0
    head = struct.pack(">hhihiiiibih", 1, 4, 0, 0, -1, 500, 1, FETCH_BYTES, 0, 1, len(name)) + name
    while offset < records:
        request = head + struct.pack(">iiqi", 1, 0, offset, FETCH_BYTES)
        wire.socket.sendall(struct.pack(">i", len(request)) + request)
        (size,) = struct.unpack(">i", wire.socket.recv(4, socket.MSG_WAITALL))
        assert wire.socket.recv_into(buffer, size, socket.MSG_WAITALL) == size
        at = 48 + len(name)  # the response header, with one topic and one partition
        assert at < size, "the response has no records"
        while at + 27 <= size:
            base, length, last_delta = struct.unpack_from(">qi11xi", buffer, at)
            if (at := at + 12 + length) <= size:  # Apache Kafka truncates the last batch
                offset = base + last_delta + 1


def fetched(clock: Callable[[Broker], float]) -> Callable[[Broker, int], float]:
    """Seconds of `clock` per GB of 1 KB records from the page cache, with a client that is not the bottleneck."""

    def take(broker: Broker, records: int) -> float:
        topic = create(address := broker.address)
        write(address, topic, records, 1000)
        with Wire(address) as wire:
            wire.socket.settimeout(None)  # MSG_WAITALL needs a blocking socket
            fetch_all(wire, topic, records)
            before_s = clock(broker)
            for _ in range(PASSES):
                fetch_all(wire, topic, records)
            return (clock(broker) - before_s) / (PASSES * records / 1e6)

    return take


def broker_cpu_s(broker: Broker) -> float:
    return machine.cost(broker.pids).cpu_s


def unbatched(broker: Broker, records: int) -> float:
    """Single-record requests per second, over many connections with one request in flight each."""
    from support.broker_oracle import build
    from support.broker_talk import batch

    topic = create(address := broker.address)
    data = [{"name": topic, "partition_data": [{"index": 0, "records": batch(b"x" * 100)}]}]
    request = build("ProduceRequest", 9, transactional_id=None, acks=-1, timeout_ms=1000, topic_data=data)
    request.with_header(correlation_id=1, client_id="bench")
    frame = bytes(request.encode(version=9, header=True, framed=True))
    wires = [Wire(address) for _ in range(CONNECTIONS)]
    rounds, began_at = max(records // 20 // CONNECTIONS, 1), time.perf_counter()
    for _ in range(rounds):
        for wire in wires:
            wire.socket.sendall(frame)
        for wire in wires:
            assert wire.socket.recv(4096)
    took = time.perf_counter() - began_at
    for wire in wires:
        wire.socket.close()
    return rounds * CONNECTIONS / took


def delay(broker: Broker, _records: int, **configs: str) -> float:
    """Median ms from `produce` to the consumer."""
    topic = create(address := broker.address, **configs)
    producer = Producer({"bootstrap.servers": address, "linger.ms": 0, "acks": "all"})
    consumer = Consumer({"bootstrap.servers": address, "group.id": "bench", "fetch.wait.max.ms": 1000})
    consumer.assign([TopicPartition(topic, 0, 0)])
    taken = []
    for _ in range(ECHOES):
        began_at = time.perf_counter()
        producer.produce(topic, b"x" * 100)
        producer.poll(0)
        while (message := consumer.poll(30)) is None or message.error():
            pass
        taken.append((time.perf_counter() - began_at) * 1000)
    producer.flush(60)
    consumer.close()
    return statistics.median(taken[ECHOES // 10 :])


MEASURES = (
    Measure("write, 100 B", "MB/s", True, written(100)),
    Measure("write, 1 KB", "MB/s", True, written(1000)),
    Measure("write, 1 KB, both sync", "MB/s", True, written(1000, flush_messages="1")),
    Measure("read, 1 KB", "MB/s", True, read),
    Measure("read without decoding", "s/GB", False, fetched(lambda _: time.perf_counter())),
    Measure("… CPU time of the broker", "s/GB", False, fetched(broker_cpu_s)),
    Measure(f"single records, {CONNECTIONS} connections", "1/s", True, unbatched),
    Measure("end-to-end latency, only Headworks syncs", "ms", False, delay),
    Measure("end-to-end latency, both sync", "ms", False, partial(delay, flush_messages="1")),
)
START, MEMORY = "start", "idle memory"


@contextmanager
def ours() -> Iterator[str]:
    home = own_folder(prefix="hw-bench-")
    try:
        with running(home) as broker:
            yield broker.address
    finally:
        shutil.rmtree(home, ignore_errors=True)


def server_pids() -> set[int]:
    """The processes that this one has started."""
    return {child.pid for child in psutil.Process().children()}


def measure_start(server: Server, results: Results) -> None:
    began_at = time.perf_counter()
    with server():
        results[START].append(time.perf_counter() - began_at)
        results[MEMORY].append(machine.memory_mb(server_pids()))


def measure_rounds(servers: Mapping[str, Server], options: argparse.Namespace, results: Mapping[str, Results]) -> None:
    """The servers take turns for each measure, and each goes first in every other round."""
    with ExitStack() as stack:
        brokers = {}
        for name, server in servers.items():
            others = server_pids()
            brokers[name] = Broker(stack.enter_context(server()), server_pids() - others)
        for number in range(-options.warm_up, options.rounds):
            for measure in MEASURES:
                for name in sorted(brokers, reverse=number % 2 == 1):
                    value = measure.take(brokers[name], options.records)
                    delete_topics(brokers[name].address)
                    if number >= 0:
                        results[name][measure.name].append(value)


def show(name: str, unit: str, more: bool, mine: list[float], theirs: list[float]) -> str:
    """A row of the table."""

    def spread(values: list[float]) -> str:
        if not values:
            return "–"
        form = ",.0f" if max(values) >= 1000 else ".4g"
        return f"{statistics.median(values):{form}} ({min(values):{form}}–{max(values):{form}})"

    ratio = "–"
    if theirs and min(*mine, *theirs) > 0:  # a short run can be below the resolution of CPU time
        better = statistics.median(mine if more else theirs) / statistics.median(theirs if more else mine)
        ratio = f"{better:.2f}" + " (tie)" * (min(mine) <= max(theirs) and min(theirs) <= max(mine))
    return f"| {name} | {unit} | {ratio} | {spread(mine)} | {spread(theirs)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--warm-up", type=int, default=2, help="rounds that are discarded")
    parser.add_argument("--records", type=int, default=300_000, help="of each measure with batches")
    parser.add_argument("--alone", action="store_true", help="without Apache Kafka")
    asked = parser.parse_args()
    if asked.rounds < 1 or asked.warm_up < 0 or asked.records < 1:
        parser.error("--rounds and --records must be positive, and --warm-up cannot be negative")
    print(
        f"{machine.describe()}, {asked.rounds} rounds of {asked.records:,} records after {asked.warm_up} to warm up\n"
    )
    missing = "" if asked.alone else why_not()
    servers: dict[str, Server] = {"ours": ours}
    if not asked.alone and not missing:
        servers["kafka"] = partial(apache, KAFKA_SETTINGS, production=True)
    results: dict[str, Results] = {"ours": defaultdict(list), "kafka": defaultdict(list)}
    for name in [*servers] * min(asked.rounds, STARTS_MAX):
        measure_start(servers[name], results[name])
    measure_rounds(servers, asked, results)
    print("| | | ratio | Headworks | Apache Kafka |\n|---|---|---|---|---|")
    rows = [(START, "s", False), (MEMORY, "MB", False), *((item.name, item.unit, item.more) for item in MEASURES)]
    for name, unit, more in rows:
        print(show(name, unit, more, results["ours"][name], results["kafka"][name]))
    if missing:
        print(f"\nApache Kafka was not measured: {missing}")


if __name__ == "__main__":
    main()
