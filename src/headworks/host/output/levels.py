"""Selects log lines by text and by level.

A line's severity is given by its first word such as `WARN` or `error`. The lines of a traceback are errors.
"""

import re
from typing import Any, cast

from headworks.host.output.lines import without_colours
from headworks.model.search import fold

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
_TRACEBACK = re.compile(
    rb"[ |+]*(?:(?:Exception Group )?Traceback \(most recent call last\):"
    rb'|File "[^"]+", line \d'
    rb"|Exception in thread "
    rb"|[\w.]*\w(?:Error|Exception|ExceptionGroup)(?::|\r?$)|Exception(?::|\r?$))"
)


class TextPattern:
    """Acts like a compiled pattern. Matches lines that contain a text, regardless of case and accents."""

    def __init__(self, text: str) -> None:
        self.folded = fold(text).encode("utf-8", "ignore")

    def search(self, data: bytes) -> bool:
        """Whether the line contains the text."""
        return self.folded in fold_bytes(data)


def fold_bytes(data: bytes) -> bytes:
    """`fold` for output. Bytes that are not UTF-8 are dropped."""
    return data.lower() if data.isascii() else fold(data.decode("utf-8", "ignore")).encode()


class LevelPattern:
    """Acts like a compiled pattern. Matches lines of at least this level that also match `inner`."""

    def __init__(self, level: str, inner: re.Pattern[bytes] | TextPattern | None) -> None:
        self._min_level = LEVELS.index(level)
        self.inner = inner

    def search(self, data: bytes) -> re.Match[bytes] | None:
        """The match of the level's name."""
        data = without_colours(data)  # otherwise the `m` of a colour code would join the word
        match = _TRACEBACK.match(data)
        level = LEVELS.index("error")
        if match is None and (match := _LEVEL.search(data)):
            level = level_number(match[0])
        if match is None or level < self._min_level:
            return None
        return match if self.inner is None or self.inner.search(data) else None


def line_pattern(grep: str | None, find: str | None, level: str | None) -> re.Pattern[bytes] | None:
    """The filter for a regular expression or a text, and a minimum level. Raises re.error."""
    pattern: Any = None
    if grep:
        pattern = re.compile(grep.encode("utf-8", "surrogateescape"))
    elif find:
        pattern = TextPattern(find)
    return cast("re.Pattern[bytes] | None", LevelPattern(level, pattern) if level else pattern)


def level_number(word: bytes) -> int:
    """The index in `LEVELS` of a word such as `WARN`."""
    name = word.decode().lower()
    return LEVELS.index(LEVEL_WORDS.get(name, name))
