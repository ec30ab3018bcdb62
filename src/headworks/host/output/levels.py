"""Log levels. A line's severity is given by its first word such as `WARN` or `error`."""

import re

from headworks.host.output.lines import without_colours

LEVELS = ("trace", "debug", "info", "warning", "error", "critical")
LEVEL_WORDS = {
    "warn": "warning",
    "err": "error",
    "fatal": "critical",
    "crit": "critical",
    "notice": "info",
    "panic": "critical",
}
_LEVEL = re.compile(
    rb"(?<![A-Za-z])(trace|debug|info|notice|warn(?:ing)?|err(?:or)?|crit(?:ical)?|fatal|panic)(?![A-Za-z])",
    re.IGNORECASE,
)


class LevelPattern:
    """Acts like a compiled pattern. Matches lines of at least this level that also match `inner`."""

    def __init__(self, level: str, inner: re.Pattern[bytes] | None) -> None:
        self._min_level = LEVELS.index(level)
        self.inner = inner

    def search(self, data: bytes) -> re.Match[bytes] | None:
        """The match of the level's name."""
        data = without_colours(data)  # otherwise the `m` of a colour code would join the word
        match = _LEVEL.search(data)
        if match is None or level_number(match[0]) < self._min_level:
            return None
        return match if self.inner is None or self.inner.search(data) else None


def level_number(word: bytes) -> int:
    """The index in `LEVELS` of a word such as `WARN`."""
    name = word.decode().lower()
    return LEVELS.index(LEVEL_WORDS.get(name, name))
