"""Describes how records overwrite each other in a target, so that a redrive can skip the superseded ones. Pure.

A stage adds the description to its dead letters. Read next: `operations/topics/superseded.py`.
"""

import msgspec

from headworks.streams.client.dead_letters import DEAD_HEADER
from headworks.streams.log.record_batch import Headers, Record, header_text

HEADER = f"{DEAD_HEADER}overwrites"
RECORD_KEY = "*"  # as a field


class Overwrites(msgspec.Struct, frozen=True, omit_defaults=True):
    """The target keeps only the last of the records that are equal in `fields`."""

    fields: tuple[str, ...]
    is_computed: bool = False  # the stage may derive the fields, so the source's records do not show them
    if_compacted: str = ""  # the target is this topic, which overwrites records only if it is compacted

    @property
    def headers(self) -> Headers:
        """The form in a dead letter."""
        return ((HEADER, msgspec.json.encode(self)),)


def overwrites_of(letter: Record) -> Overwrites | None:
    """None if the reader of a dead letter appends records, or is not a stage."""
    try:
        return msgspec.json.decode(header_text(letter, HEADER), type=Overwrites)
    except msgspec.DecodeError:
        return None
