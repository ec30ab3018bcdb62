"""Finds the windows that have closed without some of their records, from the pending dead letters.

A redrive cannot repair those windows, but a recompute from the time of the oldest such record can.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from headworks.model.stage.specs import stage_of_group
from headworks.streams.client.dead_letters import BEFORE_TOPIC, DEAD, DEAD_HEADER, LATE_REASON, original_time_ms
from headworks.streams.client.interface import KafkaClient, TopicPartition
from headworks.streams.client.offset_ranges import records_in
from headworks.streams.log.record_batch import header_text


@dataclass
class LateLetters:
    """`oldest_ms` is by the position name of each stage.

    Letters that are not late were rejected before they reached the topic (`has_unstored`) or after (`has_stored`).
    """

    oldest_ms: dict[str, int] = field(default_factory=dict)
    has_unstored: bool = False
    has_stored: bool = False

    @property
    def has_others(self) -> bool:
        """Whether some letters are not late."""
        return self.has_unstored or self.has_stored

    def add(self, stage: str, time_ms: int) -> None:
        """Record a late record of a stage."""
        self.oldest_ms[stage] = min(time_ms, self.oldest_ms.get(stage, time_ms))


@dataclass
class _Scanned:
    offsets: range
    letters: LateLetters


class LateLetterScan:
    """Reads each letter once, unless the first pending offset of its partition changes."""

    def __init__(self) -> None:
        self._scanned = dict[TopicPartition, _Scanned]()

    def update(self, cluster: KafkaClient, pending: Mapping[TopicPartition, range]) -> dict[str, LateLetters]:
        """The late letters among these offsets, by original topic."""
        self._scanned = {
            partition: self._resumed(cluster, partition, offsets) for partition, offsets in pending.items()
        }
        by_topic = dict[str, LateLetters]()
        for (name, _), scanned in self._scanned.items():
            letters = by_topic.setdefault(name.removesuffix(DEAD), LateLetters())
            letters.has_unstored |= scanned.letters.has_unstored
            letters.has_stored |= scanned.letters.has_stored
            for stage, time_ms in scanned.letters.oldest_ms.items():
                letters.add(stage, time_ms)
        return by_topic

    def _resumed(self, cluster: KafkaClient, partition: TopicPartition, offsets: range) -> _Scanned:
        scanned = self._scanned.get(partition)
        if scanned is None or scanned.offsets.start != offsets.start or scanned.offsets.stop > offsets.stop:
            scanned = _Scanned(range(offsets.start, offsets.start), LateLetters())
        for letter in records_in(cluster, partition, range(scanned.offsets.stop, offsets.stop)):
            stage = stage_of_group(header_text(letter, f"{DEAD_HEADER}group"))
            if stage and header_text(letter, f"{DEAD_HEADER}reason").startswith(LATE_REASON):
                scanned.letters.add(stage, original_time_ms(letter))
            elif header_text(letter, BEFORE_TOPIC):
                scanned.letters.has_unstored = True
            else:
                scanned.letters.has_stored = True
            scanned.offsets = range(offsets.start, letter.offset + 1)
        return scanned
