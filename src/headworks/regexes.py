"""Regular expressions that are compiled at their first use.

Compiling one takes up to a millisecond. Modules that every command or every start loads use `regex` for their
constants, because most processes never need most of them.
"""

from __future__ import annotations

import re
from typing import Any, cast


def regex(source: str, flags: int = 0) -> re.Pattern[str]:
    """As `re.compile`. Call the methods of the result: the functions of `re` do not take it."""
    return cast("re.Pattern[str]", _Uncompiled(source, flags))


class _Uncompiled:
    def __init__(self, source: str, flags: int) -> None:
        self.pattern, self._flags = source, flags

    def __getattr__(self, name: str) -> Any:
        value = getattr(re.compile(self.pattern, self._flags), name)
        setattr(self, name, value)  # later calls reach the compiled expression directly
        return value
