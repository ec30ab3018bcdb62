"""Sends one backup to the repository, and deletes expired ones. Read next: `cut_archive.py`."""

from __future__ import annotations

import fcntl
import os
import tarfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import msgspec

from headworks.client import Client
from headworks.client.boot import pid_of
from headworks.errors import Conflict, Error, Unavailable
from headworks.foundation import files
from headworks.foundation.timeline import Moment, timeline_of
from headworks.home import Layout
from headworks.host.offsite_status import BackupStatus, read_status, write_status
from headworks.host.service_data import record_backup
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.report import Report
from headworks.operations.backup.restoring import ORIGIN
from headworks.operations.backup.writing import Written, write_backup
from headworks.operations.offsite.catalog import SHORT_ID_CHARS, Catalog, Cut, first_sequence
from headworks.operations.offsite.cut_archive import CutArchive
from headworks.operations.offsite.kit import Offsite
from headworks.operations.services.removal import delete
from headworks.operations.services.replicated import await_local_members

CUT_FILE = "cut.tar"
SURVEY_S, PRUNE_S = 3600.0, 86400.0
STALE_LOCK_S = 31 * 60.0
YOUNG_BACKUPS = 4  # a new lineage looks for its original before each of its first backups
HOLD_S_MAX = 900.0
CATCH_UP_S_MAX = 300.0
FORCE_HINT = "if this platform replaces the original, stop the original and run `hw backup --force`"


class Postponed(Exception):
    """No backup was made, and none is due yet."""


@contextmanager
def locked(home: Path, name: str, progress: Progress | None = None) -> Iterator[int]:
    """Hold the lock `backup` or `drill`. Waits if there is a `progress`, and otherwise raises Conflict."""
    lock = os.open(home / Layout.OFFSITE / f"{name}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if progress is None:
                raise Conflict(f"a {name} is in progress") from None
            progress.announce(f"waiting for the {name} that is in progress")
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield lock
    finally:
        os.close(lock)


def ship(home: Path, offsite: Offsite, progress: Progress, *, force: bool = False) -> dict[str, Any]:
    """Make a backup, and return its description and report. `force` takes over or recreates the repository."""
    with locked(home, "backup", progress) as lock:
        offsite.restic.inherited = (lock,)
        status = read_status(home, BackupStatus)
        if force or status.repository != offsite.own.repository_digest:
            status = BackupStatus(offsite.own.repository_digest)
        status.kit = offsite.kit.digest
        shipment = _Shipment(home, offsite, status, progress)
        try:
            result = shipment.run(force=force)
        except (Error, OSError) as error:
            status.error = error.message if isinstance(error, Error) else f"cannot write the backup: {error}"
            hint = error.hint if isinstance(error, Error) else ""
            raise Unavailable(status.error, hint=hint or "existing backups are unchanged") from error
        finally:
            delete(shipment.scratch)
            write_status(home, status)
    return result


class _Shipment:
    def __init__(self, home: Path, offsite: Offsite, status: BackupStatus, progress: Progress) -> None:
        self._home, self._status, self._progress = home, status, progress
        self._settings, self._restic = offsite.settings, offsite.restic
        self._is_scheduled = os.environ.get("HEADWORKS_UNIT") == offsite.settings.task.name
        self._now = timeline_of(home).now()
        self.scratch = home / Layout.OFFSITE / "scratch"

    def run(self, *, force: bool) -> dict[str, Any]:
        status = self._status
        is_due = self._is_older(status.surveyed_at, SURVEY_S)
        catalog = None
        if is_due or has_young_lineage(status) or status.error:
            catalog = self._survey(force=force)
        self._restic.tags = (f"lineage={status.lineage}",)
        if self._is_scheduled:  # a backup that was missed during an outage starts together with the members
            patience_s = min(self._settings.every_s / 2, CATCH_UP_S_MAX)
            await_local_members(Client(self._home), self._progress.announce, patience_s)
        written, cut = self._write()
        record_cut(status, cut, _first_gap(written.report))
        write_status(self._home, status)
        for data_dir in written.covered:
            record_backup(data_dir, cut.at, durable=False)
        if catalog is not None and is_due:
            self._expire(Catalog([cut, *catalog.cuts], catalog.parts))
        sizes = {"size_bytes": cut.size_bytes, "added_bytes": self._restic.added_bytes}
        return {**written.description, **written.report.fields(), "snapshot": cut.id, **sizes}

    def _survey(self, *, force: bool) -> Catalog:
        """Compare the local status with the repository. This also fails early if the repository is unreachable."""
        status, restic = self._status, self._restic
        origin = "".join(files.lines_of(self._home / ORIGIN))
        is_restored_copy = origin not in ("", str(self._home))
        may_write = force or bool(status.lineage)
        if is_restored_copy and not may_write and pid_of(Path(origin), "boot"):
            raise Conflict(f"this is a restored copy, and its original runs in {origin}", hint=FORCE_HINT)
        if not restic.exists():
            if status.lineage:
                hint = "check that its disk is mounted, or run `hw backup --force` to create a new one"
                raise Unavailable("the repository has disappeared", hint=hint)
            restic.create()
        self._remove_stale_locks()
        catalog = Catalog.of(restic.snapshots())
        self._check_takeover(catalog)
        status.sequence = max([status.sequence, *(cut.sequence for cut in catalog.cuts)])
        status.lineage = status.lineage or f"{status.sequence + 1}-{os.urandom(4).hex()}"
        status.parts = {
            key: part for key, part in status.parts.items() if part.snapshot[:SHORT_ID_CHARS] in catalog.parts
        }
        return catalog

    def _remove_stale_locks(self) -> None:
        status = self._status
        if "already locked" in status.error + status.maintenance_error:
            status.locked_at = status.locked_at or time.time()
            if not self._restic.unlock(has_waited=self._is_older(status.locked_at, STALE_LOCK_S)):
                return
        status.locked_at = None

    def _check_takeover(self, catalog: Catalog) -> None:
        """A scheduled backup begins a lineage only after the previous writer has missed its turn."""
        status, every_s = self._status, self._settings.every_s
        if not status.lineage:
            status.inherited = status.inherited or catalog.writers
        if catalog.has_active_original(status.inherited, status.lineage):
            raise Conflict("this is a restored copy, and its original still writes to the repository", hint=FORCE_HINT)
        is_first = self._is_scheduled and not status.lineage
        if is_first and catalog.cuts and may_continue(catalog.cuts[0].at, every_s, self._now):
            raise Postponed("another copy of this platform has just made a backup; waiting to see whether it continues")

    def _write(self) -> tuple[Written, Cut]:
        status = self._status
        written, archive = self._fill()
        if archive.has_missed_changes:  # these files count as recently modified now, so they are copied at once
            written, archive = self._fill()
        parts = tuple(part.snapshot[:SHORT_ID_CHARS] for part in archive.parts.values())
        size_bytes = sum(part.size_bytes for part in archive.parts.values()) + (self.scratch / CUT_FILE).stat().st_size
        at, is_complete = written.description["at"], written.report.is_complete
        status.sequence += 1
        cut = Cut("", status.sequence, at, is_complete, size_bytes, status.lineage, parts)
        self._progress.begin("uploading the index")
        upload = self._restic.upload(self.scratch, [CUT_FILE], cut.tags(), "", self._progress)
        if upload.failed:
            self._restic.forget([upload.snapshot])
            raise Unavailable(f"restic cannot read {self.scratch / CUT_FILE}")
        status.parts = {key: part for key, part in status.parts.items() if key in archive.parts}
        return written, msgspec.structs.replace(cut, id=upload.snapshot[:SHORT_ID_CHARS])

    def _fill(self) -> tuple[Written, CutArchive]:
        delete(self.scratch)
        self.scratch.mkdir(mode=0o700)
        with ExitStack() as stack:
            tar = stack.enter_context(tarfile.open(self.scratch / CUT_FILE, "w", format=tarfile.PAX_FORMAT))
            options: dict[str, Any] = {"known": self._status.parts, "age_s": self._now.age_s}
            archive = CutArchive(tar, self.scratch, self._progress, source=(self._home, self._restic), **options)
            return write_backup(self._home, stack.enter_context(closing(archive)), self._settings.exclude), archive

    def _expire(self, catalog: Catalog) -> None:
        """A failure does not affect the new backup, and becomes a condition if it persists."""
        status = self._status
        status.surveyed_at = time.time()
        in_use = {part.snapshot[:SHORT_ID_CHARS] for part in status.parts.values()}
        try:
            with locked(self._home, "drill"):
                self._progress.begin("deleting expired backups")
                self._restic.forget(catalog.expired(self._settings.keep_s, self._now.age_s, status.lineage, in_use))
                if status.pruned_at is not None and self._is_older(status.pruned_at, PRUNE_S):
                    self._restic.prune()
                    status.pruned_at = None
            status.pruned_at = status.pruned_at or time.time()
            status.maintenance_error = ""
        except Error as error:
            status.maintenance_error = error.message
            self._progress.announce(f"warning: expired backups were not deleted: {error.message}")

    def _is_older(self, at: float | None, age_s: float) -> bool:
        return at is None or not 0 <= self._now.age_s(at) < age_s


def has_young_lineage(status: BackupStatus) -> bool:
    """Whether this home may be a recently restored copy, whose original could still write to the repository."""
    if not status.lineage:
        return True
    first = first_sequence(status.lineage)
    continues_older_history = first > 1
    return continues_older_history and status.sequence - first < YOUNG_BACKUPS


def record_cut(status: BackupStatus, cut: Cut, gap: str) -> None:
    """Update the status after an upload. Only a complete backup resets the overdue timer."""
    status.error = ""
    status.last_at = cut.at
    status.gap = gap
    if cut.complete:
        status.complete_at = cut.at


def may_continue(last_at: float, every_s: float, now: Moment) -> bool:
    """Whether the writer of a backup has yet to miss its turn.

    The wall clock counts too, because trusted time omits the period before a power cut until it is confirmed.
    """
    age_s = now.age_s(last_at)
    wall_age_s = now.wall - last_at
    turn_s = min(2 * every_s + 10, HOLD_S_MAX)
    return 0 <= age_s < turn_s and wall_age_s < turn_s


def _first_gap(report: Report) -> str:
    gaps = [f"{omission.name} is missing ({omission.reason})" for omission in report.omitted if not omission.expected]
    return next(iter([*gaps, *(f"{name} changed during the copy" for name in report.changed)]), "")
