"""Writes changes to the history, and limits the routine ones so that they cannot evict the rest."""

import asyncio
import json
import time
from collections import Counter, deque
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.config.known_secrets import load_redactor
from headworks.errors import Error
from headworks.home import Layout
from headworks.host.pending_changes import ended_changes
from headworks.host.process_log import log
from headworks.model.changes import SUCCESSES, ChangeRecord
from headworks.model.events import HistoryEvent
from headworks.model.health.conditions import Condition
from headworks.system.changes.entries import event_of, summary
from headworks.system.journals.changes import ChangeJournal
from headworks.system.loop.controller import Controller

ROUTINE_MAX = 200  # per day, for each author and kind of routine change
CONDITION = "history:changes"
DAY_S = 86400.0
RECENT_MAX = 200
UNWRITTEN_MAX = 1000
UNIT = "unit "  # the prefix of an author that is not a person
DATA_ACTIONS = frozenset({"store put", "store rm", "values set", "values rm", "send", "topic produce"})
# These already have a kind of event of their own, as do all changes with a request.
_ANNOUNCED = frozenset({
    "alert ack", "alert retire", "alert silence", "alert unsilence", "apply", "archive", "down", "group reset", "up",
})  # fmt: skip


class ChangeRecorder:
    """`accepted` holds the changes whose requests may still fail, by request ID."""

    def __init__(self, home: Path, controller: Controller) -> None:
        self.journal = ChangeJournal(home / Layout.CHANGES)
        self.accepted: dict[str, ChangeRecord] = {}
        self.recent = deque[ChangeRecord](maxlen=RECENT_MAX)  # without their plans
        self.in_progress: list[ChangeRecord] = []
        self.grew = asyncio.Event()  # set and replaced after each change
        self.catching_up = asyncio.Lock()  # lets a reader wait for the changes that are being collected
        self._home, self._controller = home, controller
        self._unwritten = deque[HistoryEvent](maxlen=UNWRITTEN_MAX)
        self._is_loaded = False
        self._lock = asyncio.Lock()
        self._routine = Counter[tuple[str, str]]()
        self._day_began = time.monotonic()

    @property
    def has_unwritten(self) -> bool:
        return bool(self._unwritten)

    def is_over_limit(self, record: ChangeRecord) -> bool:
        """Whether this is a routine change, and the day's limit for such changes has been reached."""
        if time.monotonic() - self._day_began > DAY_S:
            self._day_began = time.monotonic()
            self._routine.clear()
        kind = _routine_kind(record)
        return kind is not None and self._routine[kind] >= ROUTINE_MAX

    async def add(self, record: ChangeRecord) -> None:
        """Record a change. While the journal is unwritable, it waits in memory."""
        async with self._lock:
            await self._load()
            await self._add(record)

    async def collect(self) -> None:
        """Record the changes of commands and of killed processes, and retry those that could not be written."""
        async with self._lock:
            await self._load()
            await self._flush()
            for path, content in await asyncio.to_thread(ended_changes, self._home):
                try:
                    await self._add(msgspec.convert(json.loads(content), ChangeRecord))
                except (ValueError, RecursionError) as error:
                    log(f"cannot read the pending change {path}: {error}")
                if self._unwritten:
                    return
                with suppress(OSError):
                    path.unlink()

    async def _load(self) -> None:
        """Resume from the newest entries, so that a restart neither repeats a change nor misses its failure."""
        if not self._is_loaded:
            self._is_loaded = True
            with suppress(Error, OSError, msgspec.MsgspecError):
                for entry in await asyncio.to_thread(self.journal.latest, RECENT_MAX, lambda _: True):
                    self._remember(msgspec.convert({**entry.note.data, "plan": []}, ChangeRecord))

    def _remember(self, record: ChangeRecord) -> None:
        record = msgspec.structs.replace(record, plan=[])
        self.recent.append(record)
        if record.outcome != "accepted":
            self.accepted.pop(record.request, None)
        elif record.request:
            self.accepted.setdefault(record.request, record)
        if len(self.accepted) > RECENT_MAX:
            del self.accepted[next(iter(self.accepted))]

    async def _add(self, record: ChangeRecord) -> None:
        if any(record.id == other.id for other in self.recent) or self.is_over_limit(record):
            return
        if kind := _routine_kind(record):
            self._routine[kind] += 1
            if self._routine[kind] == ROUTINE_MAX:
                record.details = f"(further {kind[1]} are not recorded for up to a day) {record.details}".strip()
        event = await asyncio.to_thread(lambda: event_of(record, load_redactor(self._home)))
        self._remember(record)
        self._unwritten.append(event)
        await self._flush()
        if not (kind or record.request or record.action in _ANNOUNCED):
            self._announce(msgspec.convert(event.data, ChangeRecord))
        self.wake_readers()

    def _announce(self, record: ChangeRecord) -> None:
        """Add a summary to the other events. Units can read those, so it has no details."""
        text, data = f"{summary(record)}, by {record.by}", {"by": record.by, "action": record.action, "id": record.id}
        self._controller.report(HistoryEvent("Changed", "platform", self._controller.now().wall, text, data))

    def wake_readers(self) -> None:
        """Wake the callers that wait for a change."""
        self.grew.set()
        self.grew = asyncio.Event()

    async def _flush(self) -> None:
        try:
            while self._unwritten:
                await asyncio.to_thread(self.journal.append, self._unwritten[0])
                self._unwritten.popleft()
        except (Error, OSError) as error:
            text = f"cannot write the change history: {error}"
            fix = "free up disk space; new changes are kept in memory until then"
            self._controller.conditions.set(CONDITION, [Condition(CONDITION, text, fix)])
        else:
            self._controller.conditions.set(CONDITION, [])


def _routine_kind(record: ChangeRecord) -> tuple[str, str] | None:
    """The counter of a change that a script may repeat without end."""
    if record.write is not None and record.outcome != "refused":  # each field has its own limit
        return None
    if record.by.startswith(UNIT):
        return record.by, "changes by this unit"
    if record.action == "login":
        return record.by, "logins"
    if record.action in DATA_ACTIONS:
        return record.by, "writes of data"
    return None if record.outcome in SUCCESSES else (record.by, f"{record.outcome} attempts")
