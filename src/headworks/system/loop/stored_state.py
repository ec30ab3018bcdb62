"""Reads the state from a snapshot of the store, without the system process. Read next: `state_store.py`."""

from pathlib import Path

from headworks.model.codec import decode_state
from headworks.model.home_format import FORMAT
from headworks.model.keys import OUTBOX, RESERVED_PREFIXES
from headworks.model.state import State
from headworks.store.sqlite.backup import SqliteSnapshot
from headworks.system.loop.large_entries import CHUNK_BYTES, Chunks
lazy from headworks.migrations.state import ConvertedState


def state_in(snapshot: SqliteSnapshot, home: Path) -> State:
    """The state as the system process loads it. That of an older home is converted in memory."""
    entries = state_entries(snapshot)
    return ConvertedState(home, entries).state if snapshot.format < FORMAT else decode_state(entries)


def state_entries(snapshot: SqliteSnapshot) -> list[tuple[str, bytes]]:
    """The keys and whole values of the state, as they are stored."""
    stored = [entry for prefix in RESERVED_PREFIXES for entry in snapshot.entries(prefix)]
    return [(key, value) for key, value in Chunks(CHUNK_BYTES).read(stored) if not key.startswith(f"{OUTBOX}/")]
