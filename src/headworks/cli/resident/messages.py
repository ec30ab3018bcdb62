"""The exchange between `hw` and the resident process, over a Unix socket.

    process → READY
    hw      → its stdin, stdout and stderr as descriptors, and an `Invocation` as one line of JSON
    process → PRINTING before its first byte on stdout, and finally FINISHED with the exit status as one byte

If the connection ends before PRINTING, `hw` runs the command itself. If `hw` closes it, the command is cancelled.
"""

from typing import TypedDict

READY, PRINTING, FINISHED = b"r", b"p", b"f"


class Invocation(TypedDict):
    """`encodings` has the encoding and the error handler of stdout and stderr."""

    arguments: list[str]
    directory: str
    environment: dict[str, str]
    encodings: list[tuple[str, str | None]]
    umask: int
    niceness: int
    switched_user: str
