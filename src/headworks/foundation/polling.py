"""Waits for files to become readable or writable, with no limit on descriptor numbers.

`select.select` fails for a descriptor above 1023, so the linter forbids it. Standard library only: every program that
uses `headworks.unit` loads this module.
"""

from __future__ import annotations

import select
from collections.abc import Sequence
from typing import Protocol, Union

WAIT_MS_MAX = 2**31 - 1  # the maximum for poll, about 24 days


class HasFileno(Protocol):
    """A file or a socket."""

    def fileno(self) -> int:
        """The file descriptor."""


File = Union[int, HasFileno]


def ready(read: Sequence[File] = (), write: Sequence[File] = (), *, timeout_s: float | None) -> set[int]:
    """The descriptors that are ready or hung up. A timeout of None waits indefinitely."""
    poll = select.poll()
    for file in read:
        poll.register(file, select.POLLIN)
    for file in write:
        poll.register(file, select.POLLOUT | (select.POLLIN if file in read else 0))
    return {fd for fd, _ in poll.poll(_milliseconds(timeout_s))}


def is_readable(file: File, timeout_s: float | None = 0) -> bool:
    """Whether the file becomes readable within the timeout."""
    return bool(ready([file], timeout_s=timeout_s))


def is_hung_up(file: File, timeout_s: float | None = 0) -> bool:
    """Whether the peer hangs up within the timeout. Pending data is ignored."""
    poll = select.poll()
    poll.register(file, 0)  # POLLHUP is always reported
    return bool(poll.poll(_milliseconds(timeout_s)))


def _milliseconds(timeout_s: float | None) -> float | None:
    return None if timeout_s is None else min(max(0.0, timeout_s * 1000), WAIT_MS_MAX)
