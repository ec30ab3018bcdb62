"""Converts the rows that an engineering tool exports into those of an ordinary list. Pure. Called by `reading.py`.

An export describes a whole project, so it also has rows that no driver can read. These are skipped with a warning.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from headworks.connector_api.lists.findings import Findings
from headworks.errors import Refused

Cells = dict[str, str]  # by `title_key`
CONFIRM_HINT = "to confirm, list them in `skip`"


@dataclass
class ExportRows:
    """A new key in a row adds a column. The columns that the user has mapped to `other` are absent."""

    by_line: dict[int, Cells]
    options: Mapping[str, str]  # of the file's address
    source: Mapping[str, str]  # see `TagsFormat.source`
    findings: Findings
    _reasons: Counter[tuple[str, str]] = field(default_factory=Counter)

    def skip(self, line: int, reason: str, remedy: str = "") -> None:
        """Remove a row, if it is still there. `reason` follows the word "because"."""
        self.by_line.pop(line, None)
        self._reasons[reason, remedy] += 1
        self.findings.warn(f"tags are skipped because {reason}", "; ".join(filter(None, (remedy, CONFIRM_HINT))), line)

    def check_remaining(self, name: str) -> None:
        """Raises Refused if all rows were skipped."""
        if self._reasons and not self.by_line:
            (reason, remedy), _ = self._reasons.most_common(1)[0]
            raise Refused(f"no tag of this {name} can be read, because {reason}", hint=remedy)


class Export(NamedTuple):
    """A table with a vendor's own conventions. The patterns match a whole `title_key`."""

    name: str
    titles: str  # one such column identifies it
    convert: Callable[[ExportRows], None] = lambda _: None
    ignored: str = ""  # the columns that `convert` handles, or that cannot affect a value
    settings: Mapping[str, str] = {}  # by title key, like the option `map`
    unless: str = ""  # one such column rules it out
    has_short_rows: bool = False  # empty cells at the end of a row may be missing
