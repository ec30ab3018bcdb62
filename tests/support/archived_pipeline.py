"""A pipeline of `recomputes.py` whose source topic has an archive."""

import json
from contextlib import contextmanager

import pytest

from headworks.connectors.parquet.runtime import maintenance
from headworks.history.archives import directory_history
from headworks.history.files.merging import Merge
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.topic_chunks import records_in
from headworks.stage.recompute import steps
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import running
from support.recomputes import Pipeline, at
from support.stages import stages_by_hand

HOUR, DAY = 60, 1440  # in minutes
FIRST = -10 * DAY


class Plant(Pipeline):
    def readings(self, pairs, key=b"k"):
        records = [Record(key, json.dumps({"n": n}).encode(), (), at(FIRST + minute)) for minute, n in pairs]
        self.client.producer().append(self.source, records)

    def archive(self, **settings):
        """Start the archive, or let it catch up."""
        self.stage("parquet:archive/", "", "archive", **settings)
        self.live["archive"]._measure_backlog(at_once=True)
        return self.live["archive"]

    def stop_archive(self):
        self.live.pop("archive")._close()

    @contextmanager
    def snapshot(self):
        group = f"main.archive{self.id}.to.parquet.archive"
        with directory_history("archive", group, self.source, self.client, self.source) as snapshot:
            yield snapshot

    def history(self):
        """The values in time order, and the gaps."""
        with self.snapshot() as snapshot:
            days = snapshot.days(ANY_TIME, records_in(self.client, snapshot.topic_parts(self.client, self.source)))
            return [json.loads(record.value)["n"] for day in days for record in day.records()], snapshot.gaps(ANY_TIME)


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("broker")) as server:
        yield str(server.address)


@pytest.fixture
def plant(broker, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(steps, "SETTLE_S", -1.0)
    monkeypatch.setattr(maintenance, "POLL_S", 0.001)
    monkeypatch.setattr(
        maintenance.Maintenance, "_prepare", lambda _, storage, files, lock: Merge(storage, files).prepare()
    )
    with connect(broker) as client, stages_by_hand(broker, monkeypatch) as process:
        yield Plant(client, process)
