"""Rebuilds stale releases, and reports the releases and repositories that need an operator.

Releases are inspected before the first unit starts. A background job rebuilds the stale ones while their units wait:
first those in use, then those kept for rollbacks. A defect that appears later is only reported, because a rebuild
restarts services that may still be working.

Read next: `host/releases/defects.py`, `operations/releases/rebuilding.py`.
"""

import asyncio
from collections import Counter
from pathlib import Path

from headworks.core.releases.deployed_apps import directories_in_use, releases_of
from headworks.home import Layout
from headworks.host.releases.folders import AppFolder
from headworks.model.events import ReleasesRebuilt
from headworks.model.health.conditions import Condition
from headworks.model.keys import deployment_key
from headworks.model.state import State
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat
from headworks.system.processes.release_jobs import ReleaseJobs
lazy from headworks.host.releases.defects import Defect, find_defect
lazy from headworks.host.releases.repository import repository_fault

POLL_S = 1.0  # while a rebuild waits for boot
ATTEMPTS_MAX = 3  # for jobs that end without recording a result
Key = tuple[str, str]  # app and release


class ReleaseRepair:
    """Tracks the defects of this node's releases. Set `wake` when the directories of the apps may have changed."""

    def __init__(self, home: str, controller: Controller, boot_connection: BootConnection) -> None:
        self._home, self._controller = Path(home), controller
        self._jobs = ReleaseJobs(home, boot_connection, "rebuild")
        self.wake = self._jobs.changed
        self._defects: dict[Key, Defect] = {}
        self._pending: set[Key] = set()
        self._attempts: Counter[Key] = Counter()
        self._repositories = [path.parent.name for path in self._home.glob(f"{Layout.APPS}/*/git")]  # not known good

    def start(self) -> None:
        """Hold back the units of defective releases. Call this before the first turn of the loop."""
        defects = self._inspect(self._controller.state)
        self._pending = set(defects)
        self._update(defects)

    def on_commit(self, state: State, keys: set[str]) -> None:
        """An upgrade changes which defects matter."""
        blocked = (app for app, deployment in state.deployments.items() if deployment.blocked)
        if any(deployment_key(app) in keys for app in (*blocked, *(app for app, _ in self._defects))):
            self.wake.set()

    async def follow(self) -> None:
        """Run until cancelled."""
        await repeat(self._turn, self.wake)

    async def _turn(self) -> float | None:
        self._update(await asyncio.to_thread(self._inspect, self._controller.state))
        if self._repositories:
            self._controller.conditions.set("repositories", await asyncio.to_thread(self._inspect_repositories))
        if not self._pending or self._jobs.running:
            return None
        if not self._jobs.can_start:
            return POLL_S
        app, release = key = min(self._pending, key=lambda key: (not self._is_in_use(key), key))
        await self._jobs.start(app, app, release)
        self._attempts[key] += 1
        return None

    def _inspect(self, state: State) -> dict[Key, Defect]:
        if not state.deployments:  # spares the imports: the first unit waits for this process
            return {}
        keys = {(app, release.name) for app in state.deployments for release in releases_of(state, app)}
        return {key: defect for key in sorted(keys) if (defect := find_defect(AppFolder(self._home, key[0]), key[1]))}

    def _inspect_repositories(self) -> list[Condition]:
        """Only a power cut damages a repository, so an intact one is not inspected again."""
        faults = {app: fault for app in self._repositories if (fault := repository_fault(AppFolder(self._home, app)))}
        self._repositories = list(faults)
        return list(faults.values())

    def _update(self, defects: dict[Key, Defect]) -> None:
        for key in self._defects.keys() - defects.keys():
            del self._attempts[key]
        self._defects = defects
        self._pending = {key for key, defect in defects.items() if self._awaits_job(key, defect)}
        reported = [key for key in defects if key not in self._pending and self._is_in_use(key)]
        self._controller.conditions.set("releases", [defects[key].fault(*key) for key in reported])
        for app, deployment in self._controller.state.deployments.items():
            blocked = {key[1]: reason for key in defects if key[0] == app and (reason := self._wait_reason(key))}
            if blocked != deployment.blocked:
                self._controller.report(ReleasesRebuilt(app, blocked, self._outcome(app, deployment.blocked, blocked)))

    def _awaits_job(self, key: Key, defect: Defect) -> bool:
        """A rebuild by `hw` also gets a job, which waits for it and cleans up if it is killed."""
        if defect.failure or not defect.can_rebuild:
            return False
        has_attempts = self._attempts[key] < ATTEMPTS_MAX or key[0] in self._jobs.running
        return has_attempts and (key in self._pending or defect.is_unfinished)

    def _wait_reason(self, key: Key) -> str:
        """Why the units of a release must not start; empty if they may."""
        defect = self._defects[key]
        if key in self._pending:
            return f"{' '.join(key)} is being rebuilt"
        return defect.fault(*key).text if defect.is_source_lost or defect.is_unfinished else ""

    def _outcome(self, app: str, before: dict[str, str], after: dict[str, str]) -> str:
        """Describe a change of the blocked releases for the event log."""
        changed = sorted({release for release, _ in before.items() ^ after.items()})
        defects = {release: self._defects.get((app, release)) for release in changed}
        return "; ".join(
            defect.fault(app, release).text if defect else f"{app} {release} no longer needs repair"
            for release, defect in defects.items()
        )

    def _is_in_use(self, key: Key) -> bool:
        return key[1] in directories_in_use(self._controller.state, key[0])
