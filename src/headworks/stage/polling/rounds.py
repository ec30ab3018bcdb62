"""The poller's only way to poll: one call hands a driver the next device of every idle line.

The call does not wait. Each read ends by itself, so a slow device delays no other. A driver with the public interface
(`connector_api/polling/driver.py`) is adapted by `read_each`.
"""

from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from headworks.connector_api.polling.driver import Device, Driver, Point, Result
from headworks.stage.polling.line_session import LineSession


class DeviceRead(Protocol):
    """The poll of one device, which has the turn on its line. Call exactly one of the methods."""

    session: LineSession
    device: Device
    points: Mapping[str, Point[Any]]

    def finish(self, results: Mapping[str, Result]) -> None:
        """End it with the results, from a later callback of the event loop."""

    def fail(self, error: Exception) -> None:
        """End it as if `Session.read` had raised this."""

    def run_in_task(self) -> None:
        """Leave it to `Session.read`, after connecting if necessary."""


ReadRound = Callable[[Sequence[DeviceRead]], None]


class RoundDriver[AddressT](Driver[AddressT]):
    """A driver that needs no task for each device. It applies the timeout itself."""

    applies_timeout = True

    @abstractmethod
    def read_round(self, reads: Sequence[DeviceRead]) -> None:
        """Begin reads on different lines. Closing a session abandons its read."""


def read_each(reads: Sequence[DeviceRead]) -> None:
    """The round of a driver that only has sessions."""
    for read in reads:
        read.run_in_task()


def read_round_of(driver: Driver[Any]) -> ReadRound:
    """The function that begins a round."""
    return driver.read_round if isinstance(driver, RoundDriver) else read_each
