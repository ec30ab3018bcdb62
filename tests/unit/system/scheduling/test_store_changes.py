"""`change` triggers see every change to a watched entry, including those made while the system process was down."""

import asyncio

from headworks.model.events import EntryChanged, Event, PrefixWatched
from headworks.model.keys import PLATFORM_KEY
from headworks.model.scheduling.triggers import StoreChange
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import State, TriggerState
from headworks.store import Store
from headworks.system.scheduling.store_changes import StoreWatcher
from support.store_memory import Memory
from support.waiting import wait_for_async


class _Controller:
    """Collects the events meant for the loop."""

    def __init__(self) -> None:
        self.told: list[Event] = []

    def report(self, *events: Event) -> None:
        self.told += events


def _state(cursors: dict[str, float]) -> State:
    unit = UnitSpec("main", "load", "task", ("x",), "/", triggers=(StoreChange("/files"),))
    return State(
        spec=PlatformSpec("p", {"main/load": unit}),
        trigger_states={"main/load": TriggerState("main/load", cursors=cursors)},
    )


def test_missed_changes_are_reported_once_and_existing_entries_are_not() -> None:
    async def test() -> None:
        store = Store(Memory())
        old = await store.put("/files/a", b"1")
        new = await store.put("/files/b", b"1")
        for cursors, expected in (({}, []), ({"0": float(old)}, [EntryChanged("/files/b", new)])):
            controller = _Controller()
            changes = StoreWatcher(store, controller)  # type: ignore[arg-type]
            changes.start(_state(cursors))

            async def heard(controller: _Controller = controller) -> bool:
                await store.put("/files/live", b"1")
                return any(isinstance(event, EntryChanged) and event.key == "/files/live" for event in controller.told)

            await wait_for_async(heard, "a live change")
            reported = [event for event in controller.told if isinstance(event, EntryChanged)]
            assert [event for event in reported if event.key != "/files/live"] == expected
            changes.start(State())  # the next configuration watches nothing
            changes.close()

    asyncio.run(asyncio.wait_for(test(), 120))


def test_a_watch_covers_an_entry_and_its_children_but_not_its_siblings() -> None:
    async def test() -> None:
        store = Store(Memory())
        unit = UnitSpec("main", "load", "task", ("x",), "/", triggers=(StoreChange("/user/limits"),))
        controller = _Controller()
        changes = StoreWatcher(store, controller)  # type: ignore[arg-type]
        changes.start(State(spec=PlatformSpec("p", {"main/load": unit})))
        await wait_for_async(lambda: _true(bool(controller.told)), "the watch")
        for key in ("/user/limits-of-old", "/user/other", "/user/limits", "/user/limits/max"):
            await store.put(key, b"1")
        await wait_for_async(lambda: _true(len(controller.told) > 2), "the changes")
        assert [change.key for change in controller.told if isinstance(change, EntryChanged)] == [
            "/user/limits",
            "/user/limits/max",
        ]
        changes.close()

    asyncio.run(asyncio.wait_for(test(), 120))


async def _true(what: bool) -> bool:
    return what


def test_a_missed_deletion_is_reported_and_a_new_trigger_gets_its_start_position() -> None:
    async def test() -> None:
        store = Store(Memory())
        seen = await store.put("/files/a", b"1")
        await store.delete("/files/a")
        now = (await store.status()).rev
        for cursors, expected in (
            ({"0": float(seen)}, EntryChanged("/files/a", now)),
            ({}, PrefixWatched("/files", now)),
        ):
            controller = _Controller()
            changes = StoreWatcher(store, controller)  # type: ignore[arg-type]
            changes.start(_state(cursors))

            async def heard(controller: _Controller = controller, expected: Event = expected) -> bool:
                return expected in controller.told

            await wait_for_async(heard, "what happened meanwhile")
            changes.close()

    asyncio.run(asyncio.wait_for(test(), 120))


def test_changes_between_apply_and_the_first_poll_are_reported() -> None:
    async def test() -> None:
        store = Store(Memory())
        await store.put("/files/a", b"1")
        await store.put(PLATFORM_KEY, b"a configuration with a new trigger")
        soon = await store.put("/files/b", b"1")
        controller = _Controller()
        changes = StoreWatcher(store, controller)  # type: ignore[arg-type]
        changes.start(_state({}))

        async def heard() -> bool:
            return any(isinstance(event, EntryChanged) for event in controller.told)

        await wait_for_async(heard, "the change")
        assert [event for event in controller.told if isinstance(event, EntryChanged)] == [
            EntryChanged("/files/b", soon)
        ]
        changes.close()

    asyncio.run(asyncio.wait_for(test(), 120))
