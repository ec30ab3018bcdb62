"""Prevents starvation of a process whose commits keep losing the race to others.

A commit succeeds only if no other process has written since the replica was read, so a process with high latency can
lose every time. After a few attempts it takes the *turn* by changing a znode whose version every commit checks. The
others then wait until it has written or its time is up. A process that reads the log more slowly than others write it
would never reach an attempt, so one that is far behind takes the turn at once and holds it for a few seconds while it
catches up.

This affects only fairness, not correctness.

Next: `sequencer.py`.
"""

import asyncio
import time

from headworks.store.zookeeper.session import Change, Check, Rejected, SetData, ZookeeperSession

ATTEMPTS_MAX = 3
TURN_S = 2.0
HOLD_S_MAX = 5.0  # plus `TURN_S`, well below the request timeout of other processes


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
        """Whether a commit may be attempted without calling `prepare` first."""
        return self._version is not None and (self._is_ours or self._failures < ATTEMPTS_MAX)

    @property
    def was_overtaken(self) -> bool:
        """Whether the last attempt lost to another process, or would have."""
        return self._failures > 0

    async def prepare(self) -> None:
        """Wait for another process's turn to end, or take the turn."""
        released = asyncio.Event()
        owner, stat = await self._session.get(self.path, released.set)
        if owner:
            try:
                async with asyncio.timeout(TURN_S):
                    await released.wait()
                return
            except TimeoutError:
                pass  # the owner has died or is too slow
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
        """Take or extend the turn. Returns False if it was not ours, so others may have written meanwhile."""
        if not self._is_ours or self._version is None:
            self._failures = ATTEMPTS_MAX
            await self.prepare()
            return False
        if time.monotonic() - self._taken_at > HOLD_S_MAX:  # stop extending; the others will soon end the turn
            return True
        try:
            (stat,) = await self._session.multi([SetData(self.path, b"taken", self._version)])
        except Rejected:
            self.lose()
            return False
        self._version = stat.version
        return True

    def change(self) -> Change:
        """The change that each commit includes. It fails during another process's turn, and ends our own."""
        assert self._version is not None
        return SetData(self.path, b"", self._version) if self._is_ours else Check(self.path, self._version)

    def lose(self) -> None:
        """Discard the known state of the turn, as when ZooKeeper has rejected `change`."""
        self._version, self._is_ours = None, False

    def fail(self) -> None:
        """Record that another process won the race. If that was during our turn, the turn is over."""
        self._failures += 1
        if self._is_ours:
            self.lose()

    def pass_on(self) -> None:
        """Record a successful commit. If it needed the turn, a single further failure takes the turn again."""
        self._failures = ATTEMPTS_MAX - 1 if self._is_ours else 0
        if self._is_ours:
            self.lose()
