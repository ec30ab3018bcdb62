"""Warns of a change that replaces `//` with `/`, which is easy to overlook and changes results. Pure."""

import re

from headworks.records.sql.tokens import words_of

DIVISION_CHANGES = "the division changes"
_MEANING = "`/` keeps the remainder, so 7 / 2 is 3.5 instead of 3. To keep the results, write `//`"
DIVISION_WARNING = f"{DIVISION_CHANGES}: {_MEANING}"
_QUERY_KEY = re.compile(r"\.(sql|when|until|by|convert\..+|convert\[.+)$")


def division_warning(key: str, old: object, new: object) -> str:
    """The warning for a changed setting, or an empty string. A query in a file is unknown, so it may divide."""
    if not (_QUERY_KEY.search(key) and isinstance(old, str) and isinstance(new, str)):
        return ""
    before, after = words_of(old), words_of(new)
    if after.count("//") >= before.count("//"):
        return ""
    if "${file:" in new:
        return f"{DIVISION_CHANGES} if the file has `/`: {_MEANING}"
    return DIVISION_WARNING if "/" in after else ""
