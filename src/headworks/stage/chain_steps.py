"""The next step that brings a chain of stages nearer to its wiring. Only reads: `chain.py` writes it.

Each step turns a connected chain into another connected chain, and overwrites no note of a stage that is reading. So
the wiring may change between any two steps.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress

from headworks.errors import Unavailable
from headworks.model.stages import target_of_group
from headworks.stage.chain_state import ChainState, Reader, highest, id_of
from headworks.stage.notes import CLOSED, CONNECTED, ENDED, JOINING, LEFT, PAUSED, READING, RETIRED, Noted, Notes
from headworks.streams.client.interface import START

Step = dict[Reader, Notes]  # notes that are written together


def next_step(chain: ChainState) -> Step:
    """Empty when the chain is as it should be; Unavailable while stages have to read."""
    return _resume(chain) or _add_partitions(chain) or _rename(chain) or _take_over(chain) or _switch(chain)


def replaced(chain: ChainState) -> set[Reader]:
    """The stages whose work others are about to continue, and that do not pause by themselves."""
    found = chain.skipped - {*chain.moving}
    return found.union(*(_predecessors(chain, group, *CONNECTED) for group in _joiners(chain)))


def renoted(chain: ChainState, readers: Iterable[Reader], kind: str, before: str = PAUSED) -> Step:
    """Stages get another note at the same offsets."""
    found = {reader: chain.at(reader, before) for reader in readers}
    return {reader: {at: one._replace(kind=kind) for at, one in own.items()} for reader, own in found.items() if own}


def _resume(chain: ChainState) -> Step:
    """Stages that have paused for an earlier wiring read on."""
    found = [Reader(*one) for one in chain.wiring.items() if one not in chain.skipped]
    for reader in chain.moving:
        with suppress(Unavailable):
            if chain.has_paused_early(reader):
                found.append(reader)
    return renoted(chain, found, JOINING)


def _add_partitions(chain: ChainState) -> Step:
    """A moving stage also reads partitions that were added while the instance for them did not run."""
    for reader in chain.moving:
        if not chain.at(reader, *READING):
            id, count = id_of(chain.client, reader.topic)
            if added := range(count) - chain.notes(reader.group)[reader.topic].keys():
                return {reader: _joining(chain.offsets(reader.topic, added, START), id)}
    return {}


def _rename(chain: ChainState) -> Step:
    """A new stage continues a removed one of the same source and target, also while others move."""
    for group in _joiners(chain):
        former = _predecessors(chain, group, *CONNECTED)
        if {target_of_group(one.group) for one in former} == {target_of_group(group)} and not chain.readers([group]):
            return _join(chain, group)
    return {}


def _take_over(chain: ChainState) -> Step:
    """The stages that have read all that a skipped one has written read on in its place."""
    for topic in sorted({one.topic for one in chain.moving}):
        try:
            _check_finished(chain, chain.leaving(topic))
        except Unavailable:
            continue
        step: Step = {}
        for reader in chain.leaving(topic):
            writers = chain.skipped_writers(reader)
            for source in sorted({one.topic for one in writers}):
                heir = Reader(reader.group, source)
                step |= {heir: _inherited(chain, heir, writers), **renoted(chain, [reader], LEFT)}
            step |= renoted(chain, [one for one in writers if one.group not in chain.wiring], CLOSED)
        if step:
            return step
    return {}


def _inherited(chain: ChainState, heir: Reader, writers: Iterable[Reader]) -> Notes:
    """The offsets of skipped stages, except where the heir has its own."""
    found = [chain.at(one, PAUSED, CLOSED) for one in writers if one.topic == heir.topic]
    id, own = next(iter(found[0].values())).id, chain.at(heir, *CONNECTED, "")
    offsets = highest(_offsets(one, id) for one in (*found, chain.at(heir, LEFT)))
    return _joining({number: offset for number, offset in offsets.items() if number not in own}, id)


def _joining(offsets: Mapping[int, int], id: str) -> Notes:
    return {number: Noted(offset, JOINING, id, offset) for number, offset in offsets.items()}


def _switch(chain: ChainState) -> Step:
    """All moving stages leave their sources, and all that continue the chain get their offsets."""
    _check_finished(chain, chain.moving)
    step, fresh = renoted(chain, chain.moving, LEFT), set[str]()
    if not (step or replaced(chain) or any(_retire_closed(chain, group) for group in _joiners(chain))):
        return {}
    for group in sorted(_joiners(chain), key=lambda one: len(chain.before(one))):
        is_between = chain.wiring[group] in fresh and chain.readers([group, *chain.after(group)])
        step |= _retire_closed(chain, group)
        if is_between or continues(chain, group) or _stops(chain, group) or _predecessors(chain, group, PAUSED):
            step |= _join(chain, group)
            if not chain.readers([group]):
                fresh.add(target_of_group(group))
    return step


def _check_finished(chain: ChainState, readers: Iterable[Reader]) -> None:
    """Wait until these have paused, and the stages before them. `_resume` has dealt with those that did so early."""
    for reader in readers:
        chain.check_paused(reader)
        chain.upstream(reader.topic)


# --- where a stage begins


def _joiners(chain: ChainState) -> list[str]:
    return [group for group in chain.wiring if not chain.joined(group)]


def _join(chain: ChainState, group: str) -> Step:
    source, former = chain.wiring[group], _predecessors(chain, group, *CONNECTED)
    for one in former:
        chain.check_paused(one)
    id, count = id_of(chain.client, source)
    offsets = chain.offsets(source, range(count), START) | first_offsets(chain, group, id)
    return {
        **_retire_closed(chain, group),
        **renoted(chain, former, RETIRED),
        Reader(group, source): _joining(offsets, id),
    }


def _retire_closed(chain: ChainState, group: str) -> Step:
    """Retire what is left of earlier stages in the place of this one."""
    return renoted(chain, [*chain.readers([group], CLOSED), *_predecessors(chain, group, CLOSED)], RETIRED, CLOSED)


def first_offsets(chain: ChainState, group: str, id: str) -> dict[int, int]:
    """Where a stage begins in its source, which has this id; without partitions that its line has never read."""
    found = [_offsets(one, id) for one in _stops(chain, group)]
    if any(found):  # records that others have passed on to the same target are not passed on again
        beside = (one for one in chain.wiring if target_of_group(one) == target_of_group(group))
        found += [_offsets(chain.at(Reader(one, chain.wiring[group]), *READING), id) for one in beside]
    if former := [_offsets(chain.at(one, PAUSED), id) for one in _predecessors(chain, group, PAUSED)]:
        found.append({number: min(one[number] for one in former if number in one) for number in highest(former)})
    else:
        found += [_offsets(chain.at(one, *ENDED), id) for one in _predecessors(chain, group, *ENDED)]
    return highest(found)


def continues(chain: ChainState, group: str) -> bool:
    """Whether the stages before this one read what it has read itself. Then it needs all their records."""
    return any(chain.at(Reader(group, chain.wiring[one]), PAUSED, LEFT) for one in chain.before(group))


def _stops(chain: ChainState, group: str) -> list[Notes]:
    """Where stages of its line have stopped reading the source of this one."""
    source, before, line = chain.wiring[group], chain.before(group), [group, *chain.after(group)]
    found = list[Notes]()
    if before and any(chain.at(Reader(one, topic), PAUSED, LEFT) for one in line for topic in chain.notes(one)):
        line += before
        found += [chain.at(Reader(one, source), LEFT) for one in chain.removed]  # old records have passed these
    found += [chain.at(Reader(one, source), PAUSED, LEFT, *ENDED) for one in line]
    return [one for one in found if one]


def _predecessors(chain: ChainState, group: str, *kinds: str) -> list[Reader]:
    """The removed stages with such notes that brought the source of this one to its line, if that goes on after it."""
    if not (after := chain.after(group)):
        return []
    targets = {target_of_group(one) for one in (group, *after)}
    found = (Reader(one, chain.wiring[group]) for one in chain.removed if target_of_group(one) in targets)
    return [one for one in found if chain.at(one, *kinds)]


def _offsets(found: Notes, id: str) -> dict[int, int]:
    """Without those in an earlier topic of the same name."""
    return {number: one.offset for number, one in found.items() if one.id in ("", id)}
