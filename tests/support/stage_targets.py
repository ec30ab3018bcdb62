"""One target of each kind for tests of positions, and the fixture of targets that a released version wrote.

PYTHONPATH=tests python -m support.stage_targets RELEASED/src tests/support/targets/COMMIT.tar.xz
"""

import os
import sqlite3
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

import psycopg
import pyarrow.parquet as pq

from headworks.model.stage.specs import StageSpec
from headworks.streams.client.connect import connect
from support.broker_server import running
from support.postgresql import postgresql, program
from support.stages import produce, running_stage, values
from support.waiting import wait_for

KINDS = ("topic", "sqlite", "postgresql", "parquet")
SOURCES = {"readings": "raw", "sales": "sqlite:till.db?table=sales&by=id"}  # of the fixture, by stage and target name
RELEASED = Path(__file__).with_name("targets") / "4fed950a.tar.xz"


class Targets:
    """Targets with one name. File addresses are relative to `directory`."""

    def __init__(self, name: str, directory: Path, bootstrap: str, database_url: str) -> None:
        self._name, self._directory, self._bootstrap, self._url = name, directory, bootstrap, database_url

    def address(self, kind: str, *, respelled: bool = False) -> str:
        prefix = "./" if respelled else ""
        address = {
            "topic": f"kafka://{self._bootstrap}/{self._name}",
            "sqlite": f"sqlite:{prefix}out.db?table={self._name}",
            "postgresql": f"{self._url}?table={'public.' * respelled}{self._name}",
            "parquet": f"parquet:{prefix}{self._name}?every=1s",
        }[kind]
        return address.replace("127.0.0.1", "localhost") if respelled else address

    def labels(self, kind: str) -> list[str]:
        """The field `label` of all records in a target, sorted."""
        if kind == "topic":
            return sorted(value["label"] for value in values(self._bootstrap, self._name))
        if kind == "parquet":
            paths = (self._directory / self._name).glob("*.parquet")
            return sorted(label for path in paths for label in pq.read_table(path)["label"].to_pylist())
        if kind == "sqlite":
            return sqlite_labels(self._directory / "out.db", self._name)
        with psycopg.connect(self._url) as connection:
            return sorted(label for (label,) in connection.execute(f"select label from {self._name}"))


def sqlite_labels(path: Path, table: str) -> list[str]:
    with closing(sqlite3.connect(path)) as connection:
        return sorted(label for (label,) in connection.execute(f"select label from {table}"))


def insert_labels(path: Path, labels: Iterable[str], table: str = "sales") -> None:
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.execute(f"create table if not exists {table} (id integer primary key autoincrement, label text)")
        connection.executemany(f"insert into {table} (label) values (?)", [(label,) for label in labels])


def produce_labels(bootstrap: str, labels: Iterable[str]) -> None:
    """Write to the topic `raw`, which has two partitions."""
    with connect(bootstrap) as client:
        if "raw" not in client.topics():
            client.create_topic("raw", 2, {"retention.ms": "-1"})
    produce(bootstrap, "raw", [{"label": label} for label in labels], key="label")


def write_fixture(root: Path) -> None:
    """Deliver `a` to `d` from both sources to all targets, with the version that PYTHONPATH selects."""
    for name in ("edge", "central"):
        (root / name).mkdir()
    with running(root / "edge") as edge, running(root / "central") as central, postgresql() as server:
        url = server.url("plant")
        produce_labels(edge.address, "abcd")
        insert_labels(root / "till.db", "abcd")
        for name, source in SOURCES.items():
            with connect(central.address) as client:
                client.create_topic(name, 2, {"retention.ms": "-1"})
            _deliver(root, edge.address, (name, source), Targets(name, root, central.address, url))
        subprocess.run([program("pg_dump"), "--no-owner", "-f", root / "plant.sql", url], check=True)
        assert edge.end() == central.end() == 0


def _deliver(root: Path, bootstrap: str, stage: tuple[str, str], targets: Targets) -> None:
    with running_stage(root, bootstrap, StageSpec(stage[1], tuple(map(targets.address, KINDS))), stage[0]) as process:
        wait_for(lambda: all(targets.labels(kind) == list("abcd") for kind in KINDS), "all records")
        assert process.end() == 0


if __name__ == "__main__":
    os.environ["PYTHONPATH"] = sys.argv[1]
    with tempfile.TemporaryDirectory() as scratch, tarfile.open(sys.argv[2], "w:xz") as archive:
        write_fixture(Path(scratch))
        archive.add(scratch, ".")
