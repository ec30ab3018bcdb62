"""When a source collected which devices. Pure.

Read next: `signals/collection_log.py`, which records this, and `signals/timelines.py`, which derives validity from it.
Times are Unix milliseconds on the clock of the source's node, like those of its records.
"""

from typing import Annotated, Literal

import msgspec

from headworks.model.signals.validity import UNKNOWN, Recovery, Timing

PATH, NODES_PATH, KEEPS_STATES_PATH = "/v1/signals/spans", "/v1/nodes/spans", "/v1/self/stage/spans"
SAVE_PATH = f"{PATH}/save"
STAGE_SOURCES_PATH = "/v1/self/spans/input"
# How a source's records reach a topic: unchanged; each as one record, possibly with another key; or in any other way.
Derivation = Literal["copied", "mapped", "reduced"]
DERIVATIONS: tuple[Derivation, ...] = ("copied", "mapped", "reduced")
_Time = Annotated[int, msgspec.Meta(ge=-(2**53), le=2**53)]


class Span(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A period of uninterrupted collection. `recovery` concerns the outage before it."""

    start_ms: _Time
    end_ms: _Time
    recovery: Recovery = "none"
    revision: int = 0


class Enrolment(msgspec.Struct, frozen=True, array_like=True):
    """From this time on, the source collects these keys with this timing. Without a timing, it has dropped them.

    Of two enrolments of a key at the same time, the higher `revision` applies.
    """

    from_ms: _Time
    timing: Timing | None
    keys: list[str]
    revision: int = 0


class CollectingSource(msgspec.Struct, omit_defaults=True):
    """The history of one stage and target topic on one node, or of one load.

    `topics` has those that its records reach. If it `is_open`, the last span ends at the latest evidence, and belongs
    to `connection`. A source that `marks_nulls` gives a partly failed reading bad quality, but only its nulls are bad.
    """

    name: str
    topics: dict[str, Derivation] = {}
    spans: list[Span] = []
    enrolments: list[Enrolment] = []
    is_open: bool = False
    connection: str = ""
    marks_nulls: bool = False
    origin: str = ""  # the edge node that runs it
    is_load: bool = False
    fields: list[str] = []  # those that a load contained, in lower case
    window_s: float | None = None  # `TopicGraph.window_s` of the topic for which it was requested; not stored

    def timing_in(self, derivation: Derivation, enrolled: Timing) -> Timing:
        """The timing of a device's results. A skipped sample leaves a gap, but a skipped change leaves no trace."""
        if derivation != "reduced":
            return enrolled
        if self.window_s is None or enrolled.kind == "on_change":
            return UNKNOWN
        if enrolled.interval_s >= self.window_s:
            return enrolled
        longest_s = self.window_s + (3600 if self.window_s % 86400 == 0 else 0)  # a day may have 25 hours
        return Timing("sampled", self.window_s, longest_s)


class CollectingSources(msgspec.Struct):
    """Response of GET `PATH`, `NODES_PATH` and `STAGE_SOURCES_PATH`. `revision` is that of the responding node."""

    sources: list[CollectingSource]
    revision: int = 0
    schema: str = "hw.signals.spans/1"


class SignalTopic(msgspec.Struct):
    """Response of GET /v1/self/stage/spans. The archive of such a topic keeps the last state of each device."""

    has_signals: bool
    schema: str = "hw.signals.topic/1"
