"""Detects lost, duplicated and reordered records in the targets of stages.

    with watching({"archive": in_topic(bootstrap, "archive")}) as seen:
        …                                                  # write the numbers 0, 1, 2 … as the field `n`
        wait_for(lambda: seen["archive"].count >= 1000)
    assert not seen["archive"].faults(range(1000))

The key of a record is `n % KEYS`. Each reader returns the numbers that arrived since its last call.

Used by `channel_kills.py` and tests/faults/stage/.
"""

import json
import sqlite3
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import psycopg
import pyarrow.parquet as pq

from headworks.errors import NotFound, Unavailable
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import TopicPartition

KEYS = 20
LOOK_S = 0.1
Reader = Callable[[], list[int]]


class Arrivals:
    """The numbers in one target, in arrival order."""

    def __init__(self, numbers: Iterable[int] = ()) -> None:
        self.numbers = list(numbers)

    @property
    def count(self) -> int:
        return len(self.numbers)

    @property
    def doubled(self) -> int:
        """The number of duplicates."""
        numbers = list(self.numbers)
        return len(numbers) - len(set(numbers))

    def faults(self, wanted: Iterable[int]) -> dict[str, int]:
        """The discrepancies from the expected numbers."""
        actual, expected = Counter(self.numbers), Counter(wanted)
        newest, disordered = dict[int, int](), 0
        for number in actual:
            disordered += number < newest.get(number % KEYS, -1)
            newest[number % KEYS] = max(number, newest.get(number % KEYS, -1))
        counts = {
            "lost": (expected - actual).total(),
            "doubled": (actual - expected).total(),
            "out of order": disordered,
        }
        return {name: count for name, count in counts.items() if count}


def in_topic(address: str, topic: str) -> Reader:
    """Committed records."""
    client, places = connect(address, 1.0), dict[TopicPartition, int]()

    def read() -> list[int]:
        try:
            if not places:
                places.update({(topic, part.number): 0 for part in client.topics([topic])[topic].partitions})
            batches = list(client.fetch(places, int(LOOK_S * 1000)))
        except NotFound, Unavailable:
            client.close()
            return []
        places.update({(topic, batch.partition): batch.following for batch in batches})
        return [int(json.loads(record.value or b"")["n"]) for batch in batches for record in batch.records]

    read.close = client.close  # type: ignore[attr-defined]
    return read


def in_sqlite(path: Path, table: str) -> Reader:
    """Rows, in the order in which they were inserted."""
    seen = 0

    def read() -> list[int]:
        nonlocal seen
        with suppress(sqlite3.OperationalError), closing(sqlite3.connect(f"file:{path}?mode=rw", uri=True)) as found:
            rows = found.execute(f"select rowid, n from {table} where rowid > ? order by rowid", (seen,)).fetchall()
            seen = rows[-1][0] if rows else seen
            return [int(number) for _, number in rows]
        return []

    return read


def in_postgresql(connection: psycopg.Connection[tuple[int, ...]], table: str) -> Reader:
    """Rows, in the order of the serial column `arrival`."""
    seen = 0

    def read() -> list[int]:
        nonlocal seen
        rows = connection.execute(
            f"select arrival, n from {table} where arrival > {seen} order by 1".encode()
        ).fetchall()
        seen = rows[-1][0] if rows else seen
        return [number for _, number in rows]

    return read


def in_parquet(folder: Path) -> Reader:
    """Rows, file by file."""
    seen = set[Path]()

    def read() -> list[int]:
        files = sorted(set(folder.glob("*.parquet")) - seen)
        seen.update(files)
        return [int(number) for file in files for number in pq.read_table(file, use_threads=False)["n"].to_pylist()]

    return read


def everything(read: Reader) -> Arrivals:
    """All numbers that are currently readable."""
    arrivals = Arrivals()
    while numbers := read():
        arrivals.numbers += numbers
    getattr(read, "close", list)()
    return arrivals


@contextmanager
def watching(readers: Mapping[str, Reader]) -> Iterator[dict[str, Arrivals]]:
    """Yield the arrivals of each target, updated by threads until the block exits."""
    seen, over = {name: Arrivals() for name in readers}, threading.Event()

    def watch(name: str) -> None:
        while not over.is_set():
            began_at, numbers = time.monotonic(), readers[name]()
            seen[name].numbers += numbers
            if not numbers:
                over.wait(LOOK_S - (time.monotonic() - began_at))
        seen[name].numbers += everything(readers[name]).numbers

    threads = [threading.Thread(target=watch, args=(name,), daemon=True) for name in readers]
    for thread in threads:
        thread.start()
    try:
        yield seen
    finally:
        over.set()
        for thread in threads:
            thread.join()
