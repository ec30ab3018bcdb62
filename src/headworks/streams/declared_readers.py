"""Declared readers: the consumer groups that belong to stages, data triggers and other units.

Their positions never expire, they hold back time limits, and other users cannot touch them. The system
process writes those of its node to `runtime/broker/readers`, so the broker has them while that process is down. Other
servers publish theirs as offset metadata of the group `hw.readers.NODE`.

Read next: `broker/reader_positions.py`, `system/processes/reader_watch.py`.
"""

from collections.abc import Iterator

import msgspec

from headworks.model.cluster.edge_access import GROUP_SEPARATORS
from headworks.model.scheduling.trigger_input import TRIGGER_GROUP
from headworks.model.stage.specs import READS_NO_MORE, is_of_other_topic, stage_of_group

REDRIVE_GROUP = "hw.redrive"  # tracks which dead letters were redriven
NODE_GROUP = "hw.readers."  # plus a node name; stores, per topic, a JSON list of the node's groups that read it
BARRIER_REQUEST, BARRIER_REPLY = ".barrier-request", ".barrier-reply"  # suffixes: `stage/windowing/barrier_messages.py`
RELEASE_JOURNAL = ".releases.claim"  # a suffix: `stage/releases/journal_store.py`
_CHAIN_LOCK = ".stages:chain"  # the suffix of a transactional id that the stages of an app share


class DeclaredStage(msgspec.Struct, frozen=True):
    """A stage, which reads with one group for each target."""

    topic: str  # empty if the source is not a topic of this broker
    targets: int
    groups: tuple[str, ...] = ()  # as reported by a run; until then, the groups of former targets count too
    digest: str = ""  # of the targets that `groups` belong to
    is_archive: bool = False  # a target buffers records for Parquet files


class DeclaredReaders(msgspec.Struct, frozen=True):
    """The content of the file."""

    units: dict[str, str] = {}  # the unit by `APP.NAME`, which also covers `APP.NAME.*` and `APP.NAME:*`
    groups: dict[str, str] = {}  # the unit by group, for groups that a unit has registered
    stages: dict[str, DeclaredStage] = {}  # by position name
    triggers: dict[str, tuple[str, ...]] = {}  # the topics by unit
    nodes: tuple[str, ...] = ()  # the other members of the cluster
    edge_groups: frozenset[str] = frozenset()  # those that edge nodes may use; prefixes, like the keys of `units`

    def unit_of(self, name: str) -> str:
        """The local unit that owns a group or transactional id; empty if there is none."""
        if name.startswith(TRIGGER_GROUP) and (unit := name.removeprefix(TRIGGER_GROUP)) in self.triggers:
            return unit
        for prefix in _prefixes(name):
            if unit := self.units.get(prefix) or self.groups.get(prefix, ""):
                return unit
        return self.units.get(f"main.{name}", "")

    def is_reserved(self, name: str) -> bool:
        """Whether a group or transactional id belongs to the platform or to a unit known to this node."""
        is_internal = name == REDRIVE_GROUP or name.startswith(NODE_GROUP) or name.endswith(_CHAIN_LOCK)
        return is_internal or bool(self.unit_of(name)) or self._is_of_edge(name)

    def is_current_stage(self, group: str) -> bool:
        """Whether a local stage uses this group for one of its current targets."""
        stage = self.stages.get(stage_of_group(group))
        return stage is not None and (not stage.groups or any(prefix in stage.groups for prefix in _prefixes(group)))

    def reads(self, group: str, topic: str) -> bool:
        """Whether a declared reader will resume from this group's offsets in a topic."""
        if self._is_of_edge(group):
            return True
        if (stage := self.stages.get(stage_of_group(group))) is not None:
            return bool(stage.topic) and self.is_current_stage(group)
        unit = self.unit_of(group)
        if group == f"{TRIGGER_GROUP}{unit}":
            return topic in self.triggers[unit]
        return bool(unit) and not stage_of_group(group)

    def _is_of_edge(self, name: str) -> bool:
        return bool(self.edge_groups) and not self.edge_groups.isdisjoint(_prefixes(name))


def is_internal(group: str) -> bool:
    """Whether Headworks uses a group for bookkeeping only."""
    suffixes = (BARRIER_REQUEST, BARRIER_REPLY, RELEASE_JOURNAL)
    return group == REDRIVE_GROUP or group.startswith(NODE_GROUP) or group.endswith(suffixes)


def is_read_position(group: str, metadata: str, topic_id: str) -> bool:
    """Whether a group will resume from an offset. A stage also has offsets in its target and former sources."""
    has_left = bool(stage_of_group(group)) and metadata.partition(" ")[0] in READS_NO_MORE
    return not (has_left or is_internal(group) or is_of_other_topic(group, metadata, topic_id))


def _prefixes(name: str) -> Iterator[str]:
    """The name, and what precedes each separator in it, longest first."""
    yield name
    yield from (name[:at] for at in range(len(name) - 1, 0, -1) if name[at] in GROUP_SEPARATORS)
