"""Regular expressions that are compiled at their first use.

Compiling one takes up to a millisecond. Modules that every command or every start loads use `regex` for their
constants, because most processes never need most of them.
"""

import re
from typing import Any, cast


def regex(source: str, flags: int = 0) -> re.Pattern[str]:
    """A lazy `re.compile`. Use the methods of the result; the functions in `re` do not accept it."""
    return cast("re.Pattern[str]", _Uncompiled(source, flags))


class _Uncompiled:
    def __init__(self, source: str, flags: int) -> None:
        self.pattern, self._flags = source, flags

    def __getattr__(self, name: str) -> Any:
        value = getattr(re.compile(self.pattern, self._flags), name)
        setattr(self, name, value)  # cache it, so that later calls bypass `__getattr__`
        return value
