"""Keeps a copy of an edge node's home from taking the node's name until an operator chooses it.

A copy that finds another one running records that in its home. So it also waits while the other one restarts, and
after its own reboot. Meanwhile it publishes a claim, for which the servers raise an alert.

Used by `members.py`. Read next: `system/api/cluster/copies.py`.
"""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Literal

import msgspec

from headworks.foundation import files
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.cluster.name_claims import CHOICES, CLAIMS, SLOT_CHARS, Choice, WaitingCopy
from headworks.nodes.identity import Identity
from headworks.store import Store
from headworks.system.cluster.mirror import decode, encode

POLL_S = 5.0
Verdict = Literal["chosen", "rejected", ""]


class NameClaim:
    """`state` is empty unless this copy waits."""

    def __init__(self, home: Path, identity: Identity, store: Store) -> None:
        self._path, self._store = home / Layout.NODE_WAITING, store
        self._name, self._serial = identity.name, identity.serial
        self._applied_rev = 0
        self.state = ""
        with suppress(OSError, ValueError):
            serial, state = self._path.read_text(encoding="ascii").split()
            self.state = state if serial == self._serial else ""  # or the home has joined again

    async def verdict(self, id: str) -> Verdict:
        """Fetch an operator's new decision about the copy with this ID, and apply it to `state`."""
        entry = (await self._store.get(f"{CHOICES}/{self._name}")).entry
        if entry is None or entry.mod_rev == self._applied_rev:
            return ""
        self._applied_rev = entry.mod_rev
        choice = decode(entry.value, Choice)
        if int(choice.serial, 16) != int(self._serial, 16):
            return ""
        if id == choice.chosen:
            self._set_state("")
            return "chosen"
        if id in choice.rejected:
            self._set_state("rejected")
            return "rejected"
        return ""

    async def publish(self, claim: WaitingCopy, lease: int) -> None:
        """Start waiting for an operator's choice."""
        claim = msgspec.structs.replace(claim, is_rejected=self.state == "rejected")
        await self._store.put(self._key(claim.id), encode(claim), lease=lease)
        self._set_state(self.state or "waiting")

    async def await_choice(self, claim: WaitingCopy, lease: int) -> None:
        """Return once an operator has chosen this copy. Raises Error if the store or the lease is lost."""
        published = None
        while await self.verdict(claim.id) != "chosen":
            if published != self.state or (await self._store.get(self._key(claim.id))).value is None:
                await self.publish(claim, lease)
                published = self.state
            await asyncio.sleep(POLL_S)
        await self.withdraw(claim.id)

    async def withdraw(self, id: str) -> None:
        """Delete the claim of this copy."""
        await self._store.delete(self._key(id))

    def _key(self, id: str) -> str:
        return f"{CLAIMS}/{self._name}/{id[:SLOT_CHARS]}"

    def _set_state(self, state: str) -> None:
        if state == self.state:
            return
        self.state = state
        try:
            files.replace(self._path, f"{self._serial} {state}".encode(), durable=True)
        except OSError as error:
            log(f"cannot write {self._path}: {error.strerror}")
