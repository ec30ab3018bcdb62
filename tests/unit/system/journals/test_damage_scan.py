"""Journal corruption is detected after startup, reported once, and quarantined when there is no writer."""

import asyncio
from pathlib import Path

import pytest

from headworks.home import Layout
from headworks.host.damage_list import find_damage
from headworks.store import open_store
from headworks.streams.log.journal import Journal
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.quarantine import REQUEST_NAME, quarantined_files
from headworks.streams.log.segment import path_of
from headworks.system.journals import damage_scan
from headworks.system.journals.damage_scan import DamageScan
from support.waiting import TIMEOUT_S


def _look_through(home: Path) -> None:
    """Run the scan that follows one start."""

    async def look() -> None:
        store = await open_store(home / Layout.STORE_FOLDER)
        try:
            await DamageScan(home, store).run()
        finally:
            await store.close()

    asyncio.run(asyncio.wait_for(look(), TIMEOUT_S))


def test_corruption_is_reported_once_and_left_to_the_writer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(damage_scan, "FIRST_AFTER_S", 0.0)
    folder = tmp_path / "runtime/store/changes"
    with Journal.open(folder) as journal:
        for number in range(3):
            journal.append([Record(None, b"value %d" % number)])
        data = bytearray(path_of(folder, 0).read_bytes())
        data[data.index(b"value 1")] ^= 1
        path_of(folder, 0).write_bytes(data)
        _look_through(tmp_path)
        _look_through(tmp_path)
        (line,) = (folder / REQUEST_NAME).read_text().splitlines()
        assert line.startswith("runtime/store/changes is corrupt: ")
        assert [damaged.text for damaged in find_damage(tmp_path)] == [line]
    _look_through(tmp_path)
    assert [damaged.records for damaged in quarantined_files(folder)] == [1]
    assert not (folder / REQUEST_NAME).exists()
    (damage,) = find_damage(tmp_path)
    assert damage.text == "1 record of runtime/store/changes was corrupt; all other records are intact"
