"""Splits requests to fit the operation limits of an OPC UA server (OPC 10000-5, `OperationLimitsType`).

A server need not advertise its limits, so a request that it rejects for its size is also split.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from asyncua import ua
from asyncua.ua.uaerrors import UaError, UaStatusCodeError

OPERATIONS_MAX = 100  # in one request, whatever the server allows
BROWSE_REQUESTS_MAX = 4  # in flight
_TOO_LARGE = (
    "BadTooManyOperations",
    "BadTooManyMonitoredItems",
    "BadRequestTooLarge",
    "BadResponseTooLarge",
    "BadEncodingLimitsExceeded",
)


def status_of(error: UaStatusCodeError) -> ua.StatusCode:
    """The status with which a request failed."""
    return ua.StatusCode(error.code)


@dataclass
class OperationLimit:
    """The number of operations in a request to one service."""

    size: int = OPERATIONS_MAX

    async def send[Operation, Result](
        self, operations: Sequence[Operation], request: Callable[[list[Operation]], Awaitable[list[Result]]]
    ) -> list[Result | ua.StatusCode]:
        """One result for each operation, or a status if it is too large even on its own."""
        results: list[Result | ua.StatusCode] = []
        while batch := list(operations[len(results) : len(results) + self.size]):
            results += await self._send_batch(batch, request)
        return results

    async def _send_batch[Operation, Result](
        self, batch: list[Operation], request: Callable[[list[Operation]], Awaitable[list[Result]]]
    ) -> Sequence[Result | ua.StatusCode]:
        try:
            results = await request(batch) or []
        except UaStatusCodeError as error:
            status = status_of(error)
            if status.name not in _TOO_LARGE:
                raise
            if len(batch) == 1:
                return [status]
            half = (len(batch) + 1) // 2
            if status.name == "BadTooManyOperations":  # the others can be due to one large value
                self.size = min(self.size, half)
            return await self.send(batch[:half], request) + await self.send(batch[half:], request)
        if len(results) != len(batch):
            raise UaError(f"the server returned {len(results)} results for {len(batch)} operations")
        return results


@dataclass
class Limits:
    """The limits that a server has advertised or enforced in one session."""

    read: OperationLimit = field(default_factory=OperationLimit)
    monitor: OperationLimit = field(default_factory=OperationLimit)
    browse_requests: int = BROWSE_REQUESTS_MAX  # each may need a continuation point
    subscription_items: int = 1 << 32


def lowered(limit: int, advertised: object) -> int:
    """Apply a capability of the server. Zero, or no value, means that it sets no limit."""
    return min(limit, advertised) if isinstance(advertised, int) and advertised > 0 else limit
