"""Warnings about the values of a stream. They expire, because a bad reading is usually over with the next one."""

import logging
import time
from collections.abc import Callable

LASTS_S = 3600.0  # after the last occurrence
NOTICES_MAX, SHOWN_MAX = 100, 3
NAMES_MAX = 10_000  # in one warning


class Notices:
    """One thread adds, and any may read. A subject keeps its first text, so repeats cause no new reports.

    `more` is the format for the number of warnings that are not shown.
    """

    def __init__(self, more: str = "and {} more") -> None:
        self._more = more
        self._entries = dict[str, tuple[str, float]]()
        self._names = dict[str, dict[str, None]]()  # by subject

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

    def add_name(self, subject: str, name: str, describe: Callable[[list[str]], str]) -> None:
        """Like `add`, but the text describes all names since the warning was raised."""
        _, until = self._entries.get(subject, ("", 0.0))
        if until <= time.monotonic():
            self._names[subject] = {name: None}
            self.add(subject, describe([name]))
            return
        text, names = self._entries[subject][0], self._names[subject]
        if name not in names and len(names) < NAMES_MAX:
            names[name] = None
            text = describe(list(names))
        self._entries[subject] = text, time.monotonic() + LASTS_S

    def __str__(self) -> str:
        texts = [text for text, until in list(self._entries.values()) if until > time.monotonic()]
        return "; ".join(texts[:SHOWN_MAX] + [self._more.format(len(texts) - SHOWN_MAX)] * (len(texts) > SHOWN_MAX))
