"""Prefetches every release whose units may be assigned to this node.

A background job downloads the source from another node and builds it (`operations/releases/fetching.py`). The job
survives a replacement of the system process, whose successor waits for it.

A failed preparation is retried with exponential backoff, and at once after a secret changes or the release is requested
again. A release that was rolled back is not retried.
"""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.core.cluster.own_assignment import to_prepare
from headworks.home import Layout
from headworks.host.releases.folders import AppFolder
from headworks.model.cluster.assignments import LATER, ClusterRelease, FetchTask
from headworks.model.cluster.placement import Node
from headworks.model.keys import names_in
from headworks.model.state import State
from headworks.system.cluster.apps.app_registry import AppRegistry, ThisNode
from headworks.system.cluster.apps.capabilities import PROBES, CapabilityMonitor
from headworks.system.loop.tasks import repeat
from headworks.system.processes.release_jobs import ReleaseJobs

POLL_INTERVAL_S = 60.0
RETRY_S = 5.0  # between two jobs of an app, and after a transient failure
BACKOFF_S_MAX = 300.0  # each attempt downloads and builds the release


class Failure(NamedTuple):
    """The last failed attempt to prepare a release. `request` is LATER if the failure is transient."""

    request: str
    reason: str
    backoff_s: float
    retry_at: float  # monotonic


class ReleaseFetch:
    """Tracks which releases are prepared on this node, and why others failed."""

    def __init__(self, node: ThisNode, registry: AppRegistry) -> None:
        self.on_change: list[Callable[[], None]] = []
        self.has_from_others: Callable[[str], bool] = lambda app: True  # False for a local app
        self._home, self._name, self._controller = node.home, node.name, node.controller
        self._registry, self._members = registry, node.members
        self._jobs = ReleaseJobs(node.home, node.boot, "fetch")
        self.capabilities = CapabilityMonitor()
        self._wake = self._jobs.changed
        self._prepared: dict[str, tuple[int, ...]] = {}
        self._failed: dict[tuple[str, int], Failure] = {}
        self._attempts: dict[str, int] = {}  # by app: the release whose job has not reported a result yet
        self._secrets: dict[str, int] = {}  # ctimes by name, as of the last turn
        registry.mirror.on_change.append(self._wake.set)

    def close(self) -> None:
        """Release resources when the node leaves the cluster."""
        self._jobs.close()

    def has(self) -> dict[str, tuple[int, ...]]:
        """The prepared releases, by app."""
        return dict(self._prepared)

    def cannot(self) -> dict[str, dict[int, tuple[str, str]]]:
        """The request and the reason of each failed preparation, by app and release."""
        failures: dict[str, dict[int, tuple[str, str]]] = {}
        for (app, number), failure in self._failed.items():
            if number not in self._prepared.get(app, ()):
                failures.setdefault(app, {})[number] = failure.request, failure.reason
        return failures

    def failed(self, app: str, number: int, reason: str, *, again: bool = False) -> None:
        """Record a failed preparation. With `again`, the failure is transient and a rollout keeps waiting."""
        previous = self._failed.get((app, number))
        backoff_s = RETRY_S if again or previous is None else min(2 * previous.backoff_s, BACKOFF_S_MAX)
        request = LATER if again else self._request(app)
        self._failed[app, number] = Failure(request, reason, backoff_s, time.monotonic() + backoff_s)
        self._attempts.pop(app, None)
        self._wake.set()
        self._notify()

    def members_changed(self) -> None:
        """New labels may make this node a candidate for further apps."""
        self._wake.set()

    def rescan(self) -> None:
        """Rescan after release directories have been deleted."""
        self._wake.set()

    def on_commit(self, _: State, keys: set[str]) -> None:
        """Rescan after a commit that changes the releases."""
        if names_in(keys, "releases"):
            self._wake.set()

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        await asyncio.gather(repeat(self._turn, self._wake), self.capabilities.follow(self._capabilities_changed))

    def _capabilities_changed(self) -> None:
        self._wake.set()
        self._notify()

    async def _turn(self) -> float:
        ended = self._attempts.keys() - self._jobs.running.keys()  # before the scan, which must see their results
        secrets = await asyncio.to_thread(_change_times, Path(self._home, Layout.SECRETS))
        installed = await asyncio.to_thread(self._installed_releases, self._controller.state)
        prepared = self._cluster_releases_among(installed)  # after the scan, during which the registry can change
        if prepared != self._prepared:
            self._prepared = prepared
            self._notify()
        self._update_failures(ended, secrets)
        seen = self._members.seen.get(self._name)
        if seen is None or not self._jobs.can_start:
            return RETRY_S
        own, wait_s = (
            Node(self._name, seen.member.labels, capabilities=self.capabilities.available, edge=seen.member.edge),
            POLL_INTERVAL_S,
        )
        # Every server prepares the releases of edge nodes, which may reconnect after the deploying server is lost.
        edges = [
            Node(name, other.member.labels, capabilities=frozenset(PROBES), edge=True)
            for name, other in self._members.seen.items()
            if other.member.edge and not own.edge
        ]
        for app, state in self._registry.apps.items():
            known = self._registry.releases.get(app, {})
            due_at = {
                number: self._due_at(app, number)
                for node in (own, *edges)
                for number in to_prepare(node, state, self._registry.wanted.get(app), known)
                if number not in prepared.get(app, ()) and (number == state.goal or not self._has_failed(app, number))
            }
            missing = sorted(
                (number for number, at in due_at.items() if at <= time.monotonic()), key=due_at.__getitem__
            )
            wait_s = min(wait_s, RETRY_S) if due_at else wait_s
            left_s = self._jobs.ended_at.get(app, -RETRY_S) + RETRY_S - time.monotonic()
            if missing and left_s > 0:
                wait_s = min(wait_s, left_s)
            elif missing and app in self._controller.state.deployments and not self.has_from_others(app):
                self.failed(
                    app, missing[0], f"the node has a local app named {app}; run `hw app rm {app}` on that node"
                )
            elif missing and app not in self._jobs.running:
                await self._start(app, missing[0], known[missing[0]])
        return wait_s

    def _update_failures(self, ended: set[str], secrets: dict[str, int]) -> None:
        """Record jobs that died silently, forget obsolete failures, and end the backoff if a secret has changed."""
        for app in ended & self._attempts.keys():
            if (number := self._attempts.pop(app)) not in self._prepared.get(app, ()):
                log = Path(self._home, Layout.DEPLOYMENTS, app, "log")
                self.failed(
                    app, number, f"the job that prepares the release exited without a result; see {log}", again=True
                )
        self._failed = {
            (app, number): failure if secrets == self._secrets else failure._replace(retry_at=0.0)
            for (app, number), failure in self._failed.items()
            if number in self._registry.releases.get(app, {}) and number not in self._prepared.get(app, ())
        }
        self._secrets = secrets

    def _due_at(self, app: str, number: int) -> float:
        failure = self._failed.get((app, number))
        return failure.retry_at if failure is not None and failure.request in (LATER, self._request(app)) else 0.0

    def _installed_releases(self, state: State) -> dict[tuple[str, int], str]:
        """The digests of the local releases that have their directory, by app and number."""
        return {
            (release.app, release.number): release.digest
            for release in state.releases.values()
            if AppFolder(Path(self._home), release.app).has(release.name)
        }

    def _cluster_releases_among(self, installed: dict[tuple[str, int], str]) -> dict[str, tuple[int, ...]]:
        return {
            app: tuple(number for number in sorted(known) if installed.get((app, number)) == known[number].digest)
            for app, known in self._registry.releases.items()
        }

    def _has_failed(self, app: str, number: int) -> bool:
        failure = self._failed.get((app, number))
        return failure is not None and failure.request == self._request(app)

    def _request(self, app: str) -> str:
        desired = self._registry.wanted.get(app)
        return desired.request if desired is not None else ""

    def _notify(self) -> None:
        for notify in self.on_change:
            notify()

    async def _start(self, app: str, number: int, release: ClusterRelease) -> None:
        names = dict.fromkeys([release.home, *sorted(self._members.seen)])
        holders = tuple(
            (name, self._members.seen[name].member.address)
            for name in names
            if name != self._name and self._members.is_up(name) and not self._members.is_edge(name)
        )
        task = FetchTask(
            app, number, release.name, release.digest, release.source, release.by, release.at, holders,
            is_home=release.home == self._name, installation=release.installation,
        )  # fmt: skip
        self._attempts[app] = number
        await self._jobs.start(app, msgspec.json.encode(task).decode())


def _change_times(directory: Path) -> dict[str, int]:
    try:
        return {path.name: path.lstat().st_ctime_ns for path in directory.iterdir()}
    except OSError:
        return {}
