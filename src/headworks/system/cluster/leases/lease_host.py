"""The interface between unit leases and their node. The simulation has its own implementation.

Used by `unit_leases.py`.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Protocol

from headworks.errors import Error
from headworks.model.events import Event
from headworks.model.state import State
from headworks.system.boot.connection import BootConnection
from headworks.system.cluster.apps.assignment import OwnAssignment
from headworks.system.cluster.leases.task_store import HasState
from headworks.system.loop.controller import Controller


class Host(HasState, Protocol):
    """The node on which `UnitLeases` runs."""

    stuck: asyncio.Event  # set while its state cannot be committed

    @property
    def ends_runs(self) -> bool:
        """Whether boot can kill runs at a deadline."""

    @property
    def refuses(self) -> str:
        """Why this node ignores the cluster store; empty if it does not."""

    @property
    def history(self) -> tuple[str, int]:
        """The id and epoch of the cluster store that this node last accepted."""

    async def alive(self) -> frozenset[str] | None:
        """The runs that boot reports as alive; None while boot is unavailable."""

    def report(self, *events: Event) -> None:
        """Send events to the reconciliation loop."""

    async def renew(self, until: Mapping[str, float]) -> None:
        """Send boot the deadlines of these runs. A deadline of 0 kills a run immediately."""


class ThisHost:
    """The `Host` of a system process."""

    def __init__(self, controller: Controller, boot: BootConnection, assignment: OwnAssignment) -> None:
        self._controller, self._boot, self._assignment = controller, boot, assignment
        self.report, self.now = controller.report, controller.now
        self.stuck, self.alive = controller.stuck, boot.alive
        self.history = assignment.known.store, assignment.known.epoch

    @property
    def state(self) -> State:
        """The last committed state."""
        return self._controller.state

    @property
    def ends_runs(self) -> bool:
        """Whether boot can kill runs at a deadline."""
        return self._boot.ends_runs

    @property
    def refuses(self) -> str:
        """Why this node ignores the cluster store; empty if it does not."""
        return self._assignment.refuses

    async def renew(self, until: Mapping[str, float]) -> None:
        """Send boot the deadlines. Errors are ignored: if boot has died, the kernel has killed these runs."""
        with suppress(Error):
            await self._boot.boot.call("lease", runs=until)
