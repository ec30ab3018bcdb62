"""Records of a watched topic wake the watcher; it does not wait for the clock."""

import asyncio
import time
from pathlib import Path

import pytest

from headworks.core.fold import fold
from headworks.model.events import ConfigApplied, Event
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Now, State
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from headworks.system.scheduling import input_watcher
from support.waiting import wait_for_async

UNITS = ("main/a", "main/b")


class _Controller:
    """Folds each event immediately, as if it had its own turn and commit."""

    def __init__(self) -> None:
        self.state = State()
        self.watching: input_watcher.InputWatcher

    def now(self) -> Now:
        return Now(time.monotonic(), time.time())

    def report(self, *events: Event) -> None:
        draft = fold(self.state, events, self.now())
        self.state = draft.state()
        self.watching.on_commit(self.state, draft.writes)

    def known(self, unit: str) -> tuple[int, int]:
        """The numbers of positions and arrivals of the trigger."""
        watched = self.state.trigger_states[unit].watched.get("0")
        return (len(watched.places), len(watched.pending)) if watched is not None else (0, 0)


def test_two_triggers_on_one_topic_are_both_woken(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        controller = _Controller()
        controller.watching = input_watcher.InputWatcher(str(tmp_path), controller)  # type: ignore[arg-type]
        with Log.open(tmp_path) as log:
            partition = log.create("raw") and log.partition("raw")
            record = Record(b"k", b"1", (), 1)
            partition.write([record], now_ms=1)
            log.flush()
            units = [UnitSpec("main", name[5:], "task", ("x",), "/", triggers=(Data(topic="raw"),)) for name in UNITS]
            controller.report(ConfigApplied(PlatformSpec("p", {unit.full_name: unit for unit in units})))

            async def begun() -> bool:
                return all(controller.known(unit) == (2, 0) for unit in UNITS)

            async def found() -> bool:
                return all(controller.known(unit) == (2, 1) for unit in UNITS)

            async def waiting() -> bool:
                wakes = controller.watching._wakes.values()
                return all(wake._waiters and not wake.is_set() for wake in wakes)  # type: ignore[attr-defined]

            await wait_for_async(begun, "both to know where they begin")
            await wait_for_async(waiting, "both to wait for records")
            partition.write([record], now_ms=1)
            log.flush()
            await wait_for_async(found, "both to find the record")
        controller.watching.close()

    monkeypatch.setattr(input_watcher, "POLL_S", 3600.0)  # no poll is due
    asyncio.run(asyncio.wait_for(test(), 120))


def test_a_removed_trigger_is_unwatched_despite_concurrent_records(tmp_path: Path) -> None:
    async def test() -> None:
        controller = _Controller()
        watching = controller.watching = input_watcher.InputWatcher(str(tmp_path), controller)  # type: ignore[arg-type]
        unit = UnitSpec("main", "a", "task", ("x",), "/", triggers=(Data(topic="raw"),))
        desired = State(spec=PlatformSpec("p", {unit.full_name: unit}))
        for moments in range(8):  # between the wake and the change of the configuration
            watching.start(desired)
            ((key, task),) = watching._tasks.items()
            wake = watching._wakes[key]

            async def waits(wake: asyncio.Event = wake) -> bool:
                return bool(wake._waiters)  # type: ignore[attr-defined]

            await wait_for_async(waits, "it to wait for records")
            wake.set()
            for _ in range(moments):
                await asyncio.sleep(0)
            watching.start(State())
            await asyncio.wait([task], timeout=30)
            assert task.cancelled(), f"{moments} moments later it continues"
        watching.close()

    asyncio.run(asyncio.wait_for(test(), 300))
