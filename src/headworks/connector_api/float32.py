"""Single-precision numbers, which many devices send."""

from __future__ import annotations

import struct
from contextlib import suppress


def float32_text(value: float) -> str:
    """The shortest digits that round-trip: 230.1 instead of 230.10000610351562."""
    for digits in range(6, 9):
        with suppress(OverflowError):
            if struct.pack(">f", float(text := f"{value:.{digits}g}")) == struct.pack(">f", value):
                return text
    return f"{value:.9g}"
