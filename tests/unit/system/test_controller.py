"""The controller responds to a request only after it is recorded in the history."""

import asyncio

from headworks.core.turn import Turn, step
from headworks.model.events import BootSeen, HistoryEvent
from headworks.model.state import Now, State
from headworks.system.loop.controller import Controller

MOVED = HistoryEvent("GroupMoved", "platform", 1.0, "moved")


class _StateStore:
    trouble = ""

    def publish(self) -> None:
        pass


async def begin_turn(controller: Controller) -> Turn:
    return step(controller.state, await controller.wait(None), Now(1.0, 1.0))


def test_a_recorded_event_waits_for_its_own_turn() -> None:
    async def turns() -> None:
        controller = Controller(None, _StateStore(), State(), None)
        controller.report(BootSeen(1, {}))
        earlier = await begin_turn(controller)
        recording = asyncio.create_task(controller.record(MOVED))
        await asyncio.sleep(0)
        controller.publish(earlier)
        own = await begin_turn(controller)
        await asyncio.sleep(0)
        assert MOVED in own.events
        assert not recording.done()
        controller.publish(own)
        await asyncio.sleep(0)
        assert recording.done()

    asyncio.run(turns())


def test_a_full_disk_delays_an_event_without_losing_it() -> None:
    async def turns() -> None:
        store = _StateStore()
        store.trouble = "no space left on device"
        controller = Controller(None, store, State(), None)
        controller.report(BootSeen(1, {}))
        recording = asyncio.create_task(controller.record(MOVED))
        await asyncio.sleep(0)
        assert recording.done()
        assert MOVED in (await begin_turn(controller)).events

    asyncio.run(turns())
