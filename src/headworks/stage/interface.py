"""What a stage needs of the places that it reads from and writes to.

A source has partitions, and in each of them a position from which to go on. The target keeps the positions, because
only the target can change them together with the records. All of this raises the errors of `headworks.errors`:
`Unavailable` for what may work later, `Refused` for records that the target never takes, and others for what a person
has to mend.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from headworks.errors import Refused
from headworks.streams.log.record_batch import Record


class Position(NamedTuple):
    """Where to go on in a partition. `note`: what else the source must know to do so."""

    offset: int
    note: str = ""


class Batch(NamedTuple):
    """Records that follow each other in a partition, with the position after each of them, and after all of it."""

    partition: int
    records: list[Record]
    positions: Sequence[Position]
    following: Position


class Backlog(NamedTuple):
    """What waits for a target. `since`: the time of the oldest waiting record, in seconds since 1970; 0: none waits."""

    records: int
    since: float = 0.0


class Source(Protocol):
    """Where records come from. Not for several threads at once. `name`: the topic or table."""

    name: str

    lost: int  # records that were removed before this stage has read them
    doubt: str  # why it may miss records, for people; mostly empty

    def open(self) -> list[int]:
        """The partitions. Connects again if that is necessary."""

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        """Where to go on in each partition. `known`: what the target says; partitions that are missing there are
        new.
        """

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        """What follows, as far as one answer goes; after waiting for it."""

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        """By partition, whether there are records that were not read yet."""

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        """What has not been read yet."""

    def keep(self, places: Mapping[int, Position]) -> None:
        """Note the positions for people, and for a target that has forgotten them."""

    def close(self) -> None:
        """Disconnect. `open` connects again."""


class FormerSource(Source, Protocol):
    """A source that a stage leaves."""

    def announce(self, places: Mapping[int, Position], reached: Mapping[int, int]) -> None:
        """Agree with the other stages on the last records: `read` and `behind` end there from now on. `places`: what
        the target has; `reached`: by partition, the offset after the newest record that was passed on. The target has
        to be opened again.
        """

    def leave(self, places: Mapping[int, Position]) -> None:
        """The target has everything before these positions."""


@runtime_checkable
class Rewirable(Protocol):
    """Optional for a source: the stage can be moved within a chain of topics."""

    def former(self) -> FormerSource | None:
        """The source that the stage must drain first because its chain has changed, if any."""


@runtime_checkable
class Acknowledging(Protocol):
    """Optional for a source that cannot be replayed by position. Delivery is then at-least-once: after a crash between
    commit and acknowledgement, the sender repeats records.
    """

    def acknowledge(self, places: Mapping[int, Position]) -> None:
        """All records before these positions are durable in the target. Called after every read and write."""


@runtime_checkable
class Suspendable(Protocol):
    """Optional for a source that keeps the connection to its sender while the target is unavailable."""

    def suspend(self) -> None:
        """Called instead of `close` before a retry."""


@runtime_checkable
class Holding(Protocol):
    """Optional for a source that holds records in memory for up to `interval_s`, so that they share a commit."""

    interval_s: float

    @property
    def is_holding(self) -> bool:
        """Whether it holds records. Once the stage is stopping, `read` returns them at once."""


@runtime_checkable
class Previewable(Protocol):
    """Optional for a source that is not a topic: support for `hw stage try`."""

    def newest(self, count: int) -> list[Record]:
        """The latest records, without moving any position."""


@runtime_checkable
class RawPreview(Protocol):
    """Optional for a `Previewable` source that decodes binary data."""

    def raw_rows(self) -> list[list[str]]:
        """A table of the raw data and its possible interpretations, starting with the header."""


class RefusedWrite(Refused):
    """A refused write whose cause the target can find. `find_rejected` tries groups of records in order without
    committing, and returns the reasons for those that fail, by index. It may miss some.
    """

    def __init__(self, message: str, find_rejected: Callable[[Sequence[Sequence[Record]]], dict[int, str]]) -> None:
        super().__init__(message)
        self.find_rejected = find_rejected


class RolledBack(RefusedWrite):
    """A refused write after which the target is still open."""


class Target(Protocol):
    """Where records go. Not for several threads at once. `written`: how far each partition is there for good;
    `delay_s`: so long records wait in any case; `takes_several`: one `write` may have records of several partitions;
    `throttled_until`: before this monotonic time the target would rather not get a small write. A target may also
    have a `doubt`, like a source, and a `records_max` that limits the source records of one write.
    """

    written: dict[int, Position]
    delay_s: float
    takes_several: bool
    throttled_until: float

    def open(self, source: str, partitions: Sequence[int]) -> dict[int, Position]:
        """Connect, and return `written` for these partitions of a source. From now on no earlier process of this stage
        can write.
        """

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        """Write records, and how far their partitions are now: both or neither, now or soon. Refused when the target
        never takes one of them; after any error except `RolledBack` it has to be opened again.
        """

    def tick(self) -> None:
        """Write what has waited long enough. Called about every second."""

    def flush(self) -> None:
        """Write what waits, now."""

    def close(self) -> None:
        """Disconnect. `open` connects again."""


class Decoder(Protocol):
    """Prepares source records for the transform."""

    def for_batch(self, source: str, records: Sequence[Record]) -> Callable[[Record], Record] | None:
        """The function that decodes each of these records or raises Refused; None if they need no decoding."""


class DeadLetterQueue(Protocol):
    """Stores records that cannot be processed."""

    def add(self, source: str, partition: int, failures: Sequence[tuple[Record, str]]) -> None:
        """Store records durably, each with the reason."""

    def close(self) -> None:
        """Disconnect. `add` reconnects."""


class Responder(Protocol):
    """Confirms to downstream windows that a delivery has caught up."""

    def step(self, positions: Mapping[int, Position], batches: Sequence[Batch]) -> None:
        """Called with the read positions before the first read, and after each step with the batches it has read."""

    def reset(self) -> None:
        """The delivery has disconnected and will resume from its stored positions."""


class Ends(NamedTuple):
    """Everything that a delivery reads from and writes to."""

    source: Source
    target: Target
    dead_letters: DeadLetterQueue
    decoder: Decoder | None = None
    every_s: float = 0.0  # records accumulate in the source for this long between writes
    responder: Responder | None = None
    may_idle: bool = False  # a stop interrupts `read`, and nothing else needs frequent steps
