"""The parameters of a chart, and their limits. Times are Unix seconds."""

import re
from math import ceil, floor
from typing import Annotated

from msgspec import Meta, Struct

from headworks.foundation.redact import MARK

NAME_CHARS_MAX = 200
FIELDS_MAX, SERIES_MAX = 8, 64
TIME_S_MAX = 10**10
PIXELS_MIN, PIXELS_USUAL, PIXELS_MAX = 50, 1000, 4000
RECORD_TIME = "timestamp"
Seconds = Annotated[float, Meta(ge=-TIME_S_MAX, le=TIME_S_MAX)]


class TopicSignal(Struct, frozen=True, forbid_unknown_fields=True):
    """`field` has no prefix. An empty key stands for the records without one."""

    topic: Annotated[str, Meta(min_length=1)]
    key: str
    field: Annotated[str, Meta(min_length=1)]
    node: str = ""


class Selection(Struct, frozen=True, forbid_unknown_fields=True):
    """Determines the points of a record. `fields`, `time` and `by` may be paths such as `value.tank.level`."""

    fields: Annotated[tuple[str, ...], Meta(max_length=FIELDS_MAX)] = ()
    time: str = RECORD_TIME
    by: str = "key"  # or "none"
    key: str = ""
    where: str = ""
    names: Annotated[tuple[str, ...], Meta(max_length=SERIES_MAX)] = ()  # only the series with these names
    node: str | None = None  # only the signals of this node, in a `per_node` topic

    @property
    def exact_keys(self) -> tuple[str, ...]:
        """The only keys that can match, if they are known. A redacted, escaped or shortened name hides its key."""
        keys = self.names if self.by == "key" else ()
        if self.key and not re.search(r"[*?\[]", self.key):
            keys = (self.key,)
        is_hidden = any(MARK in key or "\\x" in key or key.startswith("{'base64'") for key in keys)
        return keys if not is_hidden and all(0 < len(key) < NAME_CHARS_MAX for key in keys) else ()

    @property
    def key_prefixes(self) -> tuple[str, ...]:
        """Every matching key starts with one of these."""
        return self.exact_keys or (re.split(rf"[*?\[{MARK[0]}]", self.key)[0],)


class ChartRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """`last_s`, `since` and `until` apply to record timestamps, and `zoom` to the time axis.

    With `signals` or a `width` in pixels, the series have the shape of `tracing.py`.
    """

    topic: str = ""
    archive: str = ""  # a stage
    history: bool = False  # also read the archive of the topic, if it has one
    partition: int | None = None
    selection: Selection = Selection()
    last_s: Seconds | None = None
    since: Seconds = -TIME_S_MAX
    until: Seconds = TIME_S_MAX
    zoom: tuple[Seconds, Seconds] | None = None
    signals: Annotated[tuple[TopicSignal, ...], Meta(max_length=SERIES_MAX)] = ()
    width: Annotated[int, Meta(ge=0)] = 0

    @property
    def pixels(self) -> int:
        """The width, within its limits."""
        return min(max(self.width or PIXELS_USUAL, PIXELS_MIN), PIXELS_MAX)

    @property
    def has_end(self) -> bool:
        """Otherwise it follows the present."""
        return self.zoom is not None or self.until < TIME_S_MAX

    @property
    def selects_signals(self) -> bool:
        """Whether each series has all readings of one device, at their timestamps."""
        selection = self.selection
        if selection.time != RECORD_TIME or selection.where or self.partition is not None:
            return False
        return selection.by == "key" or (selection.by == "none" and len(selection.exact_keys) == 1)

    @property
    def visible(self) -> range:
        """The milliseconds on the time axis."""
        start, end = self.zoom or (-TIME_S_MAX, TIME_S_MAX)
        return range(floor(start * 1000), ceil(end * 1000) + 1)

    def period(self, now: float) -> range:
        """The record timestamps to read, in milliseconds. A zoom on them replaces the other bounds."""
        if self.zoom and self.selection.time == RECORD_TIME:
            return self.visible
        return range(round(1000 * (now - self.last_s if self.last_s else self.since)), round(1000 * self.until))
