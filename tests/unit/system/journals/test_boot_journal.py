"""Boot's notes are stored exactly once, despite failures."""

from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.reader import Reader
from headworks.system.journals.boot_journal import BootJournal


def test_a_full_disk_for_one_journal_causes_no_duplicates_in_the_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: Any, **__: Any) -> int:
        raise Unavailable("cannot write to the journal: no space left on device")

    journal = BootJournal(tmp_path)
    journal.record_event({"seq": 1, "event": "started"})
    journal.record_request("spawn", "main/a#1")
    with monkeypatch.context() as now:
        now.setattr(journal._journals[1], "append", full)
        journal._received.flush()
        with pytest.raises(Unavailable):
            journal._sent.flush()
    journal.close()
    for name, keys in (("data", [b"1"]), ("requests", [b"main/a#1"])):
        with Reader(tmp_path / name) as reader:
            assert [record.key for record in reader.read(0)] == keys


def test_more_requests_than_one_batch_holds_are_all_kept(tmp_path: Path) -> None:
    journal = BootJournal(tmp_path)
    for number in range(1000):
        journal.record_request("spawn", f"main/a#{number}", argv=["x" * 9000])
    journal.close()
    with JournalReader(tmp_path / "requests") as reader:
        last = reader.last_record()
    assert last is not None
    assert (last.offset, last.key) == (999, b"main/a#999")
