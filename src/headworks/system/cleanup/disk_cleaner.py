"""Keeps the platform's disk usage below `disk_limit`, if one is set.

It measures the home once a minute, and more often while usage grows quickly. Above 85 % of the limit it deletes data
until usage is at 70 %: `removable.py` lists the candidates, and `core/cleanup.py` orders them. If that is not enough,
the platform's health reports it (`system/health/platform.py`). `api/monitoring/disk.py` serves the measurements.
"""

import asyncio
import math
import time
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from headworks.core import cleanup
from headworks.foundation.sizes import first_few, size
from headworks.home import Layout
from headworks.host.disk_usage import used_bytes
from headworks.model.events import HistoryEvent
from headworks.model.keys import PLATFORM_KEY
from headworks.model.state import State
from headworks.system.cleanup.release_retention import ReleaseRetention
from headworks.system.cleanup.removable import removable, remove
from headworks.system.context import SystemContext
from headworks.system.loop.tasks import repeat

OUTPUT_BYTES_MIN = 2 << 20  # per instance: two segments of the minimum size
UNREAD_FRACTION = 0.03  # of the limit, for each backlog of unread output
UNREAD_BYTES_MIN = 4 << 20  # lower bound for that share
HISTORY_BYTES_MIN = 32 << 20  # per journal
NAMED_MAX = 5
DISPLAY_NAMES = {  # display names for the parts of a home; the first matching prefix applies
    f"{Layout.UNITS}/": "output",
    f"{Layout.TOPICS}": "topics",
    f"{Layout.APPS}/": "apps",
    f"{Layout.STORE_FOLDER}": "store",
    f"{Layout.ARCHIVES}/": "archives",
    f"{Layout.SYSTEM_FOLDER}": "history",
}


class DiskUse(Struct, frozen=True):
    """A measurement in bytes per part of the home, with its monotonic timestamp."""

    sizes: Mapping[str, int]
    at: float
    took_s: float

    @property
    def used(self) -> int:
        """Total bytes in use."""
        return sum(self.sizes.values())


class DiskCleaner:
    """Measures disk usage and deletes the excess."""

    def __init__(self, context: SystemContext) -> None:
        self.home = Path(context.home)
        self.trouble = ""  # why usage cannot be kept below the limit
        self.latest: DiskUse | None = None
        self.output_bytes_max = math.inf  # output retained per instance
        self._shortened = (math.inf, math.inf)
        self._controller, self._history = context.controller, context.history
        self._output, self.retention = context.log_subscriptions.output, ReleaseRetention(context)
        self._changed = asyncio.Event()
        self._controller.on_commit.append(self._on_commit)

    @property
    def limit(self) -> int | None:
        """`disk_limit` of the applied configuration."""
        spec = self._controller.state.spec
        return spec.disk_limit_bytes if spec is not None else None

    def _on_commit(self, _: State, keys: set[str]) -> None:
        if PLATFORM_KEY in keys:
            self._changed.set()

    async def follow(self) -> None:
        """Run until cancelled."""
        await repeat(self._turn, self._changed)

    async def measure(self) -> DiskUse:
        """Measure the current usage."""
        started_at = time.monotonic()
        sizes = await asyncio.to_thread(used_bytes, self.home)
        return DiskUse(sizes, started_at, time.monotonic() - started_at)

    async def _turn(self) -> float | None:
        limit = self.limit
        if limit is None:
            self.latest, self.trouble = None, ""
            self._trim_output(math.inf, None)
            return None
        self._trim_output(self.output_bytes_max, limit)
        before, now = self.latest, await self.measure()
        excess = cleanup.excess_bytes(now.used, limit)
        remaining = await self._clean(now, excess) if excess else 0
        self.trouble = self._full_reason(now, limit) if remaining and now.used > limit else ""
        if now.used < limit * cleanup.FREE_FRACTION:
            self._trim_output(math.inf, limit)
            await asyncio.to_thread(self._history.shorten, math.inf)
        self.latest = now
        if excess and not remaining:
            return cleanup.CHECK_INTERVAL_S_MIN  # check whether that was enough
        previous = before or now
        return cleanup.next_check_s(now.used, previous.used, now.at - previous.at, limit, now.took_s)

    async def _clean(self, usage: DiskUse, excess: int) -> int:
        """Try to free `excess` bytes, and return the shortfall."""
        state = self._controller.state
        candidates = await asyncio.to_thread(lambda: list(removable(self.home, state, usage.sizes, self.retention)))
        deleted = []
        for candidate in cleanup.to_remove(candidates, excess):
            if await asyncio.to_thread(remove, self.home, candidate, self.retention, self._output):
                deleted.append(candidate)
        excess -= sum(candidate.size_bytes for candidate in deleted)
        removed = {Path(candidate.path).as_posix().removeprefix(f"{self.home.as_posix()}/") for candidate in deleted}
        logs = [
            used for part, used in usage.sizes.items() if part.startswith(f"{Layout.UNITS}/") and part not in removed
        ]
        names = [candidate.name for candidate in deleted]
        if excess > 0 and logs:
            allowed = cleanup.tightened_bytes_max(logs, excess, OUTPUT_BYTES_MIN, self.output_bytes_max)
            excess -= sum(max(0, used - int(allowed)) for used in logs)
            names += ["old output"] if math.isinf(self.output_bytes_max) else []
            self._trim_output(allowed, self.limit)
        if excess > 0:
            journals = await asyncio.to_thread(self._history.sizes)
            allowed = cleanup.log_bytes_max(journals, excess, HISTORY_BYTES_MIN)
            excess -= sum(max(0, used - allowed) for used in journals)
            await asyncio.to_thread(self._history.shorten, allowed)
        if names:
            self._report(names, usage.used)
        return max(0, excess)

    def _trim_output(self, bytes_max: float, limit: int | None) -> None:
        unread_max = max(limit * UNREAD_FRACTION, UNREAD_BYTES_MIN) if limit is not None else math.inf
        if self._shortened != (bytes_max, unread_max):
            self.output_bytes_max, self._shortened = bytes_max, (bytes_max, unread_max)
            self._output.shorten(bytes_max, unread_max)

    def _report(self, names: list[str], used: int) -> None:
        summary = first_few(names, NAMED_MAX)
        text = f"removed {summary} because disk usage reached {size(used)} of {size(self.limit)}"
        self._controller.report(HistoryEvent("DiskCleaned", "platform", time.time(), text, {"removed": names[:1000]}))

    def _full_reason(self, usage: DiskUse, limit: int) -> str:
        sizes = by_kind(usage.sizes)
        largest = ", ".join(
            f"{name} {size(used)}" for name, used in sorted(sizes.items(), key=lambda item: -item[1])[:3]
        )
        return (
            f"the platform uses {size(usage.used)} of {size(limit)} and nothing else can be removed; largest items: "
            f"{largest}"
        )


def by_kind(sizes: Mapping[str, int]) -> dict[str, int]:
    """Sum the sizes by category: topics, output, apps and so on."""
    totals = dict.fromkeys([*DISPLAY_NAMES.values(), "other"], 0)
    for part, used in sizes.items():
        totals[next((name for prefix, name in DISPLAY_NAMES.items() if part.startswith(prefix)), "other")] += used
    return totals
