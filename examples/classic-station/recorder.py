"""Stores each reading in the database exactly once, even if a process is killed.

The readings and the topic offsets are committed in the same transaction. After a crash, the recorder uses the stored
offsets to skip redelivered records. Offsets are stored per cluster ID, so the station can switch to another Kafka
cluster while it runs.
"""

import argparse
import sqlite3
import time
from collections.abc import Iterable

from database import open_database, transaction
from headworks.unit import topics
from headworks.unit.topics import Message
from station import begin, say, tell_platform

TOPICS = ("plc.readings", "host.readings")
TELL_S = 60.0
BACKLOG = 100  # with this many readings in a batch, more are probably waiting


def take(database: sqlite3.Connection, cluster: str, messages: Iterable[Message]) -> int:
    """Store new readings and their offsets in one transaction. Return the number of new readings."""
    taken = 0
    with transaction(database):
        places = dict(database.execute("SELECT topic, next FROM taken WHERE cluster = ?", (cluster,)).fetchall())
        numbers = dict(database.execute("SELECT source, max(n) + 1 FROM reading GROUP BY source").fetchall())
        for message in messages:
            if message.offset < places.get(message.topic, 0):
                continue
            source = message.topic.partition(".")[0]
            number = numbers.get(source, 0)
            rows = [(source, number, name, message.at, value) for name, value in message.json().items()]
            # No "OR IGNORE": a duplicate reading is a bug and must raise an error.
            database.executemany("INSERT INTO reading (source, n, name, at, value) VALUES (?, ?, ?, ?, ?)", rows)
            numbers[source] = number + 1
            places[message.topic] = message.offset + 1
            taken += 1
        database.executemany("REPLACE INTO taken VALUES (?, ?, ?)", [(cluster, *place) for place in places.items()])
    return taken


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--every", type=float, default=0.0, help="seconds between transactions")
    options = parser.parse_args()
    database = open_database(begin())
    tell_platform("READY=1")
    cluster = topics.cluster()
    recorded, told_at = 0, time.monotonic()
    for messages in topics.batches(*TOPICS, commit_every_s=60):  # yields an empty batch every second when idle
        recorded += take(database, cluster, messages) if messages else 0
        tell_platform("WATCHDOG=1")
        if time.monotonic() - told_at >= TELL_S:
            say(f"{recorded} readings recorded in the last minute")
            recorded, told_at = 0, time.monotonic()
        if 0 < len(messages) < BACKLOG:  # the next readings wait in their topics, where they are already durable
            time.sleep(options.every)


if __name__ == "__main__":
    main()
