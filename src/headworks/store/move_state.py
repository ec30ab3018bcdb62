"""The reserved entries that record the cluster store's location, and redirect nodes from a former one.

    /_cs/store/origin    the history that this location continues; absent if the store was never moved
    /_cs/store/seal      present during a move, and permanently in an abandoned location
    /_cs/store/copy      the ID of the move that is writing here; a new move first deletes it

A *place* is a current or former location of the store. Places are numbered in sequence, so a node that has used the
third never returns to the second.

Next: `movable.py`, which enforces these entries, and `move.py`, which changes them.
"""

from collections.abc import Iterable
from typing import Any, Literal

import msgspec
from msgspec import Struct

from headworks.errors import Corrupt
from headworks.store.engine import Engine
from headworks.store.types import Entry, List
from headworks.store.validation import RESERVED

STATE = f"{RESERVED}/store"
ORIGIN, SEAL, COPY = f"{STATE}/origin", f"{STATE}/seal", f"{STATE}/copy"


class StoreEndpoint(Struct, frozen=True):
    """A location of the store: a server address with secret references, or the name of the node that embeds it.

    `number` counts the moves that preceded it.
    """

    number: int = 0
    address: str = ""
    node: str = ""

    def __str__(self) -> str:
        """Omits the credentials and options of the address."""
        scheme, slashes, rest = self.address.partition("?")[0].partition("://")
        return f"node {self.node}" if self.node else f"{scheme}{slashes}{rest.rpartition('@')[2]}"


class Origin(Struct, frozen=True):
    """The history that this location continues, from `rev` onwards.

    `engine_epoch` is this engine's own epoch at the time of the move.
    """

    place: StoreEndpoint
    store_id: str
    epoch: int
    rev: int
    engine_epoch: int


class Seal(Struct, frozen=True):
    """Blocks all writes except those of the migration.

    * `copying`: the store is being copied to `place`. The seal expires if the copying process dies.
    * `moved`: the store is now at `place`.
    * `filling`: this is the target of a copy. The store remains at `place` until the move commits.

    `mover` is the node that performs the move.
    """

    move: str
    stage: Literal["copying", "moved", "filling"]
    place: StoreEndpoint
    mover: str = ""


class StoreState(Struct, frozen=True):
    """A consistent view of the move entries. The `…_rev` fields are their creation revisions, or 0."""

    origin: Origin | None = None
    seal: Seal | None = None
    copy: str = ""
    began_rev: int = 0
    sealed_rev: int = 0
    copy_rev: int = 0

    @property
    def number(self) -> int:
        """The sequence number of this location."""
        return self.origin.place.number if self.origin is not None else 0


class Step(Struct, frozen=True):
    """A node's next step after reading a store's state.

    It will `use` the store, after an `unseal` if necessary; or go to another `place`, where the `move` ID authorizes
    unsealing the copy; or report a `problem`.
    """

    place: StoreEndpoint
    use: bool = False
    unseal: bool = False
    move: str = ""
    problem: str = ""


def next_step(desired: StoreEndpoint, move: str, actual: StoreState) -> Step:
    """Decide what to do given the state `actual` at `desired`. `move` is the move that redirected the node, if any."""
    seal = actual.seal
    if seal is None or seal.stage == "copying":
        if actual.origin is None and desired.number:
            return Step(desired, problem="it is empty or was restored from a backup that predates the first move")
        if actual.number < desired.number:
            return Step(desired, problem="it was restored from a backup that predates the last move")
        if actual.origin is not None and actual.origin.place != desired:
            return Step(actual.origin.place)  # the address has changed
        return Step(desired, use=True)
    if seal.stage == "filling" and actual.copy == move:
        return Step(desired, use=True, unseal=True)
    if seal.place.number > desired.number or (seal.stage == "filling" and seal.place.number == desired.number):
        return Step(seal.place, move=seal.move if seal.stage == "moved" else "")
    return Step(desired, problem=f"it has moved to {seal.place}")


async def state_of(engine: Engine) -> StoreState:
    """Read a store's move state."""
    return state_in((await engine.list(List(STATE))).entries)


def state_in(entries: Iterable[Entry]) -> StoreState:
    """Decode the move state from the entries below `STATE`."""
    by_key = {entry.key: entry for entry in entries}
    origin, seal, copy = by_key.get(ORIGIN), by_key.get(SEAL), by_key.get(COPY)
    return StoreState(
        _decoded(origin, Origin) if origin is not None else None,
        _decoded(seal, Seal) if seal is not None else None,
        copy.value.decode() if copy is not None else "",
        origin.create_rev if origin is not None else 0,
        seal.create_rev if seal is not None else 0,
        copy.create_rev if copy is not None else 0,
    )


def is_state(key: str) -> bool:
    """Whether a key belongs to the move state."""
    return key == STATE or key.startswith(f"{STATE}/")


def _decoded[Value](entry: Entry, kind: type[Value]) -> Value:
    try:
        return msgspec.json.decode(entry.value, type=kind)
    except msgspec.DecodeError as error:
        hint = "update Headworks on this node; a newer version may have moved the store"
        raise Corrupt(f"cannot determine the location of the cluster store: {error}", hint=hint) from error


encode: Any = msgspec.json.encode
