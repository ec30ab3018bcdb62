"""The interface between the poller and a protocol. It is public: see docs/devices/drivers.md.

A driver owns addresses, the grouping of requests, and decoding. The poller owns everything else.
"""

import builtins
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, ClassVar, Protocol
lazy import socket

from headworks.errors import Refused, Unavailable
from headworks.native.tcp import limit_unacknowledged, reset_on_close
lazy from headworks.native.clocks import time_since_boot_s

Value = bool | int | float | Decimal | str
TOO_LATE = "the value could not be sent in time"


@dataclass(frozen=True)
class Bad:
    """A point that could not be read. `reason` is a phrase such as "unknown address"."""

    reason: str


@dataclass(frozen=True)
class Suspect:
    """A value that is stored as uncertain, and causes a warning."""

    value: Value
    reason: str


Result = Value | Bad | Suspect | None  # None: the device reports that it has no value, which is no warning


class DeviceUnavailable(Unavailable):
    """One device cannot be read, but the session remains usable."""


class NoConnection(Unavailable):
    """No device of the line can be reached."""


class WriteRefused(Refused):
    """A write has certainly changed nothing: it was not sent, or the device has rejected it."""


@dataclass(frozen=True)
class DriverOption:
    """An option of the stage's address. `parse` converts its text, and raises ValueError with a message."""

    parse: Callable[[str], Any] = str
    default: Any = None
    required: bool = False
    per_device: bool = False  # a column of `hosts` with this name overrides it


@dataclass(frozen=True)
class Point[AddressT]:
    """The location and the raw type of a value. Previews show `str(address)`."""

    address: AddressT
    type: builtins.type[bool | int | float | str] = float
    magnitude: int = 0  # bounds the absolute value of an integer; needed only if it can exceed an int64 once scaled
    read_only: str = ""  # why it cannot be written, with an optional hint after a semicolon
    can_release: bool = False  # the value `release` reaches `write` as None


@dataclass(frozen=True)
class Device:
    """`options` has the parsed value or the default of each of the driver's options."""

    name: str
    host: str  # empty for a local port
    port: int
    path: str  # the local port, or the part of the address after the host
    options: Mapping[str, Any]
    timeout_s: float  # longer than configured while a gateway may be busy with another device


def _suspended_s() -> float:
    return time_since_boot_s() - time.monotonic()


@dataclass(frozen=True)
class Deadline:
    """The time of `time.monotonic()` after which a write must not leave this machine."""

    at: float
    _suspended_before_s: float = field(default_factory=_suspended_s, init=False, repr=False, compare=False)

    @property
    def remaining_s(self) -> float:
        """Negative once the deadline has passed. A suspend counts, although it stops the monotonic clock."""
        return self.at + self._suspended_before_s - time_since_boot_s()

    def check(self) -> None:
        """Raise WriteRefused if the deadline has passed. Call it right before sending, with no wait in between."""
        if self.remaining_s <= 0:
            raise WriteRefused(TOO_LATE)

    @contextmanager
    def guard(self, connection: socket.socket) -> Iterator[None]:
        """Like `check`, around a request and its response on a TCP connection. Close it after any exception in them.

        TCP retransmits for minutes, even after its process has exited, so it would deliver the request when a broken
        network recovers. Here, closing discards the request. Linux also does so by itself at the deadline.
        """
        reset_on_close(connection, is_enabled=True)
        limit_unacknowledged(connection, max(1, int(1000 * self.remaining_s)))
        is_late = self.remaining_s <= 0
        if not is_late:
            yield
        with suppress(OSError):  # the device may have disconnected after its response
            reset_on_close(connection, is_enabled=False)
            limit_unacknowledged(connection, 0)
        if is_late:
            raise WriteRefused(TOO_LATE)


class Session[AddressT](Protocol):
    """The connection to one line. The poller makes one call at a time."""

    async def read(self, device: Device, points: Mapping[str, Point[AddressT]]) -> Mapping[str, Result]:
        """Return the unscaled result of each point, by field name.

        After any exception but `DeviceUnavailable`, the session is closed, so a late response is never misattributed.
        """

    async def close(self) -> None:
        """Release the connection, which may be broken."""


class WritingSession[AddressT](Session[AddressT], Protocol):
    """The session of a driver with `can_write`. Before and after a write, its `read` gets only that field."""

    async def write(self, device: Device, point: Point[AddressT], value: Any, deadline: Deadline) -> str | None:
        """Send an unscaled value of the point's type, once, and return when the device has acknowledged it.

        Return a reason if the value is known to have no effect. Raise WriteRefused only if nothing has changed. After
        any other exception, the outcome is unknown and the session is closed.
        """


class Driver[AddressT](ABC):
    """A polled protocol. Each stage creates one instance, without arguments."""

    default_port: ClassVar[int] = 0
    options: ClassVar[Mapping[str, DriverOption]] = {}
    applies_timeout: ClassVar[bool] = False  # to each response; otherwise the poller applies it to a whole `read`
    can_write: ClassVar[bool] = False  # its sessions are `WritingSession`s

    @abstractmethod
    def point(self, address: str, options: Mapping[str, Any]) -> Point[AddressT]:
        """Parse the definition of a field, without I/O. Raises ValueError with a message for the user."""

    def line(self, device: Device) -> Hashable:
        """Devices with equal lines share a session and take turns. Different lines are polled concurrently."""
        return device.host, device.port, device.path

    @abstractmethod
    async def connect(self, device: Device) -> Session[AddressT]:
        """Open a session for the line of this device."""


def plan_key(device: Device, points: Mapping[str, object]) -> Hashable:
    """Identifies the fields of a `read`, for a driver that keeps its requests. They are all of a device's, or one."""
    return (device.name, *points) if len(points) == 1 else device.name
