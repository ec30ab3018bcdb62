"""Window boundaries. Pure.

Windows of whole days follow the calendar of a time zone, so a day can have 23 or 25 hours. All others are aligned to
the Unix epoch.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import NamedTuple

from headworks.errors import Refused
from headworks.schedules.zones import zone_info

DAY_MS = 86_400_000
WEEK_MS = 7 * DAY_MS
THURSDAY, MONDAY = 0, 4  # in days since the epoch
_EPOCH = datetime(1970, 1, 1)


class WindowGrid(NamedTuple):
    """Divides time into tumbling windows."""

    length_ms: int
    zone: str = "UTC"
    week_start: int = MONDAY

    def bounds(self, time_ms: int) -> tuple[int, int]:
        """The inclusive start and the exclusive end of the window that contains a timestamp."""
        days, rest_ms = divmod(self.length_ms, DAY_MS)
        if rest_ms:
            start_ms = time_ms - time_ms % self.length_ms
            return start_ms, start_ms + self.length_ms
        day = time_ms // DAY_MS + 1  # no zone is further ahead of UTC
        day -= (day - (0 if days % 7 else self.week_start)) % days
        while self._midnight_ms(day) > time_ms:
            day -= days
        return self._midnight_ms(day), self._midnight_ms(day + days)

    def continuing(self, closed_ms: int) -> WindowGrid:
        """The grid of a stage whose last window ended at `closed_ms`: a series of epoch-aligned UTC weeks continues."""
        if self.zone == "UTC" and closed_ms and not closed_ms % WEEK_MS:
            return self._replace(week_start=THURSDAY)
        return self

    def _midnight_ms(self, day: int) -> int:
        return round((_EPOCH + timedelta(days=day)).replace(tzinfo=zone_info(self.zone)).timestamp() * 1000)


def grid_of(window_s: float, environment: Mapping[str, str]) -> WindowGrid:
    """The grid of a stage. A unit's `zone` is in its TZ variable."""
    grid = WindowGrid(round(window_s * 1000), environment.get("TZ", "").removeprefix(":") or "UTC")
    try:
        grid.bounds(0)
    except ValueError as error:
        raise Refused(str(error), hint="daily windows follow TZ; remove it from `env` and set `zone`") from error
    return grid
