"""The kinds of trigger that start a unit. `specs.UnitSpec.triggers` holds any number of them.

Read next: `core/scheduling/fire_times.py` computes the occurrences of a schedule, and
`core/scheduling/fire_triggers.py` decides what to do with each.
"""

import re
from typing import Literal

import msgspec

from headworks.schedules.calendar import Blackout, DayRule, Window
from headworks.schedules.clock_change import CRON_RULE, ClockChange

Missed = Literal["skip", "latest", "earliest", "all"]
Overlap = Literal["skip", "buffer_one", "buffer_all", "cancel_other", "terminate_other", "allow_all"]
Condition = Literal["started", "ready", "succeeded", "failed", "completed"]
Mode = Literal["each", "batch", "coalesce"]


class TimeTrigger(msgspec.Struct, frozen=True, kw_only=True):
    """The policies for occurrences that fall due while the unit is busy or the system process is down."""

    missed: Missed = "latest"
    missed_within_s: float | None = None  # older missed occurrences are never started; None: no limit
    overlap: Overlap = "skip"
    start_within_s: float | None = None  # a start that waited longer is dropped
    offset_s: float = 0.0  # `spread:` shifts every occurrence by a fixed offset, derived from the unit's name


class OnStart(msgspec.Struct, frozen=True, tag="on-start"):
    """Fires once per platform start: the first `up` after a completed `down` or a reboot."""


class Manual(msgspec.Struct, frozen=True, tag="manual"):
    """The unit starts only on request."""


class Cron(TimeTrigger, frozen=True, tag="cron", cache_hash=True):
    """Fires according to a cron expression, evaluated in `zone` (an IANA name)."""

    expression: str
    zone: str = "UTC"
    seed: str = ""  # for `H` in the expression
    clock: ClockChange = CRON_RULE
    days: DayRule | None = None
    blackouts: tuple[Blackout, ...] = ()


class Every(TimeTrigger, frozen=True, tag="every", cache_hash=True, gc=False):
    """Fires at multiples of `every_s` since the epoch or, with `pause`, that long after the last run ended."""

    every_s: float
    pause: bool = False


class Hours(msgspec.Struct, frozen=True, tag="hours"):
    """A service runs within its window, and is restarted at the window's restart times."""

    window: Window


class After(msgspec.Struct, frozen=True, tag="after"):
    """Fires when all of the units (full names), or `any` of them, have met their condition.

    Each start of this unit resets the trigger. Events older than `within_s` are ignored.
    """

    units: dict[str, Condition]
    overlap: Overlap = "buffer_one"
    any: bool = False
    within_s: float | None = None


class StoreChange(msgspec.Struct, frozen=True, tag="change"):
    """Fires when a store entry at or below `prefix` changes. Changes while the unit is busy cause one start."""

    prefix: str
    overlap: Overlap = "buffer_one"


class InputTrigger(msgspec.Struct, frozen=True, kw_only=True):
    """Determines when arriving input starts a run, and which items the run receives.

    `each` starts a run for every `count` items, which must arrive within `within_s` if that is set. `batch` fires at
    `count` items, or `within_s` after the first. `coalesce` fires when `each` would, with all pending items.
    """

    mode: Mode = "each"
    count: int = 1
    within_s: float | None = None
    absent_s: float | None = None  # instead, fire when nothing has arrived for this long


class Data(InputTrigger, frozen=True, tag="data"):
    """Matches the records of a topic by key pattern and predicate (`model/scheduling/predicate.py`)."""

    topic: str
    key: str = ""  # a glob pattern; empty: any record
    where: str = ""
    formerly: str = ""  # the full name of the task whose queue it continues
    start: Literal["", "oldest", "newest"] = ""  # of a new trigger; empty: newest, unless that drops a queue

    @property
    def source(self) -> str:
        """The watched topic. A changed trigger with the same source resumes at its predecessor's position."""
        return self.topic


class File(InputTrigger, frozen=True, tag="file"):
    """Matches files by `pattern` below `folder` (ending with `/`), once they are unchanged for `stable_s`."""

    folder: str
    pattern: str
    stable_s: float = 5.0
    size_min: int = 0  # bytes

    @property
    def source(self) -> str:
        """The watched directory."""
        return self.folder


Trigger = OnStart | Manual | Cron | Every | Hours | After | StoreChange | Data | File


def any_case(pattern: str) -> str:
    """Make a glob pattern case-insensitive: `*.csv` becomes `*.[cC][sS][vV]`."""

    def other_cases(first: str, last: str) -> str:
        """The opposite-case forms of the letters in a range, unless the range contains them."""
        swapped = (chr(code).swapcase() for code in range(ord(first), ord(last) + 1))
        return "".join(char for char in swapped if len(char) == 1 and not first <= char <= last)

    def either_case(part: re.Match[str]) -> str:
        if len(text := part[0]) == 1:
            return f"[{text}{other_cases(text, text)}]" if other_cases(text, text) or text == "[" else text
        begin = "[!" if text[1] == "!" else "["  # a character class: extend each of its letters and ranges
        return (
            begin
            + re.sub(r".-.|.", lambda match: match[0] + other_cases(match[0][0], match[0][-1]), text[len(begin) : -1])
            + "]"
        )

    return re.sub(r"\[!?+\]?+[^\]/]*\]|.", either_case, pattern)
