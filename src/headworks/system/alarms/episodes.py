"""Loads and saves the episodes of this node. While their journal is unwritable, changes wait in memory.

The decisions are in `core/alarms/`. Read next: `episode_replication.py`.
"""

import asyncio
from collections.abc import Callable
from copy import deepcopy
from pathlib import Path

from headworks.core.alarms.episode_log import EpisodeLog
from headworks.core.alarms.episode_recording import EpisodeRecording
from headworks.errors import Error, Unavailable
from headworks.foundation.disk_space import is_full
from headworks.home import Layout
from headworks.model.health.conditions import Condition
from headworks.system.alarms.episode_journal import EpisodeJournal
from headworks.system.context import SystemContext
from headworks.system.loop.tasks import repeat

CONDITION = "history:episodes"
RETRY_S = 5.0


class Episodes:
    """Wait for `loaded` before using `log` or `recording`, and call `changed` or `commit` afterwards."""

    def __init__(self, context: SystemContext) -> None:
        self._context = context
        self._journal = EpisodeJournal(Path(context.home) / Layout.EPISODES)
        self.recording = EpisodeRecording(EpisodeLog())
        self.loaded = asyncio.Event()
        self.on_change: list[Callable[[], None]] = []
        self._wake, self._saving = asyncio.Event(), asyncio.Lock()
        self._is_complete = False  # a log that could not be read must not replace the journal

    @property
    def log(self) -> EpisodeLog:
        return self.recording.log

    async def run(self) -> None:
        """Run until cancelled."""
        try:
            self.recording.log = await asyncio.to_thread(self._journal.load)
            self._is_complete = True
        except (Error, OSError) as error:
            fix = "check the directory and its permissions, and run `hw debug system restart`"
            self._report("read", [Condition(CONDITION, f"cannot read the history of alerts: {error}", fix)])
        self.loaded.set()
        try:
            await repeat(self._turn, self._wake)
        finally:
            self._journal.close()

    def changed(self) -> None:
        """Save the changes of the log soon."""
        if self.log.unsaved:
            self._wake.set()

    async def commit(self) -> None:
        """Save the changes now. Raises Unavailable."""
        if not await self.save():
            text = "cannot persist the request: the history of alerts is not writable (the disk may be full)"
            raise Unavailable(text, hint="it is kept in memory until there is space", code="not_committed")

    async def save(self) -> bool:
        """Save the changes now, and return whether they are durable."""
        is_saved = await asyncio.shield(self._save(may_compact=False))
        self._wake.set()
        return is_saved

    async def _turn(self) -> float | None:
        return None if await self._save(may_compact=self._is_complete) else RETRY_S

    async def _save(self, *, may_compact: bool) -> bool:
        async with self._saving:
            log, journal, now = self.log, self._journal, self._context.clock.now().wall
            log.prune()
            unsaved, log.unsaved = log.unsaved, set()
            try:
                if unsaved:
                    for listener in self.on_change:
                        listener()
                    changes = [log.episodes[id] for id in unsaved]
                    await asyncio.to_thread(journal.append, changes, deepcopy(log.marks), now)
                    unsaved.clear()
                if may_compact and journal.needs_compaction(len(log.episodes)):
                    await asyncio.to_thread(journal.compact, list(log.episodes.values()), deepcopy(log.marks), now)
            except (Error, OSError) as error:
                log.unsaved |= unsaved
                fix = "free up disk space; new episodes are kept in memory until then"
                fault = Condition(CONDITION, f"cannot write the history of alerts: {error}", fix)
                is_reported = is_full(Path(self._context.home, Layout.RUNTIME))  # as a full disk
                self._report("write", [] if is_reported else [fault])
                return False
            self._report("write", [])
            return True

    def _report(self, operation: str, conditions: list[Condition]) -> None:
        self._context.controller.conditions.set(f"{CONDITION} {operation}", conditions)
