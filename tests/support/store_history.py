"""Records the history of a store's clients, and checks that a correct store could have produced it.

Every transaction returns its revision, so the store's log gives the order without a search, and the checks verify each
response against it. They use only sorts and lookups, so n operations cost O(n log n).

    C1  the log itself is sound                     C2  every write is there once, every failure never
    C3  no answer is older than what was known      C4  compares were decided on the state they name
    C5  reads show the state they name              C6  watches are slices of the log
    C7  leases end in time and at once              C8  one leader at a time, with growing tokens

`store_mutants.py` proves that each check can fail.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Literal

from headworks.store import Batch, Delete, Entry, Get, GetResult, List, ListResult, Put, TxnResult
from headworks.store.types import Txn, holds
from headworks.store.validation import below


@dataclass(slots=True)
class Call:
    """A request and its response. All clients share one clock."""

    client: str
    asked: Txn | Get | List
    asked_at: float
    answered_at: float = 0.0
    answer: TxnResult | GetResult | ListResult | None = None
    outcome: Literal["ok", "failed", "unknown"] = "unknown"


@dataclass(slots=True)
class Watched:
    """The batches of one watch, including bookmarks."""

    prefix: str
    after_rev: int
    batches: list[Batch] = field(default_factory=list)


@dataclass(slots=True)
class Leased:
    """`kept_at`: the send time of the last acknowledged heartbeat. `gone_at`: when the expiry was observed."""

    lease: int
    ttl_s: float
    kept_at: float
    gone_at: float


@dataclass(slots=True)
class Term:
    """One leadership: from the return of `elect` until just before it was given up."""

    token: str
    begun_at: float
    ended_at: float


@dataclass(slots=True)
class History:
    calls: list[Call] = field(default_factory=list)
    watches: list[Watched] = field(default_factory=list)
    leases: list[Leased] = field(default_factory=list)
    terms: list[Term] = field(default_factory=list)


class Log:
    """The store's own log, which gives the state at any revision."""

    def __init__(self, batches: Sequence[Batch]) -> None:
        self.batches = batches
        self.revs = [batch.rev for batch in batches]
        self._states: dict[str, list[tuple[int, Entry | None]]] = defaultdict(list)
        for batch in batches:
            for event in batch.events:
                self._states[event.key].append((batch.rev, None if event.deleted else event.entry))
        self.keys = sorted(self._states)

    def entry(self, key: str, rev: int) -> Entry | None:
        states = self._states.get(key, [])
        at = bisect_right(states, rev, key=lambda state: state[0])
        return states[at - 1][1] if at else None

    def below(self, prefix: str, rev: int) -> list[Entry]:
        start, end = below(prefix)
        keys = self.keys[bisect_left(self.keys, start) : bisect_left(self.keys, end)]
        return [entry for key in keys if (entry := self.entry(key, rev))]

    def at(self, rev: int) -> Batch | None:
        at = bisect_left(self.revs, rev)
        return self.batches[at] if at < len(self.revs) and self.revs[at] == rev else None


def check(history: History, batches: Sequence[Batch]) -> list[str]:
    """Return the violations, which are empty for a correct store."""
    log = Log(batches)
    checks = (_sound, _written, _timely, _answered, _delivered, _ended, _led)
    return [fault for checker in checks for fault in checker(history, log)]


def _sound(_: History, log: Log) -> Iterator[str]:
    """C1: revisions grow, and each event follows from the state before it."""
    for before, after in pairwise(log.revs):
        if after <= before:
            yield f"C1: revision {after} comes after {before}"
    for batch in log.batches:
        for event in batch.events:
            was = log.entry(event.key, batch.rev - 1)
            entry = event.entry
            if event.prev != was or entry.mod_rev != batch.rev or (event.deleted and was is None):
                yield f"C1: {event} does not follow from {was}"
            elif not event.deleted:
                expected = (was.create_rev, was.version + 1) if was else (batch.rev, 1)
                if (entry.create_rev, entry.version) != expected:
                    yield f"C1: {entry} should have {expected}"


def _expected(txn: Txn, ok: bool, log: Log, rev: int) -> list[tuple[str, bytes | None]]:
    """The changes that this transaction makes to the state at `rev`."""
    changes: list[tuple[str, bytes | None]] = []
    for op in txn.then if ok else txn.orelse:
        if isinstance(op, Put):
            changes.append((op.key, op.value))
        elif isinstance(op, Delete) and log.entry(op.key, rev):
            changes.append((op.key, None))
    return changes


def _has_changed(done: TxnResult) -> bool:
    return any(isinstance(result, int) and result for result in done.results)


def _written(history: History, log: Log) -> Iterator[str]:
    """C2: values are unique, so each write can be found. Acknowledged: once, at its revision. Failed: never."""
    places: dict[bytes, list[int]] = defaultdict(list)
    for batch in log.batches:
        for event in batch.events:
            if not event.deleted:
                places[event.entry.value].append(batch.rev)
    owners: dict[int, Txn] = {}
    for call in history.calls:
        if not isinstance(call.asked, Txn):
            continue
        values = [op.value for op in (*call.asked.then, *call.asked.orelse) if isinstance(op, Put)]
        if any(len(places[value]) > 1 for value in values):
            yield f"C2: {call.asked} was done more than once"
        if call.outcome == "failed" and any(places[value] for value in values):
            yield f"C2: {call.asked} failed and was done"
        if isinstance(call.answer, TxnResult) and _has_changed(call.answer):
            rev = call.answer.rev
            entries = log.at(rev)
            expected = (
                [(event.key, None if event.deleted else event.entry.value) for event in entries.events]
                if entries
                else []
            )
            if expected != _expected(call.asked, call.answer.ok, log, rev - 1):
                yield f"C2: {call.asked} is not what revision {rev} has: {expected}"
            if owners.setdefault(rev, call.asked) != call.asked:
                yield f"C2: two transactions have revision {rev}"


def _timely(history: History, _: Log) -> Iterator[str]:
    """C3: a request sent after a response reads at least that revision, and writes above it."""
    answered = [call for call in history.calls if call.answer is not None]
    steps = sorted(
        [(call.answered_at, 1, at) for at, call in enumerate(answered)]
        + [(c.asked_at, 0, at) for at, c in enumerate(answered)]
    )
    newest = 0
    bounds: dict[int, int] = {}
    for _instant, is_answer, at in steps:
        answer = answered[at].answer
        assert answer is not None
        if not is_answer:
            bounds[at] = newest
            continue
        is_write = isinstance(answer, TxnResult) and _has_changed(answer)
        if answer.rev < bounds[at] or (is_write and answer.rev == bounds[at]):
            yield f"C3: {answered[at]} is older than revision {bounds[at]}, which was known"
        newest = max(newest, answer.rev)


def _answered(history: History, log: Log) -> Iterator[str]:
    """C4 and C5: compares and reads match the state at the response's revision."""
    for call in history.calls:
        answer = call.answer
        if isinstance(answer, TxnResult):
            assert isinstance(call.asked, Txn)
            rev = answer.rev - _has_changed(answer)
            if all(holds(compare, log.entry(compare.key, rev)) for compare in call.asked.cmp) != answer.ok:
                yield f"C4: {call.asked.cmp} was decided wrongly at {rev}"
            ops = call.asked.then if answer.ok else call.asked.orelse
            reads = [(op, result, rev) for op, result in zip(ops, answer.results, strict=True)]
        elif answer is not None:
            reads = [(call.asked, answer, answer.rev)]  # type: ignore[list-item]
        else:
            continue
        for op, result, rev in reads:
            if isinstance(result, GetResult) and isinstance(op, Get) and result.entry != log.entry(op.key, rev):
                yield f"C5: {op} gave {result}, not {log.entry(op.key, rev)}"
            if (
                isinstance(result, ListResult)
                and isinstance(op, List)
                and list(result.entries) != log.below(op.prefix, rev)
            ):
                yield f"C5: {op} did not give the state at {rev}"


def _delivered(history: History, log: Log) -> Iterator[str]:
    """C6: the next batch of a watch is the next matching one of the log; a bookmark passes none."""
    for watch in history.watches:
        start, end = below(watch.prefix)
        matching = []
        for batch in log.batches:
            events = tuple(event for event in batch.events if start <= event.key < end)
            if events and batch.rev > watch.after_rev:
                matching.append(Batch(batch.token, events))
        at = 0
        for batch in watch.batches:
            if batch.events:
                if at >= len(matching) or batch != matching[at]:
                    due = matching[at].rev if at < len(matching) else "nothing"
                    yield f"C6: {watch.prefix} got {batch.rev} instead of {due}"
                    break
                at += 1
            elif at < len(matching) and matching[at].rev <= batch.rev:
                yield f"C6: a bookmark at {batch.rev} passed revision {matching[at].rev} below {watch.prefix}"
                break


def _ended(history: History, log: Log) -> Iterator[str]:
    """C7: no lease expires before its TTL, and its keys are deleted at one revision."""
    for held in history.leases:
        if held.gone_at < held.kept_at + held.ttl_s:
            yield f"C7: lease {held.lease} ended {held.kept_at + held.ttl_s - held.gone_at:.3f} s too early"
        ends = {
            batch.rev
            for batch in log.batches
            for event in batch.events
            if event.deleted and event.prev and event.prev.lease == held.lease
        }
        if len(ends) != 1:
            yield f"C7: lease {held.lease} ended at the revisions {sorted(ends)}"


def _led(history: History, _: Log) -> Iterator[str]:
    """C8: terms do not overlap, and their tokens grow."""
    terms = sorted(history.terms, key=lambda term: term.begun_at)
    for before, after in pairwise(terms):
        if after.begun_at < before.ended_at:
            yield f"C8: {before} and {after} led at once"
        if after.token <= before.token:
            yield f"C8: the token {after.token} follows {before.token}"
