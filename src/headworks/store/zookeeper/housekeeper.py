"""What one process does for all: it ends the leases without beats, writes checkpoints and forgets old history.

A lease is a znode, and a beat sets it again. The housekeeper looks at each lease once per beat. When it has seen no
other beat for the ttl, by its own clock, it ends the lease with a `multi` that names the version of the last beat. So a
beat that comes in the last moment wins, and no two clocks are ever compared. After a lost connection every lease gets
its whole ttl again, since its holder could not reach ZooKeeper either.

The housekeeper is the process whose session owns an ephemeral znode. Two at a time would do no harm.

Next: `engine.py`.
"""

from __future__ import annotations

import asyncio
from functools import partial

from kazoo.exceptions import ConnectionLoss, NodeExistsError, NoNodeError

from headworks.errors import Error
from headworks.store.errors import LeaseNotFound
from headworks.store.kept_lease import boottime
from headworks.store.zookeeper.draft import Draft, LeaseEnd
from headworks.store.zookeeper.log import ZookeeperLog
from headworks.store.zookeeper.sequencer import Sequencer
from headworks.store.zookeeper.session import Create, Rejected, ZookeeperSession

CHECKPOINT_REVS = 2_000  # a new process reads as many commits
CLEAN_EVERY_S = 30.0
RETRY_S = 1.0


class Housekeeper:
    """`run` waits until this process is the one, and then does the work."""

    def __init__(self, session: ZookeeperSession, log: ZookeeperLog, sequencer: Sequencer) -> None:
        self._session = session
        self._log = log
        self._sequencer = sequencer
        self._path = f"{log.folder}/housekeeper"
        self._removed_rev = 0

    async def run(self) -> None:
        """Until it is cancelled."""
        while True:
            await self._session.ready()
            try:
                await self._serve()
            except* (ConnectionLoss, NoNodeError, Error):
                await asyncio.sleep(RETRY_S)

    async def _serve(self) -> None:
        """One turn: it ends when the connection does, or when there is another housekeeper."""
        try:
            await self._session.multi([Create(self._path, ephemeral=True)])
        except Rejected as rejected:
            if not isinstance(rejected.reason, NodeExistsError):
                raise rejected.reason from None
        over = asyncio.Event()
        _, stat = await self._session.get(self._path, over.set)
        if stat.ephemeralOwner != self._session.id:
            await over.wait()
            return
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._end_leases(tasks))
            tasks.create_task(self._clean())
            await over.wait()
            raise ConnectionLoss  # it ends the other tasks

    async def _end_leases(self, tasks: asyncio.TaskGroup) -> None:
        """Watch each lease, also those to come."""
        watched: set[int] = set()
        while True:
            changed = asyncio.Event()
            leases = {int(name, 16) for name in await self._session.children(f"{self._log.folder}/leases", changed.set)}
            for lease in leases - watched:
                tasks.create_task(self._end_in_time(lease))
            watched = leases
            await changed.wait()

    async def _end_in_time(self, lease: int) -> None:
        """Wait for one beat after the other, and end the lease when none comes."""
        while True:
            beat = asyncio.Event()
            try:
                data, stat = await self._session.get(self._log.lease_path(lease), beat.set)
            except NoNodeError:
                return
            try:
                async with asyncio.timeout(float(data)):
                    await beat.wait()
            except TimeoutError:
                end = LeaseEnd(lease, stat.version)
                try:
                    await self._sequencer.request(partial(Draft.end_lease, end=end))
                except LeaseNotFound:
                    return

    async def _clean(self) -> None:
        """Write a checkpoint and forget old history now and then, if there is something new."""
        while True:
            await asyncio.sleep(CLEAN_EVERY_S)
            head, history = self._sequencer.head, self._sequencer.history
            upto = max(head.compact_rev, history.forgettable(boottime()))
            checkpoint_rev = head.checkpoint.rev if head.checkpoint else 0
            if head.rev - checkpoint_rev >= CHECKPOINT_REVS or upto > checkpoint_rev:
                await self.write_checkpoint()
            if upto > self._removed_rev:
                await self._sequencer.request(partial(Draft.compact, rev=upto))
                await self._log.remove(self._sequencer.head, upto)
                self._removed_rev = upto

    async def write_checkpoint(self) -> None:
        """Let new processes begin with the present state."""
        rev, entries = await self._sequencer.request(lambda draft: (draft.head.rev, draft.entries()))
        stored = await self._log.store_checkpoint(entries, rev)
        await self._sequencer.request(lambda draft: draft.set_checkpoint(stored))
