"""Updates the nodes that missed `hw self-update --node every`: those that were offline, and those that joined later.

It acts on the server that ran the command, while that server runs the version that the command installed. A node that
has once had this version is left alone, so a deliberate rollback lasts. A failed update stays in its journal, which
suspends further attempts. The job is `operations/self_update/cluster.py`.
"""

import asyncio
import re
import time
from math import inf
from pathlib import Path

import msgspec

import headworks
from headworks.foundation import files
from headworks.host.platform_versions import versions_of
from headworks.host.procedures import UPDATE, UPDATE_APP, UpdateTarget, journal_file, read_record, target_file
from headworks.system.cluster.apps.app_registry import ThisNode
from headworks.system.loop.tasks import repeat
from headworks.system.processes.release_jobs import ReleaseJobs

RETRY_S = 30.0


class VersionConvergence:
    """Starts a job that updates the lagging nodes."""

    def __init__(self, node: ThisNode) -> None:
        self._home, self._members = Path(node.home), node.members
        self.jobs = ReleaseJobs(node.home, node.boot, "update")
        self._journal = journal_file(self._home, UPDATE)

    async def follow(self) -> None:
        """Run until cancelled."""
        await repeat(self._turn, self.jobs.changed)

    async def _turn(self) -> float | None:
        nodes = {
            f"{name} {seen.member.serial}": seen.alive.version
            for name, seen in self._members.seen.items()
            if seen.alive is not None and not seen.member.draining
        }
        if not (lagging := await asyncio.to_thread(self._lagging, nodes)):
            return None
        is_due = time.monotonic() > self.jobs.ended_at.get(UPDATE_APP, -inf) + RETRY_S
        if is_due and self.jobs.can_start and not self._members.trouble and await asyncio.to_thread(self._may_update):
            await self.jobs.start(UPDATE_APP, *lagging)
        return RETRY_S

    def _lagging(self, nodes: dict[str, str]) -> list[str]:
        """Record the nodes that have this version, by name and certificate. Return those that never had it."""
        if not self._journal.parent.exists():
            return []
        path, own_version = self._journal.with_name("reached.json"), headworks.__version__
        before = (read_record(path, dict[str, set[str]]) or {}).get(own_version, set())
        reached = before | {node for node, version in nodes.items() if _numbers(version) >= _numbers(own_version)}
        if reached != before:
            files.replace(path, msgspec.json.encode({own_version: reached}), durable=True)
        return sorted(node.partition(" ")[0] for node in nodes.keys() - reached)

    def _may_update(self) -> bool:
        target, versions = read_record(target_file(self._home), UpdateTarget), versions_of(self._home)
        current = versions.get(versions.current) if versions is not None else None
        if target is None or current is None or self._journal.exists():
            return False
        return (current.state, current.source) == ("good", target.source)


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d{1,9}", version)[:3]]
