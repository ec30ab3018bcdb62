"""After any sequence of events, the history equals a plain list of rows, and every lost row is in a reported gap.

The broker, the stages, merges, changes and recomputes are real. The model shares no code with them.
"""

import copy
import itertools
import json
import os
import random
import shutil
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

import pyarrow.parquet as pq
import pytest

from headworks.errors import Refused
from headworks.history.changes.editor import ChangeOrder, HistoryEditor
from headworks.history.changes.edits import Deduplicate, Delete, RowSelection, Update
from headworks.history.changes.load import Load
from headworks.history.changes.undo import Undo
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.topic_chunks import records_in
from support.archived_pipeline import DAY, FIRST, HOUR
from support.history import rows_of, table_of
from support.recomputes import TABLE, at, execute
from support.sizes import slow_except
from support.stages import catch_up

STEP, STEPS = 4 * HOUR, 40  # a coarse grid, so that rows collide


class Row(NamedTuple):
    key: str
    time: int
    n: float


class Killed(BaseException):
    pass


@dataclass
class Archived:
    """The part of the model that a restore rolls back. Rows before `expired_ms` are unspecified."""

    rows: Counter = field(default_factory=Counter)
    lost: list = field(default_factory=list)
    offset: int = 0
    changes: dict = field(default_factory=dict)  # the removed and added rows, by number
    expired_ms: int = 0


class Run:
    def __init__(self, plant, seed):
        self.plant, self.chance = plant, random.Random(seed)
        self.model, self.saved, self.was_restored = Archived(), None, False
        self.log, self.log_start, self.minute = [], 0, 2 * DAY
        cutoff = DAY + (seed * STEP + STEP // 2) % DAY  # between two rows, whatever the time of day
        self.retention_s = round(time.time() - at(FIRST + cutoff) / 1000)
        self.arrive()
        plant.stage(TABLE, "select n + 0.25 as n from records")
        self.archive()

    def send(self, minute):
        row = Row(self.chance.choice("abc"), at(FIRST + minute), self.chance.randrange(1, 4))
        self.plant.readings([(minute, row.n)], row.key.encode())
        self.log.append(row)

    def past_minute(self):
        return self.chance.randrange(0, self.minute, STEP)

    def snapshot(self):
        with self.plant.snapshot() as snapshot:
            return snapshot

    # --- events

    def arrive(self):
        for _ in range(3):
            self.minute = min(self.minute + STEP, 9 * DAY)
            self.send(self.minute)

    def backlog(self):
        minute = self.past_minute()
        for _ in range(4):
            self.send(minute)

    def archive(self):
        """The stage is killed, and its successor catches up."""
        self.plant.archive()
        self.model.rows.update(self.log[self.model.offset :])
        self.model.offset = len(self.log)

    def expire_topic(self):
        if self.chance.random() < 0.7:
            self.archive()
        catch_up(self.plant.live["first"])
        self.plant.expire()
        self.log_start = len(self.log)

    def merge(self):
        with suppress(Killed), pytest.MonkeyPatch.context() as patch:
            self.maybe_kill(patch)
            self.plant.maintain("archive", "archive")

    def expire_archive(self):
        self.plant.maintain("archive", "archive", f"merge=daily&retention={self.retention_s}s")
        self.model.expired_ms = at(FIRST + 3 * DAY)

    def back_up_or_restore(self):
        if self.saved is None:
            shutil.copytree("archive", "saved")
            self.saved = copy.deepcopy(self.model)
            return
        if "archive" in self.plant.live:
            self.plant.stop_archive()
        shutil.rmtree("archive")
        os.rename("saved", "archive")
        self.model, self.saved, self.was_restored = self.saved, None, True

    def load(self):
        self.archive()
        instants = {(self.chance.choice("abc"), at(FIRST + self.past_minute())) for _ in range(3)}
        rows = [Row(*instant, self.chance.randrange(1, 4)) for instant in sorted(instants)]
        rows = [row for row in rows if row.time >= self.model.expired_ms]
        edit = Load(lambda _: [[table_of([row._asdict() for row in rows])]])
        corrections = (entry for entry in self.snapshot().journal.in_effect if entry.action in ("delete", "set"))
        corrected = {row[:2] for entry in corrections for row in self.model.changes[entry.number][0]}
        self.add_identified(edit, Counter(), Counter(row for row in rows if row[:2] not in corrected))

    def add_identified(self, edit, removed, incoming):
        new = Counter({row: count for row, count in incoming.items() if not self.model.rows[row]})
        if {row[:2] for row in new} & {row[:2] for row in self.model.rows}:
            with pytest.raises(Refused, match="in the history, but"):
                self.commit(edit)
        else:
            self.change(edit, removed, new)

    def correct(self):
        self.archive()
        key, other = self.chance.sample("abc", 2)
        start_ms = max(at(FIRST + self.past_minute()), self.model.expired_ms)
        selection = RowSelection(range(start_ms, start_ms + 2 * DAY * 60_000), (key,))
        rows = [row for row in self.model.rows.elements() if row.key == key and row.time in selection.period]
        match self.chance.randrange(4):
            case 0:
                self.change(Delete(selection), Counter(rows), Counter())
            case 1:
                halved = Counter(row._replace(n=row.n / 2) for row in rows)
                self.change(Update(selection, {"n": "n / 2"}), Counter(rows), halved)
            case 2:
                renamed = Counter(row._replace(key=other) for row in rows)
                self.add_identified(Update(selection, {"key": f"'{other}'"}), Counter(rows), renamed)
            case _:
                self.change(Deduplicate(selection), Counter(rows) - Counter(set(rows)), Counter())

    def undo(self):
        self.archive()
        journal = self.snapshot().journal
        entries = [entry for entry in journal.corrections if not entry.undone_by]
        if not (numbers := [entry.number for entry in entries if entry.start_ms >= self.model.expired_ms]):
            return
        removed, added = self.model.changes[number := self.chance.choice(numbers)]
        try:
            self.change(Undo(journal, number), added, removed)
        except Refused:
            later = (row for other, sets in self.model.changes.items() if other > number for row in sets[0] + sets[1])
            assert {row[:2] for row in later} & {row[:2] for row in removed + added}

    def commit(self, edit):
        editor = HistoryEditor(self.snapshot, self.plant.client, self.plant.source, "", lambda _: None)
        return editor.change(edit, ChangeOrder(is_confirmed=True))

    def change(self, edit, removed, added):
        number, outcome = self.snapshot().journal.next_number, None
        with suppress(Killed), pytest.MonkeyPatch.context() as patch:
            self.maybe_kill(patch)
            outcome = self.commit(edit)
        if self.snapshot().journal.next_number > number:
            assert removed <= self.model.rows
            self.model.rows = self.model.rows - removed + added
            self.model.changes[number] = removed, added
        if outcome:
            assert (outcome.correction.removed, outcome.correction.added) == (removed.total(), added.total())
        if outcome and outcome.has_effect:
            globbed = (Row(row["key"], row["time"], row["n"]) for row in rows_of(pq.read_table("archive")))
            assert self.unexpired(globbed) == self.unexpired(self.model.rows.elements())

    def maybe_kill(self, patch):
        """From some step on, no file changes."""
        steps, last = itertools.count(), self.chance.randrange(80)

        def mortal(operation):
            def run(path, *arguments, **options):
                if ("archive" in str(path) or options) and next(steps) >= last:
                    raise Killed
                return operation(path, *arguments, **options)

            return run

        for name in ("rename", "replace", "unlink"):
            patch.setattr(os, name, mortal(getattr(os, name)))

    def recompute(self):
        catch_up(self.plant.live["first"])
        start = FIRST + 3 * DAY if self.model.expired_ms else FIRST
        try:
            outcome = self.plant.recompute(start, force=True)
        except Refused as error:  # the table has results of older rows that the history has lost
            assert "complete only from" in error.message and (self.model.lost or self.was_restored)
            return
        if any(row.time >= at(start) for row in self.model.lost):
            assert any("gap" in doubt for doubt in outcome.doubts)
        expected = sorted((row.time, row.n + 0.25) for row in self.expected().elements())
        stored = execute(TABLE, "select round(time * 1000), n from results order by 1, 2")
        assert [row for row in stored if row[0] >= at(start)] == expected

    # --- the invariant

    def unexpired(self, rows):
        return Counter(row for row in rows if row.time >= self.model.expired_ms)

    def expected(self):
        return self.unexpired([*self.model.rows.elements(), *self.log[self.model.offset :]])

    def check(self):
        model, client = self.model, self.plant.client
        model.lost += self.log[model.offset : self.log_start]
        model.offset = max(model.offset, self.log_start)
        snapshot = self.snapshot()
        days = snapshot.days(ANY_TIME, records_in(client, snapshot.topic_parts(client, self.plant.source)))
        records = [record for day in days for record in day.records()]
        rows = (Row(record.key.decode(), record.timestamp_ms, json.loads(record.value)["n"]) for record in records)
        assert self.unexpired(rows) == self.expected()
        gaps = snapshot.gaps(ANY_TIME)
        for row in self.unexpired(model.lost):
            assert snapshot.warning and any(gap.start_ms <= row.time < gap.end_ms for gap in gaps)
        assert model.lost or not (gaps or snapshot.warning)


def test_a_recompute_removes_the_results_of_the_oldest_rows_after_their_deletion(plant):
    run = Run(plant, 0)
    run.commit(Delete(RowSelection(range(run.log[-1].time))))
    plant.recompute(FIRST, force=True)
    assert execute(TABLE, "select count(*) from results") == [(1,)]


WEIGHTS = {
    Run.arrive: 4, Run.backlog: 3, Run.archive: 2, Run.merge: 3, Run.expire_topic: 2, Run.expire_archive: 0.5,
    Run.back_up_or_restore: 2, Run.load: 2, Run.correct: 5, Run.undo: 3, Run.recompute: 2,
}  # fmt: skip


@pytest.mark.parametrize("seed", slow_except(range(40), 0))
def test_the_history_equals_the_model_or_reports_the_gap(plant, seed):
    run = Run(plant, seed)
    for event in run.chance.choices(list(WEIGHTS), list(WEIGHTS.values()), k=STEPS):
        print(event.__name__)
        event(run)
        run.check()
