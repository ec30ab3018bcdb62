"""The throughput of the log engine alone: no sockets, one thread, a temporary home.

    python benchmarks/streams_engine.py [--folder DIR] [--seconds 2]

Prints one line per measurement. `syncs/s` is the disk's sync rate in the same minute, the baseline for the rest.
"""

import argparse
import os
import shutil
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record, pack, read_header, seal


def batch_of(records: int, size: int, now_ms: int) -> bytes:
    """One batch as a producer would send it."""
    return seal(pack([Record(None, os.urandom(size), (), now_ms) for _ in range(records)]), 0)


def rate(work: Callable[[], int], seconds: float) -> float:
    """The amount of `work` per second."""
    done, start = 0, time.perf_counter()
    while (took := time.perf_counter() - start) < seconds:
        done += work()
    return done / took


def syncs(folder: Path, seconds: float) -> float:
    """Small appends to a file, each synced."""
    with (folder / "syncs").open("wb", buffering=0) as file:

        def one() -> int:
            file.write(b"x" * 200)
            os.fdatasync(file.fileno())
            return 1

        return rate(one, seconds)


def produce(log: Log, partition: Partition, batch: bytes, seconds: float) -> float:
    """Batches per second, all of them on the disk at the end."""
    now_ms = time.time_ns() // 1_000_000
    start, done = time.perf_counter(), 0
    while time.perf_counter() - start < seconds:
        for _ in range(20):
            partition.append(bytearray(batch), now_ms=now_ms)
        done += 20
        log.advance()
    log.flush()
    return done / (time.perf_counter() - start)


def consume(partition: Partition, batch_bytes: int) -> tuple[float, int]:
    """Bytes per second from the first offset to the last, and how many calls that took. All batches have one size."""
    offset, size, calls, start = 0, 0, 0, time.perf_counter()
    while offset < partition.high_watermark:
        data = partition.read(offset, 1 << 20).records
        size += len(data)
        calls += 1
        last = read_header(data, len(data) - batch_bytes)
        assert last is not None
        offset = last.last_offset + 1
    return size / (time.perf_counter() - start), calls


def latency(home: Path, clients: int, seconds: float) -> tuple[float, float, float]:
    """Appends per second, and their p50 and p99 latency in ms, for concurrent clients on 10 partitions."""
    reading, writing = os.pipe()
    took: list[float] = []
    with Log.open(home, wake=lambda: os.write(writing, b"x") and None) as log:
        log.create("latency", partitions=10)
        partitions = [log.partition("latency", number) for number in range(10)]
        now_ms = time.time_ns() // 1_000_000
        batch = batch_of(1, 100, now_ms)

        def ask(client: int) -> None:
            start = time.perf_counter()
            done = partitions[client % 10].append(bytearray(batch), now_ms=now_ms)
            partitions[client % 10].when(done.last_offset + 1, lambda: answered(client, start))

        def answered(client: int, start: float) -> None:
            took.append(time.perf_counter() - start)
            ready.append(client)

        ready = list(range(clients))
        start = time.perf_counter()
        while time.perf_counter() - start < seconds:
            asking, ready[:] = ready[:], []
            for client in asking:
                ask(client)
            os.read(reading, 4096)
            log.advance()
        rate = len(took) / (time.perf_counter() - start)
    took.sort()
    return rate, took[len(took) // 2] * 1000, took[len(took) * 99 // 100] * 1000


def recovery(home: Path, megabytes: int) -> tuple[float, float]:
    """Seconds to open a partition whose process was killed, with its view and without."""
    now_ms = time.time_ns() // 1_000_000
    batch = batch_of(16, 1000, now_ms)
    with Log.open(home) as log:
        log.create("big", configs={"durability": "none"})
        partition = log.partition("big")
        for _ in range(megabytes * 1_000_000 // len(batch)):
            partition.append(bytearray(batch), now_ms=now_ms)
    point, state = (home / "data" / "big-0" / name for name in ("recovery-point", "state.json"))
    took = []
    for lost in ((state,), (point, state)):
        for path in lost:
            path.unlink()
        start = time.perf_counter()
        with Log.open(home) as log:
            log.partition("big")
            took.append(time.perf_counter() - start)
    return took[0], took[1]


def compact(home: Path, records: int) -> float:
    """Records per second through a compaction that keeps one in ten."""
    now_ms = time.time_ns() // 1_000_000
    with Log.open(home) as log:
        configs = {"cleanup.policy": "compact", "segment.bytes": "4000000", "durability": "none"}
        log.create("table", configs=configs)
        partition = log.partition("table")
        for number in range(0, records, 100):
            batch = [
                Record(b"%d" % (n % (records // 10)), os.urandom(50), (), now_ms) for n in range(number, number + 100)
            ]
            partition.write(batch, now_ms=now_ms)
        partition.sync()
        (job,) = log.maintain(now_ms)
        start = time.perf_counter()
        job.run()
        job.finish()
        return records / (time.perf_counter() - start)


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--folder", type=Path, default=None)
    options.add_argument("--seconds", type=float, default=2.0)
    args = options.parse_args()
    home = Path(tempfile.mkdtemp(prefix="hw-bench-", dir=args.folder))
    now_ms = time.time_ns() // 1_000_000
    try:
        print(f"{'disk':28} {syncs(home, min(1.0, args.seconds)):12,.0f} syncs/s")
        with Log.open(home) as log:
            for name, records, size in (("1 x 100 B", 1, 100), ("160 x 100 B", 160, 100), ("16 x 1 KB", 16, 1000)):
                for durability in ("group", "none"):
                    topic = f"{durability}-{records}-{size}"
                    log.create(topic, configs={"durability": durability})
                    partition = log.partition(topic)
                    batch = batch_of(records, size, now_ms)
                    batches = produce(log, partition, batch, args.seconds)
                    label = f"append {name}, {durability}"
                    megabytes = batches * len(batch) / 1e6
                    rates = f"{batches:12,.0f} batches/s {batches * records:12,.0f} records/s"
                    print(f"{label:28} {rates} {megabytes:8.1f} MB/s")
                    speed, calls = consume(partition, len(batch))
                    print(f"{'  read 1 MB pieces':28} {speed / 1e6:12,.0f} MB/s in {calls} calls")
                    log.delete(topic)
        for clients in (1, 10, 100):
            per_second, p50_ms, p99_ms = latency(home / f"clients-{clients}", clients, args.seconds)
            label = f"{clients} clients, acknowledged"
            print(f"{label:28} {per_second:12,.0f} appends/s p50 {p50_ms:.2f} ms p99 {p99_ms:.2f} ms")
        checked, everything = recovery(home / "recovery", 200)
        print(f"{'open 200 MB after a kill':28} {checked:12.3f} s, {everything:.3f} s when all is checked")
        print(f"{'compaction':28} {compact(home / 'compaction', 200_000):12,.0f} records/s")
    finally:
        shutil.rmtree(home)


if __name__ == "__main__":
    main()
