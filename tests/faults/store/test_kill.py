"""Repeated SIGKILL of the store's process under load, on the same file."""

import os
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks.errors import Corrupt, Unavailable
from headworks.store import Put, open_store
from support import store_suicide
from support.store import asynchronous, history, told
from support.store_history import History, check

TESTS = Path(__file__).parents[2]


@contextmanager
def victim(folder: Path, turn: int | str, program: str = "store_victim") -> Iterator[subprocess.Popen[str]]:
    """Run the owner process, and always kill it afterwards."""
    command = [sys.executable, "-m", f"support.{program}", str(folder), str(turn)]
    environment = {**os.environ, "PYTHONPATH": str(TESTS)}
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment, cwd=TESTS)
    try:
        yield process
    finally:
        process.kill()
        process.wait()
        if process.stdout is not None:
            process.stdout.close()


def acknowledged(process: subprocess.Popen[str], count: int) -> dict[str, tuple[int, int]]:
    """Read `count` lines, kill at once, and return all that was acknowledged: name to revision and size."""
    assert process.stdout is not None
    lines = [process.stdout.readline() for _ in range(count + 1)]
    process.kill()
    lines += process.stdout.readlines()
    assert lines[0] == "open\n"
    return {name: (int(rev), int(size)) for name, rev, size in map(str.split, lines[1:]) if size}


@asynchronous
async def test_commits_are_durable_and_atomic_across_kills(tmp_path: Path) -> None:
    known: dict[str, tuple[int, int]] = {}
    for turn, count in enumerate((1, 7, 40, 90, 150, 260)):
        with victim(tmp_path, turn) as process:
            new = acknowledged(process, count)
        assert len(new) >= count
        known |= new
        store = await open_store(tmp_path, owner_timeout_s=60.0)
        try:
            entries = (await store.list("/")).entries
            counts = Counter(entry.key.rpartition("/")[0][1:] for entry in entries)
            revs = {entry.key.rpartition("/")[0][1:]: entry.mod_rev for entry in entries}
            lost = {name: rev for name, (rev, size) in known.items() if (revs.get(name), counts[name]) != (rev, size)}
            assert not lost
            in_part = {name: size for name, size in counts.items() if size != (1500 if name.startswith("big") else 3)}
            assert not in_part
            assert check(History(), await history(store)) == []
        finally:
            await store.close()


@asynchronous
async def test_a_locked_store_reports_its_owner_and_opens_after_the_owner_dies(tmp_path: Path) -> None:
    with victim(tmp_path, 0) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "open\n"
        with pytest.raises(Unavailable, match=f"process {process.pid} "):
            await open_store(tmp_path, owner_timeout_s=0.1)
        process.kill()  # not awaited, so opening must retry
        store = await open_store(tmp_path, owner_timeout_s=60.0)
        await store.put("/mine", b"")
        with pytest.raises(Unavailable, match=f"process {os.getpid()} "):
            await open_store(tmp_path, owner_timeout_s=0.0)
        await store.close()


@pytest.mark.parametrize("point", store_suicide.POINTS)
@asynchronous
async def test_the_store_recovers_from_a_crash_at_each_commit_step(tmp_path: Path, point: str) -> None:
    with victim(tmp_path, point, "store_suicide") as process:
        assert process.stdout is not None
        answered = [int(line) for line in process.stdout.readlines()]
    assert answered == ([1, 2, 3] if point == "answered" else [1, 2])
    store = await open_store(tmp_path, owner_timeout_s=60.0)
    there = point in ("committed", "answered")
    assert len((await store.list("/")).entries) == (9 if there else 6)
    assert [batch.rev for batch in await history(store)] == ([1, 2, 3] if there else [1, 2])
    await store.close()


@asynchronous
async def test_the_log_stays_bounded_when_owners_are_killed_early(tmp_path: Path) -> None:
    """No owner lives long enough to reach the checkpoint threshold."""
    for life in range(8):
        folder, heir = tmp_path / f"{life}", tmp_path / f"{life + 1}"
        store = await open_store(folder)
        for _ in range(6):
            await store.put("/large", bytes(250_000))
        heir.mkdir()
        for name in ("store.sqlite", "store.sqlite-wal"):  # what a kill leaves behind
            shutil.copy(folder / name, heir / name)
        await store.close()
    assert (heir / "store.sqlite-wal").stat().st_size < 20_000_000


@asynchronous
async def test_a_torn_log_is_a_shorter_history(tmp_path: Path) -> None:
    """A power cut may truncate the log anywhere. The store opens with a prefix of complete commits."""
    live, cut = tmp_path / "live", tmp_path / "cut"
    store = await open_store(live)
    for at in range(30):
        await store.txn((), [Put(f"/{at % 7}", b"%d" % at * 500), Put(f"/{at}/x", b"")])
    database, log = (live / "store.sqlite").read_bytes(), (live / "store.sqlite-wal").read_bytes()
    expected = told(await history(store))
    await store.close()
    lengths = set()
    for size in range(0, len(log), len(log) // 25):
        cut.mkdir()
        (cut / "store.sqlite").write_bytes(database)
        (cut / "store.sqlite-wal").write_bytes(log[:size] + bytes(100))
        try:
            store = await open_store(cut)
        except Corrupt:
            assert size < 40_000, "only a log without the tables themselves may be refused"
        else:
            batches = await history(store)
            assert told(batches) == expected[: len(batches)]
            assert check(History(), batches) == []
            assert (await store.status()).rev == len(batches)
            lengths.add(len(batches))
            await store.close()
        shutil.rmtree(cut)
    assert len(lengths) > 10
