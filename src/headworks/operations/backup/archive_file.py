"""Writes a backup to a file or a stream. Read next: `writing.py`."""

import gzip
import os
import tarfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, cast

from headworks.errors import Error, Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.offsite_status import record_gap
from headworks.host.service_data import record_backup
from headworks.native import IS_WINDOWS
from headworks.operations.backup.archive import Archive
from headworks.operations.backup.old_backups import mark_incomplete
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.scratch import scratch_directory
from headworks.operations.backup.writing import Written, write_backup

COMPRESSED = (".gz", ".tgz")
SPARED_SUFFIX = ".before-incomplete"  # the file that an incomplete backup has replaced


def back_up(
    home: Path, target: Path, *, overwrite: bool, exclude: Sequence[str] = (), progress: Progress | None = None
) -> dict[str, Any]:
    """Write the backup of a home; returns its description and report. The target appears atomically."""
    check_target(target, overwrite=overwrite, home=home)
    written: Written | None = None

    def write(output: IO[bytes]) -> bool:
        nonlocal written
        written = _write(home, output, target.parent, exclude, progress)
        return written.report.is_complete

    spared = save_archive(target, write, overwrite=overwrite)
    assert written is not None
    return _result(home, written, str(target), target.stat().st_size) | ({"spared": str(spared)} if spared else {})


def save_archive(target: Path, write: Callable[[IO[bytes]], bool], *, overwrite: bool) -> Path | None:
    """Create the file from the tar stream of `write`, which returns whether the backup is complete.

    Returns the earlier archive that is kept because of an incomplete backup, if any.
    """
    spared = target.with_name(target.name + SPARED_SUFFIX)
    try:
        with _creating(target, overwrite=overwrite) as file, ExitStack() as stack:
            is_compressed = target.name.endswith(COMPRESSED)
            output = cast(IO[bytes], stack.enter_context(gzip.GzipFile("", "wb", 1, file))) if is_compressed else file
            is_complete = write(output)
            if not is_complete:
                mark_incomplete(target)
                if overwrite and target.exists() and not spared.exists():
                    _spare(target, spared)
    except OSError as error:
        if isinstance(error, FileExistsError) and error.filename == str(target):
            raise _exists(target) from None
        raise _write_error(f"the backup {target}", error) from error
    if is_complete:
        files.remove(spared)
    return spared if spared.exists() else None


def back_up_to_stream(home: Path, output: IO[bytes], exclude: Sequence[str], progress: Progress) -> dict[str, Any]:
    """Like `back_up`, without compression. The scratch files are in the home."""
    try:
        (home / Layout.OFFSITE).mkdir(mode=0o700, exist_ok=True)
        written = _write(home, output, home / Layout.OFFSITE, exclude, progress)
        output.flush()
    except OSError as error:
        raise _write_error("the backup to stdout", error) from error
    return _result(home, written, "-", 0)


@contextmanager
def _creating(target: Path, *, overwrite: bool) -> Iterator[IO[bytes]]:
    """A backup holds secrets. On Windows, a file keeps the ACL of the directory in which it was created."""
    with ExitStack() as stack:
        new = None
        if IS_WINDOWS:
            new = stack.enter_context(scratch_directory(target.parent, ".hw-backup-")) / "archive"
        yield stack.enter_context(files.creating(target, overwrite=overwrite, new=new))


def _write(
    home: Path, output: IO[bytes], scratch_parent: Path, exclude: Sequence[str], progress: Progress | None
) -> Written:
    with (
        scratch_directory(scratch_parent, ".hw-backup-") as scratch,
        tarfile.open(fileobj=output, mode="w|", format=tarfile.PAX_FORMAT) as tar,
    ):
        return write_backup(home, Archive(tar, scratch, progress), exclude)


def _spare(target: Path, spared: Path) -> None:
    with suppress(OSError):
        os.link(target, spared)
    if not spared.exists():  # the file system has no hard links
        target.rename(spared)
    files.sync(target.parent)


def _result(home: Path, written: Written, file: str, size_bytes: int) -> dict[str, Any]:
    record_gap(home, written.report.first_gap)
    for data_dir in written.covered:
        record_backup(data_dir, written.description["at"])
    return {**written.description, **written.report.fields(), "file": file, "size_bytes": size_bytes}


def check_target(target: Path, *, overwrite: bool, home: Path | None = None) -> None:
    """Raise Refused unless a backup can be written there. `home` is None if it is on another machine."""
    start = f"cannot write the backup {target}"
    if target.is_dir():
        raise Refused(f"{start}: it is a directory", hint="specify a file name, such as plant.tar")
    if not target.parent.is_dir():
        raise Refused(f"{start}: the directory {target.parent} does not exist", hint="create it first")
    if home is not None and target.parent.resolve().is_relative_to(home.resolve()):
        hint = "choose a path outside the home, preferably on another disk"
        raise Refused(f"{start}: the path is inside the home being backed up", hint=hint)
    if target.exists() and not overwrite:
        raise _exists(target)


def _exists(target: Path) -> Refused:
    return Refused(f"cannot write the backup {target}: the file exists", hint="use --overwrite to replace it")


def _write_error(subject: str, error: OSError) -> Error:
    detail = f": {error.filename}" if error.filename else ""
    return Error(
        f"cannot write {subject}{detail}: {(error.strerror or str(error)).lower()}",
        hint="no backup was created, and existing backups are unchanged",
    )
