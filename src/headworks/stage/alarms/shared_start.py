"""Lets the rules that start together share one copy of the current values.

Each of fifty rules would otherwise fetch, decode and hold the values of the whole plant, and the process would keep
that memory. Rules share a snapshot if they have the same topic, `key` pattern and `by`.

Read next: `current_values.py`.
"""

import threading
import time
from collections.abc import Hashable
from dataclasses import dataclass
from weakref import WeakSet

from msgspec.structs import replace

from headworks.model.signals.current_values import RuleStart
from headworks.stage.alarms.current_values import (
    CurrentValues,
    TopicTail,
    current_values,
    fetch_rule_start,
    tail_of,
)
from headworks.streams.client.interface import KafkaClient

HELD_VALUES_MAX = 30_000  # beyond these, a rule waits until others have released their snapshots
SHARED_S = 5.0  # the age up to which a response serves further rules
PAUSE_S_PER_BYTE, PAUSE_S_MAX = 5e-6, 3.0  # after a snapshot, in which further rules gather for the next
UNSETTLED_S_MAX = 15.0  # the wait for sources that restore their latest records


@dataclass(frozen=True, eq=False)
class Snapshot:
    """It lasts as long as a rule refers to it. `taken_at` is the monotonic time before its request."""

    identity: Hashable
    taken_at: float
    is_settled: bool  # see `RuleStart`
    current: CurrentValues
    tail: TopicTail


_lock = threading.Lock()
_snapshots = WeakSet[Snapshot]()
_unconfirmed = dict[Hashable, tuple[float, frozenset[str]]]()  # with the time of the request
_pauses = dict[Hashable, tuple[float, float]]()  # from the request of the last snapshot, until the next may be taken


class SharedStart:
    """The requests of one rule. Create it once the rule's position is known. Methods raise Error or OSError."""

    def __init__(self, topic: str, topic_id: str, key_pattern: str, by: str = "") -> None:
        self._topic, self._topic_id = topic, topic_id
        self._by = by
        self._identity = topic, topic_id, key_pattern, by
        self._positioned_at = time.monotonic()
        self.snapshot: Snapshot | None = None

    def before_backlog(self) -> RuleStart:
        """The state that a rule needs before its first record, such as the unconfirmed devices."""
        now = time.monotonic()
        with _lock:
            for identity in [identity for identity, (at, _) in _unconfirmed.items() if now - at > SHARED_S]:
                del _unconfirmed[identity]
            known = _unconfirmed.get(self._identity)
        if known is not None:
            return replace(fetch_rule_start(with_devices=False), unconfirmed=known[1])
        start = fetch_rule_start()
        with _lock:
            _unconfirmed[self._identity] = now, start.unconfirmed
        return start

    def current(self, client: KafkaClient) -> CurrentValues | None:
        """None if the rule should ask again later.

        A snapshot from before the rule's position will not do. The rule never reads the records in between, so it
        would judge outdated values.
        """
        now = time.monotonic()
        with _lock:
            held = list(_snapshots)
        oldest_at = max(self._positioned_at, now - SHARED_S)
        for snapshot in held:
            if snapshot.identity == self._identity and snapshot.is_settled and snapshot.taken_at > oldest_at:
                inherited = fetch_rule_start(with_devices=False).inherited
                self.snapshot = snapshot
                return snapshot.current._replace(inherited=inherited)
        if self._is_gathering(now) or sum(len(snapshot.current.values) for snapshot in held) >= HELD_VALUES_MAX:
            return None
        start = fetch_rule_start()
        if not start.is_settled and time.monotonic() < self._positioned_at + UNSETTLED_S_MAX:
            return None
        tail = tail_of((self._topic, self._topic_id, start.origin), self._by)
        current = current_values(start, tail, client, self._topic)
        self.snapshot = Snapshot(self._identity, now, start.is_settled, current, tail)
        size_bytes = sum(len(value.record.value or b"") for value in current.values)
        with _lock:
            _snapshots.add(self.snapshot)
            _pauses[self._identity] = now, now + min(PAUSE_S_PER_BYTE * size_bytes, PAUSE_S_MAX)
        return current

    def _is_gathering(self, now: float) -> bool:
        """Whether the rule has just missed a snapshot. Rules that start one by one would otherwise take one each."""
        with _lock:
            for identity in [identity for identity, (_, until) in _pauses.items() if until <= now]:
                del _pauses[identity]
            pause = _pauses.get(self._identity)
        return pause is not None and pause[0] <= self._positioned_at
