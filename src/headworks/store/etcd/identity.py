"""The identity record, which identifies an etcd cluster's history and doubles as a bookmark.

A cluster restored from a snapshot reuses old revision numbers for different changes. etcd does not report this; with
the same names and addresses, it even keeps its cluster ID. The store therefore keeps its own record of the history
(`store_id`, `epoch`), with the cluster ID and two counters that only grow: the Raft term and log length. A cluster that
is behind its own record has been restored, and the first engine to notice increments the epoch. It does the same if the
revision went backwards while it was disconnected.

The record is rewritten every few seconds. Each write reaches all watches after every earlier change, so it serves as a
bookmark. etcd's own progress notifications come only every ten minutes.

Next: `changes.py`.
"""

import uuid

import msgspec
from msgspec import Struct

from headworks.errors import Corrupt, Denied, Unavailable
from headworks.store.errors import QuotaExceeded
from headworks.store.etcd.gateway import Gateway
from headworks.store.etcd.messages import (
    Condition,
    KeyValue,
    Nothing,
    Operation,
    PutRequest,
    Range,
    RangeResponse,
    StatusResponse,
    TxnRequest,
    TxnResponse,
)
from headworks.store.types import Token

RESPONSE_TIMEOUT_S = 10.0
ATTEMPTS = 20


class Record(Struct, frozen=True):
    """`term` and `log_entries` are lower bounds for the cluster `cluster_id` at the time of writing."""

    store_id: str
    epoch: int
    cluster_id: int
    term: int
    log_entries: int


def token_of(stored: KeyValue) -> Token:
    """The token of the revision at which the record was written."""
    record = _record(stored)
    return Token(record.store_id, record.epoch, stored.mod_revision)


def is_same(first: Token, other: Token) -> bool:
    """Whether two tokens belong to the same history."""
    return (first.store_id, first.epoch) == (other.store_id, other.epoch)


def _record(kv: KeyValue) -> Record:
    try:
        return msgspec.json.decode(kv.value, type=Record)
    except msgspec.MsgspecError as error:
        hint = "use a dedicated prefix in the store address; another program has written to this one"
        raise Corrupt(f"cannot read the store's identity record {kv.key!r} in etcd", hint=hint) from error


async def status_of(gateway: Gateway) -> StatusResponse:
    """A member's status, or an empty one where that requires an administrator (etcd 3.5.28 to 3.5.31)."""
    try:
        return await gateway.repeat("/v3/maintenance/status", Nothing(), StatusResponse, RESPONSE_TIMEOUT_S)
    except Denied:
        return StatusResponse()


async def identify(gateway: Gateway, key: bytes, known: Token | None, *, write: bool) -> Token:
    """The token of the identity record, which is first rewritten if `write` is set or the history is new.

    `known` is the last token that the caller has seen.
    """
    for _ in range(ATTEMPTS):
        current = await gateway.repeat("/v3/kv/range", Range(key), RangeResponse, RESPONSE_TIMEOUT_S)
        status = await status_of(gateway)
        if status.header.member_id and status.header.member_id != current.header.member_id:
            continue  # responses from different members are not comparable
        old = current.kvs[0] if current.kvs else None
        record = _next(old, current, status, known)
        if old is not None and not write and token_of(old).epoch == record.epoch:
            return token_of(old)
        put = Operation(request_put=PutRequest(key, msgspec.json.encode(record)))
        unchanged = Condition(key, "MOD", mod_revision=old.mod_revision if old else 0)
        try:
            request = TxnRequest([unchanged], [put])
            response = await gateway.repeat("/v3/kv/txn", request, TxnResponse, RESPONSE_TIMEOUT_S)
        except QuotaExceeded:
            if old is None or token_of(old).epoch != record.epoch:
                raise
            return token_of(old)  # reads still work
        if response.succeeded:
            return Token(record.store_id, record.epoch, response.header.revision)
    raise Unavailable(
        "cannot identify the revision history in etcd: its members disagree",
        hint="check the health of all etcd members",
    )


def _next(old: KeyValue | None, current: RangeResponse, status: StatusResponse, known: Token | None) -> Record:
    """The identity record for the cluster's current state."""
    header = current.header
    if old is None:
        return Record(uuid.uuid4().hex, 1, header.cluster_id, header.raft_term, status.raftIndex)
    previous = _record(old)
    log_entries = status.raftIndex or previous.log_entries
    is_restored = (
        header.cluster_id != previous.cluster_id
        or header.raft_term < previous.term
        or log_entries < previous.log_entries
        or (known is not None and is_same(known, token_of(old)) and header.revision < known.rev)
    )
    return Record(previous.store_id, previous.epoch + is_restored, header.cluster_id, header.raft_term, log_entries)
