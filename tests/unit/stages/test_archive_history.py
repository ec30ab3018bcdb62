"""What readers get from an archive whose stage was edited or restored, or which has lost files."""

from __future__ import annotations

import json
import time
import uuid
from contextlib import closing
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.model.stages import StageSpec
from headworks.operations.archive_snapshot import ArchiveSnapshot
from headworks.operations.query import engine
from headworks.operations.query.scan import ALL_TIME, Scan
from headworks.operations.query.tables import TableCatalog
from headworks.operations.topics.chunks import chunks_in
from headworks.stage.archives import maintenance
from headworks.stage.archives.file_names import DAY_MS, day_of
from headworks.stage.archives.merging import Merge
from headworks.stage.archives.parquet import ParquetTarget, create_target
from headworks.stage.archives.parquet_columns import Columns
from headworks.stage.archives.storage import DirectoryStorage
from headworks.stage.interface import Position
from headworks.stage.kafka.chain_state import id_of
from headworks.stage.recompute.archive_input import ArchiveInput
from headworks.stage.recompute.messages import Archive
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import Wire, running
from support.broker_talk import create
from support.routes import route

NOW_MS, GROUP = round(time.time() * 1000), "main.s.to.x"


def ago(days):
    return NOW_MS - round(days * DAY_MS)


def record(value, days=0):
    return Record(None, json.dumps({"v": value}).encode(), (), ago(days))


class History:
    """A topic and its archive."""

    def __init__(self, path, cluster, topic):
        self.path, self.cluster, self.topic, self.count = path, cluster, topic, 0
        self.storage = DirectoryStorage(path, "s")

    def add(self, *ages_days, source="", sql=""):
        """One file for each record. Values count from 1, and are archived negated under other settings."""
        spec = StageSpec(source or self.topic, (f"parquet:{self.path}",), sql=sql)
        with closing(create_target(route(target=spec.targets[0], group=GROUP, spec=spec))) as target:
            target.open(self.topic, [0])
            for days in ages_days:
                self.count += 1
                self.cluster.producer().append(self.topic, [record(self.count, days)], 0)
                position = Position(self.count, id_of(self.cluster, self.topic)[0])
                target.write([record(-self.count if source or sql else self.count, days)], {0: position})
                target.flush()

    def maintain(self, options="merge=daily"):
        maintenance.Maintenance(route(target=f"parquet:x?{options}", group=GROUP), self.storage, 1).run_once()

    def read(self, period=ALL_TIME, **options):
        snapshot = ArchiveSnapshot(self.storage, period, self.topic, **options)
        snapshot.list_committed(self.cluster, self.topic, lambda _: ParquetTarget(str(self.path), "s").head())
        files = [file for file in snapshot.files if snapshot.is_needed(file, [""])]
        values = [value for file in files for value in pq.read_table(file.location)["v"].to_pylist()]
        for ranges, times in snapshot.topic_ranges(self.cluster, self.topic):
            for chunk in chunks_in(self.cluster, ranges):
                values += [json.loads(row.value)["v"] for row in chunk.records() if row.timestamp_ms in times]
        return sorted(values), snapshot.warning


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("broker")) as server:
        yield server


@pytest.fixture
def history(broker, tmp_path, monkeypatch):
    monkeypatch.setattr(maintenance, "POLL_S", 0.001)
    monkeypatch.setattr(
        maintenance.Maintenance, "_prepare", lambda _, storage, files, lock: Merge(storage, files).prepare()
    )
    with Wire(broker.address) as wire, connect(str(broker.address)) as cluster:
        create(wire, topic := f"t{uuid.uuid4().hex}", retention_ms="-1")
        yield History(tmp_path, cluster, topic)


@pytest.mark.parametrize("settings", [{"sql": "select -v as v from records"}, {"source": "other"}])
def test_files_of_earlier_settings_are_omitted_before_and_after_merging(history, settings):
    history.add(6, 5.0001, **settings)
    assert history.read()[0] == [1, 2]
    history.add(5, 3, 0)
    for _ in range(2):
        values, warning = history.read()
        assert values == [1, 2, 3, 4, 5] and "did not copy this topic" in warning
        assert history.read(range(ago(4), ago(-1))) == ([4, 5], "")
        assert ArchiveInput(Archive(directory=str(history.path), group=GROUP)).coverage()[1] == ago(5) + 1
        history.maintain()


def test_a_late_record_that_has_expired_in_the_archive_comes_from_the_topic(history):
    history.add(2, 9, 1, 0)
    history.maintain("merge=daily&retention=5d")
    assert len(history.storage.list_files()) == 3
    assert history.read(kept_from_ms=ago(5)) == ([1, 2, 3, 4], "")


def test_a_missing_day_is_reported_until_it_returns_or_expires(history):
    history.add(6, 5, 4, 3)
    history.maintain()
    (path,) = history.path.glob(f"s+{day_of(ago(5))}*")
    moved = path.rename(history.path / "moved")
    for _ in range(2):
        assert day_of(ago(5)) in history.read()[1]
        assert not history.read(range(ago(4), ago(0)))[1] and not history.read(range(ago(6)))[1]
        assert not history.read(kept_from_ms=ago(4))[1]
        history.add(2)
        history.maintain()
    moved.rename(path)
    assert history.read() == ([1, 2, 3, 4, 5, 6], "")


@pytest.mark.parametrize(
    ("writers", "kind", "highest"),
    [
        ([297, 99.5], "double", "297.0"),
        ([2**24 + 1, pa.array([1.5], pa.float32())], "double", "16777217.0"),
        ([297, pa.array([99], pa.int16())], "bigint", "297"),
        ([2**53 + 1, pa.array([Decimal("99.5")], pa.decimal128(38, 1))], "decimal", f"{2**53 + 1}.0"),
        ([pa.array([[297]]), pa.array([[99]], pa.list_(pa.int16()))], "list", "[297]"),
        ([2**53 + 1, 0.5], "varchar", str(2**53 + 1)),
        ([297, True], "varchar", "true"),
    ],
)
def test_numbers_of_several_writers_stay_numbers_unless_that_rounds_them(tmp_path, writers, kind, highest):
    files, results = [[tmp_path / f"{number}.parquet"] for number in range(len(writers))], []
    for (path,), value in zip(files, writers, strict=True):
        is_typed = isinstance(value, pa.Array)
        pq.write_table(pa.table({"v": value}) if is_typed else Columns(pa.schema([])).table([record(value)]), path)
    catalog = TableCatalog(None, lambda *_: None, tmp_path, Scan())
    catalog.files = lambda *_: files
    engine.run("select max(v) from s", catalog, "256MB", lambda result: results.extend([*result.types, *result.rows]))
    assert results == [kind, (highest,)] and bool(catalog.warnings) == (kind == "varchar")
