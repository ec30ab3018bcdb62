"""Computes the next step that brings a chain of stages closer to its wiring. `chain.py` commits it.

Each step turns one connected chain into another, and never overwrites the note of a stage that is reading. The wiring
may therefore change between any two steps.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress

from headworks.errors import Unavailable
from headworks.model.stage.specs import target_of_group
from headworks.stage.kafka.chain_state import ChainState, Reader, highest
from headworks.stage.kafka.notes import CLOSED, CONNECTED, ENDED, JOINING, LEFT, PAUSED, READING, RETIRED, Noted, Notes
from headworks.streams.client.interface import START
from headworks.streams.client.topic_lookup import id_of

Step = dict[Reader, Notes]  # notes that are written together


def next_step(chain: ChainState) -> Step:
    """The next step, or an empty one if the chain has converged. Raises Unavailable while stages must still read."""
    return _resume(chain) or _add_partitions(chain) or _rename(chain) or _take_over(chain) or _switch(chain)


def replaced(chain: ChainState) -> set[Reader]:
    """The stages that others are about to replace, and that will not pause by themselves."""
    skipped = chain.skipped - {*chain.moving}
    return skipped.union(*(_predecessors(chain, group, *CONNECTED) for group in chain.joiners))


def renoted(chain: ChainState, readers: Iterable[Reader], kind: str, before: str = PAUSED) -> Step:
    """Change the readers' notes from kind `before` to `kind`, at the same offsets."""
    current = {reader: chain.at(reader, before) for reader in readers}
    return {
        reader: {partition: note._replace(kind=kind) for partition, note in own.items()}
        for reader, own in current.items()
        if own
    }


def _resume(chain: ChainState) -> Step:
    """Resume stages that paused for an earlier wiring."""
    readers = [Reader(*connection) for connection in chain.wiring.items() if connection not in chain.skipped]
    for reader in chain.moving:
        with suppress(Unavailable):
            if chain.has_paused_early(reader):
                readers.append(reader)
    return renoted(chain, readers, JOINING)


def _add_partitions(chain: ChainState) -> Step:
    """Extend a moving stage to partitions that were added while their instance was not running."""
    for reader in chain.moving:
        if not chain.at(reader, *READING):
            id, count = id_of(chain.client, reader.topic)
            if added := range(count) - chain.notes(reader.group)[reader.topic].keys():
                return {reader: _joining(chain.offsets(reader.topic, added, START), id)}
    return {}


def _rename(chain: ChainState) -> Step:
    """Let a new stage continue a removed one with the same source and target, even while others are moving."""
    for group in chain.joiners:
        former = _predecessors(chain, group, *CONNECTED)
        if {target_of_group(reader.group) for reader in former} == {target_of_group(group)} and not chain.readers(
            [group]
        ):
            return _join(chain, group)
    return {}


def _take_over(chain: ChainState) -> Step:
    """Let stages that have drained a skipped stage's output continue from its position."""
    for topic in sorted({stage.topic for stage in chain.moving}):
        try:
            _check_finished(chain, chain.leaving(topic))
        except Unavailable:
            continue
        step: Step = {}
        for reader in chain.leaving(topic):
            writers = chain.skipped_writers(reader)
            for source in sorted({stage.topic for stage in writers}):
                successor = Reader(reader.group, source)
                step |= {successor: _inherited(chain, successor, writers), **renoted(chain, [reader], LEFT)}
            step |= renoted(chain, [stage for stage in writers if stage.group not in chain.wiring], CLOSED)
        if step:
            return step
    return {}


def _inherited(chain: ChainState, successor: Reader, writers: Iterable[Reader]) -> Notes:
    """The offsets of skipped stages, except where the heir has its own."""
    inherited = [chain.at(item, PAUSED, CLOSED) for item in writers if item.topic == successor.topic]
    id, own = next(iter(inherited[0].values())).id, chain.at(successor, *CONNECTED, "")
    offsets = highest(_offsets(item, id) for item in (*inherited, chain.at(successor, LEFT)))
    return _joining({number: offset for number, offset in offsets.items() if number not in own}, id)


def _joining(offsets: Mapping[int, int], id: str) -> Notes:
    return {number: Noted(offset, JOINING, id, offset) for number, offset in offsets.items()}


def _switch(chain: ChainState) -> Step:
    """Detach all moving stages from their sources, and assign offsets to the stages that continue the chain."""
    _check_finished(chain, chain.moving)
    step, fresh = renoted(chain, chain.moving, LEFT), set[str]()
    if not (step or replaced(chain) or any(_retire_closed(chain, group) for group in chain.joiners)):
        return {}
    for group in sorted(chain.joiners, key=lambda joiner: len(chain.before(joiner))):
        is_between = chain.wiring[group] in fresh and chain.readers([group, *chain.after(group)])
        step |= _retire_closed(chain, group)
        if is_between or continues(chain, group) or _stops(chain, group) or _predecessors(chain, group, PAUSED):
            step |= _join(chain, group)
            if not chain.readers([group]):
                fresh.add(target_of_group(group))
    return step


def _check_finished(chain: ChainState, readers: Iterable[Reader]) -> None:
    """Wait until these stages and those upstream have paused. `_resume` has handled any that paused early."""
    for reader in readers:
        chain.check_paused(reader)
        chain.upstream(reader.topic)


# --- initial offsets


def _join(chain: ChainState, group: str) -> Step:
    source, former = chain.wiring[group], _predecessors(chain, group, *CONNECTED)
    for predecessor in former:
        chain.check_paused(predecessor)
    id, count = id_of(chain.client, source)
    offsets = chain.offsets(source, range(count), START) | first_offsets(chain, group, id)
    return {
        **_retire_closed(chain, group),
        **renoted(chain, former, RETIRED),
        Reader(group, source): _joining(offsets, id),
    }


def _retire_closed(chain: ChainState, group: str) -> Step:
    """Retire the closed notes of this stage and its predecessors."""
    return renoted(chain, [*chain.readers([group], CLOSED), *_predecessors(chain, group, CLOSED)], RETIRED, CLOSED)


def first_offsets(chain: ChainState, group: str, id: str) -> dict[int, int]:
    """A stage's initial offsets in its source, which has this id. Omits partitions that its path has never read."""
    candidates = [_offsets(item, id) for item in _stops(chain, group)]
    if any(candidates):  # do not repeat records that other stages have delivered to the same target
        siblings = (item for item in chain.wiring if target_of_group(item) == target_of_group(group))
        candidates += [_offsets(chain.at(Reader(item, chain.wiring[group]), *READING), id) for item in siblings]
    if former := [_offsets(chain.at(item, PAUSED), id) for item in _predecessors(chain, group, PAUSED)]:
        candidates.append(
            {number: min(item[number] for item in former if number in item) for number in highest(former)}
        )
    else:
        candidates += [_offsets(chain.at(item, *ENDED), id) for item in _predecessors(chain, group, *ENDED)]
    return highest(candidates)


def continues(chain: ChainState, group: str) -> bool:
    """Whether an upstream stage now reads a former source of this one, which then needs all of its output."""
    return any(chain.at(Reader(group, chain.wiring[upstream]), PAUSED, LEFT) for upstream in chain.before(group))


def _stops(chain: ChainState, group: str) -> list[Notes]:
    """The notes where stages on this stage's path stopped reading its source."""
    source, before, path = chain.wiring[group], chain.before(group), [group, *chain.after(group)]
    stops = list[Notes]()
    if before and any(chain.at(Reader(item, topic), PAUSED, LEFT) for item in path for topic in chain.notes(item)):
        path += before
        stops += [chain.at(Reader(item, source), LEFT) for item in chain.removed]  # old records passed through these
    stops += [chain.at(Reader(item, source), PAUSED, LEFT, *ENDED) for item in path]
    return [item for item in stops if item]


def _predecessors(chain: ChainState, group: str, *kinds: str) -> list[Reader]:
    """The removed stages with such notes that fed this stage's source into its path. Empty for the last stage."""
    if not (after := chain.after(group)):
        return []
    targets = {target_of_group(stage) for stage in (group, *after)}
    candidates = (Reader(stage, chain.wiring[group]) for stage in chain.removed if target_of_group(stage) in targets)
    return [stage for stage in candidates if chain.at(stage, *kinds)]


def _offsets(by_partition: Notes, id: str) -> dict[int, int]:
    """The offsets in these notes, except those from an earlier topic of the same name."""
    return {number: note.offset for number, note in by_partition.items() if note.id in ("", id)}
