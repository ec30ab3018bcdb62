"""Limits on what a program may report about itself. Pure, and standard library only.

The client (`headworks/unit`) checks them so that errors surface in the calling program. The platform checks them again
(`headworks/values`, `headworks/system`), because not all programs use that client.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Any

NAME_MAX = 200
TEXT_MAX = 4096
WHOLE_MIN, WHOLE_MAX = -(2**63), 2**64 - 1  # the range that every client can decode
REPORT_BYTES_MAX = 1 << 20
DETAIL_MAX = 500  # of a status or a health detail
KINDS = "values must be numbers, strings, true, false or null"
_NAME = re.compile(r"[\w.:/@%+=-]+(?: [\w.:/@%+=-]+)*")


def value_fault(name: str, value: Any) -> str:
    """Why a reading is invalid, or an empty string. The caller has checked the type of the value."""
    if len(name) > NAME_MAX or not _is_name(name):
        return f"names must consist of 1 to {NAME_MAX} letters, digits or any of . : / @ % + = _ -"
    if isinstance(value, int):
        return "" if WHOLE_MIN <= value <= WHOLE_MAX else "integers are limited to 64 bits"
    if isinstance(value, str) and len(value) > TEXT_MAX:
        return f"strings are limited to {TEXT_MAX} characters"
    return ""


@lru_cache(maxsize=10_000)
def _is_name(name: str) -> bool:
    """Cached, because sources repeat the same names thousands of times a second."""
    return _NAME.fullmatch(name) is not None
