"""The recent pace of a counter, against which `counters.py` judges each step. Pure.

It consists of the maxima of whole UTC days, so it does not depend on how the readings are divided into runs. It has
every rise, even a doubtful one, so that it follows a lasting change.

The busiest day is disregarded after two days with a rise, and the two busiest after four. If the largest steps
of three days are 5, 30000 and 6, the pace is 6, and a step above 60 is a leap. Before that, the counter is *new*, and
a leap is 100 times its pace.
"""

from headworks.history.files.file_names import DAY_MS
from headworks.model.signals.counters import LEAP_FACTOR, Pace

PACE_DAYS = 7  # before the current one
DISREGARDED_DAYS_MAX = 2
ESTABLISHED_LEAP_FACTOR = 10
_NONE = Pace()


class RecentPace:
    """Times must not decrease."""

    def __init__(self) -> None:
        self._day, self._today = 0, Pace()
        self._earlier = dict[int, Pace]()  # by day
        self._ranking: list[Pace] | None = None

    def add(self, time_ms: int, pace: Pace) -> None:
        """Account for steps that end at this time."""
        self._move_to(time_ms)
        self._today = pace if self._today is _NONE else self._today.joined(pace)

    def largest_step(self, time_ms: int) -> float:
        """Of all days, or 0 if the counter has not risen."""
        self._move_to(time_ms)
        return max(self._ranked[0].step, self._today.step)

    def ordinary_step_max(self, time_ms: int) -> float:
        """No step up to this size is a leap on this day, whatever its other steps are."""
        self._move_to(time_ms)
        steps = sorted([pace.step for pace in self._earlier.values()])
        return ESTABLISHED_LEAP_FACTOR * steps[-self._counted_rank] if steps else 0.0

    def usual(self, time_ms: int) -> tuple[Pace, float]:
        """The pace, and the factor by which a leap exceeds it."""
        self._move_to(time_ms)
        today, (*disregarded, usual) = self._today, self._ranked
        if not disregarded:
            return usual.joined(today), LEAP_FACTOR
        lower = Pace(min(today.step, disregarded[-1].step), min(today.rate, disregarded[-1].rate))
        return usual.joined(lower), ESTABLISHED_LEAP_FACTOR

    def _move_to(self, time_ms: int) -> None:
        if (day := time_ms // DAY_MS) == self._day:
            return
        if self._today.step:
            self._earlier[self._day] = self._today
        self._day, self._today, self._ranking = day, _NONE, None
        while self._earlier and (oldest := next(iter(self._earlier))) < day - PACE_DAYS:
            del self._earlier[oldest]

    @property
    def _counted_rank(self) -> int:
        return 1 + min(DISREGARDED_DAYS_MAX, len(self._earlier) // 2)

    @property
    def _ranked(self) -> list[Pace]:
        """The largest steps and rates of the earlier days, down to the first that counts."""
        if self._ranking is None:
            columns = zip(_NONE, *self._earlier.values(), strict=True)
            self._ranking = list(map(Pace, *(sorted(values, reverse=True)[: self._counted_rank] for values in columns)))
        return self._ranking
