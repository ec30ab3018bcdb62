"""Keeps the text of a device from mentioning people or forming links in a chat. Pure.

Each service has its own escapes, and most link a bare address in spite of them. A zero-width space works in all.
"""

import re

_ACTIVE = re.compile(
    r"""
      (?<![A-Za-z0-9]) @ (?=\S)         # @channel, _@here_, @**all**, <@U123>
    | < (?=[!\#/A-Za-z])                # <!channel>, <users/all>, <a href=…>
    | \] (?=[(\[:])                     # Markdown links and references
    | : (?=//)                          # URLs
    | (?<=\w) \. (?=[^\W\d_]{2})        # host names
    | & (?=\#?\w{1,32};)                # any of these as a character reference
    | \\ (?=[.:/])                      # or with a Markdown escape
    """,
    re.VERBOSE,
)


def inert(text: str) -> str:
    """Text that looks the same, but has no mention or link."""
    return _ACTIVE.sub("\\g<0>\u200b", text)
