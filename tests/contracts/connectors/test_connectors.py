"""The contract of `stage/interface.py`, run against every entry of the connector table with real servers.

A new connector needs an entry in `ADDRESSES`, and a way for `Endpoint` to add or list its records. Sources that
cannot be replayed and targets that store no position have the weaker contracts of `test_device_connectors.py`.
"""

import json
import sqlite3
import threading
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import psycopg
import pyarrow.parquet as pq
import pytest

from headworks.connector_api.registry import SCHEMES, SOURCES, parse_address
from headworks.errors import Conflict, Unavailable
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import deliveries_of
from headworks.stage.interface import Batch, Source, Target
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support import seaweedfs
from support.broker_server import running
from support.listed_source import ListedSource, deliver
from support.ports import own_folder
from support.postgresql import postgresql
from support.redis import Server, redis_server
from support.routes import source_at, target_at
from support.stages import catch_up, produce, values
from support.waiting import wait_for

ADDRESSES = {
    "topic": "{name}",
    "kafka": "kafka://{remote}/{name}",
    "postgresql": "{postgresql}?table={name}",
    "redis": "{redis}?stream={name}",
    "sqlite": "sqlite:{directory}/{name}.db?table={name}",
    "parquet": "parquet:{directory}/{name}",
    "s3": "parquet:s3://{s3_login}@lake/{name}?endpoint={s3}&partition=date",
}
KINDS = [kind for kind, scheme in SCHEMES.items() if not scheme.is_encrypted]  # TLS has its own tests
each_source = pytest.mark.parametrize("source_kind", [k for k in KINDS if k in SOURCES and SOURCES[k].replayable])
each_target = pytest.mark.parametrize("target_kind", [kind for kind in KINDS if SCHEMES[kind].slots])


class Endpoint:
    """A topic, table or directory of records `{"n": NUMBER}`, accessed without its connector."""

    def __init__(self, kind: str, servers: Mapping[str, Any], cleanup: ExitStack) -> None:
        self.name, self._cleanup = f"t{uuid.uuid4().hex[:8]}", cleanup
        self.address = ADDRESSES[kind].format(name=self.name, s3_login=seaweedfs.LOGIN, **servers)
        self._parsed = parse_address(self.address)
        self._broker = servers["remote" if kind == "kafka" else "local"]
        self._redis: Server = servers["redis_server"]
        self.source_address = f"{self.address}&by=n" if SCHEMES[kind].is_database else self.address

    def _sql(self, statement: str) -> list[Any]:
        driver = sqlite3 if self._parsed.kind == "sqlite" else psycopg
        with closing(driver.connect(self._parsed.place)) as connection, connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def add(self, *numbers: int) -> None:
        if self._parsed.in_kafka:
            with connect(self._broker) as client, suppress(Conflict):
                client.create_topic(self.name, 1, {})
            produce(self._broker, self.name, [{"n": number} for number in numbers])
        elif self._parsed.kind == "redis":
            self._redis.run_all(f"xadd {self.name} * n {number}" for number in numbers)
        else:
            self._sql(f"create table if not exists {self.name} (n integer primary key)")
            self._sql(f"insert into {self.name} values {','.join(f'({number})' for number in numbers)}")

    def numbers(self) -> list[int]:
        if self._parsed.in_kafka:
            return [value["n"] for value in values(self._broker, self.name)]
        if self._parsed.kind == "redis":
            return [int(fields["n"]) for fields in self._redis.entries(self.name)]
        if self._parsed.kind == "parquet":
            return list(pq.read_table(self._parsed.place)["n"].to_pylist())
        if self._parsed.kind == "s3":
            return seaweedfs.numbers(self._parsed.options["endpoint"], self.name)
        return [number for (number,) in self._sql(f"select n from {self.name}")]

    def source(self) -> Source:
        return self._cleanup.enter_context(closing(source_at(self.source_address, group=f"main.{self.name}.to.out")))

    def target(self, stage: str = "copy") -> Target:
        target = target_at(self.address, f"main.{stage}.to.{self.name}", source="sqlite:in.db?table=t&by=n")
        return self._cleanup.enter_context(closing(target))


Endpoints = Callable[[str], Endpoint]


@pytest.fixture(scope="module")
def servers() -> Iterator[dict[str, Any]]:
    with (
        running(own_folder()) as local,
        running(own_folder()) as remote,
        postgresql() as server,
        seaweedfs.running() as s3,
        redis_server() as redis,
    ):
        addresses = {"local": local.address, "remote": remote.address, "postgresql": server.url("plant"), "s3": s3}
        yield {**addresses, "redis": redis.url, "redis_server": redis}


@pytest.fixture
def endpoints(servers: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Endpoints]:
    for name, value in (("BOOTSTRAP", servers["local"]), ("APP", "main"), ("UNIT", f"s{uuid.uuid4().hex[:8]}")):
        monkeypatch.setenv(f"HEADWORKS_{name}", value)
    with ExitStack() as cleanup:
        yield lambda kind: Endpoint(kind, {**servers, "directory": str(tmp_path)}, cleanup)


def read_all(source: Source, known: Mapping[int, Position]) -> list[Batch]:
    assert source.open() == [0]
    positions, batches = source.resume(known), list[Batch]()
    while source.behind(positions)[0]:
        batches += wait_for(lambda: source.read(positions, 0.1), "the next batch")
        positions[0] = batches[-1].following
    return batches


def numbers_in(batches: list[Batch]) -> list[int]:
    return [json.loads(record.value)["n"] for batch in batches for record in batch.records]


def write(target: Target, number: int) -> None:
    target.write([Record(b"k", b'{"n":%d}' % number, (), 1_700_000_000_000)], {0: Position(number, "note")})


@each_source
def test_a_source_resumes_after_any_record(endpoints: Endpoints, source_kind: str) -> None:
    endpoint = endpoints(source_kind)
    endpoint.add(*range(1, 2501))
    source = endpoint.source()
    batches = read_all(source, {})
    assert numbers_in(batches) == list(range(1, 2501))
    positions = [position for batch in batches for position in batch.positions]
    assert len(positions) == 2500
    source.close()
    assert numbers_in(read_all(source, {0: positions[6]})) == list(range(8, 2501))
    assert numbers_in(read_all(endpoint.source(), {0: positions[-2]})) == [2500]


@each_source
def test_a_source_reports_its_backlog_without_consuming_it(endpoints: Endpoints, source_kind: str) -> None:
    endpoint = endpoints(source_kind)
    endpoint.add(1)
    source = endpoint.source()
    end = {0: read_all(source, {})[-1].following}
    assert source.backlog(end) == (0, 0.0, False) and not numbers_in(source.read(end, 0.0))
    endpoint.add(2, 3)
    assert source.backlog(end).records == 2
    assert numbers_in(read_all(source, end)) == [2, 3] and source.lost == 0


@each_target
def test_a_target_stores_records_and_position_together(endpoints: Endpoints, target_kind: str) -> None:
    endpoint = endpoints(target_kind)
    target = endpoint.target()
    assert target.open("t", [0]) == {}
    write(target, 1)
    target.flush()
    assert target.written == {0: (1, "note")}
    write(target, 2)  # a buffering target may drop it, but then also its position
    target.close()
    position = endpoint.target().open("t", [0])[0]
    assert position.note == "note" and endpoint.numbers() == [1, 2][: position.offset]


@each_target
def test_each_stage_has_its_own_position_even_without_records(endpoints: Endpoints, target_kind: str) -> None:
    endpoint = endpoints(target_kind)
    target = endpoint.target()
    target.open("t", [0])
    target.write([], {0: Position(7, "filtered")})
    target.flush()
    target.close()
    assert target.open("t", [0]) == {0: (7, "filtered")}
    assert endpoint.target("other").open("t", [0]) == {}


@each_target
def test_only_one_of_two_processes_can_write(endpoints: Endpoints, target_kind: str) -> None:
    endpoint = endpoints(target_kind)
    old, new = endpoint.target(), endpoint.target()
    old.open("t", [0])
    with suppress(Unavailable):  # the old process holds a lock
        new.open("t", [0])
        write(new, 1)
        new.flush()
    with suppress(Conflict, Unavailable):  # the old process is fenced
        write(old, 1)
        old.flush()
    assert endpoint.numbers() == [1]


@each_target
def test_records_are_acknowledged_only_when_they_are_durable(endpoints: Endpoints, target_kind: str) -> None:
    endpoint, acknowledged = endpoints(target_kind), set[int]()

    class Queue(ListedSource):
        def acknowledge(self, places: Mapping[int, Position]) -> None:
            assert not places[0].offset or len(endpoint.numbers()) == places[0].offset
            acknowledged.add(places[0].offset)

    target = endpoint.target()
    deliver(Queue([{"n": 1}, {"n": 2}], at_once=1), target)
    assert max(acknowledged) == 2


@each_source
@each_target
def test_each_pair_delivers_once_across_a_restart(endpoints: Endpoints, source_kind: str, target_kind: str) -> None:
    """The second run also adds `every`, which must not change the position."""
    source, target = endpoints(source_kind), endpoints(target_kind)
    every = "&every=1s" if "?" in target.address else "?every=1s"
    for numbers, address in (((1, 2), target.address), ((3, 4), target.address + every)):
        source.add(*numbers)
        catch_up(*deliveries_of(StageSpec(source.source_address, (address,)), 1, threading.Event()))._close()
    assert target.numbers() == [1, 2, 3, 4]
