"""Scans the journals and the store's history after each start, to find corruption while a backup may have the data.

The scan runs in the background, one segment at a time with pauses in between. Findings go to the file `heal` in the
journal's directory, and the journal's next writer quarantines the corrupt bytes (`streams/log/recovery/quarantine.py`).
That happens immediately unless another process has the journal open. `host/damage_list.py` lists the quarantined data
for `hw status` and `hw doctor`.

A corrupt store history is compacted away. `startup/store_repair.py` has already checked the store's entries.

Used by `serving.py` and `api/monitoring/platform.py`.
"""

import asyncio
import time
from contextlib import closing, suppress
from pathlib import Path

from headworks.errors import Conflict, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.damage_list import Damage, change_key, describe_journal, find_damage, journals, keep_entry
from headworks.host.process_log import log
from headworks.store import Store
from headworks.store.sqlite.damaged_rows import damaged_history
from headworks.store.sqlite.tables import connect
from headworks.streams.log.journal import Journal
from headworks.streams.log.reader import Reader
from headworks.streams.log.recovery.quarantine import REQUEST_NAME
from headworks.streams.log.segment import base_offsets

FIRST_AFTER_S = 5.0  # avoids competing with startup
BUSY_FRACTION = 0.1  # maximum fraction of one CPU
LIST_FRACTION = 0.01  # limits how often the list is rebuilt
SEGMENTS_MAX = 2000  # scanned per start


class DamageScan:
    """Finds and lists the corruption in one home."""

    def __init__(self, home: Path, store: Store) -> None:
        self._home, self._store = home, store
        self._known: list[Damage] = []
        self._fresh_until = 0.0
        self._logged: set[str] = set()
        self._is_cancelled = False

    @property
    def latest(self) -> list[Damage]:
        """The cached result of the last call to `known`."""
        return self._known

    async def known(self) -> list[Damage]:
        """Return all corruption found so far, and log new findings."""
        if time.monotonic() >= self._fresh_until:
            started_at = time.monotonic()
            self._known = await asyncio.to_thread(find_damage, self._home)
            self._fresh_until = time.monotonic() + (time.monotonic() - started_at) / LIST_FRACTION
            for damage in self._known:
                if damage.text not in self._logged:
                    self._logged.add(damage.text)
                    log(damage.text)
        return self._known

    async def run(self) -> None:
        """Check the store's history and all journals once."""
        try:
            await asyncio.sleep(FIRST_AFTER_S)
            await self.known()
            await self._check_history()
            await self._scan_journals()
        finally:
            self._is_cancelled = True

    async def _check_history(self) -> None:
        damaged = await asyncio.to_thread(self._damaged_history)
        for revision, keys, events in damaged:
            keep_entry(self._home, change_key(revision, keys), events)
        if damaged:
            await self._store.compact((await self._store.status()).rev)
            self._fresh_until = 0.0

    def _damaged_history(self) -> list[tuple[int, list[str], bytes]]:
        with closing(connect(self._home / Layout.STORE_FILE, read_only=True)) as db:
            return damaged_history(db)

    async def _scan_journals(self) -> None:
        remaining = SEGMENTS_MAX
        for directory in await asyncio.to_thread(lambda: list(journals(self._home))):
            for base in base_offsets(directory)[-remaining:] if remaining else ():
                remaining -= 1
                started_at = time.monotonic()
                await asyncio.to_thread(self._check_segment, directory, base)
                await asyncio.sleep((time.monotonic() - started_at) / BUSY_FRACTION)

    def _check_segment(self, directory: Path, base: int) -> None:
        """Runs in a thread, which stops early once the scan is cancelled."""
        with Reader(directory) as reader:
            _, error = reader.check_segment(base, enough=lambda: self._is_cancelled)
        if error is not None:
            with suppress(OSError, Conflict, Unavailable):  # disk full: the next start checks again
                problem = error.message.removeprefix("cannot read ")
                text = f"{describe_journal(self._home, directory)} is corrupt: {problem}\n"
                findings = (directory / REQUEST_NAME).read_text() if (directory / REQUEST_NAME).exists() else ""
                files.replace(directory / REQUEST_NAME, (findings.replace(text, "") + text).encode(), durable=False)
                Journal.open(directory).close()
            self._fresh_until = 0.0
