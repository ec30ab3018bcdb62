"""Maps text offsets to line and column numbers.

Read next: `toml.py`, `hocon.py`.
"""

import re
from bisect import bisect_right

from headworks.config.reading.diagnostics import Location


class LineIndex:
    """The line start offsets of a text."""

    def __init__(self, text: str, file: str) -> None:
        self.file = file
        self._starts = [0, *(match.end() for match in re.finditer("\n", text))]

    def at(self, offset: int) -> Location:
        """The location of the character at `offset`."""
        line = bisect_right(self._starts, offset)
        return Location(self.file, line, offset - self._starts[line - 1] + 1)
