"""The entries of the cluster store by which an operator chooses between copies of an edge node's home. Pure.

Read next: `system/cluster/edge/name_claim.py`.
"""

from hashlib import blake2b
from typing import Annotated

from msgspec import Meta, Struct

CLAIMS, CHOICES = "/claim", "/chosen"
SLOT_CHARS = 2  # of an ID in its key, which bounds the entries of a node


class WaitingCopy(Struct, frozen=True):
    """`/claim/NODE/SLOT`, leased: a copy that waits for the name. `is_rejected` once an operator has chosen another."""

    id: Annotated[str, Meta(pattern="^[0-9a-f]{6}$")]
    host: Annotated[str, Meta(max_length=255)]
    started_at: Annotated[float, Meta(ge=0, le=1e11)]
    is_rejected: bool = False


class Choice(Struct, frozen=True):
    """`/chosen/NODE`: the operator's last decision, for the member whose certificate has this `serial`."""

    serial: str
    chosen: str
    rejected: tuple[str, ...]


def copy_id(place: str) -> str:
    """Identifies a copy until it reboots. `place` is that of its heartbeat."""
    return blake2b(place.encode(errors="backslashreplace"), digest_size=3).hexdigest()
