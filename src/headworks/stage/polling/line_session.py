"""Keeps a driver's session for one line open, and turns each of its failures into a message."""

import asyncio
import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple, NoReturn, cast

from headworks.connector_api.polling.driver import (
    Bad,
    Deadline,
    Device,
    DeviceUnavailable,
    Driver,
    NoConnection,
    Point,
    Result,
    Session,
    WriteRefused,
    WritingSession,
)
from headworks.errors import Error
from headworks.foundation.control_characters import one_line, strip_controls
from headworks.native.devices import error_text

CLOSE_S = 1.0
REASON_CHARS_MAX = 300
MISSING = Bad("no result from the driver")
log = logging.getLogger("headworks")


class LineSession:
    """Connects on demand. `device` is any device of the line."""

    def __init__(self, driver: Driver[Any], device: Device) -> None:
        self._driver = driver
        self._device = device
        self._session: Session[Any] | None = None
        self._logged_bugs: set[type[BaseException]] = set()

    @property
    def current(self) -> Session[Any] | None:
        """The session, if it is open."""
        return self._session

    async def read(self, device: Device, points: Mapping[str, Point[Any]]) -> Mapping[str, Result]:
        """Raises DeviceUnavailable or NoConnection."""
        try:
            if self._session is not None:
                try:
                    return await self._read(self._session, device, points)
                except ConnectionError, EOFError:  # many devices close idle connections
                    await self.close()
            return await self._read(await self.connected(), device, points)
        except (Exception, SystemExit, asyncio.CancelledError) as error:
            await self.fail_read(error)

    async def fail_read(self, error: BaseException) -> NoReturn:
        """Close the session if a read's exception requires that, and raise as `read` does."""
        if isinstance(error, DeviceUnavailable):
            raise error
        if isinstance(error, NoConnection):
            await self.close()
            raise error
        await self._fail(error)

    async def write(self, device: Device, point: Point[Any], value: object, deadline: Deadline) -> str | None:
        """Unlike `read`, it neither connects nor repeats. Raises WriteRefused or DeviceUnavailable."""
        if self._session is None:
            raise WriteRefused("the connection was closed")
        try:
            async with asyncio.timeout(None if self._driver.applies_timeout else device.timeout_s):
                return await cast("WritingSession[Any]", self._session).write(device, point, value, deadline)
        except WriteRefused:
            raise
        except (Exception, SystemExit, asyncio.CancelledError) as error:
            await self._fail(error)

    async def connected(self) -> Session[Any]:
        """The open session. Raises NoConnection."""
        if self._session is None:
            try:
                async with asyncio.timeout(self._device.timeout_s):
                    self._session = await self._driver.connect(self._device)
            except Exception as error:
                raise NoConnection(self._cause(error)) from error
        return self._session

    async def close(self) -> None:
        """The next read reconnects."""
        session, self._session = self._session, None
        if session is not None:
            with suppress(Exception):
                async with asyncio.timeout(CLOSE_S):
                    await session.close()

    async def _read(
        self, session: Session[Any], device: Device, points: Mapping[str, Point[Any]]
    ) -> Mapping[str, Result]:
        if self._driver.applies_timeout:
            results = await session.read(device, points)
        else:
            async with asyncio.timeout(device.timeout_s):
                results = await session.read(device, points)
        if not isinstance(results, (dict, Mapping)):
            raise TypeError(f"`read` returned {type(results).__name__} instead of a mapping")
        return results

    async def _fail(self, error: BaseException) -> NoReturn:
        """Close the session after a driver's exception, unless the poller itself is being cancelled."""
        if (task := asyncio.current_task()) and task.cancelling():
            raise error
        await self.close()
        raise DeviceUnavailable(self._cause(error)) from error

    def _cause(self, error: BaseException) -> str:
        if isinstance(error, Error):
            return error.message
        if isinstance(error, TimeoutError):
            return f"no response within {self._device.timeout_s:g}s"
        if isinstance(error, EOFError):
            return "the connection was closed"
        if isinstance(error, OSError):
            return os_error_text(error)
        if type(error) not in self._logged_bugs:
            self._logged_bugs.add(type(error))
            log.error("the driver failed on the line of %s", self._device.name, exc_info=error)
        return f"the driver raised {type(error).__name__}: {error}"


class SessionField(NamedTuple):
    """See `DeviceField`."""

    session: LineSession
    device: Device
    name: str
    point: Point[Any]

    async def read(self) -> Result:
        results = await self.session.read(self.device, {self.name: self.point})
        return results.get(self.name, MISSING)

    async def write(self, raw: object, deadline: Deadline) -> str | None:
        return await self.session.write(self.device, self.point, raw, deadline)


def os_error_text(error: OSError) -> str:
    """The cause without the address, which asyncio puts in its place."""
    if error.errno and error.errno > 0 and type(error).__module__ == "builtins":  # TLS errors have their own numbers
        return error_text(error.errno)
    return error.strerror or str(error) or ("timed out" if isinstance(error, TimeoutError) else "the connection failed")


def printable_reason(reason: object) -> str:
    """One short line, although a driver may quote a device's response."""
    text = str(reason)[:REASON_CHARS_MAX].encode(errors="replace").decode()
    return one_line(strip_controls(text)) or "unknown error"
