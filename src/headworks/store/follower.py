"""Follows the cluster store across migrations, so that callers always use the current endpoint.

    follower = StoreFollower(place, open_at)
    store = Store(follower.engine)
    start(follower.run())

A node learns of a move from the old endpoint (`move_state.py`), even if it was offline at the time, or from another
node (`go`). Requests wait or fail until it has connected to the new endpoint; the old one no longer serves them.

Next: `move.py`, the migration procedure.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress

from headworks.errors import Error, Unavailable
from headworks.store.engine import Engine
from headworks.store.errors import Moved
from headworks.store.move import unseal
from headworks.store.move_state import STATE, Step, StoreEndpoint, next_step, state_of
from headworks.store.replaceable import Replaceable

RETRY_S = 1.0
REOPEN_DELAY_S = 3.0


class StoreFollower:
    """`open_at` opens the engine at an endpoint: a `Movable`, or another node's store. It is closed after use."""

    def __init__(self, place: StoreEndpoint, open_at: Callable[[StoreEndpoint], Awaitable[Engine]]) -> None:
        self.engine = Replaceable()
        self.place = place
        self.store_id = ""  # survives moves; empty until the first connection
        self.error: Error | None = None  # why the store is unusable
        self.on_arrival: Callable[[StoreEndpoint], None] = lambda endpoint: None
        self._open_at = open_at
        self._move_id = ""  # ID of the move that redirected to this endpoint
        self._arrived = StoreEndpoint(-1)
        self._check_requested = asyncio.Event()
        self._changed = asyncio.Event()  # set and replaced after each check or failure

    async def run(self) -> None:
        """Follow the store until cancelled."""
        while True:
            opened: Engine | None = None
            self._check_requested.clear()
            try:
                opened = await self._open_at(self.place)
                self.engine.use(opened)
                await self._use_until_moved(opened)
                self.engine.use(None)
            except Error as error:
                self._fail(error)
                self.engine.lose(error)
                await self._wait(REOPEN_DELAY_S)
            finally:
                if opened is not None:
                    with suppress(Error):
                        await opened.close()

    async def _use_until_moved(self, engine: Engine) -> None:
        """Use this engine until the store moves."""
        watching = asyncio.create_task(self._watch(engine))
        endpoint = self.place
        try:
            while endpoint == self.place:
                self._check_requested.clear()
                self.engine.has_moved.clear()
                try:
                    await self._check(engine, endpoint)
                except Moved:
                    raise
                except Unavailable as error:  # the engine reconnects automatically
                    self._fail(error)
                    await self._wait(RETRY_S)
                else:
                    await self._wait(None)
        finally:
            watching.cancel()
            await asyncio.wait((watching,))

    async def _check(self, engine: Engine, endpoint: StoreEndpoint) -> None:
        state = await state_of(engine)
        if endpoint != self.place:  # another node has reported a newer endpoint meanwhile
            return
        step = next_step(self.place, self._move_id, state)
        if state.origin is not None and self.store_id not in ("", state.origin.store_id):
            step = Step(self.place, problem="it now belongs to another platform with the same name")
        if step.problem:
            hint = "restore a newer backup of the store, or choose another location with `hw store move`"
            raise Moved(f"cannot use the cluster store at {step.place}: {step.problem}", hint=hint)
        if not step.use:
            self.place, self._move_id = step.place, step.move
            self._check_requested.set()
            return
        if step.unseal:
            await unseal(engine, self._move_id)
        if self._arrived != self.place:
            self.store_id = (await engine.status()).token.store_id
            self._arrived = self.place
            self.on_arrival(self.place)
        self.error = None
        self._notify()

    async def _watch(self, engine: Engine) -> None:
        """Trigger a check whenever the move state changes, and once when the watch is established."""
        while True:
            is_first = True
            with suppress(Error):
                async with aclosing(engine.watch(STATE, None)) as changes:
                    async for batch in changes:
                        if batch.events or is_first:
                            self._check_requested.set()
                        is_first = False
            await asyncio.sleep(RETRY_S)

    async def _wait(self, wait_s: float | None) -> None:
        tasks = [asyncio.create_task(event.wait()) for event in (self._check_requested, self.engine.has_moved)]
        try:
            await asyncio.wait(tasks, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()

    def _fail(self, error: Error) -> None:
        self.error = error
        self._notify()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    def go(self, endpoint: StoreEndpoint, move: str = "") -> None:
        """Switch to an endpoint reported by another node, if it is newer."""
        if endpoint.number > self.place.number:
            self.place, self._move_id = endpoint, move
            self._check_requested.set()

    async def arrived(self, endpoint: StoreEndpoint, wait_s: float) -> None:
        """Wait until this endpoint or a later one is in use. On timeout, raise the error that prevents it."""
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while self._arrived.number < endpoint.number:
                    await self._changed.wait()
        if self._arrived.number < endpoint.number:
            raise self.error or Unavailable(f"cannot use the cluster store at {endpoint}: no response yet")
