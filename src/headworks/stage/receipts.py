"""The position of a link for the day on which the other cluster has forgotten it.

Kafka removes the offsets of a group that was silent for a week, or for less. The source cluster has a copy, but a copy
cannot say whether the last transaction counted: the link may have been cut before the answer came. So before each
transaction ends, its *receipt* is noted at the copy: the position after it, and where one of its records is.

    stage NOTE > OFFSET NOTE TOPIC-ID PARTITION OFFSET

If readers of committed records find that record, the transaction has counted. If the other cluster has removed it
meanwhile, that is unknown, and its records are sent again. Used by `topic_target.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from headworks.stage import notes
from headworks.stage.interface import Position
from headworks.streams.client.interface import KafkaClient


class Written(NamedTuple):
    """Where a record is in the target."""

    topic_id: str
    partition: int
    offset: int


class Receipts:
    """Those of one group. `client`: of the source cluster."""

    def __init__(self, client: KafkaClient, group: str) -> None:
        self._client, self._group = client, group

    def note(self, topic: str, before: Mapping[int, Position], after: Mapping[int, Position], record: Written) -> None:
        """A transaction with this record is about to move the positions in a topic."""
        for number, following in after.items():
            receipt = " ".join(map(str, (*following, *record)))
            text = f"{notes.HERE} {before[number].note}{notes.RECEIPT}{receipt}"
            self._client.commit_offsets(self._group, {(topic, number): before[number].offset}, text)

    def positions(self, topic: str, numbers: Sequence[int], counts: Callable[[Written], bool]) -> dict[int, Position]:
        """How far these partitions have come. `counts`: whether the target has a record, and it is committed."""
        found = {}
        for (name, number), committed in self._client.committed(self._group).items():
            one = notes.parse(committed)
            if name != topic or number not in numbers or one.kind not in notes.READING:
                continue
            found[number] = Position(one.offset, one.note)
            if " " in one.receipt:
                offset, note, id, partition, first = one.receipt.split(" ")
                if counts(Written(id, int(partition), int(first))):
                    found[number] = Position(int(offset), note)
        return found
