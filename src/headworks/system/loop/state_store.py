"""Loads the stored state once, and commits each turn's changed entries and events in one transaction.

This process is the only writer of the platform's keys, and each write holds an entry's whole value, so a commit with an
unknown outcome can be retried. On a full disk the commit logs the problem and blocks the loop: the platform never acts
on an uncommitted decision. Units keep running meanwhile.

The outbox, `/outbox/<turn>/<part>`, holds a turn's events until `system/journals/event_history.py` has written them to
the journals. Requests are included when they open and close, not at each step in between.

Values may have any size: large ones are chunked (`large_entries.py`), and a turn that exceeds the store's transaction
limit is split into several transactions.

The state of an older home is converted when it is loaded (`migrations/state.py`).
"""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from pathlib import Path

import msgspec

from headworks.core.turn import Turn
from headworks.errors import Unavailable
from headworks.foundation.sizes import batches
from headworks.host.process_log import log
from headworks.model import codec
from headworks.model.events import HistoryEvent
from headworks.model.home_format import FORMAT
from headworks.model.keys import OUTBOX, RESERVED_PREFIXES, outbox_key, request_in, turn_in
from headworks.model.state import Request, State
from headworks.store import Op, Put, Store
from headworks.store.errors import NotSent
from headworks.store.types import Txn
from headworks.system.journals.event_history import Batch, History
from headworks.system.loop.large_entries import Chunks
lazy from headworks.migrations.state import ConvertedState
lazy from headworks.store.sqlite.engine import Sqlite

PART_BYTES_MAX = 200_000
TURN_BYTES_MAX = 8 << 20  # events and requests; the journals take a turn as one batch, which must be under 16 MiB
COMMIT_TIMEOUT_S = 30.0
RETRY_S = 1.0
NOT_SENT_MAX = 20  # consecutive; the store's writer has then given up, and only a new process can reopen it


class Part(msgspec.Struct, frozen=True):
    """One entry of the outbox."""

    notes: tuple[HistoryEvent, ...] = ()
    requests: tuple[Request, ...] = ()


class StateStore:
    """Reads the state once and writes every turn."""

    def __init__(self, store: Store, history: History, home: Path, *, is_on_trial: bool = False) -> None:
        self._home = home
        self._is_on_trial = is_on_trial
        self._store = store
        self._history = history
        self._chunks = Chunks(store.limits.value_bytes_max)
        self._statuses: dict[str, str] = {}  # of requests, as last published
        self._turn = history.newest_turn
        self._outbox: deque[Batch] = deque()  # batches for `publish` to pass to the journals
        self._uncommitted: ConvertedState | None = None  # during a trial, the store keeps its older format
        self.trouble = ""  # why commits are currently failing
        self.on_trouble: Callable[[str], None] = lambda problem: None
        self.commits = 0
        self.commit_s = 0.0  # total time spent in commits

    async def load(self) -> State:
        """The stored state. Events that are still in the outbox are published now."""
        entries: list[tuple[str, bytes]] = []
        for prefix in RESERVED_PREFIXES:
            listing = await self._store.list(prefix)
            entries += [(entry.key, entry.value) for entry in listing.entries]
        entries = self._chunks.read(entries)
        turns: dict[int, dict[str, Part]] = {}
        for key, value in entries:
            if key.startswith(f"{OUTBOX}/"):
                turns.setdefault(turn_in(key), {})[key] = msgspec.json.decode(value, type=Part)
        for number, parts in sorted(turns.items()):
            self._outbox.append(_batch(number, parts))
            self._turn = max(self._turn, number)
        self.publish()
        entries = [(key, value) for key, value in entries if not key.startswith(f"{OUTBOX}/")]
        state = await self._migrated(entries) if self._store.limits.format < FORMAT else codec.decode_state(entries)
        self._statuses = {request.id: request.status for request in state.requests.values()}
        return state

    async def _migrated(self, entries: list[tuple[str, bytes]]) -> State:
        """Convert the state of an older home. One transaction stores it, so an interruption leaves the old state."""
        converted = ConvertedState(self._home, entries)
        converted.update_queries()
        if self._is_on_trial:
            self._uncommitted = converted
            return converted.state
        converted.update_files()
        ops = [op for key in sorted(converted.keys) for op in self._write(converted.state, key)]
        engine, old_format = self._store.engine, self._store.limits.format
        assert isinstance(engine, Sqlite)
        await self._commit(partial(engine.migrate, Txn(then=tuple(ops)), FORMAT))
        log(f"migrated the home directory from format {old_format} to {FORMAT}")
        return converted.state

    def _write(self, state: State, key: str) -> list[Op]:
        """The operations that store or delete an entry of the state."""
        value = codec.encode_entry(state, key)
        if self._uncommitted is not None:
            key, value = self._uncommitted.in_old_format(key, value)
        return self._chunks.write(key, value)

    async def commit(self, turn: Turn) -> None:
        """Store the changes of the turn, with its events in the outbox; return once they are durable."""
        changes = [self._chunks.write(key, None) for key in sorted(self._history.synced)]
        self._history.synced.clear()
        for group in _grouped(_parts(turn.events, self._to_publish(turn)), TURN_BYTES_MAX):
            self._turn += 1
            parts = {outbox_key(self._turn, index): part for index, part in enumerate(group)}
            changes += [self._chunks.write(key, msgspec.json.encode(part)) for key, part in parts.items()]
            self._outbox.append(_batch(self._turn, parts))
        changes += [self._write(turn.state, key) for key in sorted(turn.writes)]
        for ops in self._transactions(changes):
            await self._commit(partial(self._store.txn, (), ops, timeout_s=COMMIT_TIMEOUT_S))

    def publish(self) -> None:
        """Pass all committed events on to the journals."""
        while self._outbox:
            self._history.publish(self._outbox.popleft())

    def _to_publish(self, turn: Turn) -> tuple[Request, ...]:
        """The requests that were opened or closed in this turn."""
        requests = []
        for name in filter(None, map(request_in, sorted(turn.writes))):
            request = turn.state.requests.get(name)
            if request is None:
                self._statuses.pop(name, None)
            elif self._statuses.get(name) != request.status:
                self._statuses[name] = request.status
                requests.append(request)
        return tuple(requests)

    def _transactions(self, changes: Iterable[list[Op]]) -> Iterator[list[Op]]:
        """One transaction, or several if the store's limit requires it. The operations of one entry stay together."""
        limits, ops, size_bytes = self._store.limits, list[Op](), 0
        for change in changes:
            change_bytes = sum(len(op.key) + len(op.value) for op in change if isinstance(op, Put))
            if ops and (len(ops) + len(change) > limits.ops_max or size_bytes + change_bytes > limits.txn_bytes_max):
                yield ops
                ops, size_bytes = [], 0
            ops += change
            size_bytes += change_bytes
        yield ops

    async def _commit(self, write: Callable[[], Awaitable[object]]) -> None:
        started_at, not_sent = time.monotonic(), 0
        while True:
            try:
                await write()
                break
            except Unavailable as error:
                not_sent = not_sent + 1 if isinstance(error, NotSent) else 0
                if not_sent > NOT_SENT_MAX:
                    raise
                if not self.trouble:
                    log(f"{error}. No units are started or stopped until the store is writable again.")
                self.trouble = error.message
                self.on_trouble(error.message)
                await asyncio.sleep(RETRY_S)
        if self.trouble:
            log("the store is writable again")
            self.trouble = ""
        self.commits += 1
        self.commit_s += time.monotonic() - started_at


def _batch(number: int, parts: dict[str, Part]) -> Batch:
    notes = tuple(note for part in parts.values() for note in part.notes)
    requests = tuple(request for part in parts.values() for request in part.requests)
    return Batch(number, tuple(parts), notes, requests)


def _parts(notes: list[HistoryEvent], requests: tuple[Request, ...]) -> Iterator[Part]:
    """Split events and requests into parts that fit a store entry."""
    for event_group in _grouped(notes, PART_BYTES_MAX):
        yield Part(notes=tuple(event_group))
    for request_group in _grouped(requests, PART_BYTES_MAX):
        yield Part(requests=tuple(request_group))


def _grouped[T](items: Iterable[T], bytes_max: int) -> Iterator[list[T]]:
    """Group items into at most `bytes_max` bytes each; a larger item gets its own group."""
    return batches(items, lambda item: len(msgspec.json.encode(item)), bytes_max)
