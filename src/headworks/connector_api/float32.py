"""Single-precision numbers, which many devices send."""

import struct

_pack = struct.Struct(">f").pack


def float32_text(value: float) -> str:
    """The shortest digits that round-trip: 230.1 instead of 230.10000610351562."""
    try:
        packed = _pack(value)
        for notation in (".6g", ".7g", ".8g"):
            if _pack(float(text := format(value, notation))) == packed:
                return text
    except OverflowError:
        pass
    return f"{value:.9g}"
