"""The heartbeat: requests `alerts.heartbeat` periodically, but only while the platform does its work."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from math import inf
from pathlib import Path

from headworks.model.health.conditions import Condition, Kind
from headworks.model.keys import PLATFORM_KEY
from headworks.model.state import State
from headworks.system.alarms.delivery_attempts import attempt
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat
lazy from headworks.system.alarms import sender

FAILURES_TOLERATED = 2
RECHECK_S = 10.0  # so that the restart of a rule delays a heartbeat instead of skipping it


class Heartbeat:
    """`can_work` examines the platform before each request."""

    def __init__(self, home: Path, controller: Controller, can_work: Callable[[], Awaitable[bool]]) -> None:
        self._home, self._controller, self._can_work = home, controller, can_work
        self._wake = asyncio.Event()
        self._url, self._sent_at, self._failures = "", -inf, 0

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Pick up a changed configuration."""
        if PLATFORM_KEY in keys:
            self._wake.set()

    async def run(self) -> None:
        """Run until cancelled."""
        await self._controller.first_turn_done.wait()
        await repeat(self._beat, self._wake)

    async def _beat(self) -> float | None:
        state = self._controller.state
        url = state.spec.alerts.heartbeat if state.spec is not None and not state.shutting_down else ""
        if url != self._url:
            self._url, self._sent_at, self._failures = url, -inf, 0
            self._controller.conditions.set("heartbeat", [])
        if not url or state.spec is None:
            return None
        every_s = state.spec.alerts.heartbeat_every_s
        if time.monotonic() >= self._sent_at + every_s:
            began_at = time.monotonic()
            if not await self._can_work():
                return min(every_s, RECHECK_S)
            self._sent_at = began_at
            await self._ping(url)
        return max(0.0, self._sent_at + every_s - time.monotonic())

    async def _ping(self, url: str) -> None:
        def work() -> None:
            sender.ping(self._home, url)

        error = await attempt(work)
        self._failures = 0 if error is None else self._failures + 1
        conditions = []
        if error is not None and self._failures > FAILURES_TOLERATED:
            fix = error.hint or "check the URL of `alerts.heartbeat`"
            text = f"cannot send the heartbeat: {error.message}"
            conditions.append(Condition("notification:heartbeat", text, fix, "hw status", kind=Kind.NOTIFICATION))
        self._controller.conditions.set("heartbeat", conditions)
