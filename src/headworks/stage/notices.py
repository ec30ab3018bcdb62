"""Warnings about the values of a stream. They expire, because a bad reading is usually over with the next one."""

from __future__ import annotations

import logging
import time

LASTS_S = 3600.0  # after the last occurrence
NOTICES_MAX, SHOWN_MAX = 100, 3


class Notices:
    """One thread adds, and any may read. A subject keeps its first text, so repeats cause no new reports.

    `more` is the format for the number of warnings that are not shown.
    """

    def __init__(self, more: str = "and {} more") -> None:
        self._more = more
        self._entries = dict[str, tuple[str, float]]()

    def add(self, subject: str, text: str) -> None:
        """Raise or prolong the warning about a subject."""
        now = time.monotonic()
        first, until = self._entries.get(subject, (text, now))
        if until <= now:
            self._entries = {name: entry for name, entry in self._entries.items() if entry[1] > now}
            if len(self._entries) >= NOTICES_MAX:
                return
            first = text
            logging.getLogger("headworks").warning("%s", text)
        self._entries[subject] = first, now + LASTS_S

    def __str__(self) -> str:
        texts = [text for text, until in list(self._entries.values()) if until > time.monotonic()]
        return "; ".join(texts[:SHOWN_MAX] + [self._more.format(len(texts) - SHOWN_MAX)] * (len(texts) > SHOWN_MAX))
