"""Writes to shared data are synced promptly, regardless of their timing."""

import asyncio
import threading
from pathlib import Path

import pytest

from headworks.streams.log.journal import Keep
from headworks.streams.log.segment import path_of
from headworks.system.unit_data import shared_data_files
from headworks.system.unit_data.shared_data import SharedTable, TableChange, Writer, append, define
from headworks.system.unit_data.shared_data_files import OpenTable, SharedTables, TableFiles
from support.waiting import wait_for_async

WRITER = Writer("main/a", "main/a#1", 1.0, lambda run: True)


def _decide(table: SharedTable) -> TableChange:
    return append(table, b"x", "", WRITER)


def test_a_record_written_during_a_sync_is_synced_promptly(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced, may_end = threading.Event(), threading.Event()

    async def scenario() -> None:
        tables = SharedTables(tmp_path)
        sync = tables.files.sync

        def sync_and_linger() -> None:
            sync()
            synced.set()
            may_end.wait(60)

        monkeypatch.setattr(tables.files, "sync", sync_and_linger)
        await tables.change("main", "t", _decide, b"x")
        await asyncio.to_thread(synced.wait, 60)
        await tables.change("main", "t", _decide, b"x")
        may_end.set()
        journal = tables.files._open["main", "t"].journal

        async def all_synced() -> bool:
            return journal.synced_offset == journal.next_offset == 2

        await wait_for_async(all_synced, "the second record to be synced")
        await tables.close()

    monkeypatch.setattr(shared_data_files, "SYNC_AFTER_S", 0.01)
    asyncio.run(scenario())


def test_a_failed_sync_closes_a_table_once_despite_concurrent_writers(tmp_path: Path) -> None:
    files = TableFiles(tmp_path)
    files.change("main", "t", _decide, b"x")
    broken = files._open["main", "t"]
    files._drop(broken)
    with (tmp_path / "other").open("wb") as other:  # it may get the descriptor that has just become free
        files._drop(broken)
        other.write(b"x")
    files.change("main", "t", _decide, b"x")
    files.close()


@pytest.mark.parametrize("hit", [1, 3])
def test_a_corrupt_record_is_omitted_and_its_id_is_not_reused(tmp_path: Path, hit: int) -> None:
    open_table = OpenTable(tmp_path)
    for number in range(1, 4):
        open_table.change(_decide, b"record %d" % number)
    open_table.journal.close()
    log = path_of(tmp_path, 0)
    log.write_bytes(log.read_bytes().replace(b"record %d" % hit, b"recorx %d" % hit))
    open_table = OpenTable(tmp_path)
    open_table.change(_decide, b"record 4")
    ids = [number for number in range(1, 5) if number != hit]
    assert [(item.id, data) for item, data in open_table.read(0, 10)[1]] == [(id, b"record %d" % id) for id in ids]
    open_table.journal.close()


def test_old_records_are_pruned_even_if_each_process_writes_little(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shared_data_files, "KEEP", Keep(segment_bytes_max=3000, bytes_max=9000))
    for life in range(30):
        open_table = OpenTable(tmp_path)
        if not life:
            open_table.change(lambda table: define(table, [], 1, None, WRITER), b"")
        open_table.change(_decide, b"x" * 1000)
        open_table.sync()
        open_table.journal.close()
    assert open_table.journal.statistics()["size_bytes"] < 12_000
    assert list(OpenTable(tmp_path).table.items) == [30]
