"""Changes of a chain of stages while it runs: no record is left out, and none is read twice.

    raw ─a─► A ─b─► B ─archive─►        becomes        raw ─b─► B ─a─► A ─archive─►

The notes at the offsets of the stages (`notes.py`) say how the chain is connected; the *wiring* says how it should be.
Where they differ, inserting, removing and reordering are the same three steps:

1. **Leave.** A stage that has another source now leaves its old one. If the stages before it change too, it waits until
   they have left theirs, and reads what they have written to its end. If one of them was removed, it closes that one,
   and reads on in its place. All stages that leave a topic do so at the same offsets.
2. **Wait** until all stages have left. So no topic gets records of the new chain while the old one reads it.
3. **Join.** Each stage begins where the others of its line have left its new source.

A process may be killed between any two commits: the next one finds the notes and repeats the step. Waiting is
`Unavailable`. Called by `topics.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from headworks.errors import Unavailable
from headworks.model.stages import Start, target_of_group
from headworks.stage import notes
from headworks.stage.notes import CLOSED, ENDED, HERE, LEAVING, LEFT, READING, RETIRED, Noted
from headworks.streams.client.interface import END, KafkaClient

Wiring = Mapping[str, str]  # by the group of a stage: the topic that it should read
Notes = dict[int, Noted]  # by partition
ALL = -1  # instead of a partition, in a transactional id


class Chain(NamedTuple):
    """What a source knows of its stage: where a new one begins, the number of this instance and how many there are, and
    what returns the present wiring of its chain.
    """

    start: Start = "oldest"
    share: tuple[int, int] = (1, 1)
    wiring: Callable[[], Wiring] = dict

    def has(self, partition: int) -> bool:
        """Whether this instance reads the partition."""
        return partition % self.share[1] == self.share[0] - 1


class Handover:
    """The steps for the group of one stage. `topic`: what it should read."""

    def __init__(self, client: KafkaClient, group: str, topic: str, about: Chain) -> None:
        self._client, self._group, self._topic, self._about = client, group, topic, about
        self._wiring: Wiring = {}

    def former(self) -> str | None:
        """A topic that this instance has to leave."""
        for topic, found in sorted(self._notes(self._group).items()):
            own = (one for number, one in found.items() if self._about.has(number))
            if topic != self._topic and any(one.kind in READING for one in own):
                return topic
        return None

    # --- leave

    def last_offsets(self, topic: str) -> dict[int, int]:
        """How far a topic has to be read before it is left. Our own offsets say `leaving` already."""
        self._refresh_wiring()
        found = [self._notes(group).get(topic, {}) for group in self._wiring]
        for group, own in zip(self._wiring, found, strict=True):
            if self._wiring[group] != topic and any(one.kind == HERE for one in own.values()) and group != self._group:
                raise Unavailable(f"{group} still reads {topic}: both stop at the same record")
        last = _highest({number: one.reached for number, one in _of(own, LEAVING, LEFT).items()} for own in found)
        removed = [close(self._client, group, source) for group, source in self._removed_writers(topic)]
        if self._is_cut_off(topic, set()) or removed:
            ends = self._client.offsets([(topic, number) for number in last], END)
            return {number: end for (_, number), end in ends.items()}
        return last

    def leave(self, topic: str, offsets: Mapping[int, int], id: str) -> None:
        """The topic was read as far as these offsets. Take the place of removed stages that wrote it."""
        for group, source in self._removed_writers(topic):
            own, there = self._notes(self._group).get(source, {}), close(self._client, group, source)
            for number, one in there.items():
                if number not in own or own[number].kind not in READING:
                    offset = max(one.offset, own[number].offset if number in own and own[number].id == one.id else 0)
                    kind = LEFT if source == self._topic else HERE
                    self._client.commit_offsets(self._group, {(source, number): offset}, f"{kind} {one.id}")
        self._client.commit_offsets(self._group, {(topic, one): offsets[one] for one in offsets}, f"{LEFT} {id}")

    def _removed_writers(self, topic: str) -> list[tuple[str, str]]:
        """The groups of removed stages through which records came from our line to this topic, each with its source."""
        line = {self._topic, *(self._wiring[group] for group in self._before())}
        found = [(group, source) for group, source in self._writers(topic) if group not in self._wiring]
        return [(group, source) for group, source in found if self._comes_from(source, line, {topic})]

    def _comes_from(self, topic: str, line: set[str], seen: set[str]) -> bool:
        if topic in line:
            return True
        sources = {source for _, source in self._writers(topic)} - seen
        return any(self._comes_from(source, line, seen | {topic}) for source in sources)

    def _writers(self, topic: str) -> list[tuple[str, str]]:
        """The stages that have written to a topic until now, each with its source."""
        return [
            (group, source)
            for group in self._groups()
            if target_of_group(group) == topic
            for source, found in self._notes(group).items()
            if _of(found, *READING, CLOSED, LEFT if group in self._wiring else CLOSED)
        ]

    def _is_cut_off(self, topic: str, seen: set[str]) -> bool:
        """Whether stages before this topic change their sources. If so, it has all records of the old chain."""
        is_cut_off = False
        for group, source in self._wiring.items():
            if target_of_group(group) != topic or source in seen:
                continue
            found = self._settled(group)
            if reading := _of(found.get(source, {}), *READING):
                if self._is_cut_off(source, seen | {topic}):
                    ends = self._client.offsets([(source, number) for number in reading], END)
                    if any(reading[number].offset < end for (_, number), end in ends.items()):
                        raise Unavailable(f"{group} has not read all of {source} yet")
                    is_cut_off = True
            elif any(_of(own, LEFT) for own in found.values()):
                is_cut_off = True
        return is_cut_off

    # --- wait and join

    def join(self, id: str) -> tuple[dict[int, int], Start]:
        """Where the stage begins in its source, which has this id: by partition, and in the other partitions."""
        self._refresh_wiring()
        found = {group: self._settled(group) for group in self._wiring}
        before, after = self._before(), self._after()
        has_moved = any(_of(own, LEFT) for group in (self._group, *after) for own in found[group].values())
        line = (self._group, *after, *(before if has_moved else ()))
        begins = [_offsets(_of(found[group].get(self._topic, {}), LEFT, *ENDED), id) for group in line]
        if has_moved and before:  # its source may have old records, which have passed stages that are gone
            gone = (group for group in self._groups() if group not in self._wiring)
            begins += [_offsets(_of(self._notes(group).get(self._topic, {}), LEFT), id) for group in gone]
        if any(begins):  # records that others have passed on to the same target are not passed on again
            beside = (group for group in self._wiring if target_of_group(group) == target_of_group(self._group))
            begins += [_offsets(_of(found[group].get(self._topic, {}), HERE), id) for group in beside]
        if after:
            begins.append(self._inherit({target_of_group(group) for group in (self._group, *after)}, id))
        for topic, own in found[self._group].items():  # of an earlier stage of this name
            _note(self._client, self._group, topic, _of(own, CLOSED), RETIRED)
        continues = any(_of(found[self._group].get(self._wiring[group], {}), LEFT) for group in before)
        return _highest(begins), "oldest" if continues else self._about.start

    def _inherit(self, targets: set[str], id: str) -> dict[int, int]:
        """Close removed stages that brought our source to one of these targets; where the slowest has stopped."""
        found = dict[int, int]()
        for group in self._groups():
            if group in self._wiring or target_of_group(group) not in targets:
                continue
            if _of(self._notes(group).get(self._topic, {}), *READING, *ENDED):
                for number, offset in _offsets(close(self._client, group, self._topic), id).items():
                    found[number] = min(offset, found.get(number, offset))
            if target_of_group(group) == target_of_group(self._group):
                for topic, own in self._notes(group).items():
                    _note(self._client, group, topic, _of(own, CLOSED), RETIRED)
        return found

    def _settled(self, group: str) -> dict[str, Notes]:
        """The notes of a stage that has no topic to leave."""
        found = self._notes(group)
        for topic, own in found.items():
            if topic != self._wiring[group] and _of(own, *READING):
                raise Unavailable(f"{group} still reads {topic}: this stage continues when it has stopped")
        return found

    # --- the chain

    def _refresh_wiring(self) -> None:
        self._wiring = self._about.wiring() or {self._group: self._topic}
        if self._wiring.get(self._group) != self._topic:
            raise Unavailable("this stage was changed again: its next process continues")

    def _before(self) -> list[str]:
        """The stages through which records come to us."""
        return self._reach(lambda one, other: target_of_group(other) == self._wiring[one])

    def _after(self) -> list[str]:
        """The stages that our records pass."""
        return self._reach(lambda one, other: self._wiring[other] == target_of_group(one))

    def _reach(self, is_next: Callable[[str, str], bool]) -> list[str]:
        found = [self._group]
        for one in found:  # it grows meanwhile
            found += [other for other in self._wiring if other not in found and is_next(one, other)]
        return found[1:]

    def _groups(self) -> list[str]:
        """Of our app: the wiring knows no others."""
        app = self._group.partition(".")[0]
        return [group for group in self._client.list_groups() if group.startswith(f"{app}.")]

    def _notes(self, group: str) -> dict[str, Notes]:
        """By the topics that a stage has read. Offsets in its target are positions in another cluster, or a table."""
        target = target_of_group(group)
        found = _all_notes(self._client, group)
        return {topic: own for topic, own in found.items() if not _is_target(topic, target)}


def _is_target(topic: str, label: str) -> bool:
    return topic == label or (label.startswith("kafka.") and label.endswith(f".{topic}"))


def close(client: KafkaClient, group: str, topic: str) -> Notes:
    """Make sure that a removed stage writes nothing more. The result: its last offsets."""
    if reading := _of(_all_notes(client, group).get(topic, {}), *READING):
        for part in (ALL, *reading):
            client.transactions(transaction_of(group, part))
        stable = client.committed(group, [(topic, number) for number in reading])
        _note(client, group, topic, {number: notes.parse(one) for (_, number), one in stable.items()}, CLOSED)
    return _of(_all_notes(client, group).get(topic, {}), *ENDED)


def transaction_of(group: str, partition: int) -> str:
    """The transactional id with which a stage writes what it has read from a partition, or from `ALL`."""
    return f"{group}:{'all' if partition == ALL else partition}"


def _all_notes(client: KafkaClient, group: str) -> dict[str, Notes]:
    found = dict[str, Notes]()
    for (topic, number), one in client.committed(group).items():
        found.setdefault(topic, {})[number] = notes.parse(one)
    return found


def _note(client: KafkaClient, group: str, topic: str, found: Notes, kind: str) -> None:
    """Give these offsets another note."""
    for id in {one.id for one in found.values()}:
        offsets = {(topic, number): one.offset for number, one in found.items() if one.id == id}
        client.commit_offsets(group, offsets, f"{kind} {id}")


def _of(found: Notes, *kinds: str) -> Notes:
    return {number: one for number, one in found.items() if one.kind in kinds}


def _offsets(found: Notes, id: str) -> dict[int, int]:
    """Without those in an earlier topic of the same name."""
    return {number: one.offset for number, one in found.items() if one.id in ("", id)}


def _highest(offsets: Iterable[Mapping[int, int]]) -> dict[int, int]:
    found = dict[int, int]()
    for some in offsets:
        found |= {number: max(offset, found.get(number, 0)) for number, offset in some.items()}
    return found
