"""Health history: how the platform and its machine were, for each minute of the last day, in `runtime/system/health`.

One record is one report, complete in itself: JSON, compressed with zlib. So damaged bytes lose only the records that
they are in. There is a record for each minute, and one soon after a state has changed. On a full disk records wait in
memory until there is room. Format: docs/contributors/formats/system-journals.md.

Who writes: `system/health/monitor.py`. Who reads: `api/health.py`.
"""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from headworks.errors import NotFound
from headworks.host.process_log import log
from headworks.model.health import HealthReport
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.journal_writer import JournalWriter
from headworks.streams.log.record_batch import Record

KEEP = Keep(segment_bytes_max=4 << 20, segment_ms_max=2 * 3_600_000, bytes_max=64 << 20, ms_max=25 * 3_600_000)
WAITING_MAX = 1500  # a day on a full disk
VALID_S = 150.0  # a report stands for the time until the next one, but no longer than this


class HealthHistory:
    """The writer and reader of the journal. There is no folder until something is written."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._journal: Journal | None = None
        self._writer = JournalWriter(self._write, waiting_max=WAITING_MAX, log=log)
        self._writer.executor = ThreadPoolExecutor(1, "health-history")

    def put(self, report: HealthReport) -> None:
        """Have it written soon."""
        self._writer.put(report)

    async def run(self) -> None:
        """Write what comes; ends by being cancelled."""
        await self._writer.run()

    def _write(self, reports: Iterable[HealthReport]) -> None:
        if self._journal is None:
            self._journal = Journal.open(self._folder, KEEP)
        for report in reports:
            data = zlib.compress(msgspec.json.encode(report))
            self._journal.append([Record(None, data, timestamp_ms=int(report.at * 1000))], durable=False)
            self._journal.retain()

    def close(self) -> None:
        """Write what is left, and give the folder back."""
        self._writer.close()
        if self._journal is not None:
            self._journal.close()

    async def newest(self) -> HealthReport | None:
        """The last report, also of an earlier process."""
        return await asyncio.to_thread(self._newest)

    def _newest(self) -> HealthReport | None:
        if not self._folder.exists():
            return None
        with JournalReader(self._folder) as reader:
            last = reader.last_record()
        return _report(last) if last is not None else None

    async def at(self, at: float) -> HealthReport:
        """How it was at this instant. NotFound when no report says that."""
        await self._writer.written(or_trouble=True)
        return await asyncio.to_thread(self._at, at)

    def _at(self, at: float) -> HealthReport:
        found: Record | None = None
        if self._folder.exists():
            with JournalReader(self._folder) as reader:
                offset = reader.find(int((at - VALID_S) * 1000))
                while records := reader.read(offset):
                    older = [one for one in records if one.timestamp_ms <= at * 1000]
                    found = older[-1] if older else found
                    if len(older) < len(records):
                        break
                    offset = records[-1].offset + 1
        if found is None or found.timestamp_ms < (at - VALID_S) * 1000:
            hint = (
                "reports are kept for one day, and recorded only while the platform is running with `health:` enabled"
            )
            raise NotFound("cannot find a health report for that time", hint=hint, code="no_report")
        return _report(found)


def _report(record: Record) -> HealthReport:
    return msgspec.json.decode(zlib.decompress(record.value or b""), type=HealthReport)
