"""The history queue stays bounded when the journal cannot be written."""

from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.model.events import HistoryEvent
from headworks.streams.log.journal import Journal
from headworks.system.journals import event_history
from headworks.system.journals.event_history import Batch, History, newest_entries


def turn(number: int) -> Batch:
    return Batch(number, (f"/outbox/{number}",), (HistoryEvent("RunStarted", "main/a", 1.0, str(number)),))


def test_turns_that_overflow_the_queue_are_counted_and_leave_the_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    messages, append = list[str](), Journal.append

    def full(*_: object, **__: object) -> None:
        raise Unavailable("cannot write: no space")

    monkeypatch.setattr(event_history, "TURNS_WAITING_MAX", 3)
    monkeypatch.setattr(event_history, "log", messages.append)
    monkeypatch.setattr(Journal, "append", full)
    kept = History(tmp_path)
    for number in range(1, 10):
        kept.publish(turn(number))
    with pytest.raises(Unavailable):
        kept._appends.flush()
    assert kept.statistics()["waiting"] == 3 and kept.statistics()["lost"] == 6
    assert kept.synced == {f"/outbox/{number}" for number in range(4, 10)}
    monkeypatch.setattr(Journal, "append", append)
    kept._appends.flush()
    kept.publish(turn(10))
    kept._appends.close()
    entries = newest_entries(tmp_path / "data", 10, lambda _: True, ())
    assert [note.note.text for note in entries] == ["1", "2", "3", "10"]
    assert len(messages) == 2 and messages[1].startswith("6 commits are missing from the history")
