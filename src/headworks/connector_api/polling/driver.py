"""The interface between the poller and a protocol. It is public: see docs/devices/drivers.md.

A driver owns addresses, the grouping of requests, and decoding. The poller owns everything else.
"""

import builtins
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, ClassVar, Protocol

from headworks.errors import Unavailable

Value = bool | int | float | Decimal | str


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


@dataclass(frozen=True)
class Device:
    """`options` has the parsed value or the default of each of the driver's options."""

    name: str
    host: str  # empty for a local port
    port: int
    path: str  # the local port, or the part of the address after the host
    options: Mapping[str, Any]
    timeout_s: float  # longer than configured while a gateway may be busy with another device


class Session[AddressT](Protocol):
    """The connection to one line. The poller makes one call at a time."""

    async def read(self, device: Device, points: Mapping[str, Point[AddressT]]) -> Mapping[str, Result]:
        """Return the unscaled result of each point, by field name.

        After any exception but `DeviceUnavailable`, the session is closed, so a late response is never misattributed.
        """

    async def close(self) -> None:
        """Release the connection, which may be broken."""


class Driver[AddressT](ABC):
    """A polled protocol. Each stage creates one instance, without arguments."""

    default_port: ClassVar[int] = 0
    options: ClassVar[Mapping[str, DriverOption]] = {}
    applies_timeout: ClassVar[bool] = False  # to each response; otherwise the poller applies it to a whole `read`

    @abstractmethod
    def point(self, address: str, options: Mapping[str, Any]) -> Point[AddressT]:
        """Parse the definition of a field, without I/O. Raises ValueError with a message for the user."""

    def line(self, device: Device) -> Hashable:
        """Devices with equal lines share a session and take turns. Different lines are polled concurrently."""
        return device.host, device.port, device.path

    @abstractmethod
    async def connect(self, device: Device) -> Session[AddressT]:
        """Open a session for the line of this device."""
