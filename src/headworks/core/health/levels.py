"""Maps a usage ratio to a health state. Pure."""

from headworks.model.health.tree import HealthState

HEADROOM_FRACTION = 0.3  # failure begins when this fraction of the headroom above the limit remains
HYSTERESIS = 0.02  # hysteresis: a state clears this far below its threshold, to avoid flapping


def failing_at(limit: float) -> float:
    """The failure threshold for a resource that is degraded at `limit`: 0.9 → 0.97."""
    return 1 - (1 - limit) * HEADROOM_FRACTION


def level(fraction: float, limit: float, *, was: HealthState = HealthState.OK) -> HealthState:
    """The state for a usage ratio. `was` is the previous state, for hysteresis."""
    hysteresis = min(HYSTERESIS, (1 - limit) * HEADROOM_FRACTION / 2)
    if fraction >= failing_at(limit) - (hysteresis if was is HealthState.FAILED else 0):
        return HealthState.FAILED
    if fraction >= limit - (hysteresis if was in (HealthState.FAILED, HealthState.DEGRADED) else 0):
        return HealthState.DEGRADED
    return HealthState.OK
