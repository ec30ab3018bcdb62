"""Recognizes the 40-bit marks by which the 0.1.0 preview remembered the files of a `file` trigger.

They are the low bits of current marks, and stay in a trigger's state for as long as their files exist. They cannot be
converted at startup: the other bits come from the file, whose directory may not be mounted yet.
"""

PREVIEW_MASK = (1 << 40) - 1


def stored_forms(mark: int) -> tuple[int, int]:
    """The numbers under which a file with this mark may be stored."""
    return mark, mark & PREVIEW_MASK
