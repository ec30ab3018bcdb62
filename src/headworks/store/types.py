"""The data types of the store: entries, events, tokens, comparisons, operations and results.

All are immutable. An *entry* is a key with its value. A *revision* numbers each transaction that changed something, and
is shared by all its changes. In comparisons, a missing key has `create_rev` and `lease` 0.

Next: `validation.py` for valid keys and transactions, `engine.py` for the guarantees.
"""

from msgspec import Struct

from headworks.errors import Refused
from headworks.model.home_format import FORMAT

NO_LEASE = 0


class Entry(Struct, frozen=True, array_like=True, gc=False):
    """A key and its value. `version` counts the puts since the key was created, at `create_rev`."""

    key: str
    value: bytes
    create_rev: int
    mod_rev: int
    version: int
    lease: int = NO_LEASE


class Event(Struct, frozen=True, array_like=True):
    """One change. For a delete, `entry` carries only the key and `mod_rev`, the revision of the delete."""

    entry: Entry
    prev: Entry | None = None
    deleted: bool = False

    @property
    def key(self) -> str:
        return self.entry.key


class Token(Struct, frozen=True):
    """An opaque position in a store's history. Serialize it with `str()`, and restore it with `Token.parse`."""

    store_id: str
    epoch: int
    rev: int

    def __str__(self) -> str:
        return f"{self.store_id}/{self.epoch}/{self.rev}"

    @classmethod
    def parse(cls, text: str) -> Token:
        match text.split("/"):
            case [store_id, epoch, rev] if epoch.isdecimal() and rev.isdecimal():
                return cls(store_id, int(epoch), int(rev))
        raise Refused(f"cannot parse the store token {text!r}", hint="use a token returned by a watch")


class Batch(Struct, frozen=True):
    """All events of one revision below the watched prefix.

    A batch without events is a *bookmark*: everything up to `token` has been delivered.
    """

    token: Token
    events: tuple[Event, ...] = ()

    @property
    def rev(self) -> int:
        return self.token.rev


# Comparisons. Each tests one key.


class NotExists(Struct, frozen=True, tag=True):
    key: str


class CreateRev(Struct, frozen=True, tag=True):
    key: str
    rev: int


class LeaseIs(Struct, frozen=True, tag=True):
    key: str
    lease: int


type Compare = NotExists | CreateRev | LeaseIs


def holds(compare: Compare, entry: Entry | None) -> bool:
    """Evaluate a comparison against the entry for its key."""
    match compare:
        case NotExists():
            return entry is None
        case CreateRev(_, rev):
            return (entry.create_rev if entry else 0) == rev
        case LeaseIs(_, lease):
            return (entry.lease if entry else NO_LEASE) == lease


# Operations. Reads see the state before the writes of the same transaction.


class Put(Struct, frozen=True, tag=True):
    """Set a value and attach the entry to `lease`. Without one, the entry is detached from its current lease."""

    key: str
    value: bytes
    lease: int = NO_LEASE


class Delete(Struct, frozen=True, tag=True):
    key: str


class Get(Struct, frozen=True, tag=True):
    key: str


class List(Struct, frozen=True, tag=True):
    """List up to `limit` entries below `prefix` in bytewise key order, starting after the key `after`."""

    prefix: str
    limit: int | None = None
    after: str | None = None


type Op = Put | Delete | Get | List


class Txn(Struct, frozen=True):
    """Run `then` if all of `cmp` hold, and `orelse` otherwise, atomically at one revision."""

    cmp: tuple[Compare, ...] = ()
    then: tuple[Op, ...] = ()
    orelse: tuple[Op, ...] = ()


# Results.


class GetResult(Struct, frozen=True, tag=True):
    """The entry as of `rev`, or None."""

    entry: Entry | None
    rev: int

    @property
    def value(self) -> bytes | None:
        return None if self.entry is None else self.entry.value


class ListResult(Struct, frozen=True, tag=True):
    """The entries as of `rev`. `more` is true if `limit` truncated the list."""

    entries: tuple[Entry, ...]
    rev: int
    more: bool = False


type Result = GetResult | ListResult | int


class TxnResult(Struct, frozen=True):
    """`ok` is true if the comparisons held. Each write yields a count of changed keys, and each read its result.

    `rev` is the revision of the write, or the latest revision if nothing changed.
    """

    ok: bool
    rev: int
    results: tuple[Result, ...] = ()


class Grant(Struct, frozen=True, tag=True):
    """Request a lease of at least `ttl_s` seconds."""

    ttl_s: float


class KeepAlive(Struct, frozen=True, tag=True):
    """Extend the lease by its TTL from now."""

    lease: int


class Revoke(Struct, frozen=True, tag=True):
    """End the lease and delete its keys, all at one revision."""

    lease: int


class GrantedLease(Struct, frozen=True):
    """A lease ID and the TTL actually granted."""

    lease: int
    ttl_s: float


class Status(Struct, frozen=True):
    """The store's current revision and size. History before `compact_rev` has been discarded."""

    token: Token
    compact_rev: int
    size_bytes: int = 0
    quota_bytes: int = 0

    @property
    def rev(self) -> int:
        return self.token.rev


VALUE_BYTES_MAX = 256 * 1024  # no engine may allow more: `hw store put` reads no further


class Limits(Struct, frozen=True):
    """An engine's limits. Every engine accepts the defaults, so a program that stays within them is portable.

    `timeout_s` is the default write timeout. It is long for engines that cannot lose a response, where giving up early
    on a slow disk would only make the outcome uncertain.
    """

    engine: str
    ops_max: int = 64
    compares_max: int = 64
    txn_bytes_max: int = 384 * 1024
    value_bytes_max: int = VALUE_BYTES_MAX
    lease_keys_max: int = 1000
    lease_ttl_s_min: float = 2.0
    lease_ttl_s_max: float = 86_400.0
    timeout_s: float = 5.0
    format: int = FORMAT  # the data format that may be written here; see model/home_format.py
