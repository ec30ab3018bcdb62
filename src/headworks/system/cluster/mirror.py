"""An in-memory mirror of a prefix of the cluster store.

The prefix is listed once and then watched. During an outage, the mirror keeps its last values. Large values are
compressed, so that an assignment with thousands of units fits in one entry.

Used by `apps/assignment.py` and `apps/leader.py`, among others.
"""

import asyncio
import zlib
from collections.abc import Callable
from typing import Any

import msgspec

from headworks.errors import Corrupt, Error
from headworks.host.process_log import log
from headworks.store import Entry, Store, Token

RETRY_S = 1.0
PLAIN_BYTES_MAX = 32 * 1024  # larger values are compressed
VALUE_BYTES_MAX = 64 << 20  # uncompressed


def encode(value: Any) -> bytes:
    """Encode a value for the cluster store."""
    text = msgspec.json.encode(value)
    return text if len(text) <= PLAIN_BYTES_MAX else zlib.compress(text)


def decode[Value](data: bytes, kind: type[Value]) -> Value:
    """Decode a value from the cluster store. Raises Corrupt, naming any field that this version does not support."""
    try:
        if not data.startswith(b"{"):
            unpacked = zlib.decompressobj()
            data = unpacked.decompress(data, VALUE_BYTES_MAX)
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, zlib.error) as error:
        raise Corrupt(f"cannot read a value of the cluster store: {error}") from error


class Mirror[Value]:
    """The values under a prefix, by key relative to it. `key_filter` filters these names."""

    def __init__(
        self, store: Store, prefix: str, read: Callable[[str, bytes], Value], key_filter: Callable[[str], bool] = bool
    ) -> None:
        self.values: dict[str, Value] = {}
        self.revisions: dict[str, int] = {}
        self.place: Token | None = None  # the position of the watch; None before the first response
        self.on_change: list[Callable[[], None]] = []
        self._store, self._prefix, self._read, self._key_filter = store, prefix, read, key_filter

    @property
    def history(self) -> tuple[str, int] | None:
        """The store's id and epoch. If they change, earlier writes may have been lost."""
        return None if self.place is None else (self.place.store_id, self.place.epoch)

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        while True:
            try:
                await self._follow()
            except Error as error:
                if self.place is None:
                    log(f"{error.message}; retrying")
            await asyncio.sleep(RETRY_S)

    async def _follow(self) -> None:
        revision = -1
        async for batch in self._store.watch(self._prefix):
            is_first = revision < 0
            if is_first:  # list after the watch has started, so that no change is missed
                listing = await self._store.list(self._prefix)
                revision, before, self.revisions = listing.rev, self.values, {}
                self.values = {}
                for entry in listing.entries:
                    if self._key_filter(self._name(entry.key)):
                        self._put(entry, before)
            events = [
                event
                for event in batch.events
                if event.entry.mod_rev > revision and self._key_filter(self._name(event.key))
            ]
            for event in events:
                if event.deleted:
                    self.values.pop(self._name(event.key), None)
                    self.revisions.pop(self._name(event.key), None)
                else:
                    self._put(event.entry, {})
            self.place = batch.token
            if events or is_first:
                for notify in self.on_change:
                    notify()

    def _put(self, entry: Entry, before: dict[str, Value]) -> None:
        name = self._name(entry.key)
        self.revisions[name] = entry.mod_rev
        try:
            self.values[name] = self._read(name, entry.value)
        except Corrupt as error:
            log(f"{error.message} ({entry.key})")
            if name in before:
                self.values[name] = before[name]

    def _name(self, key: str) -> str:
        return key.removeprefix(f"{self._prefix}/")
