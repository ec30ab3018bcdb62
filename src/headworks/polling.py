"""Waits until files can be read or written, however many the process has open.

`select.select` fails for a descriptor above 1023, so the linter forbids it. Standard library only: every program that
uses `headworks.unit` loads this module.
"""

from __future__ import annotations

import select
from collections.abc import Sequence
from typing import Protocol

WAIT_MS_MAX = 2**31 - 1  # poll takes no more: 24 days


class HasFileno(Protocol):
    """A file or a socket."""

    def fileno(self) -> int:
        """Its descriptor."""


File = int | HasFileno


def ready(read: Sequence[File] = (), write: Sequence[File] = (), *, timeout_s: float | None) -> set[int]:
    """The descriptors of those that are ready, or whose other end is closed. Without a timeout it waits for one."""
    poll = select.poll()
    for file in read:
        poll.register(file, select.POLLIN)
    for file in write:
        poll.register(file, select.POLLOUT | (select.POLLIN if file in read else 0))
    return {fd for fd, _ in poll.poll(_milliseconds(timeout_s))}


def is_readable(file: File, timeout_s: float | None = 0) -> bool:
    """Whether a read would return at once, now or within this time."""
    return bool(ready([file], timeout_s=timeout_s))


def is_hung_up(file: File, timeout_s: float | None = 0) -> bool:
    """Whether the other end is closed, now or within this time. Data that waits does not count."""
    poll = select.poll()
    poll.register(file, 0)  # poll reports that in any case
    return bool(poll.poll(_milliseconds(timeout_s)))


def _milliseconds(timeout_s: float | None) -> float | None:
    return None if timeout_s is None else min(max(0.0, timeout_s * 1000), WAIT_MS_MAX)
