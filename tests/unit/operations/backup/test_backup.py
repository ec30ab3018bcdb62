"""Backups of a stopped platform, and corrupt or malicious backup files."""

import gzip
import io
import os
import signal
import sqlite3
import subprocess
import sys
import tarfile
import tracemalloc
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Corrupt, Error, Refused
from headworks.operations.backup.archive import CHECKSUMS
from headworks.operations.backup.archive_file import back_up
from headworks.operations.backup.restoring import restore
from headworks.store.sqlite.tables import connect, prepare
from support.waiting import wait_for


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """A home with a file of each kind."""
    home = tmp_path / "home"
    home.mkdir(mode=0o711)
    files = {
        "secrets/password": b"x",
        "data/orders-0/00000000000000000000.log": os.urandom(3_000_000),
        "metadata/orders.json": b"{}",
        "modules/shop/version/1/\udcff \n.py": b"print()",
        "runtime/platform": b"shop",
        "runtime/boot/platform_start": b"7 of-this-machine",
        "runtime/boot/runs/web.run": b"a process that lives",
        "runtime/units/main/web/0/log/00000000000000000000.log": b"",
        "runtime/units/main/web/0/log/00000000000000000000.index": b"",
        "runtime/units/main/web/0/log/recovery-point": b"",
        "runtime/units/main/web/0/pid": b"1",
    }
    for name, data in files.items():
        path = home / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
    (home / "secrets/password").chmod(0o600)
    (home / "modules/shop/current").symlink_to("version/1")
    os.utime(home / "data/orders-0/00000000000000000000.log", (1e9, 1e9))
    (home / "runtime/data").mkdir()
    with closing(connect(home / "runtime/data/store.sqlite")) as store:
        prepare(store)
    return home


def content(home: Path) -> dict[str, Any]:
    """Files with their bytes, links with their targets; without the store and the report."""
    paths = [path for path in home.rglob("*") if not path.name.startswith(("store.", "report."))]
    return {
        str(path.relative_to(home)): os.readlink(path) if path.is_symlink() else path.read_bytes()
        for path in paths
        if path.is_symlink() or path.is_file()
    }


@pytest.mark.parametrize("name", ["a.tar", "a.tar.gz"])
def test_a_home_is_restored_without_its_processes(home: Path, tmp_path: Path, name: str) -> None:
    file, new = tmp_path / name, tmp_path / "new"
    about = back_up(home, file, overwrite=False)
    assert about["topics"] == ["orders"] and about["apps"] == ["shop"] and about["secrets"] == ["password"]
    assert file.stat().st_mode & 0o777 == 0o600 and sorted(os.listdir(tmp_path)) == [name, "home"]
    with tarfile.open(file) as archive:
        journal = [entry.name.rpartition("/")[2] for entry in archive if "/web/0/log/" in entry.name]
    assert journal == ["recovery-point", f"{0:020}.index", f"{0:020}.log"], "written while the journal grows"
    new.mkdir()
    restore(file, new)
    expected = content(home)
    del expected["runtime/boot/runs/web.run"], expected["runtime/units/main/web/0/pid"]
    restored = content(new)
    assert restored.pop("runtime/restore-id") and restored.pop("runtime/restored/origin") == bytes(home)
    assert restored == {**expected, "runtime/boot/platform_start": b"7"}
    assert new.stat().st_mode & 0o777 == 0o711, "units of other users reach their files through it"
    assert (new / "secrets/password").stat().st_mode & 0o777 == 0o600
    assert (new / "data/orders-0/00000000000000000000.log").stat().st_mtime == 1e9, "retention by time uses it"
    with closing(sqlite3.connect(new / "runtime/data/store.sqlite")) as store:
        assert store.execute("SELECT rev FROM meta").fetchone() == (0,)


def test_large_data_is_backed_up_in_bounded_memory(home: Path, tmp_path: Path) -> None:
    """Even at a compression ratio of 1000."""
    os.truncate(home / "data/orders-0/00000000000000000000.log", 64 << 20)
    tracemalloc.start()
    try:
        back_up(home, tmp_path / "a.tgz", overwrite=False)
        restore(tmp_path / "a.tgz", tmp_path / "new")
        assert tracemalloc.get_traced_memory()[1] < 16 << 20
    finally:
        tracemalloc.stop()


def test_existing_backups_and_homes_are_not_overwritten(home: Path, tmp_path: Path) -> None:
    file = tmp_path / "a.tar"
    file.write_text("precious")
    with pytest.raises(Refused, match="the file exists"):
        back_up(home, file, overwrite=False)
    assert file.read_text() == "precious"
    back_up(home, file, overwrite=True)
    before = content(home)
    with pytest.raises(Refused, match="the directory is not empty"):
        restore(file, home)
    assert content(home) == before
    with pytest.raises(Refused, match="inside the home being backed up"):
        back_up(home, home / "runtime/a.tar", overwrite=False)


def cut(data: bytes) -> bytes:
    return data[: len(data) // 2]


def changed(data: bytes) -> bytes:
    """Corrupt one byte of the records."""
    at = len(data) // 2
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


@pytest.mark.parametrize("damage", [cut, changed, lambda data: b"", lambda data: b"no archive" * 999])
@pytest.mark.parametrize("name", ["a.tar", "a.tgz"])
def test_a_corrupt_backup_restores_nothing(
    home: Path, tmp_path: Path, name: str, damage: Callable[[bytes], bytes]
) -> None:
    file = tmp_path / name
    back_up(home, file, overwrite=False)
    file.write_bytes(damage(file.read_bytes()))
    with pytest.raises(Corrupt, match="nothing was written"):
        restore(file, tmp_path / "new")
    assert sorted(os.listdir(tmp_path)) == [name, "home"]


@pytest.mark.parametrize(
    ("name", "kind", "problem"),
    [
        ("../outside", tarfile.REGTYPE, "is not a valid path"),
        ("/outside", tarfile.REGTYPE, "is not a valid path"),
        ("runtime/../../outside", tarfile.REGTYPE, "is not a valid path"),
        ("modules/shop/current/file", tarfile.REGTYPE, "has no parent directory"),
        ("runtime/link", tarfile.SYMTYPE, "is a link"),
        ("runtime/pipe", tarfile.FIFOTYPE, "is neither"),
        ("runtime/hard", tarfile.LNKTYPE, "is neither"),
        ("runtime/platform", tarfile.REGTYPE, "is a duplicate"),
    ],
)
def test_entries_that_escape_the_target_are_refused(
    home: Path, tmp_path: Path, name: str, kind: bytes, problem: str
) -> None:
    file, hostile = tmp_path / "a.tar", tmp_path / "b.tar"
    back_up(home, file, overwrite=False)
    with tarfile.open(file) as source, tarfile.open(hostile, "w") as target:
        for entry in source:
            if entry.name == CHECKSUMS:
                more = tarfile.TarInfo(name)
                more.type, more.linkname = kind, "../../outside"
                target.addfile(more, io.BytesIO())
            target.addfile(entry, source.extractfile(entry) if entry.isreg() else None)
    with pytest.raises(Refused, match=problem):
        restore(hostile, tmp_path / "new")
    assert sorted(os.listdir(tmp_path)) == ["a.tar", "b.tar", "home"]


def test_an_unsupported_backup_format_is_reported(tmp_path: Path) -> None:
    data = b'{"schema": "hw.backup/9", "platform": "shop", "home": "/x", "version": "7.0"}'
    info = tarfile.TarInfo("headworks-backup.json")
    info.size = len(data)
    with gzip.open(tmp_path / "a.tgz", "wb") as file, tarfile.open(fileobj=file, mode="w") as archive:
        archive.addfile(info, io.BytesIO(data))
    with pytest.raises(Error, match=r"hw\.backup/9.*use Headworks 7\.0"):
        restore(tmp_path / "a.tgz", tmp_path / "new")


def test_a_killed_backup_leaves_no_process_stopped() -> None:
    """The guard resumes them."""
    sleeper = subprocess.Popen(["sleep", "600"])
    try:
        code = (
            "import os, sys; from pathlib import Path; from headworks.operations.backup.instant import stopped\n"
            "with stopped(Path('/'), [int(sys.argv[1])]): print(flush=True); os.read(0, 1)"
        )
        backup = subprocess.Popen(
            [sys.executable, "-c", code, str(sleeper.pid)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert backup.stdout is not None and backup.stdout.read(1) == b"\n"
        status = Path(f"/proc/{sleeper.pid}/stat")
        assert status.read_text().split()[2] == "T"
        backup.send_signal(signal.SIGKILL)
        backup.communicate()
        wait_for(lambda: status.read_text().split()[2] == "S", "the process to continue")
    finally:
        sleeper.kill()
        sleeper.wait()
