"""Keeps the paths in `shared:` in the app's data directory, with a symlink in each release.

A release holds a *private copy* instead of the link if it predates the `shared:` entry, or if a program has saved the
file by renaming a new one over the link. Private copies are moved to the data directory by rename, so open files stay
valid. A release is not pruned while it holds one.

    modules/shop/version/1.4/.headworks-shared   the paths that have been linked in this release, as JSON
    modules/shop/data/NAME.superseded            the older copy, if two releases have saved the file concurrently

`reconcile` runs before each deployment, start, rebuild and pruning.
"""

import errno
import filecmp
import os
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from headworks.errors import Refused
from headworks.foundation import files
from headworks.foundation.file_locks import locked_directory
from headworks.foundation.json_files import read_json
from headworks.host.releases.folders import AppFolder
from headworks.model.health.conditions import Condition, Kind
from headworks.native.accounts import effective_uid

RECORD = ".headworks-shared"
SUPERSEDED = ".superseded"
SQLITE_SUFFIXES = ("-wal", "-shm", "-journal")  # SQLite looks for these beside the target of a link
_CONFLICT = "both have data"


def record_links(release: Path, names: Iterable[str]) -> None:
    """Record that these paths are links, so that a file in their place is newer than the source and the build."""
    known = _read_links(release)
    if (linked := known | {name.rstrip("/") for name in names}) != known:
        files.replace(release / RECORD, msgspec.json.encode(sorted(linked)), durable=True, mode=0o644)


def adopt(app: AppFolder, release: str, name: str) -> bool:
    """Start sharing a path in an existing release. Returns whether data was moved, or raises Refused."""
    directory, name = app.versions / release, name.rstrip("/")
    path, target = directory / name, app.data / name
    with locked_directory(app.path), _wrap_os_errors(path, target):
        if not directory.is_dir() or (name in _read_links(directory) and os.path.lexists(path)):
            return False
        has_data = _is_private(directory, name) and _has_data(path)
        if has_data and _has_data(target) and not _is_same(path, target):
            raise FileExistsError(errno.EEXIST, _CONFLICT)
        if has_data or (_is_private(directory, name) and not _has_data(target)):
            _move(path, target)
        elif _is_private(directory, name):
            path.rmdir()
        if not os.path.lexists(path) and _is_inside(directory, name) and path.parent.is_dir():
            _link(path, target)
        record_links(directory, [name])
    return has_data


def reconcile(app: AppFolder, starting: str = "") -> list[Refused]:
    """Move the files that have replaced their links to the data directory. Returns the failures.

    Files that only the `starting` release has replaced stay in place, because its processes already see them.
    """
    failures: list[Refused] = []
    if all(directory.name == starting for directory, _ in _private_copies(app)):
        return failures
    with locked_directory(app.path):
        for name, paths in _copies_by_name(app).items():
            try:
                with _wrap_os_errors(paths[-1], app.data / name):
                    _merge(app, name, paths)
            except Refused as failure:
                failures.append(failure)
    return failures


def releases_with_data(app: AppFolder) -> set[str]:
    """The releases that hold a private copy, and must not be deleted."""
    return {directory.name for directory, _ in _private_copies(app)}


def conflict_conditions(home: Path, apps: Iterable[str]) -> Iterator[Condition]:
    """One condition for each path whose copies `reconcile` would refuse to merge."""
    for app in (AppFolder(home, name) for name in apps):
        with suppress(FileNotFoundError):  # moved or pruned meanwhile
            for name, paths in _copies_by_name(app).items():
                if _is_conflict(paths, app.data / name):
                    yield Condition(
                        f"shared:{app.name}:{name}",
                        f"the shared path {name} of {app.name} has conflicting copies, so deployments are refused",
                        f"put the content that you want to keep in {app.data / name}, and delete {paths[-1]}",
                        affects=(app.name,),
                        kind=Kind.DEPLOYMENT,
                    )


def _copies_by_name(app: AppFolder) -> dict[str, list[Path]]:
    copies: dict[str, list[Path]] = {}
    for directory, name in _private_copies(app):
        copies.setdefault(name, []).append(directory / name)
    return copies


def _is_conflict(paths: list[Path], target: Path) -> bool:
    *older, newest = sorted(paths, key=lambda path: path.stat().st_mtime_ns)
    if any(path.is_dir() for path in (*paths, target)):
        return bool(older) or _has_data(target)
    # The shared file may have been modified in place through another release's link.
    is_later = target.exists() and target.stat().st_mtime_ns > newest.stat().st_mtime_ns
    return is_later and not _is_same(newest, target)


def _merge(app: AppFolder, name: str, paths: list[Path]) -> None:
    """The last save wins, as it would with a single file."""
    *older, newest = sorted(paths, key=lambda path: path.stat().st_mtime_ns)
    target = app.data / name
    if not target.parent.resolve().is_relative_to(app.data.resolve()):
        raise OSError(errno.ELOOP, "a symlink leads out of the data directory")
    if _is_conflict(paths, target):
        raise FileExistsError(errno.EEXIST, _CONFLICT)
    for path in older:
        _replace_with_link(path, target if _is_same(path, newest) else Path(f"{target}{SUPERSEDED}"), target)
    _move(newest, target)


def _move(path: Path, target: Path) -> None:
    for suffix in ("", *(() if path.is_dir() else SQLITE_SUFFIXES)):
        source, destination = Path(f"{path}{suffix}"), Path(f"{target}{suffix}")
        if source.exists() and not source.is_symlink():
            _replace_with_link(source, destination, destination)


def _replace_with_link(path: Path, destination: Path, target: Path) -> None:
    """Nothing is synced between the two steps, so that the path is missing as briefly as possible."""
    try:
        path.rename(destination)
    except OSError as error:
        if error.errno != errno.EXDEV or path.is_dir():
            raise
        _copy_across(path, destination)
    _link(path, target)
    files.sync(destination.parent)


def _copy_across(path: Path, target: Path) -> None:
    status, partial = path.lstat(), target.with_name(f".{target.name}.partial")
    files.remove(partial)
    shutil.copy2(path, partial, follow_symlinks=False)
    if effective_uid() == 0:
        os.lchown(partial, status.st_uid, status.st_gid)
    files.sync(partial)
    partial.rename(target)
    files.sync(target.parent)
    if path.lstat().st_ctime_ns == status.st_ctime_ns:  # otherwise it was saved again, and the next call moves it
        path.unlink()


def _link(path: Path, target: Path) -> None:
    with suppress(FileExistsError):  # saved again meanwhile
        path.symlink_to(os.path.relpath(target, path.parent))
    files.sync(path.parent)


def _private_copies(app: AppFolder) -> Iterator[tuple[Path, str]]:
    for record in sorted(app.versions.glob(f"*/{RECORD}")):
        yield from ((record.parent, name) for name in _read_links(record.parent) if _is_private(record.parent, name))


def _read_links(release: Path) -> set[str]:
    return read_json(release / RECORD, set[str], ignores=OSError) or set()


def _is_inside(release: Path, name: str) -> bool:
    """Whether a path is in the release, and involves no symlink."""
    return os.path.realpath(release / name) == f"{os.path.realpath(release)}/{name}"


def _is_private(release: Path, name: str) -> bool:
    return _is_inside(release, name) and os.path.exists(release / name)


def _has_data(path: Path) -> bool:
    return any(path.iterdir()) if path.is_dir() else os.path.lexists(path)


def _is_same(path: Path, other: Path) -> bool:
    filecmp.clear_cache()
    return other.is_file() and filecmp.cmp(path, other, shallow=False)


@contextmanager
def _wrap_os_errors(path: Path, target: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        hint = f"put the content that you want to keep in {target}, delete {path}, and try again"
        raise Refused(f"cannot move {path} to {target}: {error.strerror}", hint=hint) from None
