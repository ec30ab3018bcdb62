"""The store protocol between nodes of different versions. Names and order are fixed; objects may gain fields."""

from typing import Any

import msgspec
import pytest

from headworks.store.errors import Compacted
from headworks.store.link import DROPPED, LAST, MORE, Frame, Pulse
from headworks.store.messages import (
    BATCH,
    DONE,
    GOT,
    LEASED,
    LISTED,
    STATUS,
    AskStatus,
    Compact,
    Hello,
    Request,
    Response,
    Stop,
    Transact,
    Watch,
    decode_request,
    encode,
    error_of,
)
from headworks.store.types import (
    Batch,
    CreateRev,
    Delete,
    Entry,
    Event,
    Get,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    LeaseIs,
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

TXN = Txn(
    (NotExists("/a"), CreateRev("/b", 3), LeaseIs("/c", 9)), (Put("/a", b"1", 9), Delete("/b")), (Get("/a"), List("/"))
)
TXN_SENT = {
    "cmp": [
        {"type": "NotExists", "key": "/a"},
        {"type": "CreateRev", "key": "/b", "rev": 3},
        {"type": "LeaseIs", "key": "/c", "lease": 9},
    ],
    "then": [{"type": "Put", "key": "/a", "value": b"1", "lease": 9}, {"type": "Delete", "key": "/b"}],
    "orelse": [{"type": "Get", "key": "/a"}, {"type": "List", "prefix": "/", "limit": None, "after": None}],
}
TOKEN, TOKEN_SENT = Token("id", 1, 7), {"store_id": "id", "epoch": 1, "rev": 7}
ENTRY, ENTRY_SENT = Entry("/a", b"1", 5, 6, 2, 9), ["/a", b"1", 5, 6, 2, 9]
REQUESTS: list[tuple[Request, dict[str, Any]]] = [
    (Hello("c"), {"type": "Hello", "client": "c"}),
    (Get("/a"), {"type": "Get", "key": "/a"}),
    (List("/a", 5, "/a/b"), {"type": "List", "prefix": "/a", "limit": 5, "after": "/a/b"}),
    (Transact(TXN, 4.5), {"type": "Transact", "txn": TXN_SENT, "timeout_s": 4.5}),
    (Watch("/a", TOKEN), {"type": "Watch", "prefix": "/a", "since": TOKEN_SENT}),
    (Grant(6.0), {"type": "Grant", "ttl_s": 6.0}),
    (KeepAlive(9), {"type": "KeepAlive", "lease": 9}),
    (Revoke(9), {"type": "Revoke", "lease": 9}),
    (AskStatus(), {"type": "Status"}),
    (Compact(7), {"type": "Compact", "rev": 7}),
    (Stop(3), {"type": "Stop", "stream": 3}),
]
ANSWERS: list[tuple[Any, Any, Any]] = [
    (GOT, GetResult(ENTRY, 7), {"type": "GetResult", "entry": ENTRY_SENT, "rev": 7}),
    (LISTED, ListResult((ENTRY,), 7, True), {"type": "ListResult", "entries": [ENTRY_SENT], "rev": 7, "more": True}),
    (DONE, TxnResult(True, 7, (1,)), {"ok": True, "rev": 7, "results": [1]}),
    (LEASED, GrantedLease(9, 6.0), {"lease": 9, "ttl_s": 6.0}),
    (STATUS, Status(TOKEN, 2, 10, 20), {"token": TOKEN_SENT, "compact_rev": 2, "size_bytes": 10, "quota_bytes": 20}),
    (BATCH, Batch(TOKEN, (Event(ENTRY, ENTRY),)), {"token": TOKEN_SENT, "events": [[ENTRY_SENT, ENTRY_SENT, False]]}),
]


def sent(message: object) -> Any:
    return msgspec.msgpack.decode(encode(message))


@pytest.mark.parametrize(("request_", "words"), REQUESTS, ids=lambda part: type(part).__name__)
def test_requests_keep_their_wire_format(request_: Request, words: dict[str, Any]) -> None:
    assert sent(request_) == words
    assert decode_request(msgspec.msgpack.encode(words)) == request_


@pytest.mark.parametrize(("decoder", "value", "words"), ANSWERS, ids=lambda part: type(part).__name__)
def test_responses_keep_their_wire_format(decoder: Any, value: object, words: Any) -> None:
    assert sent(Response(value)) == [words, None]
    assert decoder.decode(msgspec.msgpack.encode([words])).value == value


def test_errors_and_frames_keep_their_wire_format() -> None:
    error = Compacted("cannot follow", hint="load again", compact_rev=4)
    words = {
        "kind": "Conflict",
        "code": "compacted",
        "message": "cannot follow",
        "hint": "load again",
        "detail": {"compact_rev": 4},
    }
    assert sent(Response[None](error=error.to_dict())) == [None, words]
    assert isinstance(received := error_of(words), Compacted)
    assert (str(received), received.detail) == (str(error), error.detail)
    assert sent([Frame(3, b"x", MORE), Frame(3, b"", DROPPED)]) == [[3, b"x", 1], [3, b"", 2]]
    assert (sent(Frame(3, b"x")), LAST) == ([3, b"x", 0], 0)
    assert sent(Pulse(5, True)) == [5, True]
