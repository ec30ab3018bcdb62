"""The latest reading of each named value, such as a tank level, with its timestamp and quality.

    values = await embedded.open_values(home / "runtime/data")
    await values.set([Reading("plc.level", 1.62, time.time())], by="main/plc-poller")
    [level] = await values.get(["plc.level"])
    watch = await values.watch(["plc.*"])
    while True:
        changes = await watch.next()               # a snapshot first, then updates

Every engine guarantees the following (tests/contracts/values):

* The last reading to arrive wins, regardless of its timestamp, because a source's clock may be set back.
* `set` stores the valid readings of a batch and reports why it rejected the others.
* A watcher receives all matching values, then each later reading in order. A slow watcher loses the oldest readings and
  receives their count. It never blocks a writer and always receives the latest reading of each name.
* Memory is bounded by limits on names, string sizes and each watcher's queue.
* No history is kept, and durability depends on the engine. Data that must not be lost belongs in a topic.

See `types.py` for the data types, and `embedded.py` and `redis.py` for the engines. `headworks/signals/` has the
readings of live sources by topic and key.
"""

from collections.abc import Sequence
from typing import Protocol

from headworks.model.signals.validity import Quality
from headworks.values.types import Changes, Reading, Scalar, SetResult, Value, matcher

__all__ = ["Changes", "Engine", "Quality", "Reading", "Scalar", "SetResult", "Value", "Watch", "matcher"]


class Watch(Protocol):
    """A subscription to values. Close it when you are done."""

    async def next(self) -> Changes:
        """Wait for changes and return them. Raises `Unavailable` once the watch or the engine is closed."""

    def close(self) -> None:
        """Stop watching; callers that wait in `next` get an error."""


class Engine(Protocol):
    """Latest readings by name."""

    async def set(self, readings: Sequence[Reading], by: str) -> SetResult:
        """Store a batch of readings, in order. `by` is recorded but never verified."""

    async def get(self, names: Sequence[str]) -> list[Value]:
        """The values of these names; unknown ones are left out."""

    async def names(self) -> Sequence[str]:
        """All names, in any order."""

    async def list(self, patterns: Sequence[str] = (), *, after: str = "", limit: int = 1000) -> list[Value]:
        """The values whose names match and sort after `after`, in name order."""

    async def watch(self, patterns: Sequence[str] = ()) -> Watch:
        """Watch the matching names, including those that do not exist yet."""

    async def forget(self, names: Sequence[str]) -> int:
        """Remove names, and return how many existed. Watchers are not notified."""

    def statistics(self) -> dict[str, int]:
        """Counters since the engine was opened, and current sizes."""

    async def close(self) -> None:
        """Save the values and end all watches."""
