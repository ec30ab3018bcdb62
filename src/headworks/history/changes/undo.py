"""Reverts a load or correction: removes the rows that it added, and adds those that it removed."""

import os
import shlex
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, takewhile
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Corrupt, NotFound, Refused
from headworks.foundation.sizes import pluralize
from headworks.history.changes.columns import is_number
from headworks.history.changes.edits import retyped_days
from headworks.history.changes.reconciling import RANK
from headworks.history.changes.side_effects import read_side_effects
from headworks.history.changes.workspace import SQL_TIME, Workspace
from headworks.history.database import ROW, identifier
from headworks.history.files.decimal_columns import restored_rows
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.file_index import unreadable
from headworks.history.files.file_names import DAY_MS, day_of, day_period
from headworks.history.files.journal import Action, Correction, Journal, undo_directory
from headworks.history.files.loaded_timings import reverted
from headworks.history.files.parquet_columns import TIME, arrow_type_of
from headworks.history.files.row_groups import within
from headworks.history.files.storage import DirectoryStorage
from headworks.model.records.field_types import TEXT, parse_type

_WEIGHTED = pa.schema([("key", pa.string()), ("time", TIME), ("weight", pa.int64())])
_LATER_FIRST = "undo the later changes first; `hw topic history` lists them"


class RowSets:
    """The rows that a correction has `removed` and `added`, of the days that have not expired."""

    def __init__(self, workspace: Workspace, correction: Correction) -> None:
        storage = workspace.snapshot.storage
        assert isinstance(storage, DirectoryStorage)
        self.directory = undo_directory(storage.directory, storage.prefix, correction.number)
        self._paths = defaultdict[tuple[int, str], list[Path]](list)
        with suppress(FileNotFoundError):
            for name in sorted(os.listdir(self.directory)):
                date, _, kind = name.rpartition("-")[0].partition(".")
                if kind in ("removed", "added"):
                    self._paths[day_period(date).start // DAY_MS, kind].append(self.directory / name)
        self.days = {day for day, _ in self._paths}

    def read(self, day: int, kind: str) -> Iterator[pa.Table]:
        """Raises Corrupt."""
        for path in self._paths[day, kind]:
            try:
                with pq.ParquetFile(path) as reader:
                    for number in range(reader.num_row_groups):
                        yield restored_rows(reader.read_row_group(number, use_threads=False))
            except (pa.ArrowException, OSError) as error:
                raise unreadable(str(path), error) from error


class Undo:
    """Rows that have arrived since stay as they are."""

    action: Action = "undo"

    def __init__(self, journal: Journal, number: int) -> None:
        self.number = number
        correction = self._find(journal)
        self._former_columns = dict[str, str]()
        for entry in reversed(journal.corrections):  # this change may have kept an earlier undo from restoring a column
            if entry is correction or (entry.undone_by > number > entry.number and correction.added):
                self._former_columns |= entry.former_columns
        self.changes_types = bool(correction.former_types or self._former_columns)
        self.period = SQL_TIME if correction.former_types else range(correction.start_ms, correction.end_ms)

    def _find(self, journal: Journal) -> Correction:
        correction = next((entry for entry in journal.corrections if entry.number == self.number), None)
        if correction is None:
            raise NotFound(f"cannot find change {self.number}", hint="`hw topic history` lists the changes")
        if correction.undone_by:
            raise Refused(f"change {self.number} was already undone by change {correction.undone_by}")
        return correction

    def compute(self, workspace: Workspace) -> None:
        """See `Edit`."""
        snapshot = workspace.snapshot
        correction = self._find(snapshot.journal)
        later = [entry for entry in snapshot.journal.corrections if entry.number > self.number]
        later_sets = [RowSets(workspace, entry) for entry in later if correction.removed]
        sets, expired_ms = RowSets(workspace, correction), expired_before_ms(snapshot.storage)
        for name, former in correction.former_types.items():
            workspace.columns.retype(name, arrow_type_of(parse_type(former) or TEXT))
        workspace.stored_days(self.period)
        for day in workspace.each("comparing", sets.days):
            self._check_not_recomputed(correction, sets, day)
            if self._remove_added(workspace, sets, day):
                self._check_not_replaced(workspace, sets, later_sets, day)
                workspace.add(sets.read(day, "removed"))
            elif day * DAY_MS >= expired_ms:
                message = f"rows that change {self.number} added on {day_of(day * DAY_MS)} have changed since"
                raise Refused(message, hint=_LATER_FIRST)
        missing = max(
            correction.added - workspace.removed.counts.total(), correction.removed - workspace.added.counts.total()
        )
        if missing and correction.start_ms >= max(expired_ms, snapshot.kept_from_ms):
            raise Corrupt(
                f"cannot undo change {self.number}: files of {sets.directory} are missing", hint="restore them"
            )
        if missing:
            workspace.warnings.append(f"the undo omits {pluralize(missing, 'row')} of expired days")
        effects = read_side_effects(sets.directory, correction)
        workspace.timings = reverted(workspace.timings, effects.timings)
        workspace.states.undo(effects.states)
        if missing:  # some of the rows that stay corrected may have become states
            keys = {*workspace.removed.record_keys(), *workspace.added.record_keys(), *effects.states.keys}
            workspace.states.discard(keys, correction.end_ms)
        for altered, _ in retyped_days(workspace):
            if workspace.database.first(f"select 1 {altered}"):
                raise Refused("later readings do not fit the former type", hint="convert them with --retype instead")
        self._restore_columns(workspace)

    def _restore_columns(self, workspace: Workspace) -> None:
        """Drop the added columns and narrow the widened ones, if the remaining values allow it."""
        columns = workspace.columns
        stored = set(columns.before.names) - columns.retyped
        targets = {
            name: arrow_type_of(parse_type(former) or TEXT) if former else None
            for name, former in self._former_columns.items()
            if name in stored and not (former and (name in columns.mixed or not is_number(columns.find(name).type)))
        }
        remaining = chain(
            workspace.states.states.tables,
            (rows for day in workspace.added.counts for rows in workspace.added.read(day)),
            (rows for file in workspace.files for rows in workspace.kept_rows(file, columns.after)),
        )
        for rows in takewhile(lambda _: targets, remaining):
            for name in targets.keys() & rows.column_names:
                if not columns.fits(rows[name], targets[name]):
                    is_text = columns.find(name).type == pa.string()
                    if targets.pop(name) is None and is_text and columns.fits(rows[name], pa.float64()):
                        option = f"--retype {shlex.quote(f'{name}=float')}"
                        workspace.warnings.append(
                            f"the column `{name}` stays text, because other readings have values in it; "
                            f"if they are all numbers, convert it with `hw topic correct` and `{option}`"
                        )
        for name, target in targets.items():
            if target is None:
                columns.drop(name)
            else:
                columns.retype(name, target)

    def _remove_added(self, workspace: Workspace, sets: RowSets, day: int) -> bool:
        """Returns False, and removes nothing, unless the day still has all added rows."""
        database, schema = workspace.database, workspace.columns.before
        tables = (workspace.columns.convert(rows, schema) for rows in sets.read(day, "added"))
        try:
            count = database.fill("added", schema, tables)
        except Refused:  # a later retype has altered their values
            return False
        if not count:
            return True
        workspace.read_day(day, schema, self.period)
        columns = list(map(identifier, schema.names))
        are_equal = " and ".join(f"stored.{column} is not distinct from copies.{column}" for column in columns)
        database.execute(
            f"create or replace table matched as select stored.* from stored join "
            f"(select *, count(*) as {RANK}, row_number() over () as {ROW} from added group by {', '.join(columns)}) "
            f"copies on {are_equal} qualify row_number() over (partition by copies.{ROW}) <= {RANK}"
        )
        if database.first("select count(*) from matched") != (count,):
            return False
        workspace.remove(f"from matched order by {ROW}")
        return True

    def _check_not_recomputed(self, correction: Correction, sets: RowSets, day: int) -> None:
        """A recompute leaves no row sets that would show which of the removed rows have returned."""
        for start_ms, end_ms in correction.recomputed:
            if any(len(within(rows, range(start_ms, end_ms))) for rows in sets.read(day, "removed")):
                message = f"the rows of change {self.number} on {day_of(day * DAY_MS)} have been recomputed since"
                raise Refused(message, hint="the recompute has superseded that change; make a new correction instead")

    def _check_not_replaced(self, workspace: Workspace, sets: RowSets, later_sets: list[RowSets], day: int) -> None:
        """If deleted readings were loaded again, restoring them would count them twice."""

        def weighted(source: RowSets, kind: str, weight: int) -> Iterator[pa.Table]:
            for rows in source.read(day, kind):
                yield pa.Table.from_arrays([rows["key"], rows["time"], pa.repeat(weight, len(rows))], schema=_WEIGHTED)

        def instants() -> Iterator[pa.Table]:
            yield from weighted(sets, "removed", 0)
            for later in later_sets:
                yield from weighted(later, "added", 1)
                yield from weighted(later, "removed", -1)

        if not any(day in later.days for later in later_sets):
            return
        workspace.database.fill("instants", _WEIGHTED, instants())
        if workspace.database.first(
            "select 1 from instants group by key, time having bool_or(weight = 0) and sum(weight) > 0"
        ):
            message = f"rows that change {self.number} removed on {day_of(day * DAY_MS)} have been replaced since"
            raise Refused(message, hint=_LATER_FIRST)
