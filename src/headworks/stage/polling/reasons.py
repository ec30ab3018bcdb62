"""Makes the reasons for failed polls and writes safe to show."""

from headworks.foundation.control_characters import one_line, strip_controls

REASON_CHARS_MAX = 300


def printable_reason(reason: object) -> str:
    """One short line, although a driver may quote a device's response."""
    text = str(reason)[:REASON_CHARS_MAX].encode(errors="replace").decode()
    return one_line(strip_controls(text)) or "unknown error"
