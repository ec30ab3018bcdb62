"""Translates the store's keys, entries and operations to and from etcd's.

All keys of a store begin with its root. Among them is the hidden key `identity`, which holds the record of
`identity.py`. It contains a character that is invalid in other keys, and sorts before all of them.

Next: `engine.py`.
"""

from collections.abc import Sequence

from headworks.store.etcd.messages import (
    Change,
    Condition,
    KeyValue,
    Operation,
    OperationResponse,
    PutRequest,
    Range,
    RangeResponse,
)
from headworks.store.types import (
    Compare,
    CreateRev,
    Delete,
    Entry,
    Event,
    Get,
    GetResult,
    LeaseIs,
    List,
    ListResult,
    NotExists,
    Op,
    Put,
    Result,
)
from headworks.store.validation import below


class Keys:
    """Maps store keys to etcd keys under `root`. The keys below `scope` range from `first` to `end`."""

    def __init__(self, root: str, scope: str) -> None:
        self._root = root.encode()
        self.first, self.end = map(self.encode, below(scope))
        self.identity = self.first + b"\x01store"

    def encode(self, key: str) -> bytes:
        return self._root + key.encode()

    def decode(self, key: bytes) -> str:
        return key[len(self._root) :].decode(errors="replace")  # other programs may write here, too

    def entry(self, stored: KeyValue) -> Entry:
        return Entry(
            self.decode(stored.key),
            stored.value,
            stored.create_revision,
            stored.mod_revision,
            stored.version,
            stored.lease,
        )

    def event(self, change: Change) -> Event:
        prev = None if change.prev_kv is None else self.entry(change.prev_kv)
        return Event(self.entry(change.kv), prev, change.type == "DELETE")

    def compare(self, compare: Compare) -> Condition:
        key = self.encode(compare.key)
        match compare:
            case NotExists():
                return Condition(key, "CREATE", create_revision=0)
            case CreateRev(_, rev):
                return Condition(key, "CREATE", create_revision=rev)
            case LeaseIs(_, lease):
                return Condition(key, "LEASE", lease=lease)

    def reading(self, op: Get | List) -> Range:
        """The etcd range for a read."""
        if isinstance(op, Get):
            return Range(self.encode(op.key))
        first, end = map(self.encode, below(op.prefix))
        if first == self.first:
            first += b" "  # skip `identity`; no valid key has a character below the space
        if op.after is not None:
            first = max(first, self.encode(op.after) + b"\0")
        return Range(first, end, op.limit or 0)

    def found(self, op: Get | List, response: RangeResponse) -> GetResult | ListResult:
        """Convert a range response to the result of a read."""
        entries = tuple(map(self.entry, response.kvs))
        if isinstance(op, Get):
            return GetResult(entries[0] if entries else None, response.header.revision)
        return ListResult(entries, response.header.revision, response.more)

    def branch(self, ops: Sequence[Op]) -> list[Operation]:
        """Convert a transaction's operations, in the order in which etcd must run them."""
        return [self._operation(ops[index]) for index in _reads_first(ops)]

    def results(self, ops: Sequence[Op], responses: Sequence[OperationResponse]) -> tuple[Result, ...]:
        """The results of a `branch`, in the order of the transaction."""
        results = {
            index: self._result(ops[index], response)
            for index, response in zip(_reads_first(ops), responses, strict=True)
        }
        return tuple(results[index] for index in range(len(ops)))

    def _operation(self, op: Op) -> Operation:
        match op:
            case Get() | List():
                return Operation(request_range=self.reading(op))
            case Put(key, value, lease):
                return Operation(request_put=PutRequest(self.encode(key), value, lease))
            case Delete(key):
                return Operation(request_delete_range=Range(self.encode(key)))

    def _result(self, op: Op, response: OperationResponse) -> Result:
        match op:
            case Get() | List():
                return self.found(op, response.response_range or RangeResponse())
            case Delete():
                return response.response_delete_range.deleted if response.response_delete_range else 0
            case Put():
                return 1


def _reads_first(ops: Sequence[Op]) -> list[int]:
    """The operations' indexes with reads first. etcd runs them in order, and reads must not see the writes."""
    return sorted(range(len(ops)), key=lambda index: not isinstance(ops[index], Get | List))
