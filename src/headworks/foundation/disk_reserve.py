"""The disk reserve: preallocated spare files for the writes that recovery from a full disk needs.

Space that is released goes to the next writer, usually the program that filled the disk. So a spare is never
deleted: it is renamed to the file that needs it, and overwritten in place. Small spares become topic settings and
similar files, large ones the write-ahead log of the store (`store/sqlite/file_space.py`).

`system/cleanup/reserve_keeper.py` refills the reserve, and reports its use.
"""

import os
from contextlib import suppress
from pathlib import Path

from headworks.foundation import files
from headworks.foundation.disk_space import DISK_FULL, disk_space, is_full
from headworks.home import Layout
from headworks.native.files import allocate, replace_file

SMALL_SPARES = (4096,) * 32 + (65536,) * 8  # sizes in bytes
LARGE_SPARES = 4  # share the rest; each start of the platform on a full disk uses one
LARGE_BYTES_MIN = 128 * 1024


def missing(home: Path) -> dict[Path, int]:
    """The spares that the reserve lacks, with their sizes, smallest first."""
    directory = home / Layout.DISK_RESERVE
    present = os.listdir(directory) if directory.is_dir() else []
    large_bytes = max(LARGE_BYTES_MIN, (disk_space(directory.parent).reserve_bytes - sum(SMALL_SPARES)) // LARGE_SPARES)
    sizes = (*SMALL_SPARES, *[large_bytes] * LARGE_SPARES)
    return {directory / str(number): size for number, size in enumerate(sizes) if str(number) not in present}


def refill(home: Path) -> None:
    """Allocate the missing spares, as far as there is space. Raises OSError."""
    for spare, size_bytes in missing(home).items():
        if is_full(home / Layout.RUNTIME):
            return
        spare.parent.mkdir(mode=0o700, exist_ok=True)
        with files.replacing(spare, durable=False) as file:
            allocate(file.fileno(), size_bytes)


def take(path: Path, size_bytes: int) -> bool:
    """Replace a file in a home with the smallest spare of at least this size. A spare contains only zeros."""
    directory = next(filter(os.path.isdir, (parent / Layout.DISK_RESERVE for parent in path.absolute().parents)), None)
    spares = []
    for spare in directory.glob("*[0-9]") if directory else ():
        with suppress(FileNotFoundError):  # another process has taken it
            spares.append((spare.stat().st_size, spare))
    for spare_bytes, spare in sorted(spares):
        if spare_bytes >= size_bytes:
            with suppress(OSError):  # taken meanwhile, or on another file system
                replace_file(spare, path)
                return True
    return False


def replace(path: Path, data: bytes, *, durable: bool, shared: bool = False) -> None:
    """Like `files.replace`, but uses a spare if the disk is full. Periodic writes would use up the reserve."""
    try:
        files.replace(path, data, durable=durable, shared=shared)
    except OSError as error:
        temporary = files.temporary_path(path)
        if error.errno not in DISK_FULL or not take(temporary, len(data)):
            raise
        try:
            with temporary.open("r+b") as file:
                file.write(data)
                file.truncate()
            files.sync(temporary)
            replace_file(temporary, path)
        finally:
            files.remove(temporary)
        files.sync(path.parent)
