"""What a stage notes at the offsets of its consumer group, as their metadata. Pure.

    stage NOTE            it reads here; NOTE is that of its position, and begins with the id of the topic
    stage NOTE > …        the same, and a transaction in another cluster may have moved it on: `receipts.py`
    stage NOTE > 2        the same, and it may write with the transactional id of this partition: `topic_target.py`
    leaving NOTE OFFSET   it is about to read elsewhere, and has passed on records up to this offset
    left ID               it reads elsewhere now
    closed ID             it was removed, and others continue from here; a process of it that still lives must stop
    retired ID            the same, and they have done so

An offset without such a note was set by a person. Read next: `chain.py`.
"""

from __future__ import annotations

from typing import NamedTuple

from headworks.model.stages import READS_HERE, READS_NO_MORE
from headworks.streams.client.interface import OffsetAndMetadata

HERE, LEAVING = READS_HERE, "leaving"
LEFT, CLOSED, RETIRED = READS_NO_MORE
READING, ENDED = (HERE, LEAVING), (CLOSED, RETIRED)
RECEIPT = " > "
WINDOW = "/"  # in the note of a position: what follows is about windows


class Noted(NamedTuple):
    """An offset and its note. `kind` is empty when a person has set it. `reached`: what follows was not passed on."""

    offset: int
    kind: str
    note: str
    reached: int
    receipt: str = ""

    @property
    def id(self) -> str:
        """Of the topic; empty if its cluster has no ids."""
        return topic_id(self.note)


def parse(committed: OffsetAndMetadata) -> Noted:
    """What the metadata of an offset says."""
    offset, (kind, _, rest) = committed.offset, committed.metadata.partition(" ")
    if kind not in (*READING, LEFT, *ENDED):
        return Noted(offset, "", "", offset)
    if kind == LEAVING:
        note, _, reached = rest.rpartition(" ")
        return Noted(offset, kind, note, int(reached) if reached.isdecimal() else offset)
    note, _, receipt = rest.partition(RECEIPT)
    return Noted(offset, kind, note, offset, receipt)


def topic_id(note: str) -> str:
    """The topic that a position with this note is in."""
    return note.partition(WINDOW)[0]
