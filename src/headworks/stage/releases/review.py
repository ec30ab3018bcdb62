"""Decides what a stage does about the spans of other releases. Pure.

| spans of a rejected release                     | result                                                |
|-------------------------------------------------|-------------------------------------------------------|
| same transform, or no record processed          | kept                                                  |
| nothing written since their start               | the position moves back                               |
| written, and the target overwrites rows by key  | the position moves back; an incident names other rows |
| anything else                                   | an incident with the range and the repair             |
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from headworks.model.releases.record_spans import Rejection, ReleaseSpan, Verdicts
from headworks.model.stage.positions import Position, topic_id


class Reviewer(NamedTuple):
    """The running delivery. `chain_sources` are the topics that the stages of its chain should read."""

    transform: str
    source: str
    can_rewind: bool
    is_idempotent: bool = False
    chain_sources: Collection[str] = ()


class Review(NamedTuple):
    """The spans that can be settled. `point` has the positions to return to, or is None if that is not possible."""

    kept: list[ReleaseSpan]
    rejected: list[ReleaseSpan]
    point: dict[int, ReleaseSpan] | None


def review(spans: Sequence[ReleaseSpan], verdicts: Verdicts, reviewer: Reviewer) -> Review:
    """`spans`: those of this instance's partitions, oldest first.

    A stage that has moved to a node with an older release does not wait for the verdict on the newer one. It processes
    a span without output again at once, as it would have done had the deployment been slower.

    A release that was replaced before the stage passed its smoke tests gets no verdict. If it has only consumed
    records, as a filter that drops everything does, it counts as rejected.
    """
    kept, rejected, undecided = list[ReleaseSpan](), list[ReleaseSpan](), list[ReleaseSpan]()
    for span in spans:
        if span.state != "trial" or span.release == verdicts.release:
            continue
        rejection = verdicts.rejected.get(span.release)
        is_same = span.transform == reviewer.transform
        if rejection is None and span.release < verdicts.release and span.awaits_test and not span.has_output:
            rejection = Rejection()
        if rejection is None and span.release in verdicts.untested:
            if span.release > verdicts.release and not is_same:
                undecided.append(span)
        elif rejection is None and verdicts.is_partial:
            continue
        elif rejection is None or rejection.is_unchanged or is_same or not _has_effect(span, reviewer):
            kept.append(span)
        else:
            rejected.append(span)
    if undecided and not rejected:
        point = _rollback_point(spans, undecided, reviewer._replace(is_idempotent=False))
        return Review(kept, undecided if point else [], point)
    return Review(kept, rejected, _rollback_point(spans, rejected, reviewer) if rejected else None)


def _has_effect(span: ReleaseSpan, reviewer: Reviewer) -> bool:
    """Whether it has written results, or consumed records that the restored release would have read."""
    is_needed = span.source == reviewer.source or span.source in reviewer.chain_sources
    return span.has_output or (span.has_input and is_needed)


def _rollback_point(
    spans: Sequence[ReleaseSpan], rejected: Sequence[ReleaseSpan], reviewer: Reviewer
) -> dict[int, ReleaseSpan] | None:
    """The first rejected span of each partition, if the source can be read again from their starts."""
    since = spans[spans.index(rejected[0]) :]
    if not reviewer.can_rewind or (any(span.has_output for span in since) and not reviewer.is_idempotent):
        return None
    if any(span.source != reviewer.source and span.source in reviewer.chain_sources for span in rejected):
        return None  # these records have bypassed an upstream stage, so they are not in the current source
    first = {span.partition: span for span in reversed(rejected) if span.source == reviewer.source}
    return first or None


def is_same_history(before: Position, now: Position) -> bool:
    """Whether two positions in a topic can be compared, which they cannot after it was recreated."""
    return topic_id(before.note) == topic_id(now.note)
