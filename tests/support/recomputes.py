"""A pipeline whose live stages a test steps by hand, and recomputes in its own process."""

import json
import sqlite3
import time
import uuid
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import psycopg
import pyarrow.parquet as pq
from msgspec.structs import replace

from headworks.connectors.parquet.runtime.maintenance import Maintenance
from headworks.history.files.storage import DirectoryStorage
from headworks.model.stage.specs import StageSpec
from headworks.operations.recompute.chain import Chain, Member, Order
from headworks.operations.recompute.plan import plan_of
from headworks.operations.recompute.processes import with_spools
from headworks.stage.recompute import steps
from headworks.stage.recompute.messages import Archive
from headworks.streams.log.record_batch import Record
from support.routes import route
from support.stages import catch_up
from support.waiting import wait_for

MINUTE_MS = 60_000
START_MS = (int(time.time()) // 86_400 - 2) * 86_400_000
TABLE, FILES = "sqlite:out.db?table=results", "parquet:files/"
SAME, TENFOLD, SUM = "select n from records", "select n * 10 as n from records", "select sum(n) as n from records"


def at(minute):
    return None if minute is None else START_MS + minute * MINUTE_MS


class Pipeline:
    """Record n has the value n, and the time `at(n)`."""

    def __init__(self, client, process):
        self.client, self.process, self.id = client, process, uuid.uuid4().hex[:8]
        self.source, self.middle = f"source{self.id}", f"middle{self.id}"
        self.specs, self.live = {}, {}
        self.before = {}  # by step: a function that runs before it
        client.create_topic(self.source, 1, {})

    def send(self, *numbers, topic=None, partition=None, key=b"k"):
        records = [Record(key, json.dumps({"n": n}).encode(), (), at(n)) for n in numbers]
        self.client.producer().append(topic or self.source, records, partition)

    def stage(self, target, sql=SAME, name="first", source=None, **settings):
        if name in self.live:
            self.live[name]._close()
        self.specs[name] = StageSpec(source or self.source, (target,), sql, formerly=name + self.id, **settings)
        self.live[name] = catch_up(self.process(self.specs[name]))

    def deliver(self, *numbers):
        self.send(*numbers)
        for delivery in self.live.values():
            catch_up(delivery)

    def step_until(self, target, expected):
        def is_reached():
            for delivery in self.live.values():
                delivery._step()
            return rows(target) == expected

        wait_for(is_reached, "the windows to close")

    def expire(self):
        self.client.delete_records([(self.source, 0)])

    def maintain(self, name, directory, options="merge=daily"):
        target = route(target=f"parquet:{directory}?{options}", group=f"main.{name}{self.id}.to.x")
        Maintenance(target, DirectoryStorage(Path(directory), name + self.id), 1).run_once()

    @contextmanager
    def chain(self, start=None, end=None, *, force=False, archive=False, superseded=None, corrected=None):
        jobs = plan_of(self.specs, "first").jobs
        if "archive" in self.specs:
            jobs[0] = replace(jobs[0], archive=Archive("archive", f"main.archive{self.id}.to.parquet.archive", archive))
        with with_spools(jobs, Path()) as jobs, ExitStack() as stack:
            members = [self._member(job, stack) for job in jobs]
            yield Chain(members, Order("first", at(start), at(end), force=force), superseded, corrected)

    def _member(self, job, stack):
        stage = stack.enter_context(closing(steps.StageSteps(job, lambda _: None)))

        def run(request):
            self.before.get(request.step, lambda: None)()
            return stage.run(request)

        return Member(job, run)

    def recompute(self, *period, **options):
        with self.chain(*period, **options) as chain:
            return chain.perform(lambda _: None)


def execute(target, statement):
    location = target.partition("?")[0]
    is_file = location.startswith("sqlite:")
    with closing(sqlite3.connect(location[7:]) if is_file else psycopg.connect(location)) as database, database:
        cursor = database.execute(statement)
        return cursor.fetchall() if cursor.description else None


def file_rows():
    stored = (row for path in Path("files").glob("*.parquet") for row in pq.read_table(path).to_pylist())
    return sorted(stored, key=lambda row: row["time"])


def rows(target):
    if target == FILES:
        return [row["n"] for row in file_rows()]
    return [n for (n,) in execute(target, "select n from results order by time")]


def counts(outcome):
    return [(item.rows_before, item.rows_after) for item in outcome.replacements]
