"""State that grows with the number of objects is stored and read back in full, whatever its size."""

import asyncio
import sqlite3
import sys
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from types import FrameType
from typing import Any

import msgspec
import pytest

from headworks.core.turn import Turn
from headworks.errors import Corrupt
from headworks.home import Layout
from headworks.model.events import HistoryEvent
from headworks.model.keys import OUTBOX, PLATFORM_KEY, instance_key, request_key, trigger_state_key
from headworks.model.scheduling.trigger_input import InputItem, TriggerInput, WatchedInput
from headworks.model.specs import PlatformSpec, TopicSchema, TopicSpec
from headworks.model.state import Instance, Request, Start, State, TriggerState
from headworks.store import Store, open_store
from headworks.system.journals.event_history import History
from headworks.system.loop.state_store import StateStore
from headworks.system.loop.tasks import start_task
from headworks.system.startup import store_repair
from support.store_memory import Memory
from support.waiting import wait_for_async

UNIT = "main/load"
NAMES = tuple(f"main/nightly-import-of-customer-{number:05d}" for number in range(9000))
FILES = tuple(InputItem(f"in/{'measurement-' * 30}{number}.csv", number, 1.0) for number in range(2600))


def _run(test: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(asyncio.wait_for(test(), 120))  # type: ignore[arg-type]


def _turn() -> Turn:
    """A turn in which every kind of entry exceeds the store's value size limit."""
    topics = {f"t{number}": TopicSpec(f"t{number}", schema=TopicSchema("json", "x" * 27_000)) for number in range(14)}
    request = Request("r-1", "hold", NAMES, "me", 5.0, runs=dict.fromkeys(NAMES, 1))
    start = Start("files", 1.0, trigger_input=TriggerInput("/in/", FILES))
    state = State(
        spec=PlatformSpec("test", {}, topics=topics),
        instances={UNIT: Instance(UNIT, UNIT, starts=(start,))},
        trigger_states={UNIT: TriggerState(UNIT, watched={"0": WatchedInput({"a": 1}, FILES)})},
        requests={"r-1": request},
    )
    writes = {PLATFORM_KEY, instance_key(UNIT), trigger_state_key(UNIT), request_key("r-1")}
    return Turn(state, writes, [HistoryEvent("Tested", UNIT, 1.0, "x" * 300_000)], [])


async def _bytes_of(store: Store, prefix: str) -> int:
    return sum(len(entry.value) for entry in (await store.list(prefix)).entries)


@pytest.mark.parametrize("engine", ["embedded", "memory"])
def test_state_entries_of_any_size_can_be_stored(tmp_path: Path, engine: str) -> None:
    async def test() -> None:
        store = Store(Memory()) if engine == "memory" else await open_store(tmp_path / "store")
        history = History(tmp_path / "history")
        state_store, turn = StateStore(store, history, Path()), _turn()
        state = turn.state
        await state_store.commit(turn)

        other = History(tmp_path / "other")  # as a new process that has published nothing
        again = StateStore(store, other, Path())
        read = await again.load()
        assert (read.spec, read.instances, read.trigger_states) == (state.spec, state.instances, state.trigger_states)
        assert read.requests == state.requests

        small = msgspec.structs.replace(state.requests["r-1"], targets=NAMES[:2], runs={})
        read.requests["r-1"], read.trigger_states[UNIT] = small, TriggerState(UNIT)
        del read.instances[UNIT]
        read.spec = PlatformSpec("test", {})
        work = start_task(other.run())
        await wait_for_async(lambda: _true(other.synced), "the journals to be synced")
        await again.commit(turn._replace(state=read, events=[]))
        left = [entry.key for prefix in ("/platform", "/app", OUTBOX) for entry in (await store.list(prefix)).entries]
        assert left == [PLATFORM_KEY, trigger_state_key(UNIT)]
        assert (await StateStore(store, history, Path()).load()).requests == {"r-1": small}
        work.cancel()
        await asyncio.wait([work])
        await store.close()

    _run(test)


def test_a_large_open_request_is_not_rewritten_or_republished_in_full(tmp_path: Path) -> None:
    async def test() -> None:
        store = await open_store(tmp_path / "store")
        history = History(tmp_path / "history")
        state_store = StateStore(store, history, Path())
        await state_store.commit(turn := _turn())
        before = (await store.status()).token
        for ended in range(1, 6):
            request = msgspec.structs.replace(turn.state.requests["r-1"], ended=ended)
            await state_store.commit(Turn(State(requests={"r-1": request}), {request_key("r-1")}, [], []))
        changed = 0
        async for batch in store.watch("/", since=before):
            changed += sum(len(event.entry.value) for event in batch.events)
            if batch.rev == before.rev + 5:
                break
        assert 0 < changed < 5 * 100_000, "one chunk each time"
        assert (await StateStore(store, history, Path()).load()).requests["r-1"].ended == 5
        await store.close()

    _run(test)


def test_a_missing_chunk_is_reported_with_its_entry(tmp_path: Path) -> None:
    async def test() -> None:
        store, history = Store(Memory()), History(tmp_path)
        await StateStore(store, history, Path()).commit(_turn())
        assert await store.delete("/platform/chunks/app/main/armed/load/0002")
        with pytest.raises(Corrupt, match="/app/main/armed/load"):
            await StateStore(store, history, Path()).load()

    _run(test)


def test_a_corrupt_large_entry_is_repaired_without_affecting_others(tmp_path: Path) -> None:
    async def test() -> None:
        folder = tmp_path / "runtime" / "data"
        store, history = await open_store(folder), History(tmp_path / "history")
        turn = _turn()
        await StateStore(store, history, Path()).commit(turn)
        await store.close()
        with closing(sqlite3.connect(folder / "store.sqlite")) as db, db:
            db.execute("UPDATE entry SET value = x'00' WHERE key = '/platform/chunks/app/main/armed/load/0002'")
            db.execute("UPDATE entry SET value = x'00' WHERE key = ?", (instance_key(UNIT),))

        store = await open_store(folder)
        read = await store_repair.load(StateStore(store, history, Path()), store, tmp_path)
        assert (read.trigger_states, read.requests, read.spec) == (
            turn.state.trigger_states,
            turn.state.requests,
            turn.state.spec,
        )
        assert read.instances == turn.state.instances
        await store.close()

    _run(test)


def test_corrupt_bytes_are_synced_before_removal_from_the_store(tmp_path: Path) -> None:
    synced: list[str] = []

    def hook(_frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call" and function.__name__ == "fdatasync":
            synced.append(function.__name__)

    async def test() -> None:
        (tmp_path / "runtime/data").mkdir(parents=True)
        store = await open_store(tmp_path / "store")
        await store.put(trigger_state_key(UNIT), b"{damaged")
        sys.setprofile(hook)
        try:
            assert await store_repair.remove_unreadable(store, tmp_path) == [trigger_state_key(UNIT)]
        finally:
            sys.setprofile(None)
        await store.close()

    _run(test)
    assert [file.read_bytes() for file in (tmp_path / Layout.DAMAGED_ENTRIES).iterdir()] == [b"{damaged"]
    assert synced


async def _true(value: object) -> bool:
    return bool(value)
