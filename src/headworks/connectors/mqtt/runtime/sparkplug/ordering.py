"""Puts the messages of one node in the order of their sequence numbers, and drops repeats. Pure.

MQTT keeps the order only within a topic, so a clustered broker may swap the messages of a node. The specification (3.0,
chapter 5) therefore lets a host wait for a missing number until its reorder timeout. After that, the held messages are
passed on with their gap, and `network.py` treats it as a loss. If the missing message still arrives, it is passed on as
a late one.

A message that is stamped before the node's birth is of the earlier session, and takes no number of this one. A clock
that is set back looks the same at first. It shows when the numbering continues after those messages, with the same
delay. They are then passed on again, as part of this session.
"""

from collections import deque
from typing import NamedTuple

from headworks.connectors.mqtt.runtime.sparkplug.payloads import Payload
from headworks.stage.signals.sender_clock import CONFIRMED_AFTER_MS, DELAY_MS_MAX, JITTER_MS_MAX
from headworks.streams.log.record_batch import Record

NUMBERS = 256
HELD_MAX = 100  # less than half of the numbers, so that they cannot wrap around meanwhile
RECENT_MAX = 32  # messages whose repeat is recognized


class NodeMessage(NamedTuple):
    """`path` is that of its node or device. Without a `payload`, `problem` is the reason why it cannot be decoded."""

    received: Record
    kind: str
    path: str
    payload: Payload | None
    problem: str = ""
    is_late: bool = False  # later messages have been passed on without it
    precedes_birth: bool = False  # it is late, and of the session before the node's current one

    @property
    def sequence(self) -> int | None:
        return self.payload.sequence if self.payload else None

    @property
    def sent_ms(self) -> int:
        """On the node's clock; 0 if it is unknown."""
        return self.payload.time_ms or 0 if self.payload else 0

    @property
    def behind_ms(self) -> int:
        """Its delay plus the offset of the node's clock."""
        return self.received.timestamp_ms - self.sent_ms


class ReorderBuffer:
    """Methods return the messages that can be applied now, in order. Times are those of arrival."""

    def __init__(self, timeout_ms: int) -> None:
        self.held = list[NodeMessage]()  # in the order of arrival
        self._timeout_ms = timeout_ms
        self._expected: int | None = None  # None until the session has a message
        self._recent = deque[int](maxlen=RECENT_MAX)  # the hashes of the session's messages
        self._missing = dict[int, tuple[int, int]]()  # by number, the timestamps of the messages around its gap
        self._born_ms = 0
        self._sent_ms = 0  # of the last message that was passed on
        self._first_ms = 0  # the earliest timestamp of the session, usually that of its birth; 0 without a birth
        self._birth_behind_ms = 0
        self._earlier_recent = deque[int](maxlen=RECENT_MAX)  # the hashes of the messages of earlier sessions
        self._earlier_expected: int | None = None  # when the previous session ended
        self._earlier_sent_ms = 0  # of its last message
        self._suspects = list[NodeMessage]()  # they precede the birth, but have the next numbers of this session

    def add(self, message: NodeMessage) -> list[NodeMessage]:
        """Take the node's next message."""
        sequence = message.sequence
        if message.kind == "NDEATH":
            return [*self.end_session(), message]
        if self._precedes_session(message):
            if self._is_earlier_repeat(message):
                return []
            if self._is_of_earlier_session(message):
                return [self._passed_as_earlier(message)]
        if self._missing and self._fills_gap(message):
            del self._missing[sequence or 0]
            self._recent.append(_fingerprint(message))
            return [message._replace(is_late=True)]
        if not self._timeout_ms:
            if message.kind == "NBIRTH":
                self.end_session()
            return [*self._take_suspects([message]), self._passed(message)]
        if message.kind == "NBIRTH" and message.payload:
            return self._begin_session(message)
        if sequence is None:
            return [*self.release(), message]
        if (fingerprint := _fingerprint(message)) in self._recent:
            return []
        self._recent.append(fingerprint)
        if sequence == self._expected and not self.held:
            return [self._passed(message)]
        self.held.append(message)
        return self.release() if len(self.held) > HELD_MAX else self._take_consecutive()

    def expire(self, now_ms: int) -> list[NodeMessage]:
        """Stop waiting once the timeout has passed, or the clock has been set back."""
        is_due = self.held and abs(now_ms - self.held[0].received.timestamp_ms) >= self._timeout_ms
        return self.release() if is_due else []

    def release(self) -> list[NodeMessage]:
        """Stop waiting for the missing messages."""
        held, self.held = self.held, []
        first = held[0].sequence or 0 if held else 0
        held.sort(key=lambda item: _distance(first, item))
        return [*self._take_suspects(held), *map(self._passed, held)]

    def end_session(self) -> list[NodeMessage]:
        """The node has died, or the connection has ended."""
        released = self.release()
        if self._expected is not None:
            self._earlier_expected = self._expected
            self._earlier_sent_ms = self._sent_ms
        self._earlier_recent.extend(self._recent)
        self._expected = None
        self._first_ms = 0
        self._suspects.clear()
        self._recent.clear()
        self._missing.clear()
        return released

    def _begin_session(self, birth: NodeMessage) -> list[NodeMessage]:
        """A node without a working clock repeats its birth exactly when it restarts, but not within the timeout."""
        arrival_ms = birth.received.timestamp_ms
        if _fingerprint(birth) in self._recent and abs(arrival_ms - self._born_ms) < self._timeout_ms:
            return []
        early = [message for message in self.held if self._has_overtaken(message, birth)]
        self.held = [message for message in self.held if not self._has_overtaken(message, birth)]
        of_previous_session = self.end_session()
        self._born_ms = arrival_ms
        self._recent.extend(map(_fingerprint, (birth, *early)))
        self.held = early
        return [*of_previous_session, self._passed(birth), *self._take_consecutive()]

    def _precedes_session(self, message: NodeMessage) -> bool:
        """A message with history may have the timestamp of a value, which is no evidence."""
        return 0 < message.sent_ms < self._first_ms and not (message.payload and message.payload.has_history)

    def _delay_ms(self, message: NodeMessage) -> int:
        return message.behind_ms - self._birth_behind_ms

    def _is_earlier_repeat(self, message: NodeMessage) -> bool:
        """A node without a working clock may repeat its births exactly when it restarts."""
        may_be_restart = message.kind.endswith("BIRTH") and self._delay_ms(message) > DELAY_MS_MAX
        return not may_be_restart and _fingerprint(message) in self._earlier_recent

    def _is_of_earlier_session(self, message: NodeMessage) -> bool:
        """Whether a message that precedes the session is delayed, rather than from a clock that was set back."""
        continues_earlier = message.sequence == self._earlier_expected and message.sent_ms >= self._earlier_sent_ms
        if message.kind == "NBIRTH" or (self._delay_ms(message) > DELAY_MS_MAX and not continues_earlier):
            return False
        if message.kind == "DBIRTH" and message.sequence == self._expected:
            return continues_earlier  # a node may prepare its births in any order
        if not self._follows_suspects(message):
            return True
        waited_ms = message.received.timestamp_ms - self._suspects[0].received.timestamp_ms
        return waited_ms < CONFIRMED_AFTER_MS and len(self._suspects) < HELD_MAX

    def _passed_as_earlier(self, message: NodeMessage) -> NodeMessage:
        self._earlier_recent.append(_fingerprint(message))
        is_next = message.sequence == ((self._expected or 0) + len(self._suspects)) % NUMBERS
        if is_next and len(self._suspects) < HELD_MAX:
            self._suspects.append(message)
        return message._replace(is_late=True, precedes_birth=True)

    def _follows_suspects(self, message: NodeMessage) -> bool:
        """Whether it has a later number, and their delay rather than that of the birth."""
        if not self._suspects:
            return False
        last = self._suspects[-1]
        tolerance_ms = min(JITTER_MS_MAX, self._delay_ms(last) // 2)
        return _distance(last.sequence or 0, message) > 0 and abs(message.behind_ms - last.behind_ms) <= tolerance_ms

    def _take_suspects(self, following: list[NodeMessage]) -> list[NodeMessage]:
        """Pass them on if the messages after a gap show that the clock has been set back."""
        if not (following and self._follows_suspects(following[0])):
            return []
        suspects, self._suspects = self._suspects, []
        return [self._passed(message) for message in suspects]

    def _fills_gap(self, message: NodeMessage) -> bool:
        """The number alone may also be that of another session, so the timestamp must fit too."""
        if message.kind == "NBIRTH" or message.sequence is None or message.sequence not in self._missing:
            return False
        first_ms, last_ms = self._missing[message.sequence]
        return 0 < first_ms < last_ms and first_ms <= message.sent_ms <= last_ms

    def _has_overtaken(self, message: NodeMessage, birth: NodeMessage) -> bool:
        """Each session has its own aliases, so only a clock that advances may assign a message to a later birth."""
        if birth.sent_ms <= self._sent_ms:
            return False
        return message.sent_ms > birth.sent_ms or (message.sent_ms == birth.sent_ms and message.kind == "DBIRTH")

    def _take_consecutive(self) -> list[NodeMessage]:
        """After a number from the past, a birth is missing, and the expected number may be of its session."""
        expected = self._expected
        if expected is None or any(_distance(expected, message) < 0 for message in self.held):
            return []
        passed = list[NodeMessage]()
        while following := next((item for item in self.held if item.sequence == self._expected), None):
            self.held.remove(following)
            passed.append(self._passed(following))
        return passed

    def _passed(self, message: NodeMessage) -> NodeMessage:
        if self._expected is not None and message.sequence not in (None, self._expected):
            skipped = range(self._expected, self._expected + _distance(self._expected, message))
            self._missing.update((number % NUMBERS, (self._sent_ms, message.sent_ms)) for number in skipped)
        self._expected = ((message.sequence or 0) + 1) % NUMBERS
        self._sent_ms = message.sent_ms
        self._suspects.clear()
        if message.kind == "NBIRTH":
            self._first_ms, self._birth_behind_ms = message.sent_ms, message.behind_ms
        elif self._precedes_session(message):
            self._first_ms = message.sent_ms
        return message


def _fingerprint(message: NodeMessage) -> int:
    return hash((message.received.key, message.received.value))


def _distance(sequence: int, message: NodeMessage) -> int:
    """By how many numbers a message follows this one. Negative if it precedes it."""
    return ((message.sequence or 0) - sequence + NUMBERS // 2) % NUMBERS - NUMBERS // 2
