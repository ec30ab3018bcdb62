"""The data types of values: a *reading* is what a source reports, a *value* is the latest reading of a name.

`at` is the source's timestamp in seconds since the epoch, and defaults to the time of arrival. `quality` is the
source's own assessment, in the usual industrial terms: good, uncertain or bad.

Sources send many readings, so each is encoded as an array, `[name, value, at, quality]`. The last two are optional.

Read next: `embedded.py`, and `model/report_limits.py` for the valid names and values.
"""

import re
import sys
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import translate
from itertools import repeat
from typing import Any

import msgspec

from headworks.model.signals.devices import DeviceState
from headworks.model.signals.validity import Quality

Scalar = float | int | bool | str | None
_WILDCARD = re.compile(r"[*?[]")


class Reading(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A value as reported by its source."""

    name: str
    value: Scalar
    at: float | None = None
    quality: Quality = "good"


class ReadingColumns(msgspec.Struct, frozen=True):
    """Several readings. A single time or quality applies to all of them."""

    names: list[str]
    values: list[Scalar]
    times: float | list[float]
    qualities: Quality | list[Quality]

    def __post_init__(self) -> None:
        columns = self.values, self.times, self.qualities
        if any(isinstance(column, list) and len(column) != len(self.names) for column in columns):
            raise ValueError("the columns differ in length")

    def fields(self) -> list[Iterable[Any]]:
        """A column for each field of `Reading`."""
        columns = self.names, self.values, self.times, self.qualities
        return [column if isinstance(column, list) else repeat(column) for column in columns]


class Value(msgspec.Struct, frozen=True, gc=False):
    """The latest reading of a name. `seq` increases with each reading that the engine accepts.

    The API adds the `state` of its device to a value that a live source has published.
    """

    name: str
    value: Scalar
    at: float
    quality: Quality
    by: str
    seq: int
    state: DeviceState | msgspec.UnsetType = msgspec.UNSET


class SetResult(msgspec.Struct, frozen=True):
    """The result of a batch: the number of readings `taken`, and the reason for each refused one."""

    taken: int
    refused: dict[str, str] = {}


class Changes(msgspec.Struct, frozen=True):
    """Values for a watcher, in `seq` order, and the number of older ones that were dropped because it was slow."""

    values: list[Value]
    lost: int = 0


def matcher(patterns: Sequence[str]) -> Callable[[str], bool]:
    """Compile glob patterns such as `plc.*` into a predicate. An empty list matches every name."""
    if not patterns or "*" in patterns:
        return lambda _: True
    combined = re.compile("|".join(translate(pattern) for pattern in patterns))
    return lambda name: combined.match(name) is not None


def matching_names(names: Sequence[str], patterns: Sequence[str], after: str = "") -> Iterator[str]:
    """The sorted `names` that match and follow `after`. It visits only those that begin like one of the patterns."""
    matches = matcher(patterns)
    position = bisect_right(names, after)
    for start, stop in sorted(_range_of(names, pattern) for pattern in patterns or ["*"]):
        yield from filter(matches, map(names.__getitem__, range(max(start, position), stop)))
        position = max(position, stop)


def _range_of(names: Sequence[str], pattern: str) -> tuple[int, int]:
    prefix = _WILDCARD.split(pattern, maxsplit=1)[0]
    last = prefix if prefix == pattern else prefix + chr(sys.maxunicode)
    return bisect_left(names, prefix), bisect_right(names, last)
