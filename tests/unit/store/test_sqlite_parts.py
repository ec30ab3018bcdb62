"""The parts of the embedded engine that need no disk."""

import sqlite3
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Corrupt
from headworks.store import Put, open_store
from headworks.store.errors import LeaseNotFound, NotSent, Unknown
from headworks.store.kept_lease import boottime
from headworks.store.sqlite.engine import Options, Sqlite
from headworks.store.sqlite.file_space import FileSpace
from headworks.store.sqlite.lease_timers import LeaseTimers
from headworks.store.sqlite.retention import Retention
from headworks.store.sqlite.revision_times import Mark, RevisionTimes
from headworks.store.sqlite.tables import Tables, connect, prepare
from headworks.store.sqlite.writer import Job, Writer
from headworks.store.types import Limits, Token, Txn
from support.store import asynchronous
from support.waiting import wait_for, wait_for_async


def test_history_is_retained_by_age_and_count() -> None:
    retention = Retention(keep_s=3600, keep_revs=100)
    assert retention.is_due(0)
    assert retention.mark(0, rev=1000) == 0
    assert not retention.is_due(59)
    assert retention.is_due(60)
    assert retention.mark(1800, rev=2000) == 0
    assert retention.mark(3600, rev=3000) == 1000
    assert retention.mark(5400, rev=2050) == 1950, "the last 100 stay however old they are"


@pytest.mark.parametrize(
    ("restarts", "life_s"), [("process", 10), ("process", 600), ("process", 3000), ("machine", 600), ("machine", 3000)]
)
def test_history_is_compacted_even_by_short_lived_processes(tmp_path: Path, restarts: str, life_s: int) -> None:
    """One revision per second. The monotonic clock resets at each reboot."""
    forgotten = marks = 0
    for begin in range(0, 12_000, life_s):
        machine, zero = (str(begin), begin) if restarts == "machine" else ("the same", 0)
        ages = RevisionTimes(tmp_path, Token("store", 1, begin), machine.encode())
        retention = Retention(3600, 100, ages, now=begin - zero)
        for second in range(begin, begin + life_s):
            if retention.is_due(second - zero):
                assert second >= begin + 5, "the first moments are for those who wait for the start"
                upto = retention.mark(second - zero, rev=second)
                assert upto <= max(0, second - 3600), "never earlier than promised"
                forgotten, marks = max(forgotten, upto), marks + 1
    assert forgotten > 6000
    assert marks <= 12_000 / 60 + 1, "many quick restarts cost no more than one long life"


def test_foreign_or_invalid_revision_times_are_ignored(tmp_path: Path) -> None:
    ages = RevisionTimes(tmp_path, Token("store", 1, 100))
    assert ages.read(1000) == ()
    ages.write([Mark(10, 50), Mark(900, 100)])
    assert ages.read(1000) == ((10, 50), (900, 100))
    assert ages.read(800) == ((-90, 50), (800, 100)), "nothing is younger than now"
    for other in (Token("other", 1, 100), Token("store", 2, 100), Token("store", 1, 99)):
        assert RevisionTimes(tmp_path, other).read(1000) == ()
    (tmp_path / "store.ages").write_bytes(b"")
    assert ages.read(1000) == ()
    RevisionTimes(tmp_path / "missing", Token("store", 1, 100)).write([Mark(1, 1)])


@asynchronous
async def test_opening_a_store_compacts_expired_history(tmp_path: Path) -> None:
    options = Options(history_s=4.0, history_revs=0)
    first = await Sqlite.open(tmp_path, options)
    for number in range(10):
        await first.txn(Txn(then=(Put("/a", str(number).encode()),)), 60)
    token = (await first.status()).token
    await first.close()
    RevisionTimes(tmp_path, token).write([Mark(boottime() - 100, 7)])
    second = await Sqlite.open(tmp_path, options)
    db = connect(tmp_path / "store.sqlite", read_only=True)
    try:
        await wait_for_async(lambda: _first_revision(db), "the old history to go")
    finally:
        db.close()
        await second.close()


async def _first_revision(db: sqlite3.Connection) -> bool:
    return bool(db.execute("SELECT min(rev) FROM history").fetchone() == (8,))


def test_an_expired_lease_cannot_be_renewed_while_its_keys_await_deletion() -> None:
    beats = LeaseTimers({1: 0.0, 2: 1000.0})
    assert beats.next_end() is not None
    assert beats.take_ended() == [1]
    assert beats.next_end() == 0.0
    assert not beats.is_alive(1)
    with pytest.raises(LeaseNotFound):
        beats.renew(1)
    assert beats.take_ended() == [1], "asked again until the keys are gone"
    beats.forget(1)
    assert beats.take_ended() == []
    assert beats.renew(2) == 1000.0
    beats.end(2)
    with pytest.raises(LeaseNotFound):
        beats.end(2)


class SyncFails(Tables):
    """A disk whose sync fails at the second commit."""

    commits = 0

    def commit(self) -> None:
        self.commits += 1
        if self.commits == 2:
            error = sqlite3.OperationalError("disk I/O error")
            error.sqlite_errorname = "SQLITE_IOERR_FSYNC"
            raise error
        super().commit()


def test_after_a_failed_sync_nothing_is_written_any_more(tmp_path: Path) -> None:
    db = connect(tmp_path / "x")
    prepare(db)
    answers: list[Any] = []
    tables = SyncFails(db, Limits("x"), 0)
    space = FileSpace(tmp_path / "x", tables, 0)
    writer = Writer(tables, Retention(3600, 100), 0, lambda new, _: answers.extend(new), space=space)
    writer.start()
    try:
        for number in (1, 2):
            writer.submit(Job(lambda tables: tables.txn(Txn(then=(Put("/a", b""),)))))
            wait_for(lambda number=number: len(answers) == number, "the answer")
        assert answers[0][2] is None
        assert isinstance(answers[1][2], Unknown)
        with pytest.raises(NotSent, match="fsync failed"):
            writer.submit(Job(lambda tables: None))
        assert tables.commits == 2
    finally:
        writer.close()
        writer.join(60)
        db.close()


@pytest.mark.parametrize("together", [1, 64])
def test_the_wal_size_estimate_holds_for_batched_writes(tmp_path: Path, together: int) -> None:
    db = connect(tmp_path / "x")
    prepare(db)
    tables = Tables(db, Limits("x"), 0)
    for _ in range(20):
        tables.begin()
        for client in range(together):
            tables.txn(Txn(then=(Put(f"/clients/{client}", b"x" * 100),)))
        tables.commit()
    log_bytes = (tmp_path / "x-wal").stat().st_size
    assert log_bytes / 3 < tables.written_bytes < log_bytes * 3
    db.close()


def test_a_file_of_another_kind_is_refused(tmp_path: Path) -> None:
    other = connect(tmp_path / "newer")
    prepare(other)
    other.execute("UPDATE meta SET format = 99")
    with pytest.raises(Corrupt, match="has format 99"):
        prepare(other)
    other.close()


@asynchronous
async def test_a_file_that_is_not_a_store_is_refused(tmp_path: Path) -> None:
    (tmp_path / "store.sqlite").write_bytes(b"not a database, but long enough to be read as one" * 100)
    with pytest.raises(Corrupt, match="cannot open the store"):
        await open_store(tmp_path)


@asynchronous
async def test_a_store_persists_across_reopening(tmp_path: Path) -> None:
    store = await open_store(tmp_path)
    rev = await store.put("/a", b"1")
    token = (await store.status()).token
    assert {file.stat().st_mode & 0o777 for file in tmp_path.iterdir()} == {0o600}
    await store.close()
    await store.close()
    with pytest.raises(NotSent):
        await store.put("/a", b"2")
    with pytest.raises(NotSent):
        await store.get("/a")
    again = await open_store(tmp_path)
    assert (await again.status()).token == token
    assert (await again.get("/a")).rev == rev
    await again.close()


@asynchronous
async def test_corrupt_pages_are_reported_as_corruption(tmp_path: Path) -> None:
    store = await open_store(tmp_path)
    await store.txn((), [Put(f"/{at}", b"x" * 100) for at in range(2000)])
    await store.close()
    file = tmp_path / "store.sqlite"
    whole = file.read_bytes()
    file.write_bytes(whole[:8192] + b"\xa5" * (len(whole) - 8192))
    with pytest.raises(Corrupt, match="restore a backup"):
        again = await open_store(tmp_path)
        try:
            await again.list("/")
        finally:
            await again.close()


def test_each_commit_is_synced(tmp_path: Path) -> None:
    """Only a power cut would show it."""
    db = connect(tmp_path / "store.sqlite")
    assert db.execute("PRAGMA synchronous").fetchone() == (2,)  # FULL
    db.close()
