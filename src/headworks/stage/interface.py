"""The interfaces of a stage's sources and targets.

A source has partitions, each with a position from which to resume. The target stores the positions, because only it can
commit them together with the records. Methods raise the errors of `headworks.errors`: `Unavailable` for transient
failures, `Refused` for records that the target will never accept, and others for problems that need an operator.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from headworks.errors import Refused
from headworks.model.stage.positions import Position
from headworks.streams.log.record_batch import Record


class Batch(NamedTuple):
    """Consecutive records of a partition, with the position after each record and after the whole batch."""

    partition: int
    records: Sequence[Record]
    positions: Sequence[Position]
    following: Position


class Backlog(NamedTuple):
    """The records waiting for a target. `since` is the Unix time of the oldest, or 0 if there are none."""

    records: int
    since: float = 0.0
    is_input_delayed: bool = False  # see `TargetState`


class Source(Protocol):
    """A stage's input. Not thread-safe. `name` is the topic or table."""

    name: str

    lost: int  # records that were deleted before this stage read them
    warning: str  # a warning that records may be missed; usually empty

    def open(self) -> list[int]:
        """Connect if necessary, and return the partitions."""

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        """The resume position of each partition. `known` has the target's positions, and omits new partitions."""

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        """Read the next batches, waiting up to `wait_s` for records."""

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        """Whether each partition has unread records."""

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        """Measure the unread records."""

    def keep(self, places: Mapping[int, Position]) -> None:
        """Store a copy of the positions, for monitoring and in case the target loses them."""

    def close(self) -> None:
        """Disconnect. `open` connects again."""


class FormerSource(Source, Protocol):
    """A source that a stage is leaving."""

    def announce(self, places: Mapping[int, Position], reached: Mapping[int, int]) -> None:
        """Agree with the other stages on the final offsets, at which `read` and `behind` then stop.

        `places` are the target's positions, and `reached` has the offset after the newest delivered record of each
        partition. The target must then be reopened.
        """

    def leave(self, places: Mapping[int, Position]) -> None:
        """Record that the target has everything before these positions."""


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
class Expiring(Protocol):
    """Optional for a source that deletes old records, even if a target has only buffered them."""

    def is_expiring(self, places: Mapping[int, Position]) -> bool:
        """Whether records after these positions will be deleted soon, or have been."""


@runtime_checkable
class Previewable(Protocol):
    """Optional for a source that is not a topic: support for `hw stage try`."""

    def newest(self, count: int) -> list[Record]:
        """The latest records, without moving any position."""


class Preview(NamedTuple):
    """The result of a connector's `preview` function, which gets the opened source and the number of records."""

    records: list[Record]
    rows: Sequence[Sequence[str]] = ()  # a table of raw data or of the device's contents, starting with the header
    warning: str = ""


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
    """A stage's output. Not thread-safe.

    `delay_s` is how long the target buffers records. With `takes_several`, one `write` may span partitions. Small
    writes should wait until the monotonic time `throttled_until`. A target may also have a `warning`, like a source,
    and a `records_max` that limits the source records per write. For `note_move`, see `move_position`.
    """

    delay_s: float
    takes_several: bool
    throttled_until: float

    @property
    def written(self) -> dict[int, Position]:
        """The durable position of each partition."""

    def open(self, source: str, partitions: Sequence[int]) -> dict[int, Position]:
        """Connect, fence earlier processes of this stage, and return `written` for these partitions of a source."""

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        """Write records and their positions atomically, possibly after buffering them.

        Raises Refused if the target will never accept one of the records. After any error except `RolledBack`, the
        target must be reopened.
        """

    def tick(self) -> None:
        """Write the buffered records that are due. Called about once a second."""

    def flush(self) -> None:
        """Write all buffered records immediately."""

    def close(self) -> None:
        """Disconnect. `open` connects again."""


def move_position(target: Target, source: str, places: Mapping[int, Position]) -> None:
    """Store positions that were not reached by reading. An archive records the gap together with them."""
    if note_move := getattr(target, "note_move", None):
        note_move(source, places)
    target.write([], places)
    target.flush()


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


class ReleaseHooks(Protocol):
    """Records which release processes which records; see `releases/`."""

    def opened(self, source: str, positions: Mapping[int, Position]) -> None:
        """The target is fenced, and has these positions."""

    def settle(self, rewind: Callable[[Mapping[int, Position]], None] | None) -> None:
        """Have the records of a rejected release processed again with `rewind`, or report them."""

    def before_output(self) -> None:
        """Called before each write that has records."""

    def before_dead_letters(self) -> None:
        """Called before records are dead-lettered."""

    def tick(self) -> None:
        """Called every few seconds."""


class Ends(NamedTuple):
    """Everything that a delivery reads from and writes to."""

    source: Source
    target: Target
    dead_letters: DeadLetterQueue
    decoder: Decoder | None = None
    every_s: float = 0.0  # records accumulate in the source for this long between writes
    responder: Responder | None = None
    may_idle: bool = False  # a stop interrupts `read`, and nothing else needs frequent steps
    releases: ReleaseHooks | None = None  # for a stage of a deployed app
