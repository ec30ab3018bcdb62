"""The last day of health reports for the platform and its machine, in `runtime/system/health`.

Each record is a self-contained report in zlib-compressed JSON, so corruption loses only the records that it hits. One
is written every minute and shortly after each state change. While the disk is full, records are queued in memory.
Format: docs/contributors/formats/system-journals.md.

Written by `system/health/monitor.py` and read by `api/monitoring/health.py`.
"""

import asyncio
import zlib
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from headworks.errors import NotFound
from headworks.host.process_log import log
from headworks.model.health.tree import HealthReport
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.journal_writer import JournalWriter
from headworks.streams.log.record_batch import Record

KEEP = Keep(segment_bytes_max=4 << 20, segment_ms_max=2 * 3_600_000, bytes_max=64 << 20, ms_max=25 * 3_600_000)
WAITING_MAX = 1500  # a day on a full disk
VALID_S = 150.0  # a report is valid until the next one, but at most this long


class HealthHistory:
    """Writes and reads the journal. The first write creates its directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._journal: Journal | None = None
        self._writer = JournalWriter(self._write, waiting_max=WAITING_MAX, log=log)
        self._writer.executor = ThreadPoolExecutor(1, "health-history")

    def put(self, report: HealthReport) -> None:
        """Queue a report for writing."""
        self._writer.put(report)

    async def run(self) -> None:
        """Write queued reports until cancelled."""
        await self._writer.run()

    def _write(self, reports: Iterable[HealthReport]) -> None:
        if self._journal is None:
            self._journal = Journal.open(self._directory, KEEP)
        for report in reports:
            data = zlib.compress(msgspec.json.encode(report))
            self._journal.append([Record(None, data, timestamp_ms=int(report.at * 1000))], durable=False)
            self._journal.retain()

    def close(self) -> None:
        """Write the remaining reports and close the journal."""
        self._writer.close()
        if self._journal is not None:
            self._journal.close()

    async def newest(self) -> HealthReport | None:
        """Return the latest report, which may be from an earlier process."""
        return await asyncio.to_thread(self._newest)

    def _newest(self) -> HealthReport | None:
        if not self._directory.exists():
            return None
        with JournalReader(self._directory) as reader:
            last = reader.last_record()
        return _report(last) if last is not None else None

    async def at(self, at: float) -> HealthReport:
        """Return the report that was valid at the given time, or raise NotFound."""
        await self._writer.written(or_trouble=True)
        return await asyncio.to_thread(self._at, at)

    def _at(self, at: float) -> HealthReport:
        latest: Record | None = None
        if self._directory.exists():
            with JournalReader(self._directory) as reader:
                offset = reader.find(int((at - VALID_S) * 1000))
                while records := reader.read(offset):
                    older = [record for record in records if record.timestamp_ms <= at * 1000]
                    latest = older[-1] if older else latest
                    if len(older) < len(records):
                        break
                    offset = records[-1].offset + 1
        if latest is None or latest.timestamp_ms < (at - VALID_S) * 1000:
            hint = (
                "reports are kept for one day, and recorded only while the platform is running with `health:` enabled"
            )
            raise NotFound("cannot find a health report for that time", hint=hint, code="no_report")
        return _report(latest)


def _report(record: Record) -> HealthReport:
    return msgspec.json.decode(zlib.decompress(record.value or b""), type=HealthReport)
