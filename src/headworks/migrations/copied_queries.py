"""Marks a query that a migration has copied from a `${file:…}`, and notices when that file is edited.

Restarting the stage would not read the file, unlike before. The mark is a comment in the stored query.
"""

import hashlib
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from headworks.config.reading.text_files import read_text
from headworks.errors import Refused
from headworks.model.health.conditions import Condition, Kind
from headworks.model.specs import UnitSpec
from headworks.names import short

_MARK = re.compile(r"\n-- a converted copy of (.+) \(([0-9a-f]{8})\)")


def copy_mark(path: str, text: str) -> str:
    """The comment that follows a query with the converted text of this file."""
    return f"\n-- a converted copy of {' '.join(path.splitlines())} ({_checksum(text)})"


def is_copied(sql: str) -> bool:
    """Whether a stored query has the text of a file in place of its reference."""
    return _MARK.search(sql) is not None


def copy_conditions(units: Mapping[str, UnitSpec]) -> Iterator[Condition]:
    """One condition for each stage whose file has changed since it was copied. Those of releases cannot. Blocks."""
    for name, unit in units.items():
        for path, checksum in _MARK.findall(unit.stage.sql) if unit.stage else ():
            with suppress(Refused):
                if (text := read_text(Path(path), "query")) is not None and _checksum(text) != checksum:
                    yield Condition(
                        f"stage-file:{name}",
                        f"{short(name)} runs a converted copy of {path}, which has since changed",
                        "apply or deploy its configuration, so that it reads the file again",
                        "hw plan",
                        affects=(name,),
                        kind=Kind.STAGE_WARNING,
                    )
                    break


def _checksum(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=4).hexdigest()
