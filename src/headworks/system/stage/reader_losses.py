"""Turns the records that readers have missed into incidents (`incidents.py`), each record once.

Brokers keep showing a loss after it was acknowledged, so `runtime/system/reader-losses.json` stores how much of each
was reported.
"""

import asyncio
from collections.abc import Iterable
from pathlib import Path

import msgspec

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.home import Layout
from headworks.host.clock import Clock
from headworks.streams.declared_readers import REDRIVE_GROUP, DeclaredReaders
from headworks.streams.retention_report import Gap, Loss, Skip
from headworks.system.stage.incidents import SKIP_KEY, StageIncident, StageIncidents

REPORTED_MAX = 10_000  # the least recently changed entries are evicted first


class ReaderLosses:
    """The coroutines raise Unavailable on a full disk, and can be repeated."""

    def __init__(self, home: Path, incidents: StageIncidents, clock: Clock) -> None:
        self._path, self._incidents, self._clock = home / Layout.READER_LOSSES, incidents, clock
        self._reported: dict[str, int] | None = None  # a count for a `Loss`, an offset for a `Gap`
        self._is_stored = True
        self._suspected: dict[Skip, str] = {}  # not yet reported, with the unit of the group
        self._lock = asyncio.Lock()

    async def add_totals(self, losses: Iterable[Loss], readers: DeclaredReaders) -> None:
        """Report the growth of the totals of the embedded broker."""
        gaps = [Gap(loss.id, loss.group, loss.topic, 0, loss.records) for loss in losses if loss.is_due]
        await self.add_gaps(gaps, readers, is_exact=True)

    async def add_gaps(self, gaps: Iterable[Gap], readers: DeclaredReaders, *, is_exact: bool = False) -> None:
        """Report the parts of the gaps that are new. Polling an external cluster can miss part of a loss."""
        async with self._lock:
            for gap in gaps:
                if self._reported is None:
                    self._reported = await asyncio.to_thread(self._load)
                if (count := gap.end - max(gap.first, self._reported.get(gap.id, 0))) > 0:
                    await self._report(gap, count, readers.unit_of(gap.group), is_exact=is_exact)
                    self._reported.pop(gap.id, None)
                    self._reported = dict([*self._reported.items(), (gap.id, gap.end)][-REPORTED_MAX:])
                    self._is_stored = False
            if not self._is_stored:
                await asyncio.to_thread(self._store)

    def suspect(self, skips: Iterable[Skip], readers: DeclaredReaders) -> None:
        """Queue skips for `report_suspected`. Unlike a gap, a skip is visible to only one check."""
        self._suspected.update({skip: readers.unit_of(skip.group) for skip in skips})

    async def report_suspected(self) -> None:
        """Report the queued skips."""
        for skip, unit in list(self._suspected.items()):
            key = f"{SKIP_KEY}:{skip.topic}:{skip.group}"
            text = (
                f"the consumer group {skip.group} may have skipped records of {skip.topic}, "
                "which were deleted while it was behind"
            )
            incident = StageIncident(key, text, self._clock.now().wall, "unit" if unit else "topic")
            await self._incidents.add(unit or f"main/{skip.topic}", incident)
            del self._suspected[skip]

    async def _report(self, gap: Gap, count: int, unit: str, *, is_exact: bool) -> None:
        """The incident belongs to the unit, or else to the topic."""
        subject, key = unit or f"main/{gap.topic}", f"missed:{gap.topic}:{gap.group}"
        count += self._incidents.records_of(subject, key)
        records, pronoun = ("1 record was", "it") if count == 1 else (f"{count:,} records were", "them")
        if gap.group == REDRIVE_GROUP:
            text = f"{records} deleted by the size limit for dead letters before a redrive"
        else:
            text = f"{records} deleted from {gap.topic} before the consumer group {gap.group} had committed {pronoun}"
        if not is_exact:
            text += "; it may have skipped more or fewer"
        incident = StageIncident(key, text, self._clock.now().wall, "unit" if unit else "topic", count)
        await self._incidents.add(subject, incident)

    def _load(self) -> dict[str, int]:
        return read_json(self._path, dict[str, int]) or {}

    def _store(self) -> None:
        try:
            files.replace(self._path, msgspec.json.encode(self._reported), durable=True)
        except OSError as error:
            raise Unavailable(f"cannot write {self._path}: {error.strerror}") from error
        self._is_stored = True
