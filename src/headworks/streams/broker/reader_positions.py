"""The positions of the declared readers (`streams/declared_readers.py`) in the partitions of this broker."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache

import msgspec

from headworks.home import Layout
from headworks.model.scheduling.trigger_input import TRIGGER_GROUP
from headworks.model.stage.specs import stage_of_group
from headworks.streams.access import ChangingFile
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.declared_readers import NODE_GROUP, DeclaredReaders, is_read_position
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition


class ReaderPositions:
    """Combines the readers that the system process declares with their committed offsets."""

    def __init__(self, log: Log, groups: GroupCoordinator) -> None:
        self._log, self._groups = log, groups
        self._file = ChangingFile(log.home / Layout.BROKER_READERS)
        self.declared = DeclaredReaders()
        self.refresh()

    def refresh(self) -> None:
        """Reload the file if it has changed. A corrupt file is ignored."""
        if content := self._file.changed_content():
            with suppress(msgspec.DecodeError):
                self.declared = msgspec.json.decode(content, type=DeclaredReaders)

    def is_reserved(self, name: str) -> bool:
        """Whether a group or transactional id belongs to the platform or to a unit of any node."""
        return self.declared.is_reserved(name) or any(
            name == group or name.startswith((f"{group}.", f"{group}:")) for group in self._remote_groups()
        )

    def is_stage(self, group: str) -> bool:
        """Whether a group belongs to a local stage."""
        return self.declared.is_current_stage(group)

    def is_kept(self, group: str) -> bool:
        """Whether a group must neither expire nor be deleted. Those of a stage's former targets may be."""
        if stage_of_group(group) in self.declared.stages:
            return self.declared.is_current_stage(group)
        if group.startswith(NODE_GROUP):
            return group.removeprefix(NODE_GROUP) in self.declared.nodes
        return self.is_reserved(group)

    def is_declared(self, group: str, topic: str) -> bool:
        """Whether a group is a declared reader of a topic in which it has a position."""
        return self.declared.reads(group, topic) or group in self._remote_groups(topic)

    def _remote_groups(self, topic: str = "") -> Iterator[str]:
        for node in self.declared.nodes:
            for (name, _), published in self._groups.positions_of(f"{NODE_GROUP}{node}").items():
                if topic in ("", name):
                    yield from _decode_groups(published.metadata)

    def all_in(self, partition: Partition) -> dict[str, int]:
        """The offsets of all groups that read a partition, declared or not."""
        topic = topic_of(partition)
        topic_id = self._log.topic(topic).id.hex[:16]
        return {
            position.group: position.offset
            for position in self._groups.positions_in(topic, partition.number)
            if is_read_position(position.group, position.metadata, topic_id)
        }

    def declared_in(self, partition: Partition) -> dict[str, int]:
        """The offsets of the declared readers that have one."""
        topic = topic_of(partition)
        return {group: offset for group, offset in self.all_in(partition).items() if self.is_declared(group, topic)}

    def needed_in(self, partition: Partition) -> Mapping[str, int]:
        """The first offset that each declared reader needs. A stage or trigger without a position needs all."""
        topic, offsets = topic_of(partition), self.declared_in(partition)
        for name, stage in self.declared.stages.items():
            if stage.topic == topic and sum(stage_of_group(group) == name for group in offsets) < stage.targets:
                offsets[name] = partition.log_start
        for unit, topics in self.declared.triggers.items():
            if topic in topics:
                offsets.setdefault(f"{TRIGGER_GROUP}{unit}", partition.log_start)
        return offsets

    def archived_in(self, partition: Partition) -> list[int]:
        """The offsets of `needed_in` that belong to a stage with an archive."""
        archives = {name for name, stage in self.declared.stages.items() if stage.is_archive}
        needed = self.needed_in(partition) if archives else {}
        return [offset for group, offset in needed.items() if (stage_of_group(group) or group) in archives]


def topic_of(partition: Partition) -> str:
    """The name of a partition's topic."""
    return partition.folder.name.rpartition("-")[0]


@lru_cache(maxsize=1024)
def _decode_groups(metadata: str) -> tuple[str, ...]:
    try:
        return msgspec.json.decode(metadata, type=tuple[str, ...])
    except msgspec.DecodeError:
        return ()
