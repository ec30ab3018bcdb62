"""The recorder example neither loses nor duplicates readings when its programs and the broker are killed."""

import os
import random
import sqlite3
import sys
from pathlib import Path

import pytest

from headworks.model.specs import TopicSpec
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.topics import declare
from support.broker_server import running
from support.processes import started
from support.station import RECORDER
from support.waiting import TIMEOUT_S, wait_for

ROUNDS = 12

# Writes readings at full speed, so that nearly every kill interrupts an operation. Each is logged after its write;
# a reading whose writer died before logging it may or may not exist.
WRITER = """
import sys
from headworks.unit import topics
number = int(sys.argv[1])
while True:
    number += 1
    topics.write("host.readings", {"number": number})
    print(number, flush=True)
"""


@pytest.mark.slow
def test_sigkill_loses_and_duplicates_nothing(tmp_path: Path) -> None:
    chance = random.Random(7)
    log_file = tmp_path / "told"
    log_file.touch()
    home = tmp_path / "home"
    home.mkdir()
    with running(home) as broker:
        paths = {"RECORDER_DATA": str(tmp_path), "PYTHONPATH": str(RECORDER)}
        env = {**os.environ, **paths, "HEADWORKS_BOOTSTRAP": broker.address, "HEADWORKS_RUN": "main/recorder#1"}
        env.pop("HEADWORKS_SOCKET", None)
        with EmbeddedClient(broker.address) as cluster:
            declare(cluster, [TopicSpec("host.readings")], embedded=True)

        def recorded() -> list[tuple[int, int]]:
            if not (tmp_path / "readings.sqlite").exists():
                return []
            with sqlite3.connect(f"file:{tmp_path}/readings.sqlite?mode=ro", uri=True, timeout=TIMEOUT_S) as database:
                return database.execute("SELECT n, CAST(value AS INTEGER) FROM reading ORDER BY n").fetchall()

        def last_told() -> int:
            return int((log_file.read_text().rpartition("\n")[0].split() or ["0"])[-1])

        for number in range(ROUNDS):
            before = len(recorded())
            with (
                log_file.open("a") as output,
                started([sys.executable, "-c", WRITER, str(1_000_000 * number)], env=env, stdout=output),
                started([sys.executable, "recorder.py"], env=env, cwd=RECORDER),
            ):
                goal = before + chance.randrange(1, 300)
                wait_for(lambda goal=goal: len(recorded()) > goal, "more readings in the database")
                if number % 3 == 0:
                    broker.kill()
                    seen = last_told()
                    wait_for(lambda seen=seen: last_told() > seen, "the writer to continue")
            # Leaving the block killed both, wherever they were: also between a number and the end of its line.
            os.truncate(log_file, log_file.read_bytes().rfind(b"\n") + 1)

        with started([sys.executable, "recorder.py"], env=env, cwd=RECORDER):
            wait_for(lambda: last_told() in {value for _, value in recorded()}, "all that the writers had written")
    rows = recorded()
    assert [n for n, _ in rows] == list(range(len(rows)))
    values = [value for _, value in rows]
    assert values == sorted(set(values))
    assert {int(word) for word in log_file.read_text().split()} <= set(values)
