"""Drivers for controllers that keep responding with their last values while their program is stopped.

Each poll first requests the operating mode. Small controllers and gateways refuse that request, ignore it, or
disconnect. They are read without it, and asked again at growing intervals, in case the failure had another cause.
"""

import asyncio
import logging
import time
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Hashable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol, cast

from headworks.connector_api.polling.driver import Bad, Deadline, Device, Driver, Point, Result, Session, WritingSession

RUNNING = ""
PAUSE_S_MIN, PAUSE_S_MAX, PAUSE_FACTOR = 5.0, 3600.0, 4
log = logging.getLogger("headworks")


class ControllerSession[AddressT](Session[AddressT], Protocol):
    """Applies the timeout to each response."""

    async def stop_reason(self) -> str | None:
        """A phrase such as "a CPU in STOP", or RUNNING. None if the controller does not report its mode."""


@dataclass
class _ModeSupport:
    """It outlasts a session."""

    has_reported: bool = False
    pause_s: float = 0.0
    due_at: float = 0.0

    def postpone(self, device: Device) -> None:
        if not self.pause_s:
            log.warning("%s does not report its operating mode, so a stopped program is not detected", device.name)
        self.pause_s = min(max(PAUSE_S_MIN, PAUSE_FACTOR * self.pause_s), PAUSE_S_MAX)
        self.due_at = time.monotonic() + self.pause_s


class ControllerDriver[AddressT](Driver[AddressT]):
    """Each line is one controller. The options must include `accept`, which turns the check off."""

    applies_timeout = True

    def __init__(self) -> None:
        self._support: dict[Hashable, _ModeSupport] = {}

    @abstractmethod
    async def open(self, device: Device) -> ControllerSession[AddressT]:
        """Like `connect`."""

    async def connect(self, device: Device) -> Session[AddressT]:
        line = self.line(device)
        support = self._support.pop(line, _ModeSupport())  # after an outage, it may be another controller
        session = await self.open(device)
        self._support[line] = support
        return session if device.options["accept"] else _CheckedSession(session, self.open, support)


class _CheckedSession[AddressT](Session[AddressT]):
    def __init__(
        self,
        session: ControllerSession[AddressT],
        reopen: Callable[[Device], Awaitable[ControllerSession[AddressT]]],
        support: _ModeSupport,
    ) -> None:
        self._session = session
        self._reopen = reopen
        self._support = support

    async def read(self, device: Device, points: Mapping[str, Point[AddressT]]) -> Mapping[str, Result]:
        support = self._support
        if time.monotonic() < support.due_at:
            return await self._session.read(device, points)
        reason = await self._stop_reason(device)
        if reason is None and not support.has_reported:
            results = await self._session.read(device, points)
            support.postpone(device)  # only now is it certain that the controller responds to other requests
            return results
        support.has_reported = True
        if reason == RUNNING:
            return await self._session.read(device, points)
        return dict.fromkeys(points, Bad(reason or "an unknown operating mode"))

    async def write(self, device: Device, point: Point[AddressT], value: Any, deadline: Deadline) -> str | None:
        """The read before a write has checked the mode."""
        return await cast("WritingSession[AddressT]", self._session).write(device, point, value, deadline)

    async def close(self) -> None:
        await self._session.close()

    async def _stop_reason(self, device: Device) -> str | None:
        try:
            return await self._session.stop_reason()
        except OSError, EOFError:
            if self._support.has_reported:
                raise
        async with asyncio.timeout(device.timeout_s):
            await self._session.close()
            self._session = await self._reopen(device)
        return None
