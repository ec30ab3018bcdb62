"""The remote store's wire protocol: requests, responses and errors, in MessagePack.

Changes must be additive, because nodes are updated one at a time. Unknown fields are ignored, so a new field must be
safe to ignore. Unknown operations are rejected by name, even inside a transaction, where ignoring one could turn a
guarded write into an unguarded one. Tags and field names are part of the wire format; see `tests/wire/store/`.

Next: `link.py`, the transport, and `served.py`, the server.
"""

from collections.abc import Iterator
from typing import Any

import msgspec
from msgspec import Struct

from headworks.errors import Error, Refused, from_dict
from headworks.store import errors
from headworks.store.types import (
    Batch,
    CreateRev,
    Delete,
    Get,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    LeaseIs,
    Limits,
    List,
    ListResult,
    NotExists,
    Put,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
)

RESPONSE_BYTES_MAX = 16 << 20
REQUESTS_MAX = 64  # in flight per client; lease requests have a separate limit of the same size
WATCHES_MAX = 4096  # per client
NUMBER_MAX = 1 << 62
LIMITS = Limits("remote")  # accepted by every engine, and therefore by any remote store


class Hello(Struct, frozen=True, tag="Hello", omit_defaults=True):
    """The first request. `client` identifies the `Remote` across reconnections; see `served.py`.
    `slow_link` requests long timeouts, few bookmarks, and events without their previous entries.
    """

    client: str
    slow_link: bool = False


class AskStatus(Struct, frozen=True, tag="Status"):
    """A request for `Engine.status`."""


class Transact(Struct, frozen=True, tag="Transact"):
    """A request for `Engine.txn`. The client waits slightly longer than `timeout_s`, to learn the outcome."""

    txn: Txn
    timeout_s: float


class Watch(Struct, frozen=True, tag="Watch"):
    """A request for `Engine.watch`. The response is a stream of batches."""

    prefix: str
    since: Token


class Compact(Struct, frozen=True, tag="Compact"):
    """A request for `Engine.compact`."""

    rev: int


class Stop(Struct, frozen=True, tag="Stop"):
    """Cancels the responses on `stream`, but not a write in progress. Has no response."""

    stream: int


type Request = (
    Hello | Get | List | Transact | Watch | Grant | KeepAlive | Revoke | AskStatus | Compact | Stop
)  # fmt: skip


class Response[T](Struct, frozen=True, array_like=True):
    """A value, or an error in the format of `Error.to_dict`."""

    value: T | None = None
    error: dict[str, Any] | None = None


encode = msgspec.msgpack.Encoder(enc_hook=str).encode
_decode_request = msgspec.msgpack.Decoder[Request](Request).decode
STATUS = msgspec.msgpack.Decoder(Response[Status])
GOT = msgspec.msgpack.Decoder(Response[GetResult])
LISTED = msgspec.msgpack.Decoder(Response[ListResult])
DONE = msgspec.msgpack.Decoder(Response[TxnResult])
LEASED = msgspec.msgpack.Decoder(Response[GrantedLease])
BATCH = msgspec.msgpack.Decoder(Response[Batch])
EMPTY_RESPONSE = msgspec.msgpack.Decoder(Response[None])

_ERRORS: dict[str, type[Error]] = {
    kind.code: kind
    for kind in vars(errors).values()
    if isinstance(kind, type) and issubclass(kind, Error) and kind.__module__ == errors.__name__
}
_KNOWN = {
    kind.__struct_config__.tag
    for kind in (Hello, Get, List, Transact, Watch, Grant, KeepAlive, Revoke, AskStatus, Compact, Stop)
}
_COMPARES = {kind.__struct_config__.tag for kind in (NotExists, CreateRev, LeaseIs)}
_OPS = {kind.__struct_config__.tag for kind in (Put, Delete, Get, List)}


class Malformed(Exception):
    """The peer sent data that is invalid in every protocol version. The connection must be closed."""


def decode_request(body: bytes) -> Request:
    """Decode a request. Raises `Refused` for an unsupported operation, and `Malformed` for other invalid input."""
    try:
        request = _decode_request(body)
    except msgspec.MsgspecError as error:
        unknown = sorted(set(_unknown_operations(body)))
        if not unknown:
            raise Malformed(f"malformed request: {error}") from None
        raise Refused(
            f"cannot execute {', '.join(unknown)}: this node does not support the operation",
            hint="update Headworks on the node that holds the store; nothing was changed",
            code="unknown_operation",
        ) from None
    if not all(abs(number) <= NUMBER_MAX for number in _numbers(request)):  # also rejects NaN
        raise Malformed("a number in a request is out of range")
    return request


def _unknown_operations(body: bytes) -> Iterator[str]:
    """The names of the operations and comparisons that this version does not support."""
    try:
        request = msgspec.msgpack.decode(body)
    except msgspec.MsgspecError:
        return
    if not isinstance(request, dict):
        return
    txn = request.get("txn")
    parts = txn if isinstance(txn, dict) else {}
    for known, items in (
        (_KNOWN, [request]),
        (_COMPARES, parts.get("cmp")),
        (_OPS, parts.get("then")),
        (_OPS, parts.get("orelse")),
    ):
        for item in items if isinstance(items, list) else []:
            name = item.get("type") if isinstance(item, dict) else None
            if isinstance(name, str) and name not in known:
                yield name[:40]


def _lease_size(lease: int) -> int:
    """Lease IDs get twice the range of other numbers, because etcd uses 63 bits."""
    return abs(lease) // 2 + 1


def _numbers(request: Request) -> Iterator[float]:
    """The numbers in a request that are passed to engines unchecked."""
    match request:
        case Transact(txn, timeout_s):
            yield timeout_s
            for compare in txn.cmp:
                match compare:
                    case CreateRev(_, number):
                        yield number
                    case LeaseIs(_, lease):
                        yield _lease_size(lease)
            for op in (*txn.then, *txn.orelse):
                match op:
                    case Put(lease=lease):
                        yield _lease_size(lease)
                    case List(limit=int() as limit):
                        yield limit
        case KeepAlive(lease) | Revoke(lease):
            yield _lease_size(lease)
        case Grant(number) | Compact(number) | List(limit=int() as number):
            yield number
        case Watch(_, since):
            yield from (since.epoch, since.rev)


def error_of(described: dict[str, Any]) -> Error:
    """Reconstruct the peer's error with its original class."""
    error = from_dict(described)
    if (kind := _ERRORS.get(error.code)) is None:
        return error
    typed = kind(error.message, hint=error.hint)
    typed.detail = error.detail
    return typed
