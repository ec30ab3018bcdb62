"""The embedded engine responds exactly like the reference engine to any sequence of requests."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from headworks.errors import Error
from headworks.store import (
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
    Put,
    Store,
    Token,
    TxnResult,
)
from headworks.store.types import Grant, Revoke
from support.store import Engines, history, quick_folder

PREFIXES = ["/a", "/a/b", "/b", "/"]
KEYS = ["/a", "/a/b", "/a/b/c", "/a/b-c", "/a0", "/b/x", "/b/y"]

keys = st.sampled_from(KEYS)
prefixes = st.sampled_from(PREFIXES)
values = st.sampled_from([b"", b"1", b"2"])
numbers = st.integers(0, 12)
compares = st.one_of(
    st.builds(NotExists, keys),
    st.builds(CreateRev, keys, numbers),
    st.builds(LeaseIs, keys, st.just(0)),
)
lists = st.builds(List, prefixes, st.none() | st.integers(1, 4), st.none() | keys)
ops = st.one_of(
    st.builds(Put, keys, values),
    st.builds(Put, keys, values),
    st.builds(Delete, keys),
    st.builds(Get, keys),
    lists,
)
branches = st.lists(ops, max_size=4)


class Agree(RuleBasedStateMachine):
    """Sends the same requests to two stores. Errors must also agree in type and code."""

    def __init__(self) -> None:
        super().__init__()
        self.loop = asyncio.new_event_loop()
        self.folder = quick_folder()
        folder = self.folder.__enter__()
        self.opened = [Engines(kind, folder).open() for kind in ("memory", "embedded")]
        self.stores: list[Store] = [self.do(engine.__aenter__()) for engine in self.opened]
        self.leases: list[tuple[int, int]] = []

    def do(self, doing: Awaitable[Any]) -> Any:
        async def limited() -> Any:
            async with asyncio.timeout(60):
                return await doing

        return self.loop.run_until_complete(limited())

    def both(self, ask: Callable[[Store], Awaitable[Any]]) -> Any:
        answers = []
        for store in self.stores:
            try:
                answers.append(anonymous(self.do(ask(store))))
            except Error as error:
                answers.append((type(error), error.code, error.detail))
        assert answers[0] == answers[1]
        return answers[0]

    @rule(cmp=st.lists(compares, max_size=2), then=branches, orelse=branches)
    def txn(self, cmp: list[Any], then: list[Any], orelse: list[Any]) -> None:
        self.both(lambda store: store.txn(cmp, then, orelse, timeout_s=60.0))

    @rule(key=keys)
    def get(self, key: str) -> None:
        self.both(lambda store: store.get(key))

    @rule(want=lists)
    def list(self, want: List) -> None:
        self.both(lambda store: store.list(want.prefix, limit=want.limit, after=want.after))

    @rule(rev=numbers)
    def compact(self, rev: int) -> None:
        self.both(lambda store: store.compact(rev))

    @rule()
    def grant(self) -> None:
        first, second = (self.do(store.engine.lease(Grant(3600))).lease for store in self.stores)
        self.leases.append((first, second))

    @precondition(lambda self: self.leases)
    @rule(key=keys, value=values)
    def put_leased(self, key: str, value: bytes) -> None:
        leases = dict(zip(self.stores, self.leases[-1], strict=True))
        self.both(lambda store: store.put(key, value, lease=leases[store]))
        self.both(lambda store: store.put(key, value))

    @precondition(lambda self: self.leases)
    @rule()
    def revoke(self) -> None:
        for store, lease in zip(self.stores, self.leases.pop(), strict=True):
            self.do(store.engine.lease(Revoke(lease)))

    @invariant()
    def same_place(self) -> None:
        first, second = (self.do(store.status()) for store in self.stores)
        assert (first.rev, first.compact_rev) == (second.rev, second.compact_rev)

    def teardown(self) -> None:
        try:
            histories = [
                [(batch.rev, anonymous(batch.events)) for batch in self.do(history(store))] for store in self.stores
            ]
            assert histories[0] == histories[1]
            after = [self._after_one_more(store) for store in self.stores]
            assert after[0] == after[1]
        finally:
            for engine in self.opened:
                self.do(engine.__aexit__(None, None, None))
            self.folder.__exit__(None, None, None)
            self.loop.close()

    def _after_one_more(self, store: Store) -> Any:
        """Watch a prefix from the middle of the retained history."""
        status = self.do(store.status())
        middle = (status.compact_rev + status.rev) // 2
        assert isinstance(status.token, Token)
        return [(batch.rev, anonymous(batch.events)) for batch in self.do(history(store, "/a", after=middle))]


def anonymous(answer: Any) -> Any:
    """Return the response without lease ids, which differ between engines."""
    match answer:
        case Entry():
            return msgspec.structs.replace(answer, lease=int(answer.lease > 0))
        case GetResult(entry, rev):
            return GetResult(anonymous(entry), rev)
        case ListResult(entries, rev, more):
            return ListResult(anonymous(entries), rev, more)
        case TxnResult(ok, rev, results):
            return TxnResult(ok, rev, anonymous(results))
        case Event(entry, prev, deleted):
            return Event(anonymous(entry), anonymous(prev), deleted)
        case tuple():
            return tuple(map(anonymous, answer))
    return answer


TestAgree = Agree.TestCase
TestAgree.settings = settings(max_examples=75, stateful_step_count=25, deadline=None)
