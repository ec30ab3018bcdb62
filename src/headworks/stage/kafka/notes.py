"""The notes that a stage stores as the metadata of its consumer group's offsets. Pure.

    stage NOTE            reading here; NOTE is the position's note, which begins with the topic id
    stage NOTE > …        likewise, but a transaction in another cluster may have advanced it: `topic_target.py`
    stage NOTE > 2        likewise, and it may write with this partition's transactional id: `topic_target.py`
    leaving NOTE OFFSET   about to switch sources; has delivered records up to this offset
    paused NOTE DIGEST    waiting for the next step of its chain; DIGEST covers the upstream stages' offsets
    joining NOTE          assigned here by such a step; its target may not have this position yet
    left NOTE             now reading another source
    closed NOTE           removed; its readers continue from here, and any surviving process must stop
    retired NOTE          removed; another stage writes its target from here

An offset without such a note was set by an operator. Read next: `chain.py`.
"""

from typing import NamedTuple

from headworks.model.stage.positions import topic_id
from headworks.model.stage.specs import HANDOVER_STATES, READS_HERE, READS_NO_MORE
from headworks.streams.client.interface import OffsetAndMetadata

HERE, (LEAVING, PAUSED, JOINING) = READS_HERE, HANDOVER_STATES
LEFT, CLOSED, RETIRED = READS_NO_MORE
READING, ENDED = (HERE, LEAVING, JOINING), (CLOSED, RETIRED)
CONNECTED = (*READING, PAUSED)
RECEIPT = " > "


class Noted(NamedTuple):
    """An offset and its note. `kind` is empty if an operator set it. Records from `reached` on are undelivered."""

    offset: int
    kind: str
    note: str
    reached: int
    receipt: str = ""
    upstream: str = ""  # the DIGEST

    @property
    def id(self) -> str:
        """The topic id; empty if the cluster has no ids."""
        return topic_id(self.note)


Notes = dict[int, Noted]  # by partition


def parse(committed: OffsetAndMetadata) -> Noted:
    """Parse the metadata of a committed offset."""
    offset, (kind, _, rest) = committed.offset, committed.metadata.partition(" ")
    if kind not in (*CONNECTED, LEFT, *ENDED):
        return Noted(offset, "", "", offset)
    if kind == LEAVING:
        note, _, reached = rest.rpartition(" ")
        return Noted(offset, kind, note, int(reached) if reached.isdecimal() else offset)
    if kind == PAUSED:
        note, _, upstream = rest.rpartition(" ")
        return Noted(offset, kind, note, offset, upstream=upstream)
    note, _, receipt = rest.partition(RECEIPT)
    return Noted(offset, kind, note, offset, receipt)


def text(note: Noted) -> str:
    """The metadata for a note, without a receipt."""
    return f"{note.kind} {note.note}" + {LEAVING: f" {note.reached}", PAUSED: f" {note.upstream}"}.get(note.kind, "")


def of_kind(notes: Notes, *kinds: str) -> Notes:
    """Filter notes by kind."""
    return {number: note for number, note in notes.items() if note.kind in kinds}
