"""The position of a stage in its source, which targets store with the records."""

from typing import NamedTuple

WINDOW = "/"  # separates the window state in a position's note


class Position(NamedTuple):
    """The resume point in a partition. `note` holds any further state that the source needs."""

    offset: int
    note: str = ""


def topic_id(note: str) -> str:
    """The topic id in a position's note."""
    return note.partition(WINDOW)[0]
