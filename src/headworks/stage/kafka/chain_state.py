"""The actual and desired connections of a chain of stages, and the progress of a change. Read-only.

The notes on the stages' offsets (`notes.py`) are the actual state, and the *wiring* is the desired state. A stage is
*moving* if it is connected to a topic other than its wired source, and *removed* if it is not in the wiring.

Called by `chain.py` and `chain_steps.py`. Waiting for another stage is signalled by raising `Unavailable`.
"""

import hashlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import cached_property
from typing import NamedTuple

from headworks.errors import Unavailable
from headworks.model.stage.specs import is_group_of_rule, target_of_group
from headworks.stage.kafka import notes
from headworks.stage.kafka.notes import CLOSED, CONNECTED, LEAVING, LEFT, PAUSED, Notes, of_kind
from headworks.streams.client.interface import END, KafkaClient, OffsetAndMetadata, TopicPartition

Wiring = Mapping[str, str]  # a stage's group → its desired source topic


class Reader(NamedTuple):
    """The group of a stage, and a topic that it is connected to."""

    group: str
    topic: str


class ChainState:
    """A snapshot of a chain: it reads the notes of each group once, when they are first needed."""

    def __init__(self, client: KafkaClient, wiring: Wiring) -> None:
        self.client, self.wiring = client, wiring
        self._notes: dict[str, dict[str, Notes]] = {}

    def notes(self, group: str) -> dict[str, Notes]:
        """A stage's notes by source topic. Offsets in its target are skipped: they track another cluster or a table."""
        if group not in self._notes:
            self._notes[group] = _notes_by_topic(group, self.client.committed(group))
        return self._notes[group]

    def _read_together(self, groups: Iterable[str]) -> None:
        unread = [group for group in dict.fromkeys(groups) if group not in self._notes]
        if len(unread) > 1:
            for group, committed in self.client.committed_of_groups(unread).items():
                self._notes[group] = _notes_by_topic(group, committed)

    def at(self, reader: Reader, *kinds: str) -> Notes:
        """The notes of these kinds."""
        return of_kind(self.notes(reader.group).get(reader.topic, {}), *kinds)

    def offsets(self, topic: str, numbers: Iterable[int], at: int) -> dict[int, int]:
        """The `START` or the `END` of partitions."""
        offsets = self.client.offsets([(topic, number) for number in numbers], at)
        return {number: offset for (_, number), offset in offsets.items()}

    # --- connections

    def readers(self, groups: Collection[str], *kinds: str) -> list[Reader]:
        """The connections of these groups, plus the topics where they have notes of the additional `kinds`."""
        self._read_together(groups)
        candidates = (Reader(group, topic) for group in groups for topic in sorted(self.notes(group)))
        return [reader for reader in candidates if self.at(reader, *CONNECTED, *kinds)]

    def joined(self, group: str) -> Notes:
        """A stage's offsets in its desired source, including those set by an operator."""
        return self.at(Reader(group, self.wiring[group]), *CONNECTED, "")

    @cached_property
    def joiners(self) -> list[str]:
        """The stages that have no offsets in their desired source."""
        self._read_together(self.wiring)
        return [group for group in self.wiring if not self.joined(group)]

    def is_new_branch(self, group: str) -> bool:
        """Whether a stage has never read, and no other stage writes its target, reads it or has read it.

        No step concerns such a stage, so it need not know the state of the others.
        """
        target = target_of_group(group)
        if len(self.wiring) == 1 or target in self._groups_by_source or self._groups_by_target[target] != [group]:
            return False
        return not self.notes(group) and self.client.groups_of_topics([target]) == []

    @cached_property
    def moving(self) -> list[Reader]:
        """The connections that must end."""
        return [reader for reader in self.readers(self.wiring) if reader.topic != self.wiring[reader.group]]

    def leaving(self, topic: str) -> list[Reader]:
        """The `moving` readers of one topic."""
        return [reader for reader in self.moving if reader.topic == topic]

    @cached_property
    def removed(self) -> list[str]:
        """The app's groups that are not in the wiring, except those of rules, which are usually outside any chain."""
        app = next(iter(self.wiring)).partition(".")[0]
        groups = (group for group in self.client.list_groups() if group.startswith(f"{app}."))
        return [group for group in groups if group not in self.wiring and not is_group_of_rule(group)]

    def before(self, group: str) -> list[str]:
        """The upstream stages in the desired wiring."""
        return _reach(group, lambda stage: self._groups_by_target.get(self.wiring[stage], ()))

    def after(self, group: str) -> list[str]:
        """The downstream stages in the desired wiring."""
        return _reach(group, lambda stage: self._groups_by_source.get(target_of_group(stage), ()))

    @cached_property
    def _groups_by_source(self) -> dict[str, list[str]]:
        return _grouped(self.wiring, self.wiring.__getitem__)

    @cached_property
    def _groups_by_target(self) -> dict[str, list[str]]:
        return _grouped(self.wiring, target_of_group)

    def skipped_writers(self, reader: Reader) -> list[Reader]:
        """The stages that fed a moving stage from its new path, but are not on that path.

        They were either removed or now serve another branch.
        """
        path = [reader.group, *self.before(reader.group)]
        sources, off_path = (
            {self.wiring[group] for group in path},
            self.wiring.keys() - {*path, *self.after(reader.group)},
        )
        removed = [
            writer for writer in self._writers(reader.topic, self.removed) if sources & self._origins(writer.topic)
        ]
        others = self._writers(reader.topic, sorted(off_path))
        return removed + [writer for writer in others if self.wiring[reader.group] in self._origins(writer.topic)]

    @cached_property
    def skipped(self) -> set[Reader]:
        """The `skipped_writers` of all moving stages."""
        return {writer for reader in self.moving for writer in self.skipped_writers(reader)}

    def _origins(self, topic: str) -> set[str]:
        """This topic and all topics upstream of it."""
        origins = [topic]
        for origin in origins:  # grows during iteration
            origins += {writer.topic for writer in self._writers(origin, [*self.wiring, *self.removed])} - {*origins}
        return {*origins}

    def _writers(self, topic: str, groups: Iterable[str]) -> list[Reader]:
        return self.readers([group for group in groups if target_of_group(group) == topic], CLOSED)

    # --- where moving stages pause

    def last_offsets(self, topic: str, id: str) -> dict[int, int]:
        """The offsets up to which all stages that leave a topic must read it. `id` is the topic's id."""
        upstream, entries = self.upstream(topic), list[tuple[int, notes.Noted]]()
        for reader in self.leaving(topic):
            if self.at(reader, *CONNECTED) != self.at(reader, LEAVING, PAUSED):
                raise Unavailable(f"waiting for {reader.group} to stop reading {topic} at the same record")
            entries += [pair for pair in self.at(reader, *CONNECTED).items() if pair[1].id == id]
        for group in self.wiring:
            if not self.readers([group]):  # the stored notes of a change may show stages that left one by one
                entries += [pair for pair in self.at(Reader(group, topic), LEFT).items() if pair[1].id == id]
        last = highest({number: note.reached} for number, note in entries)
        # The first stage to pause takes the end offset, and the others adopt it, because a program may also write to
        # the topic.
        to_end = last.keys() - {number for number, note in entries if upstream in ("", note.upstream)}
        if to_end:
            self._check_drained(topic)
        ends = self.offsets(topic, last, END)
        return {number: end if number in to_end else min(end, last[number]) for number, end in ends.items()}

    def has_paused_early(self, reader: Reader) -> bool:
        """Whether a moving stage must read further, because the chain changed again after it paused."""
        paused, upstream = self.at(reader, PAUSED), self.upstream(reader.topic)
        return any(upstream not in ("", note.upstream) for note in paused.values()) or any(
            number in paused and note.id == paused[number].id and note.offset > paused[number].offset
            for other in self.leaving(reader.topic)
            for number, note in self.at(other, PAUSED).items()
        )

    def check_paused(self, reader: Reader) -> None:
        """Wait until a stage has paused in all partitions."""
        if self.at(reader, *notes.READING):
            raise Unavailable(f"waiting for {reader.group} to stop reading {reader.topic}")

    def upstream(self, topic: str) -> str:
        """A digest of the offsets of the paused stages upstream of this topic, or an empty string if none must pause.

        While it is unchanged, no further records enter that part of the chain.
        """
        pausing = self._moving_before(topic)
        for stage in pausing:
            if self.skipped_writers(stage):
                raise Unavailable(f"waiting for {stage.group} to take over from its predecessor")
        pausing += [stage for reader in self.leaving(topic) for stage in self.skipped_writers(reader)]
        offsets = set[tuple[str, str, int, int]]()
        for stage in pausing:
            self.check_paused(stage)
            for name, own in self.notes(stage.group).items():
                offsets |= {(stage.group, name, number, note.offset) for number, note in own.items()}
        return hashlib.sha256(repr(sorted(offsets)).encode()).hexdigest()[:16] if pausing else ""

    def awaits(self, group: str) -> bool:
        """Whether a change waits for a stage between two moving ones, whose source has received its last record."""
        source = self.wiring[group]
        if not any(group in self._staying_before(reader.topic) for reader in self.moving):
            return False
        try:
            has_paused = bool(self.upstream(source))
            self._check_drained(source)
        except Unavailable:
            return False
        return has_paused

    def _staying_before(self, topic: str) -> list[str]:
        """The stages that keep their sources and feed this topic, directly or through each other."""
        groups, topics = list[str](), [topic]
        pausing = {current.group for current in (*self.moving, *self.skipped)}
        staying = [group for group in self.wiring if group not in pausing and self.joined(group)]
        for current in topics:  # grows during iteration
            writers = [group for group in staying if target_of_group(group) == current]
            groups += writers
            topics += {self.wiring[group] for group in writers} - {*topics}
        return groups

    def _moving_before(self, topic: str) -> list[Reader]:
        topics = {topic, *(self.wiring[group] for group in self._staying_before(topic))}
        return [reader for reader in self.moving if target_of_group(reader.group) in topics]

    def _check_drained(self, topic: str) -> None:
        """Wait until all records of the paused stages have arrived in this topic."""
        for group in self._staying_before(topic):
            source, own = self.wiring[group], self.joined(group)
            ends = self.offsets(source, own, END) if self._moving_before(source) else {}
            if any(own[number].offset < end for number, end in ends.items()):
                raise Unavailable(f"waiting for {group} to finish reading {source}")


def highest(offsets: Iterable[Mapping[int, int]]) -> dict[int, int]:
    """The highest offset of each partition."""
    result = dict[int, int]()
    for mapping in offsets:
        result |= {number: max(offset, result.get(number, 0)) for number, offset in mapping.items()}
    return result


def _grouped(groups: Iterable[str], topic_of: Callable[[str], str]) -> dict[str, list[str]]:
    by_topic = defaultdict[str, list[str]](list)
    for group in groups:
        by_topic[topic_of(group)].append(group)
    return dict(by_topic)


def _reach(group: str, neighbours: Callable[[str], Iterable[str]]) -> list[str]:
    reached = [group]
    seen = {group}
    for stage in reached:  # grows during iteration
        unseen = [other for other in neighbours(stage) if other not in seen]
        reached += unseen
        seen.update(unseen)
    return reached[1:]


def _notes_by_topic(group: str, committed: Mapping[TopicPartition, OffsetAndMetadata]) -> dict[str, Notes]:
    by_topic = dict[str, Notes]()
    for (topic, number), position in committed.items():
        if not _is_target(topic, target_of_group(group)):
            by_topic.setdefault(topic, {})[number] = notes.parse(position)
    return by_topic


def _is_target(topic: str, label: str) -> bool:
    return topic == label or (label.startswith("kafka.") and label.endswith(f".{topic}"))
