"""Restores a home from a backup. The archive is read twice: first to verify it, then to extract it.

The home is extracted to a sibling directory and renamed when complete, so an interrupted restore leaves no partial
home. A home that is a mount point cannot be renamed, so its directories are moved in from a hidden subdirectory.
They are also moved one by one into a home that has entries of `KEPT_IN_PLACE`.
Archive paths and links cannot escape the home: no entry is written through a link.

Read next: `writing.py`, for the format.
"""

import gzip
import hashlib
import json
import os
import re
import shutil
import tarfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec

from headworks.errors import Corrupt, Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.sizes import size
from headworks.home import Layout
from headworks.host.releases.folders import keep_results
from headworks.model.escaping import escape
from headworks.native.accounts import effective_uid
from headworks.native.files import is_valid_name, replace_file, set_owner
from headworks.native.private_directories import make_private_directory
from headworks.operations.backup.archive import CHECKSUMS, CHUNK_BYTES, DESCRIPTION, FINAL_DESCRIPTION, REFERENCES
from headworks.operations.backup.config_files import CONFIG
from headworks.operations.backup.report import FALLBACK_SUFFIX, REPORT, PhysicalCopy, Report
from headworks.operations.backup.scratch import remove_abandoned, scratch_directory
from headworks.operations.backup.selection import TOPS, USER_TOPS
from headworks.operations.backup.writing import SCHEMA

DESCRIPTION_BYTES_MAX = 64 << 20
ORIGIN = f"{Layout.RESTORED}/origin"  # the path of the home that was backed up
KEPT_IN_PLACE = (Layout.REMOTE_CONFIG, ".ssh")  # the output of units, and the keys of a service account
GZIP = b"\x1f\x8b"  # magic number
DAMAGED = (tarfile.TarError, EOFError, zlib.error, gzip.BadGzipFile, ValueError)

Wanted = Callable[[str], bool]  # takes a path relative to the home


def everything(name: str) -> bool:
    """The `Wanted` of a complete restore."""
    return True


def description_of(file: Path) -> dict[str, Any]:
    """Read a backup's description."""
    with _open_archive(file) as archive:
        return _description(file, archive)


def verify(file: Path) -> None:
    """Raise Error unless an archive is intact."""
    with _open_archive(file) as archive:
        _description(file, archive)
        _check(file, archive, everything)


def restore(
    file: Path, home: Path, fetch: Callable[[Path], None] | None = None, wanted: Wanted = everything
) -> dict[str, Any]:
    """Restore a home from a backup. Raises Refused if the home already exists.

    `fetch` adds the content that an off-site backup stores outside its archive to the new directory. `wanted`
    selects the regular files.
    """
    check_empty(home)
    with _open_archive(file) as archive:
        description = _description(file, archive)
        needed, has_references = _check(file, archive, wanted)
    if has_references and fetch is None:
        hint = "restore it with a recovery kit"
        raise Refused(f"cannot restore {file}: it is only the index of an off-site backup", hint=hint)
    home.parent.mkdir(parents=True, exist_ok=True)
    is_mount = os.path.ismount(home)
    is_in_place = is_mount or any(os.path.lexists(home / name) for name in KEPT_IN_PLACE)
    scratch_parent = home if is_mount else home.parent
    free = shutil.disk_usage(scratch_parent).free
    if needed > free:
        raise Unavailable(
            f"cannot restore {home}: it needs {size(needed)}, but only {size(free)} is free", hint="nothing was written"
        )
    with scratch_directory(scratch_parent, _prefix(home)) as scratch:
        staging = scratch / "home"  # Windows cannot rename the locked directory itself
        make_private_directory(staging, 0o700)
        with _open_archive(file) as archive:
            _write(archive, staging, fetch, wanted)
        report = _report(file, staging)
        with suppress(FileNotFoundError):
            description |= json.loads((staging / FINAL_DESCRIPTION).read_bytes())
        for base in report.bases if report is not None else ():
            if not base.has_log:
                discard_base(staging, base)
        keep_results(staging / Layout.APPS)
        _write_restore_id(staging)
        if (staging / ORIGIN).parent.is_dir():
            files.replace(staging / ORIGIN, os.fsencode(description["home"]), durable=False, mode=0o644)
        mode, top = description.get("mode"), home if is_in_place else staging
        top.chmod(mode & 0o755 if isinstance(mode, int) else 0o700)  # units of other users reach their files through it
        match description.get("owner"):
            case [int(user), int(group)] if effective_uid() == 0:
                set_owner(top, user, group)
        files.sync_file_system(staging)
        check_empty(home, scratch)
        _move_in(staging, home, is_in_place=is_in_place)
        files.sync(scratch_parent)
    fields = report.fields() if report is not None else {**Report().fields(), "complete": None}
    return {**description, **fields, "file": str(file), "restored": str(home), "config_copy": str(home / CONFIG)}


def _move_in(staging: Path, home: Path, *, is_in_place: bool) -> None:
    if is_in_place:
        for path in sorted(staging.iterdir(), key=lambda path: path.name == Layout.RUNTIME):  # the state comes last
            replace_file(path, home / path.name)
            files.sync(home)
    else:
        replace_file(staging, home)


def discard_base(home: Path, base: PhysicalCopy) -> None:
    """Delete the physical files of a server, and let it load the fallback dump if there is one."""
    paths = [home / base.directory, home / base.dump]
    if not all(any(home.resolve() / top in path.resolve().parents for top in USER_TOPS) for path in paths):
        raise Refused(f"cannot restore {escape(base.directory)[:200]}: the path leads out of the home")
    shutil.rmtree(paths[0], ignore_errors=True)
    with suppress(FileNotFoundError):
        (home / f"{base.dump}{FALLBACK_SUFFIX}").rename(paths[1])
    files.sync_file_system(home)


def _write_restore_id(home: Path) -> None:
    """Stages recognize by this id that their targets may be ahead of the restored data."""
    path = home / Layout.RESTORE_ID
    path.parent.mkdir(exist_ok=True)
    files.replace(path, os.urandom(6).hex().encode(), durable=False)
    if effective_uid() == 0:
        owner = path.parent.stat()
        set_owner(path, owner.st_uid, owner.st_gid)


def _report(file: Path, home: Path) -> Report | None:
    """The report of the backup, if it has one."""
    try:
        return msgspec.convert(json.loads((home / REPORT).read_bytes()), Report)
    except FileNotFoundError:
        return None
    except (ValueError, msgspec.ValidationError) as error:
        raise _corrupt_error(file, f"its report is invalid ({error})") from error


def check_empty(home: Path, *own: Path) -> None:
    """Raise Refused unless a home can be restored at this path."""
    remove_abandoned(home if os.path.ismount(home) else home.parent, _prefix(home))
    allowed = {home / "lost+found", *own} if os.path.ismount(home) else set()
    allowed.update(home / name for name in KEPT_IN_PLACE)
    if home.is_symlink() or (home.exists() and (not home.is_dir() or set(home.iterdir()) - allowed)):
        raise Refused(
            f"cannot restore to {home}: the directory is not empty",
            hint="nothing was changed; choose another directory with --home, or set this one aside with --replace",
        )


def _prefix(home: Path) -> str:
    return f".{home.name}.restoring-"


@contextmanager
def _open_archive(file: Path) -> Iterator[tarfile.TarFile]:
    """Open the archive for one sequential read. Format errors are raised as Corrupt."""
    try:
        with open(file, "rb") as raw:
            is_compressed = raw.read(2) == GZIP
            raw.seek(0)
            # tarfile's own decompression would buffer a whole decompressed block in memory
            source = gzip.GzipFile(fileobj=raw) if is_compressed else raw
            with tarfile.open(fileobj=source, mode="r|") as archive:
                yield archive
    except DAMAGED as error:
        raise _corrupt_error(file, str(error) or "unexpected end of file") from error


def _corrupt_error(file: Path, problem: str) -> Corrupt:
    return Corrupt(
        f"cannot restore {file}: the file is corrupt or is not a backup ({problem})",
        hint="nothing was written; use a different backup",
    )


def _description(file: Path, archive: tarfile.TarFile) -> dict[str, Any]:
    first = archive.next()
    if first is None or first.name != DESCRIPTION or not first.isreg() or first.size > DESCRIPTION_BYTES_MAX:
        raise _corrupt_error(file, f"it does not begin with {DESCRIPTION}")
    data = _read(archive, first)
    description = json.loads(data)
    if not isinstance(description, dict) or not all(
        isinstance(description.get(key), str) for key in ("platform", "home")
    ):
        raise _corrupt_error(file, f"{DESCRIPTION} is invalid")
    if description.get("schema") != SCHEMA:
        raise Refused(
            f"cannot restore {file}: its format is {description.get('schema')}, but this version supports {SCHEMA}",
            hint=f"nothing was written; use Headworks {description.get('version')}",
        )
    return {**description, "sha256": hashlib.sha256(data).hexdigest()}


def _read(archive: tarfile.TarFile, entry: tarfile.TarInfo) -> bytes:
    source = archive.extractfile(entry)
    assert source is not None
    return source.read()


def _check(file: Path, archive: tarfile.TarFile, wanted: Wanted) -> tuple[int, bool]:
    """Verify the entries after the description. Returns their size, and whether they refer to other content."""
    digests: dict[str, str] = {}
    directories, needed, sums = {""}, 0, None
    for entry in _entries(archive):
        if sums is not None:
            raise _corrupt_error(file, f"unexpected data after {CHECKSUMS}")
        if entry.name == CHECKSUMS and entry.isreg():
            sums = _read(archive, entry).decode()
            continue
        if problem := _problem(entry, digests, directories):
            raise Refused(
                f"cannot restore {file}: the entry `{escape(entry.name)[:200]}` {problem}", hint="nothing was written"
            )
        if entry.isdir():
            directories.add(entry.name)
        digests[entry.name] = _digest(archive, entry)
        needed += entry.size if wanted(entry.name) else 0
    if sums is None:
        raise _corrupt_error(file, "unexpected end of file")
    expected = dict(json.loads(line) for line in sums.splitlines())
    expected.pop(DESCRIPTION, None)
    if digests != expected:
        mismatch = min(name for name in {*digests, *expected} if digests.get(name) != expected.get(name))
        raise _corrupt_error(file, f"checksum mismatch for `{escape(mismatch)[:200]}`")
    return needed, REFERENCES in digests


def _entries(archive: tarfile.TarFile) -> Iterator[tarfile.TarInfo]:
    while (entry := archive.next()) is not None:
        archive.members.clear()  # type: ignore[attr-defined]  # tarfile would keep every header in memory
        yield entry


def _problem(entry: tarfile.TarInfo, digests: dict[str, str], directories: set[str]) -> str:
    """Why an entry must not be extracted, or an empty string."""
    parts = entry.name.split("/")
    if parts[0] not in TOPS or not all(map(is_valid_name, parts)):
        return "is not a valid path inside a home"
    if entry.name in digests:
        return "is a duplicate"
    if "/".join(parts[:-1]) not in directories:
        return "has no parent directory in the backup"
    if entry.issym():
        return "" if parts[0] in USER_TOPS and len(parts) > 1 else "is a link"
    return "" if entry.isdir() or entry.isreg() else "is neither a file nor a directory"


def _digest(archive: tarfile.TarFile, entry: tarfile.TarInfo) -> str:
    if not entry.isreg():
        return entry.linkname if entry.issym() else ""
    source, digest = archive.extractfile(entry), hashlib.sha256()
    assert source is not None
    while data := source.read(CHUNK_BYTES):
        digest.update(data)
    return digest.hexdigest()


def _write(archive: tarfile.TarFile, home: Path, fetch: Callable[[Path], None] | None, wanted: Wanted) -> None:
    """Extract the verified entries into an empty directory."""
    directories = []
    for entry in _entries(archive):
        if entry.name in (DESCRIPTION, CHECKSUMS) or (entry.isreg() and not wanted(entry.name)):
            continue
        path = home / entry.name
        if entry.issym():
            path.symlink_to(entry.linkname)
        elif entry.isdir():
            path.mkdir(mode=0o700)
            directories.append((path, entry))
        else:
            source = archive.extractfile(entry)
            assert source is not None
            with open(path, "xb") as file:
                shutil.copyfileobj(source, file, CHUNK_BYTES)
            _set(path, entry)
        if entry.issym() and effective_uid() == 0:
            os.lchown(path, entry.uid, entry.gid)
    if fetch is not None:
        fetch(home)
    for path, entry in reversed(directories):  # a directory may be read-only
        _set(path, entry)


def _set(path: Path, entry: tarfile.TarInfo) -> None:
    """Set the owner, mode and mtime. Only root can change the owner."""
    if effective_uid() == 0:
        set_owner(path, entry.uid, entry.gid)
    path.chmod(entry.mode & 0o777)
    exact = re.fullmatch(r"(\d{1,10})\.(\d{9})", entry.pax_headers.get("mtime", ""))  # a float would round it
    if exact is None:
        os.utime(path, (entry.mtime, entry.mtime))
    else:
        os.utime(path, ns=(int(exact[1] + exact[2]),) * 2)
