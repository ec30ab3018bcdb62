"""Journals of the events from boot (`runtime/boot/data`) and the requests to it (`runtime/boot/requests`).

Boot writes no journal itself, so that it stays small and never blocks on the disk. It numbers its events and replays
the retained ones to each new client. This process therefore stores each event once, including those from its own
downtime. Writes are deferred, because the journals only serve users who inspect the traffic between the processes.

Called by `system/boot/connection.py` (events) and `system/runs/effects.py` (requests).
"""

import asyncio
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from headworks.errors import Refused
from headworks.host.process_log import log
from headworks.model.escaping import encode_json
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.journal_writer import JournalWriter
from headworks.streams.log.record_batch import Record

KEEP = Keep(segment_bytes_max=8 << 20, bytes_max=64 << 20, ms_max=30 * 86_400_000)
WAITING_MAX = 20_000
LATE_S = 0.5


class BootJournal:
    """Writes both journals."""

    def __init__(self, directory: Path) -> None:
        self._journals = [Journal.open(directory / name, KEEP) for name in ("data", "requests")]
        self._received, self._sent = (
            JournalWriter(partial(_append, journal), late_s=LATE_S, waiting_max=WAITING_MAX, log=log)
            for journal in self._journals
        )
        with JournalReader(directory / "data") as reader:
            last = reader.last_record()
        self._last_seq = int(last.key or b"0") if last else 0

    def record_event(self, message: Mapping[str, Any]) -> None:
        """Queue an event from boot, unless it is a duplicate."""
        seq = int(message.get("seq", 0))
        if seq > self._last_seq:
            self._last_seq = seq
            self._received.put(_record(str(seq), message))

    def record_request(self, op: str, run: str, **fields: Any) -> None:
        """Queue a request that was sent to boot."""
        self._sent.put(_record(run, {"op": op, "run": run, **fields}))

    async def flush(self) -> None:
        """Wait until all queued events are written, after which boot may discard them."""
        await self._received.written()

    async def run(self) -> None:
        """Write new entries until cancelled."""
        await asyncio.gather(self._received.run(), self._sent.run())

    def close(self) -> None:
        """Write the remaining entries and close the journals."""
        for writer, journal in zip((self._received, self._sent), self._journals, strict=True):
            writer.close()
            journal.close(durable=False)


def _record(key: str, value: Mapping[str, Any]) -> Record:
    return Record(key.encode(), encode_json(value), timestamp_ms=int(time.time() * 1000))


def _append(journal: Journal, records: list[Record]) -> None:
    """Append records, splitting an oversized batch in half. A retry after a full disk may duplicate one half."""
    try:
        journal.append(records, durable=False)
    except Refused:
        if not (half := len(records) // 2):
            raise
        _append(journal, records[:half])
        _append(journal, records[half:])
    journal.retain()
