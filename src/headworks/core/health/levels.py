"""Maps a usage ratio to a health state. Pure."""

from __future__ import annotations

from headworks.model.health import HealthState

LAST_PART = 0.3  # failure begins when this fraction of the headroom above the limit remains
CALM = 0.02  # hysteresis: a state clears this far below its threshold, to avoid flapping


def failing_at(limit: float) -> float:
    """The failure threshold for a resource that is degraded at `limit`: 0.9 → 0.97."""
    return 1 - (1 - limit) * LAST_PART


def level(share: float, limit: float, *, was: HealthState = HealthState.OK) -> HealthState:
    """The state for a usage ratio. `was` is the previous state, for hysteresis."""
    hysteresis = min(CALM, (1 - limit) * LAST_PART / 2)
    if share >= failing_at(limit) - (hysteresis if was is HealthState.FAILED else 0):
        return HealthState.FAILED
    if share >= limit - (hysteresis if was in (HealthState.FAILED, HealthState.DEGRADED) else 0):
        return HealthState.DEGRADED
    return HealthState.OK
