"""The pure model of shared data: the effect of each change on a table."""

import json

import msgspec
import pytest

from headworks.errors import Conflict, NotFound, Refused
from headworks.system.unit_data import shared_data
from headworks.system.unit_data.shared_data import SharedTable, append, define, lock, refresh, replace, unlock
from support.shared_data import A, B, Journal


def ids(journal: Journal) -> list[int]:
    return list(journal.table.items)


def test_records_carry_their_sender_and_timestamp() -> None:
    journal = Journal()
    assert [journal.add(b"\x00\xff"), journal.add(b"", B)] == [1, 2]
    first, second = journal.table.items.values()
    assert (first.sent_by, first.sent_time, second.sent_by, second.sent_time) == ("main/a", 100.0, "main/b", 200.0)
    head = journal.table.head
    assert (head.last_update, head.last_update_by) == (200.0, "main/b")


def test_records_must_match_the_headers_and_new_headers_bump_the_version() -> None:
    journal = Journal()
    journal.add(b"anything")
    journal.write(define(journal.table, ["time", "level"], None, None, A))
    assert journal.table.head.headers_version == 1
    journal.add(json.dumps({"level": 1, "time": 2}).encode())
    journal.add(b"[2, 1]")
    for wrong in (
        b"anything",
        b"[1]",
        b"[1,2,3]",
        b'{"time": 1}',
        b'{"time": 1, "level": 2, "x": 3}',
        b"7",
        b"\xff",
        b"",
    ):
        with pytest.raises(Refused, match="does not match the headers") as caught:
            append(journal.table, wrong, "", A)
        assert caught.value.detail["headers"] == ["time", "level"]

    with pytest.raises(Conflict, match="version is 1"):
        define(journal.table, ["time"], None, 0, B)
    journal.write(define(journal.table, ["time"], None, 1, B))
    journal.add(b"[3]")
    assert [item.headers_version for item in journal.table.items.values()] == [0, 1, 1, 2]
    journal.write(define(journal.table, ["time"], 50, 2, B))
    assert (journal.table.head.headers_version, journal.table.head.max_records) == (2, 50)


def test_the_ring_evicts_its_oldest_records() -> None:
    journal = Journal()
    journal.write(define(journal.table, [], 3, None, A))
    for number in range(300):
        journal.add(b"x" * number)
    assert ids(journal) == [298, 299, 300]
    assert journal.table.size == 297 + 298 + 299
    journal.write(define(journal.table, [], 1, None, A))
    assert ids(journal) == [300]


def test_a_locked_record_belongs_to_its_run() -> None:
    journal = Journal()
    journal.write(define(journal.table, [], 2, None, A))
    first, _ = journal.add(b"1"), journal.add(b"2")
    journal.write(lock(journal.table, first, 150.0, A))
    for touch in (
        lambda writer: replace(journal.table, first, b"mine", writer),
        lambda writer: lock(journal.table, first, 10.0, writer),
        lambda writer: unlock(journal.table, first, writer),
    ):
        with pytest.raises(Conflict, match="it is locked by main/a#1"):
            touch(B)
        touch(A)
        touch(msgspec.structs.replace(B, now=251.0))  # the time is over
        touch(msgspec.structs.replace(B, lives=lambda run: run != A.run))  # or the run is
    journal.write(replace(journal.table, first, b"new", A), 3)
    journal.add(b"3", B)
    assert ids(journal) == [1, 3], "the locked one stays"
    journal.write(unlock(journal.table, first, A))
    journal.write(replace(journal.table, first, b"by b", B), 4)
    journal.add(b"4", B)
    assert ids(journal) == [3, 4]
    with pytest.raises(NotFound):
        replace(journal.table, first, b"", A)


def test_appends_are_refused_when_all_records_are_locked() -> None:
    journal = Journal()
    journal.write(define(journal.table, [], 1, None, A))
    journal.write(lock(journal.table, journal.add(b"1"), 500.0, A))
    with pytest.raises(Conflict, match="all records are locked"):
        append(journal.table, b"2", "", B)


def test_old_records_are_rewritten_so_that_the_journal_can_be_truncated() -> None:
    journal = Journal()
    journal.write(define(journal.table, [], 5, None, A))
    for number in range(5):
        journal.add(b"%d" % number)
    for round_ in range(400):
        journal.write(replace(journal.table, 5, b"%d" % round_, B), 3)
        while (again := refresh(journal.table, 10_000)) is not None:
            journal.write(again, 1)
    assert ids(journal) == [1, 2, 3, 4, 5]
    assert journal.table.items[1].sent_by == "main/a"
    assert len(journal.entries) - journal.table.since <= max(10_000 / 200 + 5, shared_data.KEYS_REPLAYED)


def test_recent_keys_are_kept_for_deduplication() -> None:
    journal = Journal()
    journal.write(define(journal.table, [], 1, None, A))
    for number in range(50):
        journal.add(b"", key=f"k{number}")
    assert journal.table.keys["k0"] == journal.again().keys["k0"] == 1
    for number in range(2 * shared_data.KEYS_KEPT):
        journal.table.fold(append(journal.table, b"", f"l{number}", A), 0, 60 + number)
    assert len(journal.table.keys) == shared_data.KEYS_KEPT


@pytest.mark.parametrize(
    ("headers", "length"),
    [(["a", "a"], None), ([""], None), (["x" * 101], None), (["a"] * 65, None), ([], 0), ([], 10_001)],
)
def test_impossible_headers_are_refused(headers: list[str], length: int | None) -> None:
    with pytest.raises(Refused):
        define(SharedTable(), headers, length, None, A)


def test_oversized_data_is_refused_and_a_full_ring_evicts_by_size(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused, match="larger than 1 MiB"):
        append(SharedTable(), b"x" * (shared_data.DATA_BYTES_MAX + 1), "", A)
    monkeypatch.setattr(shared_data, "RING_BYTES_MAX", 1000)
    journal = Journal()
    for _ in range(10):
        journal.add(b"x" * 300)
    assert ids(journal) == [8, 9, 10]
