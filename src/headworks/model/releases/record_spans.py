"""The release journal of a stage: which release has processed which records for one target. Pure.

    release 1   readings-0 from offset 0 to 480
    release 2   readings-0 from offset 480 to 540   rejected, no output: redone
    release 1   readings-0 from offset 480

The start of a span is the rollback point of its release. Read next: `stage/releases/`, which keeps the journal.
"""

import base64
import zlib
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Literal

import msgspec

from headworks.model.stage.positions import Position

VERDICTS_PATH = "/v1/self/stage/releases"
JOURNAL_SUFFIX = ".releases"  # follows the key of the stage's positions
MEMORY_PREFIX = "releases:"  # of the copies in the memory of a stage
DECODED_BYTES_MAX = 16 << 20
EARLIER_NODES_MAX = 4

# trial: the release may still be rejected. kept: its results stand. redone: another release processed the span again,
# and nothing is left to do. reported: an incident names it. repaired: by `hw stage repair`.
SpanState = Literal["trial", "kept", "redone", "reported", "repaired"]
REJECTED_STATES = ("redone", "reported", "repaired")


class ReleaseSpan(msgspec.Struct, frozen=True, omit_defaults=True):
    """The records of one source partition that one release has processed. Times are Unix times in milliseconds."""

    release: int
    name: str  # of the release
    transform: str  # a digest of the settings that determine the results
    source: str
    partition: int
    start: Position
    began_ms: int
    end: Position | None = None  # until another span continues the partition
    ended_ms: int = 0
    first_output: Position | None = None  # stored before the first result is written
    has_dead_letters: bool = False
    target_offsets: dict[int, int] = {}  # by partition of a target topic: its end when the span began
    producers: tuple[int, ...] = ()  # the IDs under which it wrote to a topic of the embedded broker
    state: SpanState = "trial"
    period_ms: tuple[int, int] | None = None  # of a reported span: the timestamps of its records, end exclusive
    node: str = ""  # of a cluster: the last one on which the release processed it
    awaits_test: bool = False  # the stage has smoke tests, and is not known to have passed them in this release
    earlier_nodes: tuple[str, ...] = ()  # the other nodes on which the release processed it, oldest first

    def continued_on(self, node: str) -> ReleaseSpan:
        """The span after its stage has started on a node."""
        earlier = tuple(name for name in (*self.earlier_nodes, self.node) if name not in ("", node))
        return msgspec.structs.replace(self, node=node, earlier_nodes=earlier[-EARLIER_NODES_MAX:])

    @property
    def has_output(self) -> bool:
        """Whether the target may have results of this span. A position that has not moved proves the opposite."""
        return self.first_output is not None and self.first_output != self.end

    @property
    def has_input(self) -> bool:
        """Whether the position has moved, or may have."""
        return self.end is None or self.end.offset > self.start.offset


class ReleaseJournal(msgspec.Struct, frozen=True, omit_defaults=True):
    """The spans of one writer, oldest first. `revision` identifies the newest of several copies."""

    app: str = ""
    stage: str = ""
    target: str = ""  # without credentials
    node: str = ""  # that the target topic records as the origin
    revision: int = 0
    spans: tuple[ReleaseSpan, ...] = ()

    @property
    def text(self) -> str:
        """The stored form. It is a JSON object, like the claims beside which it is stored."""
        packed = zlib.compress(msgspec.msgpack.encode(self), 9)
        return msgspec.json.encode({"releases": base64.b64encode(packed).decode()}).decode()


def parse_journal(text: str) -> ReleaseJournal:
    """The inverse of `ReleaseJournal.text`. A missing or corrupt journal is empty."""
    try:
        packed = base64.b64decode(msgspec.json.decode(text, type=dict[str, str])["releases"])
        return msgspec.msgpack.decode(zlib.decompressobj().decompress(packed, DECODED_BYTES_MAX), type=ReleaseJournal)
    except msgspec.DecodeError, KeyError, ValueError, zlib.error:
        return ReleaseJournal()


def describe_positions(spans: Iterable[ReleaseSpan], shown_max: int = 3) -> str:
    """The range that covers the spans of each partition, such as `readings 0@480..540`. Ends are exclusive."""
    by_source = dict[str, dict[int, list[ReleaseSpan]]]()
    for span in spans:
        by_source.setdefault(span.source, {}).setdefault(span.partition, []).append(span)
    texts = []
    for source, partitions in by_source.items():
        ranges = [
            f"{number}@{first.start.offset}..{last.end.offset if last.end else ''}"
            for number, own in sorted(partitions.items())
            for first, last in [(own[0], own[-1])]
        ]
        texts.append(f"{source} {', '.join(ranges[:shown_max])}{', …' if ranges[shown_max:] else ''}")
    return "; ".join(texts)


def period_of(spans: Iterable[ReleaseSpan]) -> tuple[int, int]:
    """The period that covers these reported spans."""
    periods = [span.period_ms for span in spans if span.period_ms]
    return min(start for start, _ in periods), max(end for _, end in periods)


def time_text(time_ms: int) -> str:
    """A time in UTC, in the form that `--from` and `--until` accept."""
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"


class Rejection(msgspec.Struct, frozen=True):
    """A release that was rolled back automatically or cancelled, or replaced after the stage failed its tests."""

    ended_at: float | None = None  # of its rollback, wall clock
    is_unchanged: bool = False  # the restored release runs the stage in the same way


class Verdicts(msgspec.Struct, frozen=True):
    """Response of GET /v1/self/stage/releases: the release of the calling run, and the verdicts on the app's releases.

    `code` is a digest of the run's files and settings. Releases that are neither `untested` nor `rejected` stand,
    unless the response `is_partial` because the node has yet to hear from its cluster.
    """

    release: int
    name: str
    code: str = ""
    untested: frozenset[int] = frozenset()
    rejected: dict[int, Rejection] = {}
    is_partial: bool = False
    node: str = ""  # of a cluster
    awaits_test: bool = False  # the calling stage has yet to pass the smoke tests of `release`
    schema: str = "hw.self.releases/1"
