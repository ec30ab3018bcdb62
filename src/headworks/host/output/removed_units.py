"""Names in questions about the past. Output and events outlive their unit, so there the whole name of a removed unit
still means that unit: `db` is not `db-backup`.

Read next: `headworks/names.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from headworks.errors import NotFound
from headworks.host.output.files import instances, was_unit
from headworks.names import Names, resolve, unit_of


def resolve_with_removed(home: Path | str, words: Sequence[str], current: Iterable[str]) -> tuple[str, ...]:
    """As `names.resolve_all`, and the whole name of a removed unit or instance means that one."""
    known, found = Names(current if words else (), partial(was_unit, home)), list[str]()
    for word in words:
        try:
            found += known.resolve(word)
        except NotFound:
            if not was_unit(home, unit_of(word)):
                raise
            found += resolve(word, instances(Path(home)))
    return tuple(dict.fromkeys(found))
