"""An archive that leaves large content to other restic snapshots, so that unchanged files are not read again.

restic reads those files in place, some time after the instant, and they are verified afterwards. A file of the instant
may have grown, which a restore undoes. If it was replaced or deleted, it is copied into the archive from the descriptor
that was opened at the instant. User files have no such guarantee, so recently modified ones are copied at once.
"""

import hashlib
import os
import tarfile
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import msgspec

from headworks.errors import Unavailable
from headworks.home import Layout
from headworks.host.offsite_status import Part
from headworks.native.files import open_descriptor
from headworks.operations.backup.archive import REFERENCES, Archive, Dump, Entry
from headworks.operations.backup.instant import SMALL_BYTES, SavedFile
from headworks.operations.backup.platform_directory import DIRECTORY
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.report import Report
from headworks.operations.backup.stage_targets import TARGETS
from headworks.operations.backup.user_files import change_matters, signature
from headworks.operations.offsite.catalog import PART
from headworks.operations.offsite.restic import Restic, Upload
from headworks.store.sqlite.live_copy import SIDECARS, is_database

RECENT_S = 600.0
RECENT_BYTES_MAX = 32 << 20  # for the copies of all recently modified files together
BASE_AGE_S_MAX = 86400.0
FALLBACK_AGE_S_MAX = 7 * 86400.0
DUMP_FILE = "dump"  # the only file in the snapshot of a dump
ANY_SIZE = -1  # the file changed while restic read it
FILES = ""  # the key of the part with the files


class References(msgspec.Struct):
    """The content of a backup that is outside its archive. All paths are relative to the home."""

    files_snapshot: str = ""
    files: list[tuple[bytes, int, int]] = []  # path, size, modification time in nanoseconds
    bases: dict[str, str] = {}  # snapshots by directory
    dumps: dict[str, str] = {}  # snapshots by path
    targets_snapshot: str = ""  # those of `files` that are below `TARGETS`, by their absolute paths
    directory_snapshot: str = ""  # the directory of platform.yaml


class CutArchive(Archive):
    """`known` are the parts of earlier backups. New ones are added to it at once, so a failed attempt is not wasted."""

    keeps_bases = saves_directory = True

    def __init__(
        self,
        tar: tarfile.TarFile,
        scratch: Path,
        progress: Progress,
        *,
        source: tuple[Path, Restic],
        known: dict[str, Part],
        age_s: Callable[[float], float],
    ) -> None:
        super().__init__(tar, scratch, progress)
        self._home, self._restic = source
        self._known, self._age_s = known, age_s
        self.parts: dict[str, Part] = {}  # those that this backup uses
        self.has_missed_changes = False  # a file that seemed inactive was modified during the upload
        self._references = References()
        self._held: list[SavedFile] = []
        self._unopened: list[Entry] = []
        self.started_at, self._recent_bytes = time.time(), 0

    def add_file(self, file: SavedFile, *, may_shrink: bool = False) -> None:
        """Hold a large append-only file for `store_references`."""
        if may_shrink or file.is_overwritten or file.size <= SMALL_BYTES or not self._hold(file):
            super().add_file(file, may_shrink=may_shrink)

    def refer(self, name: str, status: os.stat_result) -> bool:
        """Leave a user file in place, unless it is likely to change before restic reads it."""
        is_recent = self._is_recent(status)
        is_in_use = status.st_size % 512 == 0 and any(os.path.exists(f"{self._path(name)}{end}") for end in SIDECARS)
        if (is_recent or is_in_use) and is_database(self._path(name)):
            return False
        if is_recent and self._recent_bytes + status.st_size <= RECENT_BYTES_MAX:
            self._recent_bytes += status.st_size
            return False
        self._unopened.append((name, status))
        return True

    def store_references(self, report: Report) -> None:
        """Upload the files that were left in place, and verify them."""
        names = [*(file.name for file in self._held), *(name for name, _ in self._unopened)]
        failed: dict[str, str] = {}
        if in_home := [name for name in names if not name.startswith(TARGETS)]:
            upload = self._upload(FILES, in_home, "uploading files")
            self._references.files_snapshot = self._use(FILES, self._remember(FILES, upload))
            failed |= self._failed_paths(upload)
        if outside := [name.removeprefix(f"{TARGETS}/") for name in names if name.startswith(TARGETS)]:
            upload = self._upload(TARGETS, outside, "uploading the targets of stages", Path("/"))
            self._references.targets_snapshot = self._use(TARGETS, self._remember(TARGETS, upload))
            failed |= {f"{TARGETS}/{path}": error for path, error in self._failed_paths(upload, Path("/")).items()}
        self._verify(failed, report)
        self.add_bytes(REFERENCES, msgspec.json.encode(self._references))

    def add_platform_directory(self, root: Path, entries: list[Entry]) -> dict[str, str]:
        """restic runs only if the directory has changed since the last backup."""
        digest = hashlib.sha256(repr([str(root), *((name, signature(status)) for name, status in entries)]).encode())
        part, failed = self._known.get(DIRECTORY), {}
        if part is None or part.listing != digest.hexdigest():
            self.progress.begin(f"uploading {root}")
            paths = list(covering_paths(root, [name for name, _ in entries]))
            upload = self._restic.upload(root, paths, [PART], part.snapshot if part else "", self.progress)
            failed = {path.removeprefix(f"{root}/").strip("/"): error for path, error in upload.failed.items()}
            listing = "" if failed else digest.hexdigest()
            part = self._known[DIRECTORY] = Part(upload.snapshot, time.time(), upload.size_bytes, listing=listing)
        self._references.directory_snapshot = self._use(DIRECTORY, part)
        return {name: error for name, error in failed.items() if os.path.lexists(root / name)}

    def add_dump(self, name: str, dump: Dump) -> str:
        """Stream a dump into a snapshot of its own."""
        upload = self._restic.upload_output(DUMP_FILE, dump, [PART], self.progress)
        if isinstance(upload, str):
            return upload
        self._references.dumps[name] = self._use(name, self._remember(name, upload))
        return ""

    def add_fallback(self, name: str, dump: Dump) -> float | str:
        """Reuse the last dump for a week. A failed one is retried with the next base copy."""
        part, problem = self._known.get(name), ""
        has_new_base = any(used.state and used.at >= self.started_at for used in self.parts.values())
        if has_new_base and (part is None or self._age_s(part.at) > FALLBACK_AGE_S_MAX):
            problem = self.add_dump(name, dump)
        if (part := self._known.get(name)) is None:
            return problem or "the last dump has failed"
        self._references.dumps[name] = self._use(name, part)
        return part.at

    def reuse_base(self, directory: str, is_usable: Callable[[str], bool]) -> str:
        """A base copy is used for up to a day."""
        part = self._known.get(directory)
        if part is None or self._age_s(part.at) > BASE_AGE_S_MAX or not is_usable(part.state):
            return ""
        self._references.bases[directory] = self._use(directory, part)
        return part.state

    def add_base(self, directory: str, home: Path, entries: list[Entry], end: Callable[[], str]) -> str:
        """Upload a base copy. The server may delete files meanwhile, but all others must be readable."""
        upload = self._upload(directory, [name for name, _ in entries], f"uploading {directory}")
        for name, error in self._failed_paths(upload).items():
            if os.path.lexists(home / name):
                self.unreadable[name] = error
        state = end()
        part = Part(upload.snapshot, time.time(), upload.size_bytes, state)
        if not any(name.startswith(f"{directory}/") for name in self.unreadable):
            self._known[directory] = part
        self._references.bases[directory] = self._use(directory, part)
        return state

    def close(self) -> None:
        """Release the held files."""
        for file in self._held:
            file.close()

    def _hold(self, file: SavedFile) -> bool:
        if file.descriptor >= 0:
            self._held.append(replace(file, descriptor=os.dup(file.descriptor)))
            return True
        if not file.name.startswith(f"{Layout.UNITS}/"):  # only logs are worth opening again
            return False
        with suppress(OSError):
            descriptor = open_descriptor(self._home / file.name, os.O_RDONLY)
            if os.path.samestat(os.fstat(descriptor), file.stat):
                self._held.append(replace(file, data=None, descriptor=descriptor))
                return True
            os.close(descriptor)
        return False

    def _verify(self, failed: dict[str, str], report: Report) -> None:
        for file in self._held:
            status = self._status(file.name)
            is_intact = status is not None and os.path.samestat(status, file.stat) and status.st_size >= file.size
            if is_intact and not _error_for(file.name, failed) and not os.path.islink(self._home / file.name):
                self._references.files.append((os.fsencode(file.name), file.size, file.stat.st_mtime_ns))
            else:
                super().add_file(file)
        for name, listed in self._unopened:
            status = self._status(name)
            if status is not None and (error := _error_for(name, failed)):
                self.unreadable[name] = error
            elif status is not None and signature(status) == signature(listed):
                self._references.files.append((os.fsencode(name), listed.st_size, listed.st_mtime_ns))
            else:
                if status is not None:  # an inconsistent copy is better than none
                    self._references.files.append((os.fsencode(name), ANY_SIZE, listed.st_mtime_ns))
                if change_matters(self._home, name):
                    report.changed.append(name)
                    self.has_missed_changes |= not self._is_recent(listed)

    def _upload(self, key: str, names: list[str], activity: str, root: Path | None = None) -> Upload:
        self.progress.begin(activity)
        parent = self._known[key].snapshot if key in self._known else ""
        root = root or self._home
        paths = list(covering_paths(root, names))
        return self._restic.upload(root, paths, [PART], parent, self.progress)

    def _failed_paths(self, upload: Upload, root: Path | None = None) -> dict[str, str]:
        """restic reports absolute paths, or paths relative to the snapshot's root."""
        failed = {}
        root = root or self._home
        for path, error in upload.failed.items():
            if path in ("", "None"):
                raise Unavailable(f"restic cannot read all files: {error}")
            failed[path.removeprefix(f"{root.resolve()}/").removeprefix(f"{root}/").strip("/")] = error
        return failed

    def _remember(self, key: str, upload: Upload) -> Part:
        self._known[key] = part = Part(upload.snapshot, time.time(), upload.size_bytes)
        return part

    def _use(self, key: str, part: Part) -> str:
        self.parts[key] = part
        return part.snapshot

    def _status(self, name: str) -> os.stat_result | None:
        try:
            return os.stat(self._path(name))
        except OSError:
            return None

    def _is_recent(self, status: os.stat_result) -> bool:
        return abs(self.started_at - status.st_ctime) < RECENT_S

    def _path(self, name: str) -> Path:
        return Path(name.removeprefix(TARGETS)) if name.startswith(TARGETS) else self._home / name


def covering_paths(root: Path, names: Collection[str]) -> Iterator[str]:
    """Few paths that include all of `names` and no other file, since restic lists its arguments in each snapshot.

    Other files are in the archive, or excluded on purpose. restic follows a symlink only on the way to an argument.
    """
    children: dict[str, set[str]] = {}
    for name in names:
        path = name
        while path:
            path, _, child = path.rpartition("/")
            if child in children.setdefault(path, set()):
                break
            children[path].add(child)
    partial = {""}
    for directory in sorted(children, reverse=True):  # children before their parents
        with suppress(OSError):
            is_whole = not os.path.islink(root / directory) and set(os.listdir(root / directory)) <= children[directory]
            if is_whole and directory not in partial:
                continue
        partial.update((directory, directory.rpartition("/")[0]))
    for directory in sorted(partial & children.keys()):
        paths = (f"{directory}/{child}".lstrip("/") for child in sorted(children[directory]))
        yield from (path for path in paths if path not in partial)


def _error_for(name: str, failed: dict[str, str]) -> str:
    """The error for a file or for one of its directories."""
    while failed and name and name not in failed:
        name = name.rpartition("/")[0]
    return failed.get(name, "")
