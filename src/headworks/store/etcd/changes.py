"""Converts an etcd watch into the store's history: one batch per revision, in order.

A watch delivers whole revisions. It starts at the revision *before* the first one needed, so that etcd itself detects a
gap, even one from a concurrent compaction. A watch that cannot start gets a separate cancellation message after the one
confirming its creation.

A lagging watch gets up to 1,000 revisions in one message, and is silent while etcd prepares it. Timing out then would
restart the same work indefinitely. Fragmenting a message takes etcd time quadratic in its events, so fragments are
requested only after a message was too large.

Next: `history.py`, which shares one such watch among all watchers.
"""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import NamedTuple

import msgspec

from headworks.errors import Denied, Unavailable
from headworks.foundation.durations import backoff_s
from headworks.store.errors import Compacted, TooLarge
from headworks.store.etcd.gateway import Gateway
from headworks.store.etcd.identity import is_same, token_of
from headworks.store.etcd.keys import Keys
from headworks.store.etcd.messages import Change, Changes, WatchCreation, WatchRequest, WatchResponse
from headworks.store.types import Batch, Token

SILENCE_S = 15.0  # the identity record is written every 5 s, so a longer silence means a dead watch
REVISION_S, REVISIONS_MAX = 0.1, 1000  # extra silence allowed per revision of the next message
REVISION_S_MAX = 0.8  # upper bound after repeated timeouts
MESSAGE_BYTES_MAX = 64 << 20
EXHAUSTED = 8  # gRPC status code for an oversized message


class _Manner(NamedTuple):
    live: bool
    in_parts: bool
    revision_s: float


async def changes(
    gateway: Gateway, keys: Keys, after: Token, *, live: bool = False, silences: int = 0
) -> AsyncGenerator[Batch]:
    """Yield each batch following `after` while the connection lasts. Raises `Compacted` or `Unavailable`.

    A write of the identity record yields an empty batch. With `live`, the stream ends when that record names another
    history; older records may do so legitimately, since a backup contains them. `silences` counts the preceding
    consecutive timeouts, each of which gives a busy etcd more time.
    """
    revision_s = backoff_s(silences + 1, REVISION_S, REVISION_S_MAX)
    for in_parts in (False, True):
        try:
            async with aclosing(_watched(gateway, keys, after, _Manner(live, in_parts, revision_s))) as batches:
                async for batch in batches:
                    after = batch.token
                    yield batch
            return
        except TooLarge as error:
            if in_parts:
                raise Unavailable(error.message) from error


async def _watched(gateway: Gateway, keys: Keys, after: Token, options: _Manner) -> AsyncGenerator[Batch]:
    live, in_parts, revision_s = options
    request = WatchRequest(WatchCreation(keys.first, keys.end, max(1, after.rev), prev_kv=True, fragment=in_parts))
    revision: list[Change] = []  # the changes of the current revision
    position = newest = after.rev

    def silence_s() -> float:
        return SILENCE_S + revision_s * min(max(0, newest - position), REVISIONS_MAX)

    async with aclosing(gateway.follow("/v3/watch", request, silence_s, MESSAGE_BYTES_MAX)) as lines:
        async for line in lines:
            message = _message(line)
            position, newest = (
                message.events[-1].kv.mod_revision if message.events else position,
                message.header.revision,
            )
            for change in message.events:
                if live and change.kv.key == keys.identity and not _keeps_history(change, after):
                    return
                if revision and change.kv.mod_revision != revision[0].kv.mod_revision:
                    yield _batch(revision, keys, after)
                    revision = []
                if change.kv.mod_revision > after.rev:
                    revision.append(change)
            if revision and not message.fragment:
                yield _batch(revision, keys, after)
                revision = []


def _message(line: bytes) -> Changes:
    """Decode a line of the watch stream, or raise the error that it reports."""
    try:
        response = msgspec.json.decode(line, type=WatchResponse, strict=False)
    except msgspec.MsgspecError as error:
        raise Unavailable("cannot watch etcd: the server is not an etcd JSON gateway") from error
    if response.error and response.error.code == EXHAUSTED:
        raise TooLarge(f"cannot watch etcd: {response.error.message}")
    if response.error or not response.result:
        raise Unavailable(f"cannot watch etcd: {response.error.message if response.error else 'the stream was closed'}")
    result = response.result
    if result.compact_revision:
        begin = result.compact_revision
        raise Compacted(f"cannot watch from a compacted revision: history begins at {begin}", compact_rev=begin)
    if result.canceled:
        raise Denied(f"cannot watch etcd: {result.cancel_reason or 'the request was rejected'}")
    return result


def _keeps_history(change: Change, token: Token) -> bool:
    """Whether the changed identity record still names the history of `token`."""
    return change.type != "DELETE" and is_same(token_of(change.kv), token)


def _batch(revision: Sequence[Change], keys: Keys, token: Token) -> Batch:
    events = tuple(keys.event(change) for change in revision if change.kv.key != keys.identity)
    return Batch(Token(token.store_id, token.epoch, revision[0].kv.mod_revision), events)
