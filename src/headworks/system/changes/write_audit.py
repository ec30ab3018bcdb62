"""The entries of writes to devices in the change history.

An entry is synced as a pending change with the outcome `unknown` before anything is sent, and is replaced when the
outcome arrives. If this process dies in between, the next one collects it as it is.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.config.known_secrets import KnownSecrets
from headworks.errors import Unavailable
from headworks.host.pending_changes import PendingChange
from headworks.model.changes import ChangeRecord, Outcome
from headworks.model.events import HistoryEvent
from headworks.model.signals.writes import DeviceWrite, WriteOutcome
from headworks.names import app_of, on_node
from headworks.system.changes.recorder import ChangeRecorder

ACTION = "values write"
_OUTCOMES: dict[WriteOutcome, Outcome] = {
    "confirmed": "done",
    "refused": "refused",
    "accepted": "accepted",
    "unknown": "interrupted",
}
_INTERRUPTED = "the system process ended before it had recorded the outcome"


class WriteEntry:
    """The entry of one write. `record` has its author and its request's key."""

    def __init__(self, home: Path, changes: ChangeRecorder, secrets: KnownSecrets, record: ChangeRecord) -> None:
        self._changes = changes
        self._secrets = secrets
        self._record = record
        self._pending = PendingChange(home)
        self._has_begun = False

    async def begin(self, write: DeviceWrite) -> None:
        """Make the entry durable. Raises Unavailable."""
        if self._changes.has_unwritten:  # the daily limit would miss the entries that are waiting
            raise Unavailable("the change history cannot be written")
        record = await self._record_of(replace(write, outcome="unknown", reason=_INTERRUPTED))
        try:
            await asyncio.to_thread(self._pending.begin_durably, msgspec.to_builtins(record))
        except OSError as error:
            await asyncio.to_thread(self._pending.discard)
            raise Unavailable(f"its audit entry cannot be stored: {error}") from None
        self._has_begun = True

    async def finish(self, write: DeviceWrite) -> None:
        """Record the outcome. The pending change stays until the history has the entry."""
        await self._changes.add(await self._record_of(write))
        if self._has_begun and self._changes.has_unwritten:
            self._pending.unlock()
        else:
            await asyncio.to_thread(self._pending.discard)

    async def _record_of(self, write: DeviceWrite) -> ChangeRecord:
        redactor = await asyncio.to_thread(self._secrets.redactor)
        write = replace(write, note=redactor.known(write.note), reason=redactor.known(write.reason))
        return replace(
            self._record,
            action=ACTION,
            outcome=_OUTCOMES[write.outcome],
            subjects=[on_node(write.device, write.node)],
            details=f"{write.describe()}, {write.outcome}" + (f" ({write.note})" if write.note else ""),
            error=write.reason,
            app=app_of(write.stage) if write.stage else "",
            write=write,
        )


async def stored_writes(
    changes: ChangeRecorder, since: float, limit: int, matches: Callable[[ChangeRecord], bool], mentioning: str = ""
) -> list[DeviceWrite]:
    """The newest matching writes, oldest first. Only entries that contain the string `mentioning` are decoded."""

    def record_in(event: HistoryEvent) -> ChangeRecord:
        return msgspec.convert(event.data, ChangeRecord)

    def is_wanted(event: HistoryEvent) -> bool:
        return "write" in event.data and event.at >= since and matches(record_in(event))

    await changes.collect()
    names = [msgspec.json.encode(mentioning or ACTION)]
    entries = await asyncio.to_thread(changes.journal.latest, limit, is_wanted, since, names)
    return [write for entry in entries if (write := record_in(entry.note).write)]
