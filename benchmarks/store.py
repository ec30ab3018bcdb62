"""The embedded store against the disk it writes to.

    python benchmarks/store.py [--rounds 5] [--folder DIR]

The baseline is an fdatasync of one written page, measured in the same rounds.
"""

import argparse
import asyncio
import os
import shutil
import sqlite3
import statistics
import tempfile
import time
from pathlib import Path

import machine

from headworks.store import Put, Store, open_store

SECONDS = 2.0
CLIENTS = 64
WATCHERS = 1000
WRITES_PER_S = 500


def syncs(folder: Path) -> tuple[float, float]:
    """The fdatasync calls per second, and their median latency in ms."""
    descriptor = os.open(folder / "probe", os.O_RDWR | os.O_CREAT)
    os.write(descriptor, bytes(64 * 4096))
    os.fsync(descriptor)
    taken_s = []
    begun_at = time.perf_counter()
    while (now := time.perf_counter()) - begun_at < SECONDS / 2:
        os.pwrite(descriptor, os.urandom(4096), len(taken_s) % 64 * 4096)
        os.fdatasync(descriptor)
        taken_s.append(time.perf_counter() - now)
    os.close(descriptor)
    return len(taken_s) / (time.perf_counter() - begun_at), statistics.median(taken_s) * 1e3


async def transactions(store: Store, clients: int) -> tuple[float, float]:
    """The single-put transactions per second of concurrent clients, and their median latency in ms."""
    end_at = time.perf_counter() + SECONDS
    taken_s: list[float] = []

    async def client(number: int) -> None:
        while (now := time.perf_counter()) < end_at:
            await store.txn((), [Put(f"/bench/{number}", b"x" * 100)])
            taken_s.append(time.perf_counter() - now)

    await asyncio.gather(*map(client, range(clients)))
    return len(taken_s) / SECONDS, statistics.median(taken_s) * 1e3


async def big(store: Store) -> float:
    """The median of 20 transactions of 1,000 small puts, in ms."""
    taken_s = []
    for turn in range(20):
        now = time.perf_counter()
        await store.txn((), [Put(f"/big/{turn % 5}/{at}", b"x" * 100) for at in range(1000)])
        taken_s.append(time.perf_counter() - now)
    return statistics.median(taken_s) * 1e3


async def callbacks(store: Store) -> tuple[float, float]:
    """From the request to write to the loop body of the watcher, p50 and p99 in ms. Each write has two watchers."""
    late_s: list[float] = []
    writes = int(WRITES_PER_S * SECONDS)

    async def watch(number: int) -> None:
        async for batch in store.watch(f"/w/{number % (WATCHERS // 2)}"):
            for event in batch.events:
                late_s.append(time.perf_counter() - float(event.entry.value))

    async def write(number: int) -> None:
        await store.txn((), [Put(f"/w/{number % (WATCHERS // 2)}/x", repr(time.perf_counter()).encode())])

    watchers = [asyncio.create_task(watch(number)) for number in range(WATCHERS)]
    await asyncio.sleep(0.2)
    begun_at = time.perf_counter()
    running = set()
    for number in range(writes):
        await asyncio.sleep(max(0.0, begun_at + number / WRITES_PER_S - time.perf_counter()))
        running.add(asyncio.create_task(write(number)))
    await asyncio.gather(*running)
    while len(late_s) < 2 * writes:
        await asyncio.sleep(0.01)
    for watcher in watchers:
        watcher.cancel()
    await asyncio.gather(*watchers, return_exceptions=True)
    late_s.sort()
    return late_s[len(late_s) // 2] * 1e3, late_s[len(late_s) * 99 // 100] * 1e3


async def measure(folder: Path) -> dict[str, float]:
    """One round of everything, on a new store."""
    sync_rate, sync_ms = syncs(folder)
    store = await open_store(folder / "store")
    _, one_ms = await transactions(store, 1)
    many_rate, _ = await transactions(store, CLIENTS)
    big_ms = await big(store)
    p50_ms, p99_ms = await callbacks(store)
    await store.close()
    sync_rate = statistics.mean((sync_rate, syncs(folder)[0]))
    shutil.rmtree(folder / "store")
    return {
        "ratio": many_rate / sync_rate,
        "many": many_rate,
        "syncs": sync_rate,
        "one": one_ms - sync_ms,
        "big": big_ms,
        "p50": p50_ms,
        "p99": p99_ms,
    }


ROWS = [
    ("ratio", f"durable txns/s of {CLIENTS} clients ÷ fdatasync/s"),
    ("many", f"durable txns/s of {CLIENTS} clients"),
    ("syncs", "fdatasync/s of this disk"),
    ("one", "one client: txn p50 − fdatasync p50, ms"),
    ("big", "1,000 puts in one txn p50, ms"),
    ("p50", f"write → callback p50, ms ({WRITES_PER_S}/s, {WATCHERS} watchers)"),
    ("p99", "write → callback p99, ms"),
]


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    options.add_argument("--rounds", type=int, default=3)
    options.add_argument("--folder", type=Path, default=None, help="where to measure; the disk matters")
    given = options.parse_args()
    results = []
    for _ in range(given.rounds):
        folder = Path(tempfile.mkdtemp(prefix="hw-bench-", dir=given.folder))
        try:
            results.append(asyncio.run(measure(folder)))
        finally:
            shutil.rmtree(folder)
    print(f"{machine.describe()}, SQLite {sqlite3.sqlite_version}, rounds: {given.rounds}\n")
    print("| | median (lowest–highest) |\n| --- | --- |")
    for name, label in ROWS:
        values = sorted(result[name] for result in results)
        median = statistics.median(values)
        print(f"| {label} | {median:.2f} ({values[0]:.2f}–{values[-1]:.2f}) |")


if __name__ == "__main__":
    main()
