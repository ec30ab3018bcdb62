"""Evaluates the link state and packet loss of network interfaces. Pure.

An interface that was never connected is unused, not faulty. Every network drops a few packets, for instance those of
protocols that this machine does not use.
"""

from collections.abc import Callable

from headworks.core.health.readings_over_time import LINGER_S, RECENT_S, ReadingHistory
from headworks.foundation.sizes import percent, size
from headworks.model.health.machine_readings import Machine, NetworkInterface
from headworks.model.health.tree import HealthPart, HealthState, group, part

NETWORK = "network"
LOST_RATIO_MAX, LOST_PER_S_MAX = 0.01, 10.0  # both have to be exceeded
IDLE_KINDS = ("bridge",)  # disconnected whenever they have no members


def network(history: ReadingHistory) -> HealthPart:
    """Evaluate the `network` group."""
    if history.now.links is None:
        reason = f"network interfaces: {history.now.unreadable.get('links', 'not measured')}"
        return group("", NETWORK, [part(NETWORK, "interfaces", HealthState.UNKNOWN, reason, counted=False)], "")
    parts = [_link(history, link) for link in history.now.links]
    connected = [link.name for link in history.now.links if link.up]
    return group(
        "", NETWORK, parts, f"connected: {', '.join(connected[:5])}" if connected else "no active network interfaces"
    )


def _link(history: ReadingHistory, link: NetworkInterface) -> HealthPart:
    parent = f"{NETWORK}:{link.name}"
    parts = [_connection(history, link), *(_packet_loss(history, link, field) for field in ("errors", "dropped"))]
    received, sent = (_rate(history, link, field) or 0.0 for field in ("received_bytes", "sent_bytes"))
    ok_reason = f"{link.name} is receiving {size(received)}/s and sending {size(sent)}/s"
    ok_reason = ok_reason if link.up else f"{link.name} is not connected"
    values = {"received_bytes_per_second": round(received, 1), "sent_bytes_per_second": round(sent, 1)}
    assert all(child.id.startswith(parent) for child in parts)
    return group(NETWORK, link.name, parts, ok_reason, **values)


def _connection(history: ReadingHistory, link: NetworkInterface) -> HealthPart:
    parent = f"{NETWORK}:{link.name}"
    before = history.previous.get(f"{parent}:link")
    was_up = before is not None and (before.values.get("up") == 1.0 or before.state is HealthState.FAILED)
    if link.up:
        return part(parent, "link", HealthState.OK, f"{link.name} is connected", up=1.0)
    if was_up and link.kind not in IDLE_KINDS:
        return part(parent, "link", HealthState.FAILED, f"{link.name} has lost its connection", up=0.0)
    return part(parent, "link", HealthState.OK, f"{link.name} is not connected", up=0.0)


def _packet_loss(history: ReadingHistory, link: NetworkInterface, field: str) -> HealthPart:
    """Evaluate packet errors or drops. A burst counts for a minute."""
    parent = f"{NETWORK}:{link.name}"
    verb = {"errors": "has errors in", "dropped": "drops"}[field]
    worst = (0.0, 0.0)
    for age_s in (RECENT_S, LINGER_S):
        lost, packets = _rate(history, link, field, age_s) or 0.0, _rate(history, link, "packets", age_s) or 0.0
        worst = max(worst, (lost, min(1.0, lost / packets) if packets else 0.0))
    lost, ratio = worst
    is_bad = lost >= LOST_PER_S_MAX and ratio >= LOST_RATIO_MAX
    reason = f"{link.name} {verb} {percent(ratio)} of its packets ({lost:,.0f} per second)"
    if not is_bad:
        reason = f"{link.name} {verb} {lost:.3g} packets per second"
    state = HealthState.DEGRADED if is_bad else HealthState.OK
    return part(parent, field, state, reason, packets_per_second=lost, ratio=ratio)


def _rate(history: ReadingHistory, link: NetworkInterface, field: str, age_s: float = RECENT_S) -> float | None:
    value: Callable[[Machine], float | None] = lambda reading: next(  # noqa: E731
        (getattr(interface, field) for interface in reading.links or () if interface.name == link.name), None
    )
    return history.rate(value, age_s)
