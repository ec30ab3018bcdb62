"""The data model of the live view: platform state and UI state.

Read next: `control.py` (key handling), `picture.py` (rendering).
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from headworks.client import Answer
from headworks.client.responses import EventShape, PauseShape, UnitShape

# The views of the lower pane, and the targets of the keyboard focus.
OUTPUT, WHY, HEALTH = "output", "why", "health"
LIST, PANE, FULL = "list", "pane", "full"


@dataclass(frozen=True, slots=True)
class PlatformState:
    """The latest responses of the platform's API."""

    name: str = ""
    host: str = ""  # the machine that it runs on
    units: Mapping[str, UnitShape] = field(default_factory=dict)  # entries of `hw.ps/1` by the instance's full name
    problems: Answer = field(default_factory=dict)  # hw.problems/1
    health: Answer = field(default_factory=dict)  # hw.health/1
    why: Answer = field(default_factory=dict)  # hw.why/1 of the selected instance, or `error`
    ends: Mapping[str, EventShape] = field(default_factory=dict)  # the exit event of each run of the selected instance
    starts: Mapping[str, float] = field(default_factory=dict)  # the next scheduled start of each unit
    pauses: Sequence[PauseShape] = ()  # of hw.pauses/1
    trouble: str = ""  # why the platform cannot persist its state
    away: str = ""  # why the system process is unavailable


class OutputLine(NamedTuple):
    """One line of output, ready for a terminal."""

    run: str
    text: str
    at: float = 0.0
    is_bad: bool = False  # from stderr, or a marker for dropped lines
    offset: int = -1  # in the instance's log; -1 in merged output


@dataclass(frozen=True, slots=True)
class OutputText:
    """The buffered output of one instance, or the latest output of all.

    `first` is the number of the first line. Older lines that are loaded later get lower numbers, so line numbers stay
    stable for as long as the output is shown.
    """

    lines: Sequence[OutputLine] = ()
    first: int = 0
    has_older: bool = False
    newer: int = 0  # lines skipped while the user is scrolled back
    is_loading: bool = False

    @property
    def end(self) -> int:
        """The number after that of the last line."""
        return self.first + len(self.lines)


@dataclass(frozen=True, slots=True)
class UnitAction:
    """A verb and the instances that it applies to."""

    verb: str
    targets: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Notice:
    """The result of an action. A later notice with the same `id` replaces it."""

    id: str
    text: str
    colour: str = ""
    until: float = 0.0  # expiry time; 0 if it stays until dismissed


@dataclass(frozen=True, slots=True)
class Choice:
    """The UI state: selection, view, and any input in progress."""

    selected: str = ""  # full name of an instance; if empty, the output of all is shown
    marked: frozenset[str] = frozenset()
    filter: str = ""
    order: str = "problems"
    top: int = 0  # the first visible row of the list
    pane: str = OUTPUT
    focus: str = LIST
    place: int | None = None  # scroll position of the pane: the last visible line of output, or the first of other text
    find: str = ""  # search string for the output
    typing: str = ""  # the field being edited: `filter` or `find`
    question: UnitAction | None = None
    menu: tuple[UnitAction, ...] = ()
    has_help: bool = False
    notices: tuple[Notice, ...] = ()


class Row(NamedTuple):
    """A row of the list: an instance, or a line of text."""

    name: str = ""  # full name of an instance; empty for text, which cannot be selected
    text: str = ""  # for an instance, the reason for its problem
    colour: str = ""


@dataclass(frozen=True, slots=True)
class Scene:
    """Everything that the screen shows, and its size."""

    platform: PlatformState
    choice: Choice = field(default_factory=Choice)
    rows: Sequence[Row] = ()
    output: OutputText = field(default_factory=OutputText)
    columns: int = 80
    lines: int = 24
    footer: str = "q quit"
    is_ascii: bool = False  # the terminal may not support other characters
