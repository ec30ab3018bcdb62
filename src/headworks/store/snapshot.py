"""An engine-independent copy of a store at one revision, for backups and for recovery from the loss of a quorum.

Entries with a lease are omitted, because their holders create them again. `move.py` restores a snapshot.
"""

from contextlib import aclosing
from typing import Literal

import msgspec

from headworks.store.engine import Engine
from headworks.store.move_state import ORIGIN, Origin, is_state
from headworks.store.types import NO_LEASE, List, Token

PAGE = 50


class StoreSnapshot(msgspec.Struct, frozen=True):
    """The entries of an engine, and its position."""

    token: Token
    entries: dict[str, bytes]
    schema: Literal["hw.store-snapshot/1"] = "hw.store-snapshot/1"

    def find(self, store_id: str) -> tuple[Origin, dict[str, bytes]] | None:
        """The position and entries of a cluster store, if the engine held a complete copy of it."""
        for prefix in sorted((key.removesuffix(ORIGIN) for key in self.entries if key.endswith(ORIGIN)), key=len):
            entries = {key[len(prefix) :]: value for key, value in self.entries.items() if key.startswith(f"{prefix}/")}
            origin = msgspec.json.decode(entries[ORIGIN], type=Origin)
            if origin.store_id == store_id:
                epoch, rev = origin.epoch - origin.engine_epoch + self.token.epoch, origin.rev + self.token.rev
                position = msgspec.structs.replace(origin, epoch=epoch, rev=rev)
                return position, {key: value for key, value in entries.items() if not is_state(key)}
        return None


async def take_snapshot(engine: Engine) -> StoreSnapshot:
    """Read all entries without blocking writers: pages are read first, then the changes made meanwhile."""
    token = (await engine.status()).token
    page = await engine.list(List("/", PAGE))
    first_rev, entries = page.rev, {entry.key: entry for entry in page.entries}
    while page.more:
        page = await engine.list(List("/", PAGE, page.entries[-1].key))
        entries.update((entry.key, entry) for entry in page.entries)
    if page.rev > first_rev:
        async with aclosing(engine.watch("/", token)) as changes:
            async for batch in changes:
                for event in batch.events if batch.rev <= page.rev else ():
                    entries[event.key] = event.entry
                    if event.deleted:
                        del entries[event.key]
                if batch.rev >= page.rev:
                    break
    values = {key: entry.value for key, entry in entries.items() if entry.lease == NO_LEASE}
    return StoreSnapshot(msgspec.structs.replace(token, rev=page.rev), values)
