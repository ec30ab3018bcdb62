"""Placeholder characters that keep `${…}` references intact during shell-style word splitting.

Read next: `supervisord.py`.
"""

import re
from dataclasses import dataclass, field

from headworks.config.reading.variables import concatenate

_FIRST, _LAST = 0xE000, 0xF8FF  # the Unicode private use area


@dataclass(slots=True)
class Placeholders:
    """Maps each reference to its own placeholder character."""

    signs: dict[str, str] = field(default_factory=dict)

    def hide(self, reference: str) -> str:
        """Return the placeholder for a reference."""
        return self.signs.setdefault(reference, chr(min(_FIRST + len(self.signs), _LAST)))

    def restored(self, text: str) -> str:
        """Replace the placeholders in an escaped string with their references."""
        if not self.signs:
            return text
        references = {char: reference for reference, char in self.signs.items()}
        pieces = re.split(f"([{''.join(references)}])", text)
        return concatenate(references.get(piece, piece) for piece in pieces)
