"""The state store and the history: each turn is committed atomically and published once, despite crashes."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from starlette.requests import Request as Http

from headworks.core.turn import Turn
from headworks.model.events import HistoryEvent, RecordsArchived
from headworks.model.health.conditions import ConditionRegistry
from headworks.model.keys import OUTBOX, instance_key, request_key
from headworks.model.state import Instance, Request, State
from headworks.store import Store
from headworks.store.errors import DiskFull
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record
from headworks.system.api.events import archives
from headworks.system.api.events.archives import Archives, archive
from headworks.system.api.supervision.requests import _old
from headworks.system.changes.recorder import ChangeRecorder
from headworks.system.journals import event_history as history_module
from headworks.system.journals.event_history import Batch, History, HistoryEntry
from headworks.system.journals.process_folders import move_segments
from headworks.system.loop.state_store import StateStore
from headworks.system.loop.tasks import start_task
from support.store_memory import Memory
from support.waiting import wait_for, wait_for_async


def _turn(number: int, notes: int = 2) -> Turn:
    name = f"main/u{number}"
    events = [
        HistoryEvent("Tested", name, 1000.0 + number, f"turn {number}, note {position}") for position in range(notes)
    ]
    return Turn(State(instances={name: Instance(name, name)}), {instance_key(name)}, events, [])


def _texts(told: list[HistoryEntry]) -> list[str]:
    return [each.note.text for each in told]


def _run(test: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(asyncio.wait_for(test(), 120))  # type: ignore[arg-type]


async def _close(history: History, work: asyncio.Task[None]) -> None:
    work.cancel()
    await asyncio.wait([work])
    await history.finish()


def test_committed_but_unpublished_events_are_published_once_after_a_crash(tmp_path: Path) -> None:
    async def test() -> None:
        store = Store(Memory())
        history = History(tmp_path)
        state_store = StateStore(store, history, Path())
        for number in range(3):
            await state_store.commit(_turn(number))
        state_store.publish()
        work = start_task(history.run())
        await wait_for_async(lambda: _latest(history, 6), "three turns to be published")
        await _close(history, work)

        dead = History(tmp_path)  # commits two more turns, and crashes before publishing them
        state_store = StateStore(store, dead, Path())
        await state_store.load()
        await state_store.commit(_turn(3))
        await state_store.commit(_turn(4))
        for journal in (dead._notes, dead._requests):
            journal.close()

        history = History(tmp_path)
        state = await StateStore(store, history, Path()).load()
        assert len(state.instances) == 5
        work = start_task(history.run())
        texts = await wait_for_async(lambda: _latest(history, 10), "the rest to be published")
        assert texts == [f"turn {number}, note {position}" for number in range(5) for position in range(2)]
        assert _texts(await history.read(3, 2, lambda note: True)) == ["turn 1, note 1", "turn 2, note 0"]
        await _close(history, work)

    _run(test)


def test_a_request_reported_as_done_is_in_the_history(tmp_path: Path) -> None:
    async def test() -> None:
        history = History(tmp_path)
        state_store = StateStore(Store(Memory()), history, Path())
        work = start_task(history.run())
        for number in range(50):
            await state_store.commit(_turn(number, 1))
            state_store.publish()
            await history.wait_until_readable()
            assert history.last_seq == number + 1
        await _close(history, work)

    _run(test)


async def _latest(history: History, count: int) -> list[str] | None:
    texts = _texts(await history.latest(1000, lambda note: True))
    return texts if len(texts) >= count else None


def test_the_outbox_is_emptied_and_requests_have_a_journal(tmp_path: Path) -> None:
    async def test() -> None:
        store = Store(Memory())
        history = History(tmp_path)
        state_store = StateStore(store, history, Path())
        request = Request("r-1", "stop", ("main/a",), "uid 0", 5.0)
        events = [HistoryEvent("Requested", "r-1", 5.0, "stop")]
        await state_store.commit(Turn(State(requests={"r-1": request}), {request_key("r-1")}, events, []))
        state_store.publish()
        work = start_task(history.run())
        await wait_for_async(lambda: _true(history.synced), "the journals to be synced")
        await state_store.commit(_turn(1))
        left = await store.list(OUTBOX)
        assert [entry.key.split("/")[2] for entry in left.entries] == [f"{2:016d}"]
        assert [record.key for record in history._requests.read(0)] == [b"1"]
        await _close(history, work)

    _run(test)


async def _true(value: Any) -> bool:
    return bool(value)


class _Full:
    """A store whose disk is full for a while."""

    def __init__(self, store: Store, times: int) -> None:
        self._store, self.left, self.limits = store, times, store.limits

    async def txn(self, *args: Any, **more: Any) -> Any:
        self.left -= 1
        if self.left >= 0:
            raise DiskFull("cannot write to the store: the disk is full")
        return await self._store.txn(*args, **more)


def test_the_loop_waits_on_a_full_disk_and_reports_it(tmp_path: Path) -> None:
    async def test() -> None:
        full = _Full(Store(Memory()), 2)
        history = History(tmp_path)
        state_store = StateStore(full, history, Path())  # type: ignore[arg-type]
        reported: list[str] = []
        state_store.on_trouble = reported.append
        await state_store.commit(_turn(1))
        assert (full.left, state_store.trouble, len(reported)) == (-1, "", 2)
        await history.finish()

    _run(test)


def test_the_last_events_of_a_quiet_unit_are_found_in_the_journal(tmp_path: Path) -> None:
    async def test() -> None:
        history = History(tmp_path)
        work = start_task(history.run())
        quiet = [HistoryEvent("Tested", "main/quiet", 1.0, f"quiet {number}") for number in range(3)]
        history.publish(Batch(1, (), tuple(quiet)))
        for number in range(2, 30):
            history.publish(
                Batch(number, (), tuple(HistoryEvent("Tested", "main/loud", 2.0, "loud " * 20) for _ in range(100)))
            )
        await wait_for_async(lambda: _true(history.last_seq == 2803), "everything to be published")
        assert history.recent[0].seq > 3
        assert _texts(await history.latest(2, lambda note: note.about == "main/quiet")) == ["quiet 1", "quiet 2"]
        read: list[HistoryEvent] = []

        def wanted(note: HistoryEvent) -> bool:
            read.append(note)
            return note.about == "main/quiet"

        assert _texts(await history.latest(2, wanted, {"main/quiet"})) == ["quiet 1", "quiet 2"]
        assert len(read) == len(history.recent) + 3, "only what may be about it"
        assert _texts(await history.latest(0, lambda note: True)) == []
        await _close(history, work)

    _run(test)


def test_a_search_for_one_instance_does_not_decode_the_events_of_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test() -> None:
        history, decoded, decode = History(tmp_path), list[Record](), history_module.entry_of
        work = start_task(history.run())
        names = ["main/web", *(f"main/web.{number}" for number in range(1, 3000))]
        notes = [HistoryEvent("Tested", name, 1.0, name, {"unit": "main/web"}) for name in names]
        history.publish(Batch(1, (), tuple(notes)))
        await wait_for_async(lambda: _true(history.last_seq == len(names)), "everything to be published")
        monkeypatch.setattr(history_module, "entry_of", lambda record: decoded.append(record) or decode(record))
        assert _texts(await history.latest_about(10, {"main/web", "main/web.1"})) == ["main/web", "main/web.1"]
        assert len(decoded) == 2
        await _close(history, work)

    _run(test)


def test_old_requests_are_listed_during_archiving(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Journal.open(tmp_path / "requests", Keep(segment_bytes_max=2000)) as journal:
        for number in range(50):
            request = Request(f"r-{number}", "stop", ("main/a",), "uid 0", 5.0)
            journal.append([Record(b"1", msgspec.json.encode(request))], durable=False)
    first_offset = Reader.first_offset

    def overtaken(reader: Reader) -> int:
        monkeypatch.undo()
        first = first_offset(reader)
        move_segments(tmp_path / "requests", tmp_path / "away")
        return first

    monkeypatch.setattr(Reader, "first_offset", overtaken)
    left = list(_old(tmp_path / "requests"))
    assert 0 < len(left) < 50 and left[-1] == "r-49"


def test_a_history_read_continues_past_concurrently_archived_segments(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    history = History(tmp_path)
    history._append([Batch(1, (), (HistoryEvent("Tested", "main/a", 1.0, "old"),))])
    history._begin_segments()
    history._append([Batch(2, (), (HistoryEvent("Tested", "main/a", 2.0, "new"),))])
    move_segments(tmp_path / "data", tmp_path / "away")
    monkeypatch.setattr(Journal, "first_offset", 0)  # as it was when the reader asked for it
    assert _texts(history._read(0, 10, lambda note: True)) == ["new"]
    asyncio.run(history.finish())


class _Loop:
    """A minimal loop that turns its input into the events of a turn."""

    def __init__(self, history: History) -> None:
        self._history = history
        self.conditions = ConditionRegistry()

    def report(self, event: RecordsArchived) -> None:
        turn = self._history.last_turn + 1
        self._history.publish(
            Batch(turn, (f"{turn}",), (HistoryEvent("RecordsArchived", "platform", 1.0, event.name),))
        )


async def _put_away(history: History, home: Path) -> Archives:
    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": b"{}"}

    parts = SimpleNamespace(history=history, home=str(home), controller=_Loop(history), startup_configs=[])
    parts.changes = ChangeRecorder(home, parts.controller)
    http = Http({"type": "http", "method": "POST", "headers": [], "client": None}, receive)
    return await archive(parts, http)  # type: ignore[arg-type]


def test_old_segments_are_not_removed_during_archiving(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    done: list[str] = []

    def retain(journal: Journal) -> int:
        done.append(f"retained {journal.folder.name}")
        return 0

    async def test() -> None:
        history = History(tmp_path / "runtime" / "system")

        def move(folder: Path, to: Path) -> None:
            wait_for(lambda: history.synced, "the first sync, after which old segments are removed")
            move_segments(folder, to)
            done.append(f"moved {folder.name}")

        monkeypatch.setattr(Journal, "retain", retain)
        just_started = SimpleNamespace(time=time.time, monotonic=lambda: 5.0)  # the machine, and so this process
        monkeypatch.setattr(history_module, "time", just_started)
        monkeypatch.setattr(archives, "move_segments", move)
        work = start_task(history.run())
        await _put_away(history, tmp_path)
        _Loop(history).report(RecordsArchived("later", "me"))
        await wait_for_async(lambda: _true(len(done) == 4), "the next look for old segments")
        assert done == ["moved data", "moved requests", "retained data", "retained requests"]
        await _close(history, work)

    _run(test)


def test_history_can_be_archived_concurrently(tmp_path: Path) -> None:
    async def test() -> None:
        history = History(tmp_path / "runtime" / "system")
        work = start_task(history.run())
        both = await asyncio.wait_for(asyncio.gather(*(_put_away(history, tmp_path) for _ in range(2))), 60)
        assert all(one.done in one.archives for one in both)
        assert _texts(await history.read(0, 10, lambda note: True)) == [max(archives.done for archives in both)]
        await _close(history, work)

    _run(test)
