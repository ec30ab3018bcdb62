"""The interface of run hooks.

Every phase must be idempotent. After a crash or a reconnect, `prepare` and `acquire` are repeated, possibly for a run
that has already started. An `Error` or `OSError` from either fails only that run, and `hw why` shows the message.
"""

from collections.abc import Sequence

from msgspec import Struct

from headworks.config.run_environment import Launch
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Run, State
from headworks.native.accounts import account_named
from headworks.system.runs.spawn_request import Installation, SpawnRequest


class PendingRun(Struct, frozen=True):
    """A run that is about to start. Hooks modify only `request`."""

    id: str
    installation: Installation
    state: State
    platform: PlatformSpec
    unit: UnitSpec
    record: Run | None
    launch: Launch
    request: SpawnRequest

    def owner(self) -> tuple[int, int] | None:
        """Return the UID and GID of the unit's `user:`, if it has one."""
        if self.unit.user is None:
            return None
        account = account_named(self.unit.user)
        return account.pw_uid, account.pw_gid


class RunHook:
    """One step in setting up a run. Subclasses override the phases that they need."""

    def prepare(self, run: PendingRun) -> None:
        """Check preconditions and complete the request.

        Runs in a thread while the start is being committed, so the run may never start and `cleanup` may never follow.
        Blocking is allowed for a few seconds (`preparation.py`).
        """

    async def acquire(self, run: PendingRun) -> None:
        """Allocate resources after the commit. Other starts wait for this, so it must be fast.

        `Unavailable` is reserved for a lost boot connection: it postpones the start until the next connection.
        """

    async def cleanup(self, runs: Sequence[str]) -> None:
        """Release the resources of runs whose exit is committed, in reverse hook order.

        Called for all runs, including failed starts and runs that an earlier system process started. The unit may have
        been removed, and its next run may have started.
        """
