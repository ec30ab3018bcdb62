"""How requests name devices and signals, and what a search returns for each. Pure.

Read next: `signals/catalog.py`.
"""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from headworks.errors import Refused
from headworks.model.signals.devices import DeviceState, Labels
lazy from headworks.model.search import Search

REFS_MAX = 64  # in one request
FOUND, FOUND_MAX = 50, 200
SignalType = Literal["number", "boolean", "text", "unknown"]
_Name = Annotated[str, Meta(max_length=1000)]


class DeviceRef(Struct, frozen=True):
    """A key of a topic. `node` is the origin of its records, which only a `per_node` topic needs."""

    topic: _Name
    key: _Name
    node: _Name = ""


class SignalRef(Struct, frozen=True):
    """One field of a device."""

    topic: _Name
    key: _Name
    field: _Name
    node: _Name = ""


class Limit(Struct, frozen=True):
    """A number with which a rule compares a signal."""

    rule: str
    value: float


class SignalDetails(Struct, frozen=True):
    """`origin` is `archive` if no live source has it. `value`, `at` and `state` are those of a live signal.

    An `unshared` signal stays in the topics of its node, so only the console of that node can chart it.
    """

    topic: str
    key: str
    field: str
    node: str = ""
    type: SignalType = "unknown"
    unit: str = ""
    labels: Labels = {}
    limits: tuple[Limit, ...] = ()
    origin: Literal["live", "archive", "unknown"] = "unknown"
    value: bool | int | float | str | None = None
    at: float | None = None
    state: DeviceState | Literal[""] = ""
    unshared: bool = False

    @property
    def ref(self) -> SignalRef:
        return SignalRef(self.topic, self.key, self.field, self.node)


class SignalQuery(Struct, frozen=True):
    """Either the `signals` to look up, or a `search`."""

    search: str = ""
    limit: int = FOUND
    signals: tuple[SignalRef, ...] | None = None


class FoundSignals(Struct, frozen=True):
    """The first of `total` matches. While `pending`, a repeated request may find more."""

    signals: list[SignalDetails]
    total: int = 0
    pending: bool = False
    warning: str = ""


def parse_refs[Ref: (DeviceRef, SignalRef)](text: str, shape: type[Ref], parameter: str) -> tuple[Ref, ...]:
    """Decode the JSON list in a query parameter. Raises Refused."""
    try:
        refs: tuple[Ref, ...] = msgspec.json.decode(text, type=tuple[shape, ...])  # type: ignore[valid-type]
    except (msgspec.DecodeError, RecursionError) as error:
        hint = f"pass a JSON list of objects with {', '.join(shape.__struct_fields__)}"
        raise Refused(f"cannot read `{parameter}`: {error}", hint=hint) from None
    if len(refs) > REFS_MAX:
        raise Refused(f"cannot use {len(refs)} {parameter}: the limit is {REFS_MAX}")
    return refs


def parse_query(search: str, limit: str | None, signals: str | None) -> SignalQuery:
    """Validate the parameters of a search. Raises Refused."""
    if signals is not None:
        return SignalQuery(signals=parse_refs(signals, SignalRef, "signals"))
    Search(search)
    if limit is not None and not (limit.isdecimal() and len(limit) < 10):
        raise Refused(f"cannot use limit={limit[:80]!r}: expected a non-negative integer")
    return SignalQuery(search, FOUND if limit is None else min(int(limit), FOUND_MAX))
