"""Previews or commits one load or correction.

The rewrite lock excludes merges, expiry and other changes throughout. The stage keeps running, and the records that
arrive meanwhile stay uncorrected.
"""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import NamedTuple

import duckdb
import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from headworks.errors import Error, Refused, Unavailable
from headworks.foundation import files
from headworks.history.changes.applying import FileUpdate, outdated_files
from headworks.history.changes.edits import Edit
from headworks.history.changes.effects import ColumnEffect, RowTotals, column_effects, unmatched_fields
from headworks.history.changes.side_effects import SideEffects
from headworks.history.changes.staging import StagedChange, ends_recovery
from headworks.history.changes.unarchived import UnarchivedRecords
from headworks.history.changes.undo import Undo
from headworks.history.changes.workspace import SQL_TIME, Progress, Workspace, own_files, schemas_of
from headworks.history.files.handshake import Handshake
from headworks.history.files.journal import CORRECTIONS_MAX, Correction, undo_directory, with_days
from headworks.history.files.loaded_timings import timings_change
from headworks.history.files.parquet_columns import field_type_of
from headworks.history.files.rewrite import Rewrite
from headworks.history.files.row_groups import row_groups
from headworks.history.files.storage import DirectoryStorage
from headworks.history.files.writers import same_writers
from headworks.history.snapshot import ArchiveSnapshot
from headworks.streams.client.interface import KafkaClient

FLUSH_S, POLL_S = 15.0, 0.2  # for the stage to write its next file


ENDS_RECOVERY = "this frees the files that a shortened retention has removed; `hw rollback` cannot restore them"


class ChangeOrder(NamedTuple):
    """`description` has the command's options, and `zone` applies to the times in expressions."""

    by: str = ""
    note: str = ""
    description: str = ""
    zone: str = "UTC"
    is_confirmed: bool = False


class ChangeOutcome(NamedTuple):
    """The correction's number is 0 unless it was committed. `files` counts the existing ones that are rewritten."""

    correction: Correction
    has_effect: bool
    skipped: int
    files: int
    columns: list[ColumnEffect]
    removed_keys: list[str]
    added_keys: list[str]
    warnings: list[str]


class HistoryEditor:
    """`open_snapshot` lists the topic's whole history, and holds no lock afterwards."""

    def __init__(
        self,
        open_snapshot: Callable[[], ArchiveSnapshot],
        cluster: KafkaClient,
        topic: str,
        home: str,
        progress: Progress,
    ) -> None:
        self._open_snapshot, self._cluster, self._topic, self._progress = open_snapshot, cluster, topic, progress
        snapshot = open_snapshot()
        assert isinstance(snapshot.storage, DirectoryStorage)
        self._storage, self.journal = snapshot.storage, snapshot.journal
        self._rewrite = Rewrite(self._storage.directory, self._storage.prefix, self._wait, home)
        self._handshake = Handshake(self._storage)

    def change(self, edit: Edit, order: ChangeOrder) -> ChangeOutcome:
        """The change is durable on return. After an error or a crash, it is applied either entirely or not at all."""
        with _translated_errors(self._topic), self._rewrite.exclusive(), ExitStack() as pause:
            self._rewrite.complete()
            unarchived = UnarchivedRecords(self._cluster, self._topic)
            self._flush(unarchived, edit.period)
            if edit.changes_types and order.is_confirmed:
                pause.enter_context(self._handshake.pausing())
            scratch = self._rewrite.staged / "scratch"
            self._rewrite.staged.mkdir(0o700)
            scratch.mkdir()
            with closing(Workspace(self._own_snapshot(), scratch, order.zone, self._progress)) as workspace:
                edit.compute(workspace)
                workspace.states.retype()
                unarchived.check(workspace.snapshot, edit.period, with_days([], workspace.removed.counts))
                outcome = _outcome(workspace, edit, order)
                period = SQL_TIME if edit.changes_types or workspace.columns.retyped else edit.period
                if outcome.has_effect and ends_recovery(self._storage, period):
                    outcome.warnings.append(ENDS_RECOVERY)
                if not (order.is_confirmed and outcome.has_effect):
                    return outcome
                head = workspace.snapshot.head.schema.remove_metadata()
                has_new_columns = not head.equals(workspace.columns.of_file(head), check_metadata=True)
                if has_new_columns and not edit.changes_types:
                    pause.enter_context(self._handshake.pausing())
                    self._include_latest_files(workspace)
                if has_new_columns:
                    self._hand_over_columns(workspace)
                staged = self._stage(workspace, edit, outcome.correction)
            shutil.rmtree(scratch)
            staged.commit(period)
            self._forget(outcome.correction.number - CORRECTIONS_MAX)
        return outcome

    def _wait(self, seconds: float) -> None:
        self._progress("waiting for a merge, query, backup or another change")
        time.sleep(seconds)

    def _flush(self, unarchived: UnarchivedRecords, period: range) -> None:
        """Gives up if the stage makes no progress. The change is then refused if it concerns those records."""
        number, deadline = -1, 0.0
        while unarchived.are_pending(snapshot := self._open_snapshot(), period):
            if snapshot.head.number != number:
                number = snapshot.head.number
                deadline = time.monotonic() + FLUSH_S
            elif time.monotonic() > deadline:
                return
            self._progress(f"waiting for {self._storage.prefix} to write its buffered records")
            self._handshake.request_flush()
            time.sleep(POLL_S)

    def _own_snapshot(self) -> ArchiveSnapshot:
        snapshot = self._open_snapshot()
        writers = {file.name.writer for file in snapshot.files}
        if writers - same_writers(self._storage, snapshot.files, snapshot.writer):
            raise Refused("another node writes to its archive", hint="give each node's archive its own directory")
        return snapshot

    def _include_latest_files(self, workspace: Workspace) -> None:
        workspace.snapshot = self._own_snapshot()
        workspace.files = own_files(workspace.snapshot)
        workspace.columns.include(schemas_of(workspace.snapshot, workspace.files))

    def _hand_over_columns(self, workspace: Workspace) -> None:
        snapshot = workspace.snapshot
        snapshot.journal.columns = workspace.columns.of_file(snapshot.head.schema).serialize().to_pybytes()
        snapshot.journal.columns_until = {self._storage.prefix + snapshot.writer: snapshot.head.number}

    def _stage(self, workspace: Workspace, edit: Edit, correction: Correction) -> StagedChange:
        staged, journal = StagedChange(self._storage, self._rewrite), workspace.snapshot.journal
        directory, prefix = self._storage.directory, self._storage.prefix
        correction.number = journal.next_number
        while undo_directory(directory, prefix, correction.number).exists():  # the journal was restored or deleted
            correction.number += 1
        undo_files = undo_directory(staged.directory, prefix, correction.number)
        FileUpdate(workspace, staged, undo_files, self._topic).prepare()
        SideEffects(timings_change(journal.timings, workspace.timings), workspace.states.change).save(
            undo_files, correction
        )
        if workspace.states.has_changed:
            states_path = staged.directory / self._storage.states_path.name
            files.replace(states_path, workspace.states.states.encoded(), durable=True, mode=0o666)
        for earlier in journal.corrections:
            if isinstance(edit, Undo) and earlier.number == edit.number:
                earlier.undone_by = correction.number
        journal.corrections.append(correction)
        journal.timings = workspace.timings
        journal.moves += [replace(move, correction=correction.number) for move in workspace.moves]
        retyped_days = workspace.stored_days(edit.period) if edit.changes_types else []
        journal.changed = with_days(
            journal.changed, {*workspace.removed.counts, *workspace.added.counts, *retyped_days}
        )
        journal.corrected = with_days(journal.corrected, workspace.removed.counts)
        journal.save(staged.directory, prefix)
        return staged

    def _forget(self, number: int) -> None:
        if (directory := undo_directory(self._storage.directory, self._storage.prefix, number)).exists():
            with self._rewrite.unobserved():
                shutil.rmtree(directory, ignore_errors=True)


def _outcome(workspace: Workspace, edit: Edit, order: ChangeOrder) -> ChangeOutcome:
    columns = workspace.columns
    removed, added = RowTotals(workspace.removed), RowTotals(workspace.added)
    periods = list(filter(None, [removed.period, added.period]))
    correction = Correction(
        number=0,
        at=time.time(),
        by=order.by,
        note=order.note,
        action=edit.action,
        description=order.description,
        start_ms=min((period.start for period in periods), default=0),
        end_ms=max((period.stop for period in periods), default=0),
        removed=workspace.removed.counts.total(),
        added=workspace.added.counts.total(),
        filled=workspace.filled,
        former_types={name: str(field_type_of(columns.before.field(name).type)) for name in sorted(columns.retyped)},
        former_columns=columns.admitted,
    )
    outdated = outdated_files(workspace)
    has_effect = bool(periods or columns.retyped or workspace.filled or (edit.changes_types and outdated))
    has_effect |= isinstance(edit, Undo) or workspace.timings != workspace.snapshot.journal.timings
    has_effect |= bool(workspace.states.keys)
    warnings = [f"column `{name}` has mixed types; give it one with --retype" for name in sorted(columns.mixed)]
    effects = column_effects(columns, removed, added)
    if edit.action == "load" and (unmatched := unmatched_fields(columns, effects)) and _adds_to_stored_keys(workspace):
        warnings.append(f"the files have none of the history's fields ({unmatched}); rename their columns with --field")
    return ChangeOutcome(
        correction,
        has_effect,
        workspace.skipped,
        len(outdated) if has_effect else 0,
        effects,
        removed.keys,
        added.keys,
        [*workspace.warnings, *workspace.states.warnings(), *warnings],
    )


def _adds_to_stored_keys(workspace: Workspace) -> bool:
    """New devices may well have new fields."""
    keys = pa.array(workspace.added.record_keys(), pa.string())
    groups = (rows for file in workspace.files for _, rows in row_groups(workspace.snapshot.storage, file, ["key"]))
    return any(pc.any(pc.is_in(rows["key"], keys)).as_py() for rows in groups)


@contextmanager
def _translated_errors(topic: str) -> Iterator[None]:
    failure = f"cannot change the history of {topic}"
    try:
        yield
    except Refused as error:
        if error.message.startswith("cannot "):
            raise
        raise Refused(f"{failure}: {error.message}", hint=error.hint) from error
    except duckdb.OutOfMemoryException as error:
        raise Error(f"{failure}: a day does not fit in memory", hint="select fewer keys or hours at a time") from error
    except (duckdb.Error, pa.ArrowInvalid) as error:
        cause, _, detail = str(error).partition("\n")
        raise Refused(f"{failure}: {cause}", hint=detail.partition("LINE ")[0].strip()) from error
    except OSError as error:
        hint = f"`hw topic history {topic}` shows whether the change was committed"
        raise Unavailable(f"{failure}: {error}", hint=hint) from error
