"""Sends one backup to the repository, and deletes expired ones. Read next: `cut_archive.py`."""

import math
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
from headworks.host.offsite_status import (
    GRACE_S,
    BackupStatus,
    DrillStatus,
    Keyring,
    read_status,
    record_gap,
    write_status,
)
from headworks.host.service_data import record_backup
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.restoring import ORIGIN
from headworks.operations.backup.writing import Written, write_backup
from headworks.operations.offsite.catalog import SHORT_ID_CHARS, Catalog, Cut, first_sequence, generation_of
from headworks.operations.offsite.cut_archive import CutArchive
from headworks.operations.offsite.keys import open_or_create
from headworks.operations.offsite.kit import Offsite
from headworks.operations.offsite.verification import Unrepaired, Verification, damaged_among, default_read_bytes
from headworks.operations.services.removal import delete
from headworks.operations.services.replicated import await_local_members

CUT_FILE = "cut.tar"
SURVEY_S, PRUNE_S = 3600.0, 86400.0
LIST_S = 300.0  # scheduled backups confirm this often that their home still owns the repository
VERIFY_S = 86400.0
UNMAINTAINED_S_MAX = 7 * 86400.0  # how long an append-only repository may hold expired backups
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
    lock = open_descriptor(home / Layout.OFFSITE / f"{name}.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        try:
            lock_file(lock, wait=False)
        except BlockingIOError:
            if progress is None:
                raise Conflict(f"a {name} is in progress") from None
            progress.announce(f"waiting for the {name} that is in progress")
            lock_file(lock)
        yield lock
    finally:
        os.close(lock)


def ship(home: Path, offsite: Offsite, progress: Progress, *, force: bool = False) -> dict[str, Any]:
    """Make a backup, and return its description and report. `force` takes over or recreates the repository."""
    with locked(home, "backup", progress) as lock:
        offsite.restic.inherited = (lock,)
        status = read_status(home, BackupStatus)
        if status.repository != offsite.own.repository_digest:
            status = BackupStatus(offsite.own.repository_digest)
        elif force:
            status = BackupStatus(status.repository, corrupt_packs=status.corrupt_packs)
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
        self._suspects: list[str] | None = None  # the snapshots to examine after the repository was found damaged
        self._is_keyed = read_status(home, Keyring).keys[:1] == [offsite.restic.key]
        self.scratch = home / Layout.OFFSITE / "scratch"

    def run(self, *, force: bool) -> dict[str, Any]:
        status = self._status
        is_due, read_bytes = self._is_older(status.surveyed_at, SURVEY_S), self._bytes_to_verify()
        is_routine = self._is_scheduled and self._is_keyed and not status.error and read_bytes is None
        catalog = None
        if is_due or not is_routine or has_young_lineage(status) or self._is_listing_stale():
            catalog = self._survey(force=force, is_routine=not is_due and not status.error)
            if read_bytes is not None or status.corrupt_packs or status.needs_repair or not self._is_scheduled:
                self._verify(catalog, read_bytes)
        self._restic.tags = (f"lineage={status.lineage}",)
        if self._is_scheduled:  # a backup that was missed during an outage starts together with the members
            patience_s = min(self._settings.every_s / 2, CATCH_UP_S_MAX)
            await_local_members(Client(self._home), self._progress.announce, patience_s)
        written, cut = self._write()
        record_cut(status, cut, written.report.first_gap)
        record_gap(self._home, status.gap)
        write_status(self._home, status)
        for data_dir in written.covered:
            record_backup(data_dir, cut.at, durable=False)
        if catalog is not None and is_due:
            self._expire(Catalog([cut, *catalog.cuts], dict.fromkeys(cut.parts, cut.lineage) | catalog.parts))
        sizes = {"size_bytes": cut.size_bytes, "added_bytes": self._restic.added_bytes}
        return {**written.description, **written.report.fields(), "snapshot": cut.id, **sizes}

    def _survey(self, *, force: bool, is_routine: bool) -> Catalog:
        """Compare the local status with the repository. This also fails early if the repository is unreachable."""
        status, restic = self._status, self._restic
        origin = "".join(files.lines_of(self._home / ORIGIN))
        is_restored_copy = origin not in ("", str(self._home))
        may_write = force or bool(status.lineage)
        if is_restored_copy and not may_write and pid_of(Path(origin), "boot"):
            raise Conflict(f"this is a restored copy, and its original runs in {origin}", hint=FORCE_HINT)
        if not (is_routine and self._is_keyed):
            open_or_create(self._home, restic, status)
        self._remove_stale_locks()
        catalog = Catalog.of(restic.snapshots())
        self._claim(catalog, force=force)
        status.listed_at = time.time()
        self._drop_parts({part.snapshot[:SHORT_ID_CHARS] for part in status.parts.values()} - catalog.parts.keys())
        known = status.damaged if status.last_at else [id for cut in catalog.history[:1] for id in cut.damaged]
        status.damaged = [id for id in catalog.snapshots if id in known]
        return catalog

    def _is_listing_stale(self) -> bool:
        """The wall clock counts too, because trusted time omits the period for which the machine was off."""
        listed_at = self._status.listed_at
        return listed_at is None or self._is_older(listed_at, LIST_S) or self._now.wall - listed_at >= LIST_S

    def _bytes_to_verify(self) -> float | None:
        """How much data to read, or None if no verification is due."""
        status, unreadable_at = self._status, read_status(self._home, DrillStatus).unreadable_at
        if unreadable_at is not None and unreadable_at != status.verified_drill:
            return math.inf
        if not self._is_older(status.verified_at, VERIFY_S - self._settings.every_s):
            return None
        if status.corrupt_packs:
            return math.inf
        configured = self._settings.verify_bytes
        return default_read_bytes(self._restic) if configured is None else configured

    def _verify(self, catalog: Catalog, read_bytes: float | None) -> None:
        """Repair the repository, and forget the parts that cannot be reused. Raises Unrepaired."""
        status, drill = self._status, read_status(self._home, DrillStatus)
        if not catalog.snapshots:
            status.verified_at, status.corrupt_packs, status.needs_repair = time.time(), [], False
            return
        verification = Verification(self._restic, self._progress, may_repair=not self._settings.append_only)
        was_interrupted, status.needs_repair = status.needs_repair, True
        write_status(self._home, status)
        try:
            may_lack_data = verification.run(read_bytes or 0, () if read_bytes == math.inf else status.corrupt_packs)
        except Unrepaired as error:
            status.corrupt_packs = list(error.packs)
            if error.packs:  # later attempts fail without reading the data again
                status.verified_at, status.verified_drill = time.time(), drill.unreadable_at
            raise
        status.corrupt_packs = []
        if read_bytes is not None:
            status.verified_at, status.verified_drill = time.time(), drill.unreadable_at
        if not may_lack_data and not was_interrupted:
            status.damaged, status.needs_repair = [], False
            return
        if read_bytes is not None or not may_lack_data:
            status.damaged = []  # their data may have returned
        self._suspects = [id for id in catalog.snapshots if id not in status.damaged]
        reusable = [part.snapshot[:SHORT_ID_CHARS] for part in status.parts.values()]
        self._drop_parts(set(damaged_among(self._restic, reusable)))

    def _drop_parts(self, snapshots: set[str]) -> None:
        parts = self._status.parts
        self._status.parts = {
            key: part for key, part in parts.items() if part.snapshot[:SHORT_ID_CHARS] not in snapshots
        }

    def _assess_damage(self, parts: tuple[str, ...], suspects: list[str]) -> None:
        """Runs after the upload, which has also healed the earlier backups that hold the same data."""
        self._progress.begin("looking for damaged backups")
        if damaged_among(self._restic, parts):
            self._status.parts = {}
            raise Unavailable("the repository is damaged: it lacks data of the new backup", hint="check its disk")
        if damaged := damaged_among(self._restic, suspects):
            self._status.damaged += damaged
            self._status.damaged_at = time.time()
            self._progress.announce("warning: the repository has lost data of earlier backups; see `hw backup --list`")
        self._status.needs_repair = False

    def _remove_stale_locks(self) -> None:
        status = self._status
        if "already locked" in status.error + status.maintenance_error:
            status.locked_at = status.locked_at or time.time()
            if not self._restic.unlock(has_waited=self._is_older(status.locked_at, STALE_LOCK_S)):
                return
        status.locked_at = None

    def _claim(self, catalog: Catalog, *, force: bool) -> None:
        """Raise Conflict unless this home may write, and begin a lineage if it has none or takes over.

        A scheduled backup begins its first lineage only after the previous writer has missed its turn.
        """
        status, every_s = self._status, self._settings.every_s
        status.is_superseded = bool(status.lineage) and catalog.generation > generation_of(status.lineage)
        if status.is_superseded:
            hint = "stop this platform; to take the repository back, stop the other one and run `hw backup --force`"
            raise Conflict("another machine has taken over the repository", hint=hint)
        if not status.lineage:
            status.inherited = status.inherited or catalog.writers
        if catalog.has_active_original(status.inherited, status.lineage):
            raise Conflict("this is a restored copy, and its original still writes to the repository", hint=FORCE_HINT)
        is_first = self._is_scheduled and not status.lineage
        if is_first and catalog.cuts and may_continue(catalog.history[0].at, every_s, self._now):
            raise Postponed("another copy of this platform has just made a backup; waiting to see whether it continues")
        status.sequence = max([status.sequence, *(cut.sequence for cut in catalog.cuts)])
        takes_over = bool(catalog.cuts) if force else has_lost_original(status, catalog, every_s, self._now)
        if takes_over or not status.lineage:
            generation = catalog.generation + takes_over
            status.lineage = f"{status.sequence + 1}-{os.urandom(4).hex()}" + (f"-{generation}" if generation else "")

    def _write(self) -> tuple[Written, Cut]:
        status = self._status
        written, archive = self._fill()
        if archive.has_missed_changes:  # these files count as recently modified now, so they are copied at once
            written, archive = self._fill()
        parts = tuple(part.snapshot[:SHORT_ID_CHARS] for part in archive.parts.values())
        size_bytes = sum(part.size_bytes for part in archive.parts.values()) + (self.scratch / CUT_FILE).stat().st_size
        at, is_complete = written.description["at"], written.report.is_complete
        if self._suspects is not None:
            self._assess_damage(parts, self._suspects)
        status.sequence += 1
        cut = Cut("", status.sequence, at, is_complete, size_bytes, status.lineage, parts, tuple(status.damaged))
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
        if self._settings.append_only:
            self._check_maintained(catalog)
            return
        try:
            with locked(self._home, "drill"):
                self._progress.begin("deleting expired backups")
                expired = catalog.expired(self._settings.keep_s, self._now.age_s, status.lineage, in_use)
                self._restic.forget(expired)
                may_prune = set(status.damaged).issubset(expired)  # otherwise restic refuses
                if may_prune and status.pruned_at is not None and self._is_older(status.pruned_at, PRUNE_S):
                    self._restic.prune()
                    status.pruned_at = None
            status.pruned_at = status.pruned_at or time.time()
            status.maintenance_error = ""
        except Error as error:
            status.maintenance_error = error.message
            self._progress.announce(f"warning: expired backups were not deleted: {error.message}")

    def _check_maintained(self, catalog: Catalog) -> None:
        status, keep_s = self._status, self._settings.keep_s
        expired = set(catalog.expired(keep_s, self._now.age_s, status.lineage, ()))
        if any(cut.id in expired and self._now.age_s(cut.at) > keep_s + UNMAINTAINED_S_MAX for cut in catalog.cuts):
            status.maintenance_error = "the repository is append-only; run `hw backup --maintain` on a trusted machine"
        else:
            status.maintenance_error, status.pruned_at = "", time.time()

    def _is_older(self, at: float | None, age_s: float) -> bool:
        return at is None or not 0 <= self._now.age_s(at) < age_s


def has_young_lineage(status: BackupStatus) -> bool:
    """Whether this home may be a recently restored copy, whose original could still write to the repository."""
    if not status.lineage:
        return True
    first = first_sequence(status.lineage)
    continues_older_history = first > 1
    return continues_older_history and status.sequence - first < YOUNG_BACKUPS


def has_lost_original(status: BackupStatus, catalog: Catalog, every_s: float, now: Moment) -> bool:
    """Whether a restored copy takes over by itself, because the backups of its original are overdue.

    Until then it yields to the original, so that trying a kit does not stop the backups of a running platform.
    """
    generation = generation_of(status.lineage) if status.lineage else catalog.generation
    originals = {lineage for lineage in status.inherited if generation_of(lineage) == generation}
    last_at = next((cut.at for cut in catalog.cuts if cut.lineage in originals), None)
    if last_at is None:
        return bool(originals and catalog.cuts)
    return now.age_s(last_at) > 2 * every_s + GRACE_S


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
