"""A topic on an in-process broker, with an archive stage that the test drives."""

import json
import time
import uuid
from collections import Counter

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.connectors.parquet.runtime import maintenance
from headworks.connectors.parquet.runtime.target import ParquetTarget
from headworks.history.changes import editor
from headworks.history.changes.editor import ChangeOrder, HistoryEditor
from headworks.history.changes.load import Load
from headworks.history.changes.undo import Undo
from headworks.history.files.file_index import TIME_MIN
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.merging import Merge
from headworks.history.files.parquet_columns import TIME
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.files.storage import DirectoryStorage
from headworks.history.snapshot import ArchiveSnapshot
from headworks.history.topic_chunks import chunks_in
from headworks.model.cluster.origin import NODE_HEADER
from headworks.model.stage.positions import Position
from headworks.records.typed_records import TYPES_HEADER
from headworks.streams.client.connect import connect
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record
from support.broker_server import Wire, running
from support.broker_talk import create
from support.routes import route

START_MS = (int(time.time()) // 86_400 - 20) * DAY_MS
NOT_FIELDS = ("key", "time", "origin", "types", "marks")


def at(day):
    """Days count from 20 days ago."""
    return START_MS + round(day * DAY_MS)


def row(key, day, **fields):
    return {"key": key, "time": at(day), **fields}


def bag(rows):
    """Order and null fields do not matter."""
    return Counter(frozenset(item for item in row.items() if item[1] is not None) for row in rows)


def table_of(rows):
    names = dict.fromkeys(name for row in rows for name in row)
    types = {"key": pa.string(), "time": TIME}
    return pa.table({name: pa.array([row.get(name) for row in rows], types.get(name)) for name in names})


def rows_of(table):
    return table.set_column(1, "time", table["time"].cast(TIME).cast(pa.int64())).to_pylist()


class ArchivedTopic:
    def __init__(self, path, cluster, topic):
        self.path, self.cluster, self.topic = path, cluster, topic
        self.storage, self.count, self.kept_from_ms = DirectoryStorage(path, "s"), 0, TIME_MIN
        self.stage = ParquetTarget(str(path), "s")
        self.stage.origin = topic
        self.stage.open(topic, [0])
        self.on_progress = lambda _: self.stage.tick()

    def send(self, *rows):
        """The stage buffers the rows. `origin`, `types` and `marks` become headers."""
        records = []
        for item in rows:
            fields = {name: value for name, value in item.items() if name not in NOT_FIELDS}
            key, value = item["key"] and item["key"].encode(), json.dumps(fields).encode()
            headers = ((NODE_HEADER, item["origin"].encode()),) if "origin" in item else ()
            headers += ((TYPES_HEADER, json.dumps(item["types"]).encode()),) if "types" in item else ()
            headers += tuple((name, text.encode()) for name, text in item.get("marks", {}).items())
            records.append(Record(key, value, headers, item["time"]))
        self.cluster.producer().append(self.topic, records, 0)
        self.count += len(rows)
        self.stage.write(records, {0: Position(self.count, id_of(self.cluster, self.topic)[0])})

    def archive(self, *rows):
        self.send(*rows)
        self.stage.flush()

    def maintain(self, options="merge=daily"):
        maintenance.Maintenance(route(target=f"parquet:x?{options}", group="main.s.to.x"), self.storage, 1).run_once()

    def snapshot(self):
        snapshot = ArchiveSnapshot(self.storage, ANY_TIME, self.topic, self.kept_from_ms)
        snapshot.list_committed(self.cluster, self.topic, lambda _: ParquetTarget(str(self.path), "s").head())
        return snapshot

    def change(self, edit, **order):
        changer = HistoryEditor(self.snapshot, self.cluster, self.topic, "", self.on_progress)
        return changer.change(edit, ChangeOrder(**{"is_confirmed": True} | order))

    def load(self, *rows, replace=False):
        return self.change(Load(lambda _: [[table_of(rows)]], replace=replace))

    def undo(self, number):
        return self.change(Undo(self.snapshot().journal, number))

    def rows(self):
        """As a query reads them, without a warning."""
        snapshot = self.snapshot()
        rows = [row for file in snapshot.files for row in rows_of(pq.ParquetFile(file.location).read())]
        for ranges, times in snapshot.topic_ranges(self.cluster, self.topic):
            for record in (record for chunk in chunks_in(self.cluster, ranges) for record in chunk.records()):
                if record.timestamp_ms in times:
                    key = record.key and record.key.decode()
                    rows.append({"key": key, "time": record.timestamp_ms, **json.loads(record.value)})
        assert not snapshot.warning
        return bag(rows)

    def check(self, *rows):
        """Tools that take the schema from the first file see the same."""
        assert self.rows() == bag(rows)
        assert bag(rows_of(pq.read_table(self.path))) == bag(rows)
        with duckdb.connect() as database:  # the default connection hangs in the forks of mutation tests
            assert bag(rows_of(database.read_parquet(f"{self.path}/*.parquet").to_arrow_table())) == bag(rows)

    def files(self):
        return {path.name: path.stat().st_mtime_ns for path in self.path.glob("*.parquet")}


@pytest.fixture(scope="module")
def history_broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("broker")) as server:
        yield server


@pytest.fixture
def history(history_broker, tmp_path, monkeypatch):
    monkeypatch.setattr(maintenance, "POLL_S", 0.001)
    monkeypatch.setattr(editor, "POLL_S", 0.001)
    monkeypatch.setattr(
        maintenance.Maintenance, "_prepare", lambda _, storage, files, lock: Merge(storage, files).prepare()
    )
    with Wire(history_broker.address) as wire, connect(str(history_broker.address)) as cluster:
        create(wire, topic := f"t{uuid.uuid4().hex}", retention_ms="-1")
        archived = ArchivedTopic(tmp_path / "archive", cluster, topic)
        yield archived
        archived.stage.close()
