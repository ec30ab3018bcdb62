"""Maintenance that one process performs for all: expiring leases, writing checkpoints and compacting the history.

A lease is a znode that each keepalive rewrites and the housekeeper then rereads. After a TTL without a keepalive, by
its own clock, the housekeeper ends the lease with a `multi` conditional on the znode's version. A last-moment keepalive
therefore wins, and clocks are never compared. After a lost connection every lease gets its full TTL again, since its
holder may have been cut off too.

The housekeeper is the process whose session owns an ephemeral znode. Two concurrent housekeepers would be harmless.

Next: `engine.py`.
"""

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

CHECKPOINT_REVS = 2_000  # bounds the log that a new process must replay
CLEAN_EVERY_S = 30.0
RETRY_S = 1.0


class Housekeeper:
    """`run` waits until this process is elected, then performs the maintenance."""

    def __init__(self, session: ZookeeperSession, log: ZookeeperLog, sequencer: Sequencer) -> None:
        self._session = session
        self._log = log
        self._sequencer = sequencer
        self._path = f"{log.folder}/housekeeper"
        self._removed_rev = 0

    async def run(self) -> None:
        """Compete for the role and perform it, until cancelled."""
        while True:
            await self._session.ready()
            try:
                await self._serve()
            except* ConnectionLoss, NoNodeError, Error:
                await asyncio.sleep(RETRY_S)

    async def _serve(self) -> None:
        """Serve or wait for one term, which ends when the connection is lost or the housekeeper changes."""
        try:
            await self._session.multi([Create(self._path, ephemeral=True)])
        except Rejected as rejected:
            if not isinstance(rejected.reason, NodeExistsError):
                raise rejected.reason from None
        term_ended = asyncio.Event()
        _, stat = await self._session.get(self._path, term_ended.set)
        if stat.ephemeralOwner != self._session.id:
            await term_ended.wait()
            return
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._end_leases(tasks))
            tasks.create_task(self._clean())
            await term_ended.wait()
            raise ConnectionLoss  # cancels the other tasks

    async def _end_leases(self, tasks: asyncio.TaskGroup) -> None:
        """Start an expiry task for each current and future lease."""
        watched: set[int] = set()
        while True:
            changed = asyncio.Event()
            leases = {int(name, 16) for name in await self._session.children(f"{self._log.folder}/leases", changed.set)}
            for lease in leases - watched:
                tasks.create_task(self._expire_when_due(lease))
            watched = leases
            await changed.wait()

    async def _expire_when_due(self, lease: int) -> None:
        """Wait for each keepalive in turn, and end the lease when one is overdue."""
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
        """Periodically write a checkpoint and compact the history, if needed."""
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
        """Checkpoint the current state, so that new processes can load it."""
        rev, entries = await self._sequencer.request(lambda draft: (draft.head.rev, draft.entries()))
        stored = await self._log.store_checkpoint(entries, rev)
        await self._sequencer.request(lambda draft: draft.set_checkpoint(stored))
