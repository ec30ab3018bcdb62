"""Queries on an archive whose stage was edited or restored, or which has lost files."""

import json
import os
import random
import time
import uuid
from contextlib import closing
from decimal import Decimal
from types import SimpleNamespace

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.connectors.parquet.runtime import maintenance
from headworks.connectors.parquet.runtime.range_target import ArchiveRange
from headworks.connectors.parquet.runtime.target import ParquetTarget, create_target
from headworks.historian.queries import engine
from headworks.historian.queries.scan import ALL_TIME, Scan
from headworks.historian.queries.tables import TableCatalog
from headworks.history import overlap
from headworks.history.files import recoverable_files
from headworks.history.files.file_names import DAY_MS, day_of
from headworks.history.files.merging import Merge
from headworks.history.files.parquet_columns import Columns
from headworks.history.files.storage import DirectoryStorage
from headworks.history.snapshot import ArchiveSnapshot
from headworks.history.topic_chunks import chunks_in
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.stage.recompute.ranges import TimeRange
from headworks.streams.client.connect import connect
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record
from support.broker_server import Wire, running
from support.broker_talk import create
from support.routes import route
from support.sizes import slow_except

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
        rows = [row for file in files for row in pq.read_table(file.location).to_pylist()]
        values = [row["v"] for row in rows if round(row["time"].timestamp() * 1000) in period]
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
        history.maintain()


def test_a_late_record_that_has_expired_in_the_archive_comes_from_the_topic(history):
    history.add(2, 9, 1, 0)
    history.maintain("merge=daily&retention=5d")
    assert len(history.storage.list_files()) == 3
    assert history.read(kept_from_ms=ago(5)) == ([1, 2, 3, 4], "")


@pytest.mark.parametrize("seed", range(4))
def test_history_has_every_record_despite_late_data_merging_and_changing_retention(history, broker, seed):
    chance, times_ms, ends, topic = random.Random(seed), [], [0, 0], f"{history.topic}-wide"
    with Wire(broker.address) as wire:
        create(wire, topic, partitions=2, retention_ms="-1")
    history.topic, note = topic, id_of(history.cluster, topic)[0]
    for step in range(10):
        records = []
        for partition, keys in enumerate([(None, b"a"), (b"\xff", b"b")]):
            ages = [chance.randrange(40) / 2 if chance.random() < 0.3 else 10 - step for _ in range(3)]
            batch = [record(n, age)._replace(key=chance.choice(keys)) for n, age in enumerate(ages, len(times_ms))]
            history.cluster.producer().append(topic, batch, partition)
            ends[partition] += len(batch)
            times_ms += map(ago, ages)
            records += batch
        assert history.read() == ([*range(len(times_ms))], "")
        with closing(ParquetTarget(str(history.path), "s")) as target:
            target.open(topic, [0, 1])
            target.write(records, {partition: Position(end, note) for partition, end in enumerate(ends)})
            target.flush()
        days = chance.choice([2, 5, 9, 60, 60])
        history.maintain(f"retention={days}d" + "&merge=daily" * (seed % 4 > 0))
        for period in (ALL_TIME, range(ago(start := chance.randrange(20)), ago(start - 6))):
            expected = [n for n, time_ms in enumerate(times_ms) if time_ms in period]
            assert history.read(period, kept_from_ms=ago(days)) == (expected, "")


@pytest.mark.parametrize("seed", slow_except(range(12), 0, 1, 2, 3))
def test_history_has_every_record_despite_skipped_records_wrong_clocks_and_deleted_files(history, broker, seed):
    chance, times_ms, ends, topic = random.Random(seed), [], [0, 0], f"{history.topic}-wide"
    with Wire(broker.address) as wire:
        create(wire, topic, partitions=2, retention_ms="-1")
    history.topic, note = topic, id_of(history.cluster, topic)[0]
    for step in range(10):
        records = []
        for partition, key in enumerate([b"a", b"b"]):
            ages = [chance.choice([-40, -3, 4, 8, 20]) if chance.random() < 0.2 else 12 - step for _ in range(3)]
            numbered = enumerate(ages, len(times_ms))
            batch = [record(n)._replace(key=key, timestamp_ms=ago(age) + n) for n, age in numbered]
            history.cluster.producer().append(topic, batch, partition)
            ends[partition] += len(batch)
            times_ms += (row.timestamp_ms for row in batch)
            records += batch
        if step < seed % 3:  # `start: newest`
            continue
        with closing(ParquetTarget(str(history.path), "s")) as target:
            target.open(topic, [0, 1])
            target.write(records, {partition: Position(end, note) for partition, end in enumerate(ends)})
            target.flush()
        files = history.storage.list_files()
        for file in files:
            os.utime(file.location, (ago(12 - step) / 1000,) * 2)
        if chance.random() < 0.4:
            os.unlink(chance.choice(files).location)
        history.maintain(f"retention={chance.choice([5, 60, 60]) if seed > 5 else 60}d" + "&merge=daily" * (seed % 2))
        for period in (ALL_TIME, range(ago(start := chance.randrange(20)), ago(start - 6))):
            assert history.read(period)[0] == [n for n, time_ms in enumerate(times_ms) if time_ms in period]


def test_a_complete_archive_is_not_compared_with_its_topic(history, monkeypatch):
    monkeypatch.setattr(overlap, "RECORDS_MAX", 0)
    history.add(6, 5, 20, 4, 3)
    for _ in range(2):
        assert history.read() == ([1, 2, 3, 4, 5], "")
        history.maintain()


def test_a_missing_unmerged_file_is_reported_before_and_after_merging(history):
    history.add(6, 5, 4, 3)
    (history.path / "s-000000002.parquet").unlink()
    for _ in range(2):
        values, warning = history.read()
        assert values == [1, 2, 3, 4] and "are missing" in warning
        assert "are missing" in history.read(range(ago(5), ago(4.9)))[1]
        history.maintain()


@pytest.mark.parametrize("options", ["merge=daily", "retention=60d"])
def test_recomputed_rows_replace_those_of_the_topic_and_their_loss_is_reported(history, options):
    history.add(6, 5, 4, 3, 2)
    history.maintain(options)
    spec = StageSpec(history.topic, (f"parquet:{history.path}",))
    target = ArchiveRange(route(target=spec.targets[0], group=GROUP, spec=spec))
    for start, value in [(5, 20), (6, 10), (5, 21)]:
        request = SimpleNamespace(range=TimeRange(ago(start), ago(start - 0.5)))
        target.replace(request, [[record(value, start - 0.1)]], lambda: None)
    assert history.read() == ([3, 4, 5, 10, 21], "")
    for path in list(history.path.glob("s+recomputed-*")):
        path.unlink()
        assert "are missing" in history.read()[1]


def test_a_late_record_does_not_hide_the_records_of_omitted_files(history):
    history.add(6, 5, source="other")
    history.add(4, 20)
    assert history.read()[0] == [1, 2, 3, 4]


def test_too_many_records_to_compare_are_reported(history, monkeypatch):
    history.add(9, 8, 0, 20)
    history.maintain("retention=5d")
    monkeypatch.setattr(overlap, "RECORDS_MAX", 4)
    assert history.read() == ([1, 2, 3, 4], "")
    monkeypatch.setattr(overlap, "RECORDS_MAX", 3)
    values, warning = history.read()
    assert values == [3, 4] and f"{day_of(ago(20))} to {day_of(ago(0))}" in warning


def test_files_expire_even_if_the_mark_cannot_be_written(history, monkeypatch):
    monkeypatch.setattr(recoverable_files, "KEEP_S", 0)
    history.add(9, 0)
    (history.path / ".s.expired").mkdir()
    with pytest.raises(IsADirectoryError):
        history.maintain("retention=5d")
    assert len(history.storage.list_files()) == 1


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
