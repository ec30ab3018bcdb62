"""The input of triggered runs: the records of a topic or files of a directory that match a trigger.

An `InputItem` refers to one of them, and a `TriggerInput` to all those of one run. The state holds only references; a
run receives the content when it starts (system/scheduling/input_watcher.py).

| | `source` | `place` | `number` | `at` |
|---|---|---|---|---|
| records | topic | partition | offset | record timestamp |
| files | directory, ending with `/` | relative path | a *mark* of path, inode, time and size | modification time |

Read next: core/scheduling/data_triggers.py.
"""

from itertools import groupby
from typing import Protocol

import msgspec

INPUT_NAMES_BYTES_MAX = 65_536  # total size of pending names; exceeded only to reach a trigger's `count`
INPUT_ITEMS_MAX = 500  # pending per trigger, and therefore per run; the rest stays in the source
EVENTS_TOPIC = "events"  # the built-in topic that lets triggers consume `hw events`
TRIGGER_GROUP = "trigger."  # plus a unit name: the consumer group that shows its data trigger's progress
OFFSETS_TEXT_MAX = 60  # characters in a displayed list of offsets


class InputItem(msgspec.Struct, frozen=True, array_like=True):
    """A matching record or file. `at` is wall clock, and never later than its discovery."""

    place: str
    number: int
    at: float


class TriggerInput(msgspec.Struct, frozen=True):
    """The input of one run."""

    source: str
    items: tuple[InputItem, ...] = msgspec.field(default=(), name="arrivals")  # empty: the run reports their absence

    @property
    def is_files(self) -> bool:
        """Whether the items are files rather than records."""
        return self.source.endswith("/")

    def __str__(self) -> str:
        """A summary: `3 records from plc.raw (0:17-18 1:4)`, `inbox/a.csv and 2 more`."""
        count = len(self.items)
        if not count:
            return f"no input from {self.source}"
        if self.is_files:
            return f"{self.source}{self.items[0].place}" + (f" and {count - 1} more" if count > 1 else "")
        ranges = offsets(self.items)
        shown = ranges if len(ranges) <= OFFSETS_TEXT_MAX else f"{ranges[:OFFSETS_TEXT_MAX]}…"
        return f"{count} record{'s' if count > 1 else ''} from {self.source} ({shown})"


class WatchedInput(msgspec.Struct, frozen=True):
    """The state of a data or file trigger. Every match is in `pending`, was given to a run, or lies after `places`."""

    places: dict[str, int] = {}  # topics: the next offset of each partition; files: the marks of known ones …
    pending: tuple[InputItem, ...] = ()
    last_at: float = 0.0  # steady: the last match, or when the wait for one began
    silent: bool = False  # it has fired for the absence of input; the next match resets this
    older: str = ""  # … except the older ones, in the file of this name (system/scheduling/new_files.py)


class HasInput(Protocol):
    """A run or a queued start."""

    @property
    def nominal_at(self) -> float | None: ...
    @property
    def trigger_input(self) -> TriggerInput | None: ...
    @property
    def arguments(self) -> tuple[str, ...]: ...
    @property
    def after(self) -> tuple[str, ...]: ...


class RunInput(msgspec.Struct, frozen=True):
    """The input of a run, kept so that another run can repeat it (`hw run NAME --again RUN`)."""

    run: str
    nominal_at: float | None = None
    trigger_input: TriggerInput | None = msgspec.field(default=None, name="footprint")
    arguments: tuple[str, ...] = ()
    after: tuple[str, ...] = ()  # the runs of other units that it starts after

    @property
    def is_empty(self) -> bool:
        """Whether a new run does the same work anyway."""
        return self.trigger_input is None and self.nominal_at is None and not self.arguments and not self.after

    def is_part_of(self, other: HasInput) -> bool:
        """Whether a run or start has all of this input."""
        trigger_input = other.trigger_input
        if (self.nominal_at, self.arguments, self.after) != (other.nominal_at, other.arguments, other.after):
            return False
        if self.trigger_input is None or trigger_input is None:
            return self.trigger_input is trigger_input and not self.is_empty
        return self.trigger_input.source == trigger_input.source and set(self.trigger_input.items) <= set(
            trigger_input.items
        )


class MovedMarks(msgspec.Struct, frozen=True):
    """Marks that moved from `WatchedInput.places` to the file `new`, which also has all marks of the file `old`."""

    old: str
    new: str
    marks: tuple[str, ...]


def mark(number: int) -> str:
    """Format a file's number as a key of `WatchedInput.places`."""
    return f"{number:x}"


def offsets(arrivals: tuple[InputItem, ...]) -> str:
    """Format offset ranges by partition: `0:17-19,25 1:4`."""
    parts = []
    ordered = sorted(arrivals, key=lambda item: (int(item.place), item.number))
    for partition, group in groupby(ordered, key=lambda item: item.place):
        spans: list[list[int]] = []
        for item in group:
            if spans and item.number == spans[-1][1] + 1:
                spans[-1][1] = item.number
            else:
                spans.append([item.number, item.number])
        parts.append(f"{partition}:" + ",".join(f"{a}-{b}" if b > a else f"{a}" for a, b in spans))
    return " ".join(parts)
