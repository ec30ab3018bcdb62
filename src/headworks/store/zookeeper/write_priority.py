"""Lets a process write that others would always overtake.

A commit passes only if no other process has written since the replica was read. A process far away from ZooKeeper needs
longer for that than its neighbours need for their next commits. After some attempts it takes the turn: it changes a
znode whose version every commit names. The others then wait until it has written, or until it has had its time.
A process that reads the log more slowly than others write it would never get as far as an attempt. So one that is far
behind takes the turn at once, and keeps it for some seconds while it catches up.

This is about fairness only. No commit is wrong without it.

Next: `sequencer.py`.
"""

from __future__ import annotations

import asyncio
import time

from headworks.store.zookeeper.session import Change, Check, Rejected, SetData, ZookeeperSession

ATTEMPTS_MAX = 3
TURN_S = 2.0
HOLD_S_MAX = 5.0  # with `TURN_S` well below the time for which the callers of other processes wait


class WritePriority:
    def __init__(self, session: ZookeeperSession, path: str) -> None:
        self._session = session
        self.path = path
        self._version: int | None = None  # None: unknown
        self._is_ours = False
        self._taken_at = 0.0
        self._failures = 0

    @property
    def is_ready(self) -> bool:
        """Whether a commit may be tried; else `prepare` comes first."""
        return self._version is not None and (self._is_ours or self._failures < ATTEMPTS_MAX)

    @property
    def was_overtaken(self) -> bool:
        """Whether the last attempt has failed because of another process, or would have."""
        return self._failures > 0

    async def prepare(self) -> None:
        """Wait for the turn of another process, or take it."""
        over = asyncio.Event()
        owner, stat = await self._session.get(self.path, over.set)
        if owner:
            try:
                async with asyncio.timeout(TURN_S):
                    await over.wait()
                return
            except TimeoutError:
                pass  # it has ended, or is much too slow
        self._is_ours = self._failures >= ATTEMPTS_MAX
        if owner or self._is_ours:
            try:
                taken = SetData(self.path, b"taken" if self._is_ours else b"", stat.version)
                (stat,) = await self._session.multi([taken])
            except Rejected:
                self._version, self._is_ours = None, False
                return
        self._version, self._taken_at = stat.version, time.monotonic()

    async def hold(self) -> bool:
        """Take the turn, or have more time for it. False: it was not ours, so others may have written meanwhile."""
        if not self._is_ours or self._version is None:
            self._failures = ATTEMPTS_MAX
            await self.prepare()
            return False
        if time.monotonic() - self._taken_at > HOLD_S_MAX:  # the others end it soon
            return True
        try:
            (stat,) = await self._session.multi([SetData(self.path, b"taken", self._version)])
        except Rejected:
            self.lose()
            return False
        self._version = stat.version
        return True

    def change(self) -> Change:
        """What each commit has to include, so that it fails in the turn of another process, and ends our own."""
        assert self._version is not None
        return SetData(self.path, b"", self._version) if self._is_ours else Check(self.path, self._version)

    def lose(self) -> None:
        """ZooKeeper has declined this change."""
        self._version, self._is_ours = None, False

    def fail(self) -> None:
        """Another process has overtaken a commit. If that was in our turn, it has ended the turn."""
        self._failures += 1
        if self._is_ours:
            self.lose()

    def pass_on(self) -> None:
        """A commit was done. If that has taken the turn, one more failure is enough to take it again."""
        self._failures = ATTEMPTS_MAX - 1 if self._is_ours else 0
        if self._is_ours:
            self.lose()
