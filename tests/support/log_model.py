"""The reference model of a partition: a list of records and their outcomes."""

import itertools
from dataclasses import dataclass, field

OPEN, COMMITTED, ABORTED = "open", "committed", "aborted"


@dataclass
class Entry:
    """One offset. Markers have no key."""

    offset: int
    key: bytes | None
    value: bytes | None
    producer: int = -1
    fate: str = COMMITTED


@dataclass
class Model:
    """All appended entries. Only advancing `start` removes any."""

    entries: list[Entry] = field(default_factory=list)
    start: int = 0

    @property
    def end(self) -> int:
        return len(self.entries)

    def add(self, pairs: list[tuple[bytes, bytes | None]], producer: int = -1, *, transactional: bool = False) -> None:
        fate = OPEN if transactional else COMMITTED
        self.entries += [Entry(self.end + n, key, value, producer, fate) for n, (key, value) in enumerate(pairs)]

    def finish(self, producer: int, *, commit: bool) -> None:
        for entry in self.entries:
            if entry.producer == producer and entry.fate == OPEN:
                entry.fate = COMMITTED if commit else ABORTED
        self.entries.append(Entry(self.end, None, None))

    @property
    def stable(self) -> int:
        """The first offset of an open transaction, or the end."""
        return next((entry.offset for entry in self.entries if entry.fate == OPEN), self.end)

    def visible(self, offset: int, *, committed: bool) -> list[tuple[int, bytes | None, bytes | None]]:
        """The records visible from `offset`, without compaction."""
        end = self.stable if committed else self.end
        return [
            (entry.offset, entry.key, entry.value)
            for entry in self.entries[max(offset, self.start) : end]
            if entry.key is not None and not (committed and entry.fate == ABORTED)
        ]

    def followed(self, offset: int) -> list[tuple[int, bytes | None, bytes | None]]:
        """The records that a direct file reader sees from `offset`. Transactions opened earlier do not block it."""
        rest = [entry for entry in self.entries if entry.offset >= offset]
        known = itertools.takewhile(lambda entry: entry.fate != OPEN, rest)
        return [
            (logged.offset, logged.key, logged.value)
            for logged in known
            if logged.key is not None and logged.fate != ABORTED
        ]

    def table(self) -> dict[bytes, bytes]:
        """The newest committed value of each key."""
        latest: dict[bytes, bytes] = {}
        for _, key, value in self.visible(0, committed=True):
            assert key is not None
            latest.pop(key, None)
            if value is not None:
                latest[key] = value
        return latest
