"""The cluster store compared with plain, individually committed writes to the same server.

    python benchmarks/shared_store.py [postgresql | zookeeper] [--rounds 4]

The two alternate. A store transaction reads and updates an entry and appends to its history; a plain write only inserts
a row, or creates a znode with kazoo. The store groups pending transactions into one commit. Each row writer has its own
connection, and each znode writer its own thread.
"""

import argparse
import asyncio
import itertools
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import machine
import psycopg
from kazoo.client import KazooClient

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from headworks.store import Put, open_cluster
from support.postgresql import postgresql
from support.zookeeper import zookeeper

SECONDS = 1.0
WRITERS = (1, 16)
VALUE = b"x" * 100


async def rate(write: Callable[[int], Awaitable[object]], writers: int) -> float:
    """The writes per second of these writers."""
    written, end_at = 0, time.perf_counter() + SECONDS

    async def work(number: int) -> None:
        nonlocal written
        while time.perf_counter() < end_at:
            await write(number)
            written += 1

    await asyncio.gather(*map(work, range(writers)))
    return written / SECONDS


async def inserts(url: str, writers: int) -> float:
    connections = [await psycopg.AsyncConnection.connect(url, autocommit=True) for _ in range(writers)]
    await connections[0].execute("CREATE TABLE IF NOT EXISTS plain (writer int, value bytea)")
    try:
        return await rate(
            lambda number: connections[number].execute("INSERT INTO plain VALUES (%s, %s)", (number, VALUE)), writers
        )
    finally:
        for connection in connections:
            await connection.close()


async def creates(url: str, writers: int) -> float:
    client = KazooClient(url.removeprefix("zookeeper://"))
    client.start()
    client.ensure_path("/plain")
    numbers = itertools.count()
    end_at = time.perf_counter() + SECONDS

    def work() -> int:
        written = 0
        while time.perf_counter() < end_at:
            client.create(f"/plain/{end_at}-{next(numbers)}", VALUE)
            written += 1
        return written

    try:
        return sum(await asyncio.gather(*(asyncio.to_thread(work) for _ in range(writers)))) / SECONDS
    finally:
        client.stop()
        client.close()


@contextmanager
def server(engine: str) -> Iterator[str]:
    """The address of a server that writes to a disk."""
    if engine == "postgresql":
        with postgresql(settings=()) as results:
            yield results.url("benchmark")
    else:
        with tempfile.TemporaryDirectory() as folder, zookeeper(folder=Path(folder)) as ensemble:
            yield ensemble.url()


async def transactions(url: str, writers: int) -> float:
    store = await open_cluster(url, "/headworks/benchmark")
    try:
        return await rate(lambda number: store.txn((), [Put(f"/node/{number}", VALUE)]), writers)
    finally:
        await store.close()


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    options.add_argument("engine", nargs="?", choices=["postgresql", "zookeeper"], default="postgresql")
    options.add_argument("--rounds", type=int, default=4)
    given = options.parse_args()
    print(f"{machine.describe()}, rounds: {given.rounds}\n")
    plainly, name = (inserts, "inserts") if given.engine == "postgresql" else (creates, "creates")
    print(f"| writers | transactions ÷ {name} | transactions/s | {name}/s |\n| --- | --- | --- | --- |")
    with server(given.engine) as url:
        for writers in WRITERS:
            results = [
                (asyncio.run(transactions(url, writers)), asyncio.run(plainly(url, writers)))
                for _ in range(given.rounds)
            ]
            ratios = sorted(ours / plain for ours, plain in results)
            ours, plain = (statistics.median(column) for column in zip(*results, strict=True))
            ratio = f"{statistics.median(ratios):.2f} ({ratios[0]:.2f}–{ratios[-1]:.2f})"
            print(f"| {writers} | {ratio} | {ours:.0f} | {plain:.0f} |", flush=True)


if __name__ == "__main__":
    main()
