"""Regular expressions that cannot stall a worker. Pure.

Python's engine backtracks, has no timeout, and holds the interpreter's lock. So a line is first tested with the
linear-time engine of pydantic-core, which cannot return groups. Nested repetitions are refused, because they can take
exponential time even on a line that matches.
"""

import re
from re import _parser  # type: ignore[attr-defined]
from typing import Any

lazy from pydantic_core import SchemaError, SchemaValidator, core_schema

PATTERN_CHARS_MAX = 1000
SUBJECT_CHARS_MAX = 4096


class LinePattern:
    """Raises ValueError with a message for the user, and a hint after a semicolon."""

    def __init__(self, text: str) -> None:
        if len(text) > PATTERN_CHARS_MAX:
            raise ValueError(f"`pattern` is longer than {PATTERN_CHARS_MAX:,} characters")
        try:
            self._regex = re.compile(text)
        except (re.error, OverflowError, RecursionError) as error:
            raise ValueError(f"`pattern` is not a regular expression: {error}") from None
        if not self._regex.groupindex:
            raise ValueError(r"`pattern` has no named group; name each field, as in `T=(?P<celsius>\S+)`")
        if _has_nested_choice(_parser.parse(text), is_repeated=False):
            message = "`pattern` repeats a group that contains a repetition or `|`, which can take exponential time"
            raise ValueError(f"{message}; repeat a character class instead, such as `[0-9,]+`")
        try:
            self._linear = SchemaValidator(core_schema.str_schema(pattern=text, regex_engine="rust-regex"))
        except SchemaError:
            hint = r"remove lookarounds and backreferences, and write a brace as `\{`"
            raise ValueError(f"`pattern` cannot be matched in linear time; {hint}") from None

    def search(self, line: str) -> dict[str, str | None] | None:
        """The named groups of the first match. Raises ValueError for a line that is too long."""
        if not self._linear.isinstance_python(line):
            return None
        if len(line) > SUBJECT_CHARS_MAX:
            raise ValueError(f"`pattern` cannot read more than {SUBJECT_CHARS_MAX:,} characters")
        match = self._regex.search(line)
        return match.groupdict() if match else None


def _has_nested_choice(node: Any, *, is_repeated: bool) -> bool:
    """`node` is any part of the parser's tree, whose operations are pairs of a code and its arguments."""
    if not isinstance(node, _parser.SubPattern | list | tuple):
        return False
    code = node[0] if type(node) is tuple and node else None
    if code is _parser.MAX_REPEAT or code is _parser.MIN_REPEAT:
        least, most, body = node[1]
        return (is_repeated and least != most) or _has_nested_choice(body, is_repeated=is_repeated or most > 1)
    if code is _parser.BRANCH and is_repeated:
        return True
    return any(_has_nested_choice(child, is_repeated=is_repeated) for child in node)
