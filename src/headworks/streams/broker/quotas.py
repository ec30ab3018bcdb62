"""Per-user limits on the bytes written and read per second, across all of a user's connections.

A user may burst one second's worth. After a larger request, the connection is paused until the average is back within
the quota. As in Apache Kafka, clients are throttled and never rejected.

Read next: `usage.py`, which reports the usage of quotas and limits.
"""

from dataclasses import dataclass
from functools import partial

from headworks.streams.access import AccessFile, BrokerUser
from headworks.streams.broker.pending_request import Connection, PendingRequest
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.broker.usage import Quota
from headworks.streams.protocol.fetch import Fetch
from headworks.streams.protocol.produce import Produce

BURST_MS = 1000


@dataclass
class Account:
    """One user's traffic in one direction. `paid_ms` is the time at which the average drops to the quota."""

    bytes: int = 0
    paid_ms: float = float("-inf")
    delayed_ms: float = 0.0

    def charge(self, size: int, rate: int | None, now_ms: int) -> int:
        """Count the bytes, and return the delay to impose in milliseconds."""
        self.bytes += size
        if rate is None:
            return 0
        before_ms = max(self.paid_ms, now_ms)
        self.paid_ms = max(self.paid_ms, now_ms - BURST_MS) + size * 1000 / rate
        self.delayed_ms += max(0.0, self.paid_ms - before_ms)
        return max(0, round(self.paid_ms - now_ms))


def rates_of(user: BrokerUser) -> dict[str, int | None]:
    """Bytes per second by direction; None means unlimited."""
    return {"write": user.write_rate, "read": user.read_rate}


class Quotas:
    """Meters all users, including those without a quota."""

    def __init__(self, access: AccessFile, loop: EventLoop) -> None:
        self._access, self._loop = access, loop
        self._accounts: dict[tuple[str, str], Account] = {}
        self._measured: tuple[int, dict[tuple[str, str], int]] = (loop.now_ms(), {})

    def count(self, user: BrokerUser, pending: PendingRequest) -> None:
        """Charge a request to its user's quota. Called before the handler."""
        if user.is_edge:
            return
        if pending.api is Produce:
            size = sum(len(records) for _, records in pending.request.batches)
            self._charge(pending.connection, "write", user.write_rate, size)
        elif pending.api is Fetch:
            if user.read_rate is not None and pending.request.bytes_max > user.read_rate:  # avoid pausing for minutes
                pending.request = pending.request._replace(bytes_max=user.read_rate)
            pending.on_answer = partial(self._charge, pending.connection, "read", user.read_rate)

    def _charge(self, connection: Connection, direction: str, rate: int | None, size: int) -> None:
        account = self._accounts.setdefault((connection.login.user, direction), Account())
        if wait_ms := account.charge(size, rate, self._loop.now_ms()):
            connection.pause(wait_ms)

    def usage(self) -> list[Quota]:
        """The usage of all users, with rates measured since the last call."""
        (measured_ms, before), now_ms = self._measured, self._loop.now_ms()
        self._measured = now_ms, {key: account.bytes for key, account in self._accounts.items()}
        quotas = []
        for name, user in sorted(self._access.now.users.items()):
            for direction, rate in rates_of(user).items():
                account = self._accounts.get((name, direction), Account())
                speed = (account.bytes - before.get((name, direction), 0)) * 1000 // max(1, now_ms - measured_ms)
                quotas.append(Quota(name, direction, rate, speed, account.bytes, round(account.delayed_ms / 1000, 3)))
        return quotas
