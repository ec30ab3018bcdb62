"""The control loop: read events, decide, commit the decisions, execute them. Everything the platform does starts here.

It is safe to kill the process between any two lines, for two reasons. All decisions of a turn are committed in one
transaction before any is executed. And each effect is idempotent by its ID: the next process reads the state, and
`pending_effects` returns the same effects again.

The simulation (tests/simulation) runs this function with its own `LoopIO`.
"""

from typing import Protocol

from headworks.core.turn import Turn, step
from headworks.model.events import Event
from headworks.model.state import Now, State


class LoopIO(Protocol):
    """The loop's interface to time, events, storage and effects."""

    def now(self) -> Now:
        """The current time."""

    async def wait(self, until: float | None) -> list[Event]:
        """Return the events since the last call. The very first event is `BootSeen`.

        If there are none, wait for one, or until the monotonic time `until`.
        """

    async def commit(self, turn: Turn) -> None:
        """Store the turn's writes and events in one transaction; return when they are durable.

        On a full disk this retries, and blocks the loop in the meantime.
        """

    def publish(self, turn: Turn) -> None:
        """Make the committed turn visible: its events in the journals, its state to all readers."""

    def perform(self, turn: Turn) -> None:
        """Start the turn's effects and return at once. Known effect IDs are skipped, and results arrive as events."""


async def run(io: LoopIO, state: State) -> State:
    """Run until a shutdown is complete; returns the last state."""
    while not is_over(state):
        events = await io.wait(state.timers.first())
        turn = step(state, events, io.now())
        if turn.writes or turn.events:
            await io.commit(turn)
            io.publish(turn)
        io.perform(turn)
        state = turn.state
    return state


def is_over(state: State) -> bool:
    """Whether boot is shutting down and every run has ended."""
    return state.shutting_down and all(instance.run is None for instance in state.instances.values())
