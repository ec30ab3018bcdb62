"""A pure checker for records that were lost, duplicated, reordered, visible after an abort, or changed once read."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

PLAIN, OPEN, COMMITTED, ABORTED = "plain", "open", "committed", "aborted"
IN_DOUBT = "in doubt"  # its commit was requested and not answered; only the last transaction of a producer can be
Records = Sequence[tuple[int, bytes]]  # (offset, value)


@dataclass
class Sent:
    """One value that a producer sent. `offset` is -1 until it was acknowledged."""

    producer: int
    value: bytes
    fate: str = PLAIN
    offset: int = -1


@dataclass
class History:
    """The observations of one partition's clients."""

    sent: dict[bytes, Sent] = field(default_factory=dict)
    seen: dict[int, bytes] = field(default_factory=dict)
    high_watermark: int = 0
    compacted: bool = False  # aborted records may then be gone
    problems: list[str] = field(default_factory=list)

    def saw(self, high_watermark: int, records: Records, *, committed: bool) -> None:
        """Record a read. Records must not change once read."""
        if high_watermark < self.high_watermark:
            self.problems.append(f"went back: high watermark {high_watermark} after {self.high_watermark}")
        self.high_watermark = high_watermark
        for offset, value in records:
            if self.seen.setdefault(offset, value) != value:
                self.problems.append(f"changed: offset {offset} is {value!r}, was {self.seen[offset]!r}")
            if committed and self.sent[value].fate in {ABORTED, OPEN}:
                self.problems.append(f"aborted read: {value!r}")


def check(history: History, everything: Records, committed: Records) -> list[str]:
    """The violations in the final contents of the partition."""
    problems = list(history.problems)
    offset_by_value = {value: offset for offset, value in everything}
    visible = {value for _, value in committed}
    problems += [f"duplicated: {value!r}" for value, count in Counter(v for _, v in everything).items() if count > 1]
    for sent in history.sent.values():
        acknowledged = sent.offset >= 0
        if acknowledged and sent.value not in offset_by_value:
            if history.compacted and sent.fate == ABORTED:
                continue
            problems.append(f"lost: {sent.value!r}")
        elif acknowledged and sent.fate in {PLAIN, COMMITTED} and sent.value not in visible:
            problems.append(f"hidden: {sent.value!r}")
        elif acknowledged and offset_by_value[sent.value] != sent.offset:
            problems.append(
                f"moved: {sent.value!r} is at {offset_by_value[sent.value]}, was acknowledged at {sent.offset}"
            )
    problems += [f"aborted read: {value!r}" for value in visible if history.sent[value].fate in {ABORTED, OPEN}]
    return problems + _torn(history.sent, visible) + _reordered(history.sent, everything)


def _torn(sent: Mapping[bytes, Sent], visible: set[bytes]) -> list[str]:
    """An in-doubt transaction may commit or abort, but must be atomic."""
    in_doubt = [attempt for attempt in sent.values() if attempt.fate == IN_DOUBT]
    committed = {attempt.producer for attempt in in_doubt if attempt.value in visible}
    return [
        f"torn: {attempt.value!r}"
        for attempt in in_doubt
        if attempt.producer in committed and attempt.value not in visible
    ]


def _reordered(sent: Mapping[bytes, Sent], everything: Records) -> list[str]:
    order = {value: number for number, value in enumerate(sent)}
    newest: dict[int, int] = {}
    problems = []
    for _, value in everything:
        producer, number = sent[value].producer, order[value]
        if number < newest.get(producer, -1):
            problems.append(f"reordered: {value!r}")
        newest[producer] = max(number, newest.get(producer, -1))
    return problems
