"""Name resolution for historical queries. Output and events outlive their unit, so the exact name of a removed unit
still resolves to it: `db` is not `db-backup`.

Read next: `headworks/names.py`.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from headworks.errors import NotFound
from headworks.host.output.files import instances, was_unit
from headworks.names import Names, resolve, unit_of


def resolve_with_removed(home: Path | str, words: Sequence[str], current: Iterable[str]) -> tuple[str, ...]:
    """Like `names.resolve_all`, but also resolves the exact names of removed units and instances."""
    index, matches = Names(current if words else (), partial(was_unit, home)), list[str]()
    for word in words:
        try:
            matches += index.resolve(word)
        except NotFound:
            if not was_unit(home, unit_of(word)):
                raise
            matches += resolve(word, instances(Path(home)))
    return tuple(dict.fromkeys(matches))
