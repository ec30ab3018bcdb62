"""A Parquet directory that a real target writes and maintains, in this process."""

import json
import time
from contextlib import closing

import pyarrow.parquet as pq
import pytest

from headworks.connectors.parquet.runtime import maintenance
from headworks.connectors.parquet.runtime.maintenance import Maintenance
from headworks.connectors.parquet.runtime.target import ParquetTarget
from headworks.history.files import merging
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.lineage import lineage_path, read_lineage
from headworks.history.files.storage import DirectoryStorage
from headworks.home import Layout
from headworks.model.stage.positions import Position
from headworks.streams.log.record_batch import Record
from support.routes import route

TODAY_MS = int(time.time()) // 86_400 * DAY_MS


def ago(days):
    return TODAY_MS - round(days * DAY_MS)


class Archive:
    """Rows are numbered from 0, in the column `n`."""

    def __init__(self, path):
        self.path, self.storage, self.count = path, DirectoryStorage(path, "s"), 0

    def write(self, *times_ms, name="s", keys=(b"b", b"a", None), **fields):
        records = [
            Record(keys[n % len(keys)], json.dumps({"n": n} | fields).encode(), (), time_ms)
            for n, time_ms in enumerate(times_ms, self.count)
        ]
        self.count += len(records)
        with closing(ParquetTarget(str(self.path), name)) as target:
            target.open("raw", [0])
            target.write(records, {0: Position(self.count)})
            target.flush()

    def fill(self, *days_ago, **options):
        for days in days_ago:
            self.write(ago(days), **options)

    def maintain(self, options="merge=daily", tag=""):
        Maintenance(route(target=f"parquet:x?{options}", group=f"main.s{tag}.to.x"), self.storage, 1).run_once()

    def rows(self):
        return [row for file in self.storage.list_files() for row in pq.read_table(file.location).to_pylist()]

    def numbers(self):
        return sorted(row["n"] for row in self.rows())

    def names(self):
        return [(file.name.day, file.name.number) for file in self.storage.list_files()]

    def lineage(self):
        return read_lineage(lineage_path(self.path, "s"))


@pytest.fixture
def archive(tmp_path, monkeypatch):
    """Merges run in this process, so that they see patched limits."""
    (tmp_path / Layout.STORE_FOLDER).mkdir(parents=True)
    monkeypatch.setenv("HEADWORKS_HOME", str(tmp_path))
    monkeypatch.setattr(maintenance, "POLL_S", 0.001)
    monkeypatch.setattr(maintenance, "BLOCKED_S", 0.02)
    monkeypatch.setattr(
        Maintenance, "_prepare", lambda _, storage, files, lock: merging.Merge(storage, files).prepare()
    )
    return Archive(tmp_path / "archive")
