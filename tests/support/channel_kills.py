"""A chain of stages between real systems, whose processes are killed one after the other while records flow.

    PostgreSQL ─ingest─► raw ─good─► good ─┬─store──► SQLite, Parquet, PostgreSQL
                                           └─uplink─► Apache Kafka, three nodes ─downlink─► back
    ticks ─sums (a window)─► sums

PostgreSQL is behind PgBouncer in transaction mode. Each round kills a Kafka node, a stage, the broker and the system
process, rotating through nodes and stages, without waiting for the chain to catch up. A kill comes as soon as a
transaction through the victim has written its first records, as seen by a read-uncommitted consumer or in PostgreSQL's
lock table. If those records are written again later, the kill aborted the transaction.

Used by tests/connectors/kafka/test_links.py and benchmarks/channel_kills.py.
"""

import itertools
import json
import os
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field

import psycopg
from confluent_kafka import Consumer, Message, TopicPartition

from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.arrivals import KEYS, Arrivals, Reader, in_parquet, in_postgresql, in_sqlite, in_topic, watching
from support.cli import Site, site
from support.kafka_cluster import NODES, KafkaCluster, kafka_cluster
from support.pgbouncer import pgbouncer
from support.postgresql import USER, postgresql
from support.processes import alive
from support.waiting import TIMEOUT_S, wait_for

CONFIG = """
topics: {{raw: {{partitions: 3}}, good: {{partitions: 3}}, back: {{partitions: 3}}, ticks: {{}}, sums: {{}}}}
stages:
  ingest:
    from: "{database}?table=readings&by=id"
    sql: select sensor as key, n, quality from records
    to: raw
    restart: &soon {{backoff_max: 100ms, intensity: 1000 in 1s}}
  good: {{from: raw, to: good, sql: "select n from records where quality = 'good'", restart: *soon}}
  store:
    from: good
    to: ["sqlite:plant.db?table=good", "parquet:archive/?every=1s", "{database}?table=good"]
    restart: *soon
  uplink: {{from: good, to: "kafka://{cluster}/central", restart: *soon}}
  downlink: {{from: "kafka://{cluster}/central", to: back, restart: *soon}}
  sums: {{from: ticks, to: sums, window: 1s, late: 2s, sql: "select sum(n) as n from records", restart: *soon}}
"""
TABLES = """
create table readings (id bigserial primary key, sensor integer, n integer, quality text);
create table good (arrival bigserial primary key, n integer)
"""
KAFKA = "broker.session.timeout.ms=3000\nbroker.heartbeat.interval.ms=500\nmin.insync.replicas=2"
TARGETS = {
    "ingest": "raw",
    "good": "good",
    "store": "PostgreSQL",
    "sums": "sums",
    "uplink": "Kafka",
    "downlink": "back",
}
INSERTING = "select count(*) from pg_locks where relation = 'good'::regclass and mode = 'RowExclusiveLock'"
PORTION, PAUSE_S, BURST = 30, 0.5, 300  # records: all the time, and right before a kill; multiples of 3
TICKS = 10  # in a window
PATIENCE_S = 5 * TIMEOUT_S


@dataclass
class Outcome:
    """By victim: the `kills`, and how many `hit` or `aborted` a transaction. By target: the `faults`, which are lost,
    duplicated or reordered records.
    """

    records: int = 0
    kills: Counter[str] = field(default_factory=Counter)
    hit: Counter[str] = field(default_factory=Counter)
    aborted: Counter[str] = field(default_factory=Counter)
    faults: dict[str, dict[str, int]] = field(default_factory=dict)
    took_s: float = 0.0


class Plant:
    """Writes rows, every third of them invalid, and ticks, one window at a time."""

    def __init__(self, connection: psycopg.Connection[tuple[int, ...]], bootstrap: str) -> None:
        self._connection, self._client = connection, connect(bootstrap, PATIENCE_S)
        self._began_ms, self._lock = int(time.time() - 86400) * 1000, threading.Lock()
        self.rows = self.windows = 0

    def write(self, count: int) -> None:
        """Write this many more rows."""
        with self._lock:
            fields = f"n % {KEYS}, n, case when n % 3 = 0 then 'bad' else 'good' end"
            rows = f"select {fields} from generate_series({self.rows}, {self.rows + count - 1}) n"
            self._connection.execute(f"insert into readings (sensor, n, quality) {rows}".encode())
            self.rows += count

    @contextmanager
    def working(self) -> Iterator[None]:
        """Write rows and ticks until the block exits."""
        over = threading.Event()

        def rows() -> None:
            while not over.wait(PAUSE_S):
                self.write(PORTION)

        def ticks() -> None:
            writer = self._client.producer()
            while not over.wait(PAUSE_S):
                value, at_ms = json.dumps({"n": self.windows + 1}).encode(), self._began_ms + 1000 * self.windows
                writer.append("ticks", [Record(None, value, (), at_ms + tick) for tick in range(TICKS)])
                self.windows += 1

        threads = [threading.Thread(target=work, daemon=True) for work in (rows, ticks)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            over.set()
            for thread in threads:
                thread.join()
            self._client.close()

    def wanted(self, place: str) -> list[int]:
        """The numbers that a target must eventually contain."""
        if place == "sums":
            return [TICKS * (window + 1) for window in range(self.windows)]
        return [number for number in range(self.rows) if number % 3 or place == "raw"]


class Attempts:
    """The records of a topic as soon as they are written, also those of open and aborted transactions."""

    def __init__(self, address: str, topic: str, partitions: int) -> None:
        settings = {"group.id": "attempts", "isolation.level": "read_uncommitted", "enable.auto.commit": False}
        quick = {"fetch.error.backoff.ms": 50, "reconnect.backoff.max.ms": 200, "log_level": 0}
        self._consumer = Consumer({"bootstrap.servers": address, **settings, **quick})
        self._consumer.assign([TopicPartition(topic, number, 0) for number in range(partitions)])
        self._counts = Counter[int]()

    def _count(self, messages: list[Message]) -> list[int]:
        numbers = [int(json.loads(message.value() or b"")["n"]) for message in messages if message.error() is None]
        self._counts.update(numbers)
        return numbers

    def next(self, wait_s: float) -> int | None:
        """The number of the next record that is written."""
        while self._count(self._consumer.consume(10_000, 0)):
            pass
        return next(iter(self._count(self._consumer.consume(1, wait_s))), None)

    def were_aborted(self, numbers: list[int]) -> int:
        """How many of these records were written more than once."""
        while self._count(self._consumer.consume(10_000, 0.5)):
            pass
        return sum(self._counts[number] > 1 for number in numbers)

    def close(self) -> None:
        self._consumer.close()


class Inserts:
    """As `Attempts`, for the table `good`. An aborted transaction leaves a gap in its serial column."""

    def __init__(self, connection: psycopg.Connection[tuple[int, ...]]) -> None:
        self._connection = connection

    def _one(self, query: str) -> int:
        return self._connection.execute(query.encode()).fetchall()[0][0]

    def next(self, wait_s: float) -> int | None:
        """The serial number of a row that is being inserted."""
        before, until = self._one("select last_value from good_arrival_seq"), time.monotonic() + wait_s
        while time.monotonic() < until:
            if (number := self._one(f"select last_value * ({INSERTING}) from good_arrival_seq")) > before:
                return number
            time.sleep(0.001)
        return None

    def were_aborted(self, numbers: list[int]) -> int:
        """How many of these rows are missing."""
        return sum(not self._one(f"select count(*) from good where arrival = {number}") for number in numbers)

    def close(self) -> None:
        """The caller owns the connection."""


class Rounds:
    """Performs and counts the kills."""

    def __init__(self, here: Site, cluster: KafkaCluster, plant: Plant, seen: dict[str, Arrivals]) -> None:
        self._here, self._cluster, self._plant, self._seen = here, cluster, plant, seen
        self.attempts: dict[str, Attempts | Inserts] = {}
        self._struck: dict[tuple[str, str], list[int]] = {}  # by victim and place: records that were being written
        self.found = Outcome()

    def _strike(self, victim: str, place: str, find: Callable[[], int]) -> None:
        """Wait until records reach the target, and kill during the next write."""
        before = self._seen[place].count
        wait_for(lambda: self._seen[place].count > before, f"records in {place}", timeout_s=PATIENCE_S)
        pid = wait_for(lambda: (pid := find()) and alive(pid) and pid, f"the process of {victim}")
        self._plant.write(BURST)
        number = self.attempts[place].next(TIMEOUT_S)
        os.kill(pid, signal.SIGKILL)
        self.found.kills[victim] += 1
        if number is not None:
            self.found.hit[victim] += 1
            self._struck.setdefault((victim, place), []).append(number)

    def kill_node(self, turn: int) -> None:
        """The node restarts while other processes are killed."""
        node = NODES[turn % len(NODES)]
        wait_for(self._is_whole, "all copies in the cluster", timeout_s=PATIENCE_S)
        self._strike(f"node {node} of Kafka", "Kafka", lambda: self._cluster.pid(node))
        self._cluster.kill(node)  # it is dead already
        self._cluster.begin(node)

    def kill_ours(self, turn: int) -> None:
        """A stage, the broker and the system process."""
        stage = list(TARGETS)[turn % len(TARGETS)]
        self._strike(f"stage `{stage}`", TARGETS[stage], lambda: self._here.units()[stage]["pid"])
        self._strike("broker", ("good", "raw")[turn % 2], lambda: self._here.pid("broker"))
        self._strike("system process", "good", lambda: self._here.pid("system"))

    def count_aborted(self) -> None:
        """Call this after all records have arrived."""
        for (victim, target), numbers in self._struck.items():
            self.found.aborted[victim] += self.attempts[target].were_aborted(numbers)

    def _is_whole(self) -> bool:
        """Losing two nodes at once would merely stop the cluster."""
        time.sleep(0.3)
        with connect(self._cluster.plain) as client:
            return all(len(part.in_sync) == len(NODES) for part in client.topics(["central"])["central"].partitions)

    def finish(self) -> None:
        """Wait for all records, as long as there is progress."""
        expected_counts = {target: len(self._plant.wanted(target)) for target in self._seen}
        count, came_at = 0, time.monotonic()
        while any(self._seen[target].count < expected_counts[target] for target in expected_counts):
            if (now := sum(arrived.count for arrived in self._seen.values())) > count:
                count, came_at = now, time.monotonic()
            if time.monotonic() - came_at > 2 * TIMEOUT_S:
                return
            time.sleep(0.2)


def _readers(here: Site, brokers: tuple[str, str], tables: psycopg.Connection[tuple[int, ...]]) -> dict[str, Reader]:
    bootstrap, cluster = brokers
    return {
        **{topic: in_topic(bootstrap, topic) for topic in ("raw", "good", "back", "sums")},
        "Kafka": in_topic(cluster, "central"),
        "SQLite": in_sqlite(here.folder / "plant.db", "good"),
        "Parquet": in_parquet(here.folder / "archive"),
        "PostgreSQL": in_postgresql(tables, "good"),
    }


def kill_channels(kills: int, node_every: int = 1, say: Callable[[str], object] = str) -> Outcome:
    """Perform at least the given kills and rounds, killing a node in each round. `say` receives progress messages."""
    with ExitStack() as stack:
        cluster, server = stack.enter_context(kafka_cluster(KAFKA)), stack.enter_context(postgresql())
        tables = stack.enter_context(psycopg.connect(server.url("plant"), autocommit=True))
        tables.execute(TABLES)
        pooled = (
            f"postgresql://{USER}@127.0.0.1:{stack.enter_context(pgbouncer(server.port, connections=2)).port}/plant"
        )
        with connect(cluster.plain) as client:
            client.persist(lambda: client.create_topic("central", 3, {}, len(NODES)))
        here = stack.enter_context(site())
        here.up(CONFIG.format(database=pooled, cluster=cluster.plain))
        bootstrap, began_at = here.hw("status", "--json").good().json["bootstrap"], time.monotonic()
        plant = Plant(tables, bootstrap)
        try:
            with watching(_readers(here, (bootstrap, cluster.plain), tables)) as seen:
                rounds = Rounds(here, cluster, plant, seen)
                for topic, parts in (("raw", 3), ("good", 3), ("back", 3), ("sums", 1)):
                    rounds.attempts[topic] = stack.enter_context(closing(Attempts(bootstrap, topic, parts)))
                rounds.attempts["Kafka"] = stack.enter_context(closing(Attempts(cluster.plain, "central", 3)))
                rounds.attempts["PostgreSQL"] = Inserts(tables)
                with plant.working():
                    for turn in itertools.takewhile(lambda _: rounds.found.kills.total() < kills, itertools.count()):
                        if turn % node_every == 0:
                            rounds.kill_node(turn // node_every)
                        rounds.kill_ours(turn)
                        doubled = {name: arrived.doubled for name, arrived in seen.items() if arrived.doubled}
                        message = f"{rounds.found.kills.total()} kills, {rounds.found.hit.total()} in a transaction"
                        say(f"{time.monotonic() - began_at:.0f} s: {message}; {plant.rows:,} rows; doubled: {doubled}")
                rounds.finish()
                wait_for(lambda: here.hw("stop", *TARGETS).good(), "the end of the stages")  # nothing can follow
        except AssertionError:
            say(here.hw("ps").out + here.hw("logs", "-n", "40").out)
            raise
        outcome = rounds.found
        outcome.records, outcome.took_s = plant.rows, time.monotonic() - began_at
        rounds.count_aborted()
        outcome.faults = {target: arrived.faults(plant.wanted(target)) for target, arrived in seen.items()}
        return outcome
