"""Encodes transactions for `headworks.commit_1` in `tables.sql`, and decodes the rows that it returns.

    {"if": [["create_rev", key, 0], …], "then": [["put", key, 1, lease], …], "else": […], "leases": true}
    {"end": lease, "beat": 123}            ends the lease if this is its last keepalive; null: always

Values are passed in a separate array rather than in the JSON. A put refers to its value by 1-based index.

Next: `writer.py`.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Any

from headworks.store.errors import LeaseNotFound, TooLarge
from headworks.store.types import (
    Batch,
    Compare,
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
    Token,
    Txn,
    TxnResult,
)
from headworks.store.validation import below

type Row = tuple[Any, ...]
type Request = dict[str, Any]


def txn_request(txn: Txn, contents: list[bytes]) -> Request:
    """Encode a transaction, appending the values of its puts to `contents`."""
    request: Request = {"if": [_condition(compare) for compare in txn.cmp]}
    request["then"] = [_step(op, contents) for op in txn.then]
    request["else"] = [_step(op, contents) for op in txn.orelse]
    if any(isinstance(op, Put) and op.lease for op in (*txn.then, *txn.orelse)):
        request["leases"] = True
    return request


def end_request(lease: int, beat: int | None, _: list[bytes]) -> Request:
    """Delete the lease and its keys."""
    return {"end": lease, "beat": beat}


def bounds(want: List) -> tuple[str, str, str, int | None]:
    """The start, end, `after` key and row limit of a list. One extra row reveals whether there are more."""
    return *below(want.prefix), want.after or "", want.limit and want.limit + 1


def entries_of(rows: Iterable[Row]) -> tuple[Entry, ...]:
    """Decode entries from the trailing columns of the rows, skipping rows where these are NULL."""
    return tuple(Entry(*row[-6:]) for row in rows if row[-6] is not None)


def list_result(want: List, entries: tuple[Entry, ...], rev: int) -> ListResult:
    """Build a list result from the entries selected with `bounds`."""
    return ListResult(entries[: want.limit], rev, want.limit is not None and len(entries) > want.limit)


def txn_result(txn: Txn, rows: Sequence[Row], lease_keys_max: int) -> TxnResult:
    """Decode the rows of one job. The last row holds the outcome."""
    *read, (_, _, rev, _, _, outcome, counts, *_) = rows
    if outcome == "no lease":
        raise LeaseNotFound(
            "cannot attach a key to the lease: it has expired or was revoked", hint="request a new lease"
        )
    if outcome == "too many keys":
        raise TooLarge("cannot attach this many keys to one lease", hint=f"the limit is {lease_keys_max}")
    rows_by_op = defaultdict[int, list[Row]](list)
    for row in read:
        rows_by_op[row[4]].append(row)
    before_rev = rev - any(counts)
    writes = iter(counts)
    results = list[Result]()
    for index, op in enumerate(txn.then if outcome == "then" else txn.orelse):
        if isinstance(op, List):
            results.append(list_result(op, entries_of(rows_by_op[index]), before_rev))
        elif isinstance(op, Get):
            results.append(GetResult(next(iter(entries_of(rows_by_op[index])), None), before_rev))
        else:
            results.append(next(writes))
    return TxnResult(outcome == "then", rev, tuple(results))


def batches_of(store_id: str, epoch: int, rows: Iterable[Row]) -> list[Batch]:
    """Group ordered rows of the `history` table into one batch per revision."""
    return [
        Batch(Token(store_id, epoch, rev), tuple(map(_event, changes)))
        for rev, changes in groupby(rows, key=lambda row: int(row[0]))
    ]


def _event(row: Row) -> Event:
    rev, _, key, value, create_rev, version, lease, *old = row
    prev = None if old[0] is None else Entry(key, *old)
    if version == 0:
        return Event(Entry(key, b"", 0, rev, 0), prev, deleted=True)
    return Event(Entry(key, value, create_rev, rev, version, lease), prev)


def _condition(compare: Compare) -> list[str | int]:
    """A missing key has the revision 0 and the lease 0."""
    if isinstance(compare, LeaseIs):
        return ["lease", compare.key, compare.lease]
    return ["create_rev", compare.key, 0 if isinstance(compare, NotExists) else compare.rev]


def _step(op: Op, contents: list[bytes]) -> list[str | int | None]:
    match op:
        case Put(key, value, lease):
            contents.append(value)
            return ["put", key, len(contents), lease]
        case Delete(key):
            return ["delete", key]
        case Get(key):
            return ["get", key]
        case List():
            return ["list", *bounds(op)]
