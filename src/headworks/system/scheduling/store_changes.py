"""Reports changes of the store entries that `change` triggers watch.

There is one watch per configured prefix. The loop stores the latest revision that each trigger has seen, and a new
process resumes from there, so changes made while no system process was running count too. If that history has been
compacted, the current entries are compared instead, and only deletions can be missed. The platform's own entries cannot
be watched, because every turn of the loop changes some.
"""

import asyncio

from headworks.errors import Conflict
from headworks.model.events import EntryChanged, PrefixWatched
from headworks.model.keys import PLATFORM_KEY
from headworks.model.scheduling.triggers import StoreChange
from headworks.model.state import State
from headworks.store import Store
from headworks.store.types import Token
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task


def parent(key: str) -> str:
    """Return the prefix to watch for `key`. A watch on `key` would cover only its descendants."""
    return key.rpartition("/")[0] or key


def concerns(key: str, changed: str) -> bool:
    """Whether `changed` is `key` or one of its descendants."""
    return f"{changed}/".startswith(f"{key}/")


class StoreWatcher:
    """Runs a store watch for each configured prefix."""

    def __init__(self, store: Store, controller: Controller) -> None:
        self._store, self._controller = store, controller
        self._watches: dict[str, asyncio.Task[None]] = {}
        self._known: dict[str, int] = {}  # by prefix: the revision up to which all changes were reported

    def start(self, state: State) -> None:
        """Start and cancel watches to match the configuration."""
        desired = _prefixes(state)
        for prefix in self._watches.keys() - desired.keys():
            self._watches.pop(prefix).cancel()
            self._known.pop(prefix, None)
        for prefix in desired:
            if prefix not in self._watches:
                self._watches[prefix] = start_task(self._watch(prefix, desired[prefix]))
            elif prefix in self._known:  # another unit may now watch it
                self._controller.report(PrefixWatched(prefix, self._known[prefix]))

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Pick up a changed configuration."""
        if PLATFORM_KEY in keys:
            self.start(state)

    async def _watch(self, prefix: str, seen: float | None) -> None:
        token = (await self._store.status()).token
        if seen is None:  # a new trigger starts at the configuration that added it
            head = (await self._store.get(PLATFORM_KEY)).entry
            seen = token.rev if head is None else head.mod_rev
        since = Token(token.store_id, token.epoch, int(seen))
        while True:
            try:
                async for batch in self._store.watch(parent(prefix), since=since):
                    if prefix not in self._known:
                        self._controller.report(PrefixWatched(prefix, since.rev))
                    self._known[prefix] = batch.rev
                    if keys := [event.key for event in batch.events if concerns(prefix, event.key)]:
                        self._controller.report(*(EntryChanged(key, batch.rev) for key in keys))
            except Conflict:  # the history was compacted
                since = await self._compare(prefix, since)

    async def _compare(self, prefix: str, since: Token) -> Token:
        """Report the entries that are newer than `since`, and return the token to resume from."""
        token = (await self._store.status()).token
        listing = await self._store.list(parent(prefix))
        for entry in sorted(listing.entries, key=lambda entry: entry.mod_rev):
            if entry.mod_rev > since.rev and concerns(prefix, entry.key):
                self._controller.report(EntryChanged(entry.key, entry.mod_rev))
        return Token(token.store_id, token.epoch, listing.rev)

    def close(self) -> None:
        """Cancel all watches."""
        for task in self._watches.values():
            task.cancel()


def _prefixes(state: State) -> dict[str, float | None]:
    """Return the oldest revision that a trigger has seen for each watched prefix, or None if there is none."""
    revisions: dict[str, float | None] = {}
    for name, spec in (state.spec.units if state.spec is not None else {}).items():
        cursors = state.trigger_states[name].cursors if name in state.trigger_states else {}
        for number, trigger in enumerate(spec.triggers):
            if isinstance(trigger, StoreChange):
                known = [
                    revision
                    for revision in (revisions.get(trigger.prefix), cursors.get(str(number)))
                    if revision is not None
                ]
                revisions[trigger.prefix] = min(known, default=None)
    return revisions
