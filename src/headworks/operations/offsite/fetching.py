"""Chooses an off-site backup, and restores it as a home."""

import os
import shutil
import stat
import tempfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from headworks.errors import Corrupt, NotFound, Unavailable
from headworks.foundation.sizes import size
from headworks.operations.backup.archive import REFERENCES
from headworks.operations.backup.platform_directory import DIRECTORY
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.report import FALLBACK_SUFFIX
from headworks.operations.backup.restoring import Wanted, everything, restore
from headworks.operations.backup.selection import PLATFORM_TOPS, TOPS
from headworks.operations.backup.stage_targets import TARGETS
from headworks.operations.offsite.catalog import Catalog, Cut
from headworks.operations.offsite.cut_archive import ANY_SIZE, DUMP_FILE, References
from headworks.operations.offsite.restic import Restic
from headworks.operations.offsite.shipping import CUT_FILE
from headworks.operations.services.removal import delete


def catalog_of(restic: Restic) -> Catalog:
    """The backups of a host. Raises NotFound if there are none."""
    restic.contact()
    catalog = Catalog.of(restic.snapshots())
    if not catalog.cuts:
        raise NotFound(f"the repository has no backup of {restic.host}", hint="run `hw backup` to make the first")
    return catalog


@contextmanager
def downloaded(restic: Restic, cut: Cut, progress: Progress) -> Iterator[Path]:
    """The archive of a cut, as a temporary file."""
    with tempfile.TemporaryDirectory(dir=restic.directory, prefix="cut-") as directory:
        progress.begin("downloading the index")
        restic.restore(cut.id, Path(directory), progress)
        yield Path(directory, CUT_FILE)


def check_space(cut: Cut, directory: Path, reserve_bytes: int = 0) -> None:
    """Raise Unavailable unless the backup fits into this directory."""
    free = shutil.disk_usage(directory).free - reserve_bytes
    if cut.size_bytes > free:
        message = f"the backup needs {size(cut.size_bytes)}, but only {size(max(0, free))} is available in {directory}"
        raise Unavailable(message, hint="nothing was written")


def restore_cut(
    restic: Restic, archive: Path, home: Path, progress: Progress, wanted: Wanted = everything
) -> dict[str, Any]:
    """Like `restoring.restore`. Fallback dumps are left to `fetch_fallback`."""
    return restore(archive, home, partial(_fetch_parts, restic, progress, wanted), wanted)


def fetch_fallback(restic: Restic, home: Path, name: str, progress: Progress) -> None:
    """Download the fallback dump that belongs at `name` into a restored home."""
    with _fetch_snapshot(restic, _references(home).dumps[name], home, progress) as part:
        _move(part / DUMP_FILE, home, name)


def _fetch_parts(restic: Restic, progress: Progress, wanted: Wanted, home: Path) -> None:
    references = _references(home)
    names = {os.fsdecode(name): facts for name, *facts in references.files}
    names = {name: facts for name, facts in names.items() if wanted(name)}
    trees = (
        ()
        if wanted is everything
        else {"/".join(name.split("/")[: 1 if name.startswith(PLATFORM_TOPS) else 3]) for name in names}
    )
    outside = {name: names.pop(name) for name in list(names) if name.startswith(TARGETS)}
    if names:
        progress.begin("downloading files")
        with _fetch_snapshot(restic, references.files_snapshot, home, progress, trees) as part:
            _place_all(part, home, names)
    if outside:
        progress.begin("downloading the targets of stages")
        with _fetch_snapshot(restic, references.targets_snapshot, home, progress) as part:
            _place_all(part, home, outside)
    for directory, snapshot in references.bases.items():
        if wanted(directory):
            progress.begin(f"downloading {directory}")
            with _fetch_snapshot(restic, snapshot, home, progress) as part:
                _merge(part, home, directory)
    if references.directory_snapshot and wanted is everything:
        progress.begin("downloading the directory of platform.yaml")
        with _fetch_snapshot(restic, references.directory_snapshot, home, progress) as part:
            for name in os.listdir(part):
                _merge(part, home, name, f"{DIRECTORY}/")
    for name, snapshot in references.dumps.items():
        if wanted(name) and not name.endswith(FALLBACK_SUFFIX):
            progress.begin(f"downloading {name}")
            with _fetch_snapshot(restic, snapshot, home, progress) as part:
                _move(part / DUMP_FILE, home, name)


def _references(home: Path) -> References:
    return msgspec.json.decode((home / REFERENCES).read_bytes(), type=References)


@contextmanager
def _fetch_snapshot(
    restic: Restic, snapshot: str, home: Path, progress: Progress, trees: Collection[str] = ()
) -> Iterator[Path]:
    part = home / ".part"
    try:
        restic.restore(snapshot, part, progress, trees)
        yield part
    finally:
        delete(part)


def _place_all(part: Path, home: Path, files: dict[str, list[int]]) -> None:
    for parent, directories, _ in os.walk(part):  # the archive has the permissions of the directories
        for path in (Path(parent, name) for name in directories):
            if not path.is_symlink():
                path.chmod(0o700)
    for name, (size_bytes, modified_ns) in files.items():
        _place(part, home, name, size_bytes, modified_ns)


def _place(part: Path, home: Path, name: str, size_bytes: int, modified_ns: int) -> None:
    """Move a file into the home, without what was appended to it after the instant."""
    source = part / name.removeprefix(f"{TARGETS}/")
    status = source.lstat() if os.path.lexists(source) else None
    if status is None or not stat.S_ISREG(status.st_mode) or status.st_size < size_bytes:
        if size_bytes == ANY_SIZE:  # the report lists it
            return
        raise Corrupt(f"the backup lacks {name}", hint="nothing was written; choose another backup with --at")
    if size_bytes not in (ANY_SIZE, status.st_size):
        os.truncate(source, size_bytes)
        os.utime(source, ns=(modified_ns, modified_ns))
    _move(source, home, name)


def _merge(part: Path, home: Path, name: str, prefix: str = "") -> None:
    """Move a tree into the home, below `prefix`. The files of the archive are newer, and take precedence."""
    if not os.path.lexists(home / f"{prefix}{name}"):
        _move(part / name, home, f"{prefix}{name}")
    elif (part / name).is_dir() and not (part / name).is_symlink():
        for child in os.listdir(part / name):
            _merge(part, home, f"{name}/{child}", prefix)


def _move(source: Path, home: Path, name: str) -> None:
    target = home / name
    if name.partition("/")[0] not in TOPS or target.parent.resolve() != home.resolve() / os.path.dirname(name):
        raise Corrupt(f"the backup has the invalid path {name[:200]}", hint="nothing was written")
    target.parent.mkdir(mode=0o711, parents=True, exist_ok=True)
    source.rename(target)
