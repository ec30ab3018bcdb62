"""Session state and its persistence. A crash is simulated by not closing the session."""

import json
from pathlib import Path

import pytest

from headworks.errors import NotFound
from headworks.host.clock import Clock
from headworks.session.grammar import Plan
from headworks.session.plans import timer
from headworks.session.state import CLOSED_MAX, SessionRequest, SessionState
from headworks.streams.log.journal import Keep
from headworks.streams.log.reader import Reader
from headworks.system.journals import process_folders
from headworks.system.journals.process_folders import ProcessTable, entries


def _state(folder: Path) -> SessionState:
    return SessionState(folder, "s1", Clock())


def test_requests_survive_a_crash_and_the_running_request_is_marked(tmp_path: Path) -> None:
    state = _state(tmp_path)
    for id, status in (("a", "done"), ("b", "open"), ("c", "waiting")):
        state.put_request(SessionRequest(id, "ps", "front", 1.0, status))  # type: ignore[arg-type]
    state.put_timer("t1", timer("t1", Plan("every 5s", "ps", every_s=5.0), Clock().now()))
    state.close()
    state = _state(tmp_path)
    assert {id: request.status for id, request in state.requests.items()} == {
        "a": "done",
        "b": "failed",
        "c": "waiting",
    }
    assert "interrupted" in state.requests["b"].result
    assert list(state.timers) == ["t1"] and state.new_id("t") == "t2"
    state.end()
    assert not state.timers and state.requests["c"].result == "the session ended"
    state.close()


def test_only_the_newest_requests_stay_in_memory(tmp_path: Path) -> None:
    state = _state(tmp_path)
    for number in range(CLOSED_MAX + 20):
        state.put_request(SessionRequest(str(number), "ps", "front", 1.0, "done"))
    assert list(state.requests) == [str(number) for number in range(20, CLOSED_MAX + 20)]
    state.close()


def test_each_view_names_its_topic_and_offset(tmp_path: Path) -> None:
    state = _state(tmp_path)
    state.put_variable("site", "north", published=False)
    state.put_variable("site", "south", published=False)
    state.note_views()
    (noted,) = [
        view
        for view in json.loads((tmp_path / "runtime/metadata/session-s1.json").read_text())["views"]
        if "data" in view["view"]
    ]
    assert (noted["topic"], noted["offset"]) == ("runtime.sessions.s1.data", 2)
    state.close()


def test_a_table_is_read_completely_during_pruning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Live entries were rewritten before pruning, and deleted entries must not reappear."""
    table = ProcessTable(tmp_path, Keep(segment_bytes_max=3000, bytes_max=6000))
    for number in range(50):
        table.put({f"k{number % 7}": "x" * 40, "gone": number}, number)
    first_offset = Reader.first_offset

    def overtaken(reader: Reader) -> int:
        monkeypatch.undo()
        first = first_offset(reader)
        table.put({"gone": None}, 60)
        for _ in range(20):
            table.refresh(60)
        return first

    monkeypatch.setattr(Reader, "first_offset", overtaken)
    assert entries(tmp_path) == {f"k{number}": "x" * 40 for number in range(7)}
    assert Reader(tmp_path).first_offset() > 0
    table.close()


def test_old_records_are_pruned_even_if_each_process_writes_little(tmp_path: Path) -> None:
    keep = Keep(segment_bytes_max=3000, bytes_max=9000)
    for life in range(60):
        table = ProcessTable(tmp_path, keep)
        table.put({"a": "x" * 500}, life)
        table.put({"a": None}, life)
        table.close()
    assert sum(file.stat().st_size for file in tmp_path.glob("*.log")) < 12_000
    assert ProcessTable(tmp_path, keep).entries == {}


def test_data_being_archived_is_not_treated_as_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    table, told = ProcessTable(tmp_path / "data"), []
    table.put({"a": 1}, 1)

    def look(_: Path) -> None:
        """When the segments are gone, and before they are safe."""
        with Reader(table.folder) as reader, pytest.raises(NotFound) as gone:
            reader.read(0)
        told.append(gone.value.code)

    monkeypatch.setattr(process_folders, "sync_directory", look)
    table.archive(tmp_path / "away")
    assert told == ["offset_gone"]
    table.close()


def test_session_data_is_rebuilt_archived_and_restored(tmp_path: Path) -> None:
    folder, away = tmp_path / "data", tmp_path / "away"
    table = ProcessTable(folder)
    for number in range(50):
        table.put({f"k{number % 7}": number, "gone": None if number % 2 else number}, number)
    whole = dict(table.entries)
    table.refresh(50)
    assert entries(folder) == whole, "what is written is what is known"
    count = table.archive(away)
    assert count == 107 and table.entries == {} == entries(folder)
    table.put({"k1": "new"}, 60)
    assert table.restore(away) == 108
    assert table.entries == {**whole, "k1": "new"} == entries(folder), "what is newer still counts"
    with pytest.raises(NotFound):
        table.restore(away)
    table.close()
    assert ProcessTable(folder).entries == {**whole, "k1": "new"}
