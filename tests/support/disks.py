"""Private disks for tests: small ones that can be filled, and ones that reject all writes.

with mounted(here.home, "size=24m,mode=700"):
    fill(here.home / "filler")
"""

import itertools
import shutil
import subprocess
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from headworks.client import Client
from headworks.home import Layout
from headworks.store.sqlite.backup import SqliteSnapshot


@contextmanager
def mounted(place: Path, options: str) -> Iterator[None]:
    """Mount a tmpfs at `place`, creating it. Skips the test if mounting is not possible."""
    place.mkdir(exist_ok=True)
    words = ["mount", "-t", "tmpfs", "-o", options, "hw-test", str(place)]
    if subprocess.run(words, capture_output=True, check=False).returncode:
        pytest.skip("a small disk cannot be mounted here")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", str(place)], check=True)


@contextmanager
def mounted_ext4(place: Path, size_bytes: int) -> Iterator[None]:
    """Like `mounted`, with ext4 in an image file beside `place`."""
    place.mkdir(exist_ok=True)
    image = place.with_name(f"{place.name}.ext4")
    with image.open("wb") as file:
        file.truncate(size_bytes)
    for words in (["mkfs.ext4", "-q", "-b", "4096", str(image)], ["mount", "-o", "loop", str(image), str(place)]):
        if not shutil.which(words[0]) or subprocess.run(words, capture_output=True, check=False).returncode:
            pytest.skip("a small disk cannot be mounted here")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", str(place)], check=True)


@contextmanager
def filling(path: Path) -> Iterator[None]:
    """Fill the disk, and keep taking all space that becomes free."""
    done = threading.Event()

    def write() -> None:
        with path.open("ab", buffering=0) as file:
            while not done.wait(0.005):
                with suppress(OSError):
                    while file.write(b"x" * 4096):
                        pass

    fill(path)
    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        done.set()
        writer.join()


@contextmanager
def unwritable_store(home: Path) -> Iterator[None]:
    """Fill the disk, and use up the store's own space: a reader keeps its write-ahead log from being reused."""
    client, keys = Client(home).at_once(), (f"/v1/store/user/filler/{number}" for number in itertools.count())
    with closing(SqliteSnapshot(home / Layout.STORE_FILE)) as reader:
        reader.take()
        fill(home / "filler")
        for size in (20_000, 1):
            while client.exchange("PUT", next(keys), b"x" * size)[0] < 400:
                pass
        yield
        (home / "filler").unlink()


def fill(path: Path) -> None:
    """Write to the file until there is no room for another byte."""
    with path.open("wb", buffering=0) as file:
        for size in (1 << 20, 1 << 12, 1):
            try:
                while file.write(b"x" * size):
                    pass
            except OSError:
                continue
