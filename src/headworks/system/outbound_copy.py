"""Keeps the file that other processes read `outbound:` from (`config/outbound.py`) equal to the applied setting."""

from pathlib import Path

from headworks.config.outbound import store_outbound
from headworks.model.health.conditions import Condition
from headworks.model.specs import OutboundSettings
from headworks.model.state import State
from headworks.system.loop.controller import Controller


class OutboundCopy:
    """Writes during the commit, so that no run that it starts can read the previous setting."""

    def __init__(self, home: Path, controller: Controller) -> None:
        self._home, self._conditions = home, controller.conditions
        self._stored: OutboundSettings | None = None

    def on_commit(self, state: State, _keys: set[str]) -> None:
        """A failed write is repeated at the next commit."""
        if state.spec is None or state.spec.outbound == self._stored:
            return
        try:
            store_outbound(self._home, state.spec.outbound)
        except OSError as error:
            text = f"the changed `outbound:` is not in effect, because it cannot be saved: {error.strerror}"
            self._conditions.set("outbound", [Condition("outbound", text, "check for a full disk", "hw health")])
        else:
            self._stored = state.spec.outbound
            self._conditions.set("outbound", [])
