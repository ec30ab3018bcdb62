"""One turn of the loop as a pure function from events to effects. system/loop/loop.py executes the result."""

from collections.abc import Iterable
from typing import NamedTuple

from headworks.core.decide import decide
from headworks.core.fold import fold
from headworks.model.actions import Effect
from headworks.model.events import Event, HistoryEvent
from headworks.model.state import Now, State


class Turn(NamedTuple):
    """The new state, followed by the work to do, in order."""

    state: State
    writes: set[str]  # changed store keys, committed together
    events: list[HistoryEvent]  # for `hw events`; committed with the writes, then appended to the journals
    effects: list[Effect]  # started once the commit is durable


def step(state: State, events: Iterable[Event], now: Now) -> Turn:
    """Apply the events and make all resulting decisions."""
    draft = fold(state, events, now)
    decide(draft, now)
    return Turn(draft.state(), draft.writes, draft.events, draft.effects)
