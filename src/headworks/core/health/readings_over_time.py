"""Compares the newest reading with older ones, to derive rates and sustained conditions. Pure."""

from collections.abc import Callable, Sequence

from msgspec import Struct

from headworks.model.health.machine_readings import Machine
from headworks.model.health.tree import HealthPart, HealthState
from headworks.model.specs import HealthSettings

RECENT_S = 2.0  # minimum window for a current rate
LINGER_S = 60.0  # how long a burst counts
KEPT = 60  # readings per look-back window
ALL_RECENT_S = 10.0  # all readings of this age or newer are kept


class ReadingHistory(Struct, frozen=True):
    """The readings, oldest first, and the previous evaluation."""

    readings: Sequence[Machine]
    settings: HealthSettings = HealthSettings()
    previous: dict[str, HealthPart] = {}  # by id

    @property
    def now(self) -> Machine:
        """The newest reading."""
        return self.readings[-1]

    def before(self, age_s: float) -> Machine | None:
        """The newest reading that is at least `age_s` old."""
        return next((reading for reading in reversed(self.readings) if self.now.at_s - reading.at_s >= age_s), None)

    def rate(self, value: Callable[[Machine], float | None], age_s: float = RECENT_S) -> float | None:
        """A counter's increase per second over at least `age_s`, or None if unknown."""
        old = self.before(age_s)
        if old is None and age_s <= RECENT_S and self.now is not self.readings[0]:
            old = self.readings[0]  # the platform has just started
        if old is None:
            return None
        before, now = value(old), value(self.now)
        took_s = self.now.at_s - old.at_s
        return None if before is None or now is None or not took_s else max(0.0, now - before) / took_s

    def is_sustained(self, holds: Callable[[Machine], bool]) -> bool:
        """Whether a condition held in every reading for the `patience` period."""
        first = self.before(self.settings.patience_s)
        return first is not None and all(holds(reading) for reading in self.readings if reading.at_s >= first.at_s)

    def was(self, id: str) -> HealthState:
        """The previous state of a part, ignoring transient problems."""
        previous = self.previous.get(id)
        return previous.lasting_state if previous is not None else HealthState.OK


def with_reading(readings: Sequence[Machine], new: Machine, window_s: float) -> list[Machine]:
    """Append a reading, drop expired ones, and thin the older ones to about `KEPT` per window."""
    look_back_s = max(window_s, LINGER_S)
    apart_s = look_back_s / KEPT
    # `ReadingHistory.before` needs the newest reading outside the window.
    aged = sum(new.at_s - reading.at_s >= look_back_s for reading in readings)
    kept = readings[max(0, aged - 1) :]
    thinned: list[Machine] = []
    for reading in kept:
        if not thinned or new.at_s - reading.at_s < ALL_RECENT_S or reading.at_s - thinned[-1].at_s >= apart_s:
            thinned.append(reading)
    return [*thinned, new]
