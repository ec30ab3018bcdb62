"""Slots and claims: the positions in a target, and whose they are.

The first writer uses the default key, which is also the key of versions without claims. Other writers add a tag.
"""

import hashlib
import re
from typing import NamedTuple, Protocol

import msgspec

from headworks.errors import Conflict
from headworks.model.stage.positions import Position

TAG = re.compile(r"\.w([0-9a-f]{12})-[0-9a-f]{8}")  # the origin, and a digest of the rest of the identity

POSITION_MARKER = "position:"


class Claim(msgspec.Struct, frozen=True, omit_defaults=True):
    """The writer, source and target of a slot. Addresses and machine ids are stored as digests."""

    target: str = ""  # the table or topic
    table: str = ""  # of the source; empty for topics, whose ids are part of each position
    by: str = ""
    address: str = ""  # of the source, as configured
    location: str = ""  # the source's cluster, database or file, however it is addressed
    group: str = ""  # at the source
    platform: str = ""
    machine: str = ""
    host: str = ""
    origin: str = ""  # the epoch in which the writer first claimed the slot
    epoch: str = ""  # and that of its latest claim
    restore: str = ""
    generation: int = 0  # the number of forks that led to this slot
    first_key: str = ""  # of the same writer, if this slot replaces another
    adopted: bool = False  # the slot had positions before it had a claim

    @property
    def tag(self) -> str:
        """The key suffix of a new slot. All instances of a stage compute the same one."""
        identity = digest(self.target, self.table, self.by, self.location, str(self.generation))
        return f".w{self.origin or self.location}-{identity[:8]}"

    @property
    def text(self) -> str:
        """The stored form."""
        return msgspec.json.encode(self).decode()


class Slot(NamedTuple):
    """The positions under one key, by partition. `claim_text` is empty if the slot is unclaimed."""

    key: str
    claim_text: str
    positions: dict[int, Position]

    @property
    def claim(self) -> Claim:
        """The decoded claim; all fields are empty if there is none."""
        try:
            return msgspec.json.decode(self.claim_text or "{}", type=Claim)
        except msgspec.DecodeError as error:
            message = f"cannot read the claim of the position {self.key}: {error}"
            raise Conflict(message, hint="delete that claim in the target") from error


class SlotStore(Protocol):
    """The slots of one stage in one target. Reading fences no writer."""

    def open(self, partitions: int) -> None:
        """Connect, and create the storage for the positions of so many partitions."""

    def open_existing(self) -> bool:
        """Connect without creating anything. False if the storage for positions does not exist."""

    def list_keys(self) -> list[str]:
        """The keys that may hold positions of this stage for this target, under any spelling of its address."""

    def key_with(self, tag: str) -> str:
        """The default key with a tag."""

    def read(self, key: str) -> Slot:
        """The slot under a key; it is empty if the key is unused."""

    def swap_claim(self, key: str, expected: str, text: str) -> bool:
        """Replace a claim atomically and durably. False if the stored one is not `expected`."""

    def close(self) -> None:
        """Disconnect."""


def position_marker(target_group: str, source: str) -> str:
    """The entry of a stage's memory by which the home knows that a target has held a position."""
    return f"{POSITION_MARKER}{digest(target_group, source)}"


def digest(*parts: str) -> str:
    """A short identifier that does not reveal its parts."""
    return hashlib.sha256(ascii(("headworks stage", *parts)).encode()).hexdigest()[:12]
