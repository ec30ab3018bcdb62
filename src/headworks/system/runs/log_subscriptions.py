"""Delivers an instance's new output lines to subscribers.

`host/output/output.py` follows the output only while there is a subscription: for a unit with a log readiness pattern,
or for a live client.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

from headworks.errors import Error
from headworks.host.output.output import Line, Output, Stdio
from headworks.host.process_log import log
from headworks.model.keys import names_in
from headworks.model.specs import UnitSpec
from headworks.model.state import State

Listener = Callable[[str, list[Line]], None]


class LogSubscriptions:
    """The event loop's interface to the output of all instances."""

    def __init__(self, home: Path) -> None:
        self._loop = asyncio.get_running_loop()
        self._listeners: dict[str, list[Listener]] = {}
        self.output = Output(home, self._on_lines, self._on_problem)

    def start(self, state: State) -> None:
        """Start processing output, with each instance's configured limits."""
        self.output.start()
        self._configure(state, list(state.instances))

    def subscribe(self, instance: str, listener: Listener) -> None:
        """Call `listener(instance, lines)` in the event loop for all future output."""
        listeners = self._listeners.setdefault(instance, [])
        listeners.append(listener)
        if len(listeners) == 1:
            self.output.follow(instance)

    def unsubscribe(self, instance: str, listener: Listener) -> None:
        """Remove a listener."""
        listeners = self._listeners.get(instance, [])
        if listener in listeners:
            listeners.remove(listener)
        if not listeners and self._listeners.pop(instance, None) is not None:
            self.output.unfollow(instance)

    def prepare(self, run: str, spec: UnitSpec, owner: tuple[int, int] | None) -> Stdio:
        """Create the files that a run writes its output to."""
        return self.output.prepare(run, merge=spec.stderr == "merge", owner=owner)

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Apply changed log limits."""
        if units := names_in(keys, "specs"):
            self._configure(state, [instance.name for instance in state.instances.values() if instance.unit in units])

    def _configure(self, state: State, names: list[str]) -> None:
        for name in names:
            if (spec := state.unit(name)) is not None:
                self.output.configure(name, spec.logs)

    def _on_lines(self, instance: str, lines: list[Line]) -> None:
        """Hand lines from the output thread to the event loop."""
        self._loop.call_soon_threadsafe(self._deliver, instance, lines)

    def _deliver(self, instance: str, lines: list[Line]) -> None:
        for listener in list(self._listeners.get(instance, ())):
            listener(instance, lines)

    def _on_problem(self, instance: str, error: Error) -> None:
        log(f"{instance}: {error}")


__all__ = ["Line", "LogSubscriptions"]
