"""A redrive adds no rows to a query, a chart, a history or an archive."""

import json
import time
import uuid
from contextlib import closing
from datetime import UTC
from types import SimpleNamespace

import pyarrow.parquet as pq
import pytest

from headworks.connectors.parquet.runtime.target import ParquetTarget
from headworks.foundation.redact import Redactor
from headworks.historian.charts.cache import ExtractCache
from headworks.historian.charts.request import Selection
from headworks.historian.charts.topic_scan import TopicScanner
from headworks.historian.queries.scan import ALL_TIME, Scan
from headworks.historian.queries.tables import TableCatalog
from headworks.history.files.original_files import file_prefix
from headworks.history.files.storage import DirectoryStorage
from headworks.history.snapshot import ArchiveSnapshot
from headworks.history.topic_chunks import offset_ranges
from headworks.model.stage.specs import StageSpec
from headworks.operations.topics.records import newest_records
from headworks.operations.topics.redrive import RedriveOptions, redrive_records
from headworks.stage.dead_letters import DeadLetters
from headworks.stage.recompute.topic_snapshot import TopicSnapshot
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.stages import catch_up, consume, stages_by_hand, values

FIRST_MS = round(time.time() * 1000) - 3_600_000
FAILS_ON_2 = "select iif(n = 2, json('{'), n) as n from records"


class Plant:
    """A topic whose record `n` is `n` seconds after `FIRST_MS`, and its archive."""

    def __init__(self, broker, client, process, path):
        self.address, self.client, self.process, self.path = broker.address, client, process, path
        self.topic = f"raw{uuid.uuid4().hex[:8]}"
        client.create_topic(self.topic, 1, {})
        self.directory, self.chart_cache = path / "archive", ExtractCache()
        self.directory.mkdir()
        self.archiver = process(StageSpec(self.topic, (f"parquet:{self.directory}",)))
        self.archive_group = self.archiver._source._group

    def send(self, *numbers):
        records = [Record(b"pump", b'{"n": %d}' % n, (), FIRST_MS + 1000 * n) for n in numbers]
        self.client.producer().append(self.topic, records)

    def archive(self, rejecting=()):
        """Commit a file. The archive's stage fails on the records whose numbers are in `rejecting`."""
        apply = type(self.archiver._transform).apply

        def failing(transform, topic, partition, records):
            failed = {at: "no" for at, record in enumerate(records) if json.loads(record.value)["n"] in rejecting}
            kept = [at for at in range(len(records)) if at not in failed]
            result = apply(transform, topic, partition, [records[at] for at in kept])
            return result.traced_back(kept, failed, len(records))

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(type(self.archiver._transform), "apply", failing)
            catch_up(self.archiver)
        self.archiver._target.flush()

    def redrive(self, **options):
        assert "1 record sent back" in redrive_records(self.client, self.topic, RedriveOptions(**options))

    def snapshot(self, period):
        prefix = file_prefix(self.archive_group)
        snapshot = ArchiveSnapshot(DirectoryStorage(self.directory, prefix), period, self.topic)
        snapshot.list_committed(self.client, self.topic, lambda _: ParquetTarget(str(self.directory), prefix).head())
        return snapshot

    def archived(self, period=ALL_TIME):
        return numbers_in([file.location for file in self.snapshot(period).files], period)

    def queried(self, period=ALL_TIME, snapshot=None):
        (directory := self.path / uuid.uuid4().hex).mkdir()
        catalog = TableCatalog(lambda: SimpleNamespace(home=self.path), print, directory, Scan(period, None))
        reader = SimpleNamespace(spec=None)
        return numbers_in(
            catalog._topic(self.client, self.topic, reader, catalog.scan, directory, archive=snapshot), period
        )

    def charted(self, period=ALL_TIME, snapshot=None):
        scanner = TopicScanner(Selection(fields=("value.n",)), UTC, Redactor({}), self.chart_cache)
        if snapshot:
            extracts = scanner.scan_unarchived(self.client, self.topic, snapshot)
        else:
            extracts = scanner.scan(self.client, offset_ranges(self.client, self.topic, period.start), period)
        return sorted(n for part in extracts for fields in part.series.values() for n in fields["value.n"].values)

    def history(self, period=ALL_TIME):
        recent = self.queried(period, self.snapshot(period))
        assert self.charted(period, self.snapshot(period)) == recent
        return sorted(self.archived(period) + recent)


def numbers_in(paths, period):
    rows = [row for path in paths for row in pq.read_table(path).to_pylist()]
    assert all(round(row["time"].timestamp() * 1000) == FIRST_MS + 1000 * row["n"] for row in rows)
    return sorted(row["n"] for row in rows if FIRST_MS + 1000 * row["n"] in period)


@pytest.fixture
def plant(broker, tmp_path, monkeypatch):
    with connect(broker.address) as client, stages_by_hand(broker.address, monkeypatch) as process:
        yield Plant(broker, client, process, tmp_path)


@pytest.mark.parametrize("all_readers", [False, True])
def test_the_dead_letters_of_another_reader_add_no_rows(plant, all_readers):
    plant.send(1, 2, 3)
    stage = catch_up(plant.process(StageSpec(plant.topic, (f"{plant.topic}-out",), sql=FAILS_ON_2)))
    for _ in range(2):
        plant.redrive(all_readers=all_readers)
        catch_up(stage)
        assert plant.queried() == plant.charted() == plant.history() == [1, 2, 3]
        plant.archive()
        assert plant.archived() == plant.history() == [1, 2, 3]
    assert len(consume(plant.address, plant.topic)) == 5
    assert [record.offset for _, record in newest_records(plant.client, plant.topic, 2)] == [1, 2]
    recomputed = TopicSnapshot(plant.client, plant.topic).read(0, 0)
    assert [record.offset for records in recomputed for record in records] == [0, 1, 2]


def test_the_dead_letters_of_a_program_add_no_rows(plant):
    plant.send(1, 2)
    with closing(DeadLetters(connect(plant.address), "cook")) as dead:
        dead.add(plant.topic, 0, [(consume(plant.address, plant.topic)[1][1], "it is cold")])
    plant.redrive()
    plant.archive()
    assert plant.queried() == plant.charted() == plant.archived() == plant.history() == [1, 2]


@pytest.mark.parametrize("all_readers", [False, True])
def test_the_result_of_a_redriven_record_is_a_row_of_the_next_topic(plant, all_readers):
    plant.client.create_topic(source := f"{plant.topic}-source", 1, {})
    plant.client.producer().append(source, [Record(b"pump", b'{"n": 2}', (), FIRST_MS + 2000)])
    catch_up(plant.process(StageSpec(source, (plant.topic,), sql=FAILS_ON_2)))
    redrive_records(plant.client, source, RedriveOptions(all_readers=all_readers))
    catch_up(plant.process(StageSpec(source, (plant.topic,))))
    plant.archive()
    assert values(plant.address, plant.topic) == [{"n": 2}]
    assert plant.queried() == plant.charted() == plant.archived() == plant.history() == [2]


@pytest.mark.parametrize("all_readers", [False, True])
@pytest.mark.parametrize("rejected", [1, 2, 4])
def test_a_dead_letter_of_the_archive_is_once_in_the_history(plant, rejected, all_readers):
    for numbers in ((1, 2), (3, 4, 5)):
        plant.send(*numbers)
        plant.archive(rejecting=[rejected])
    assert rejected not in plant.archived()
    plant.redrive(all_readers=all_readers)
    for _ in ("before the archive has it", "afterwards"):
        assert plant.queried() == plant.charted() == plant.history() == [1, 2, 3, 4, 5]
        assert plant.history(range(FIRST_MS + 1000 * rejected, FIRST_MS + 1000 * rejected + 1)) == [rejected]
        plant.archive()
    assert plant.archived() == [1, 2, 3, 4, 5]


def test_a_compacted_topic_keeps_the_record_that_will_replace_its_original(plant):
    plant.client.change_configs(plant.topic, {"cleanup.policy": "compact"})
    plant.send(2)
    catch_up(plant.process(StageSpec(plant.topic, (f"{plant.topic}-out",), sql=FAILS_ON_2)))
    plant.redrive()
    assert len(newest_records(plant.client, plant.topic, 5)) == 2
