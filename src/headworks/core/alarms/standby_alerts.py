"""Takes over the alerts of an unavailable server, so that they stay listed and still escalate. Pure.

Servers know each other's open alerts from `alert_exchange.py`. A standby copy is stored only once its server is
unavailable, and lasts as long as the original, so that a destination that was paged also receives the recovery.
"""

from collections.abc import Container, Iterable

from msgspec.structs import replace

from headworks.core.alarms.notifications import as_reported
from headworks.model.alarms.alerts import Alert
from headworks.names import split_node

TAKEOVER_S = 3.0  # outlasts a reconnection to the cluster store


class StandbyAlerts:
    """The last known alerts of the other servers. `unavailable`: the servers whose alerts this one escalates."""

    def __init__(self) -> None:
        self.unavailable: set[str] = set()
        self._known: dict[str, dict[str, Alert]] = {}
        self._due_at: dict[str, float] = {}

    def record(self, server: str, alerts: Iterable[Alert]) -> bool:
        """Store a server's own alerts, and return whether they have changed."""
        previous = self._known.get(server)
        copies = (as_reported(alert, server) for alert in alerts)
        self._known[server] = {
            copy.problem.about: replace(copy, problem=replace(copy.problem, is_standby=True), is_quiet=True)
            for copy in copies
        }
        return self._known[server] != previous

    def observe(self, silent: Iterable[str], steady: float) -> float | None:
        """Note the servers without a heartbeat, and return the delay until the next takeover."""
        self._due_at = {server: self._due_at.get(server, steady + TAKEOVER_S) for server in silent}
        self.unavailable = {server for server, at in self._due_at.items() if at <= steady}
        return min((at - steady for at in self._due_at.values() if at > steady), default=None)

    def missing(self, stored: Container[str]) -> tuple[Alert, ...]:
        """The copies to store now. They keep the times and the acknowledgement of the original."""
        known = (self._known.get(server, {}) for server in sorted(self.unavailable))
        return tuple(copy for copies in known for id, copy in copies.items() if id not in stored)

    def has_ended(self, copy: Alert) -> bool:
        """Whether the server has reported that this episode is over."""
        id = copy.problem.about
        known = self._known.get(split_node(id)[1])
        return known is not None and (id not in known or known[id].since_at != copy.since_at)
