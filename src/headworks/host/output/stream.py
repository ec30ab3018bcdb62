"""Streams this home's output to another node from a subprocess.

A search through gigabytes, or a slow regular expression, must not block the system process. It therefore starts `python
-m headworks.host.output.stream`, writes a `StreamTask` to its stdin, and forwards its stdout. Each frame is a 4-byte
length and a MessagePack list of lines. `null` marks the end of the existing lines. In follow mode, new lines come after
it, with an empty list as a keepalive.

The process exits when its stdin or stdout is closed. Started by `system/api/logs/output.py`; the client is
`client/node_output.py`.
"""

import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.errors import Corrupt
from headworks.foundation.redact import Redactor
from headworks.host.output.follower import Follower
from headworks.host.output.levels import line_pattern
from headworks.host.output.lines import Line
from headworks.host.output.reader import LogQuery, read_logs
from headworks.host.output.written import wait_for_output
from headworks.names import on_node
from headworks.native import polling

KEEPALIVE_INTERVAL_S = 5.0  # keepalive interval
AWAITED_MAX = 100  # instances whose pending output is awaited
FRAME_LINES = 1000
FRAME_BYTES = 1 << 18
FRAME_BYTES_MAX = 128 << 20  # one line may have 64 MiB
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Line] | None).decode


class WantedOutput(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of POST /v1/nodes/output: the options of `hw logs`. Empty `names` selects all units, even new ones."""

    names: list[str] = []
    follow: bool = False
    since: float | None = None
    until: float | None = None
    tail: int | None = None
    grep: str | None = None
    level: str | None = None
    stream: str | None = None
    run: str | None = None
    previous: bool = False
    find: str | None = None


class StreamTask(WantedOutput, frozen=True, kw_only=True, forbid_unknown_fields=False):
    """The request, with `names` resolved to instances. `node` is appended to run IDs, and `secrets` are redacted."""

    home: str
    node: str
    secrets: list[str]
    is_empty: bool = False  # none of the wanted instances has written anything


def query_of(task: StreamTask) -> LogQuery:
    """Build the log query for a task. Raises re.error."""
    pattern = line_pattern(task.grep, task.find, task.level)
    return LogQuery(
        task.since, task.until, task.tail, pattern, stream=task.stream, run=task.run, previous=task.previous,
        unread=True, redact=Redactor(task.secrets),
    )  # fmt: skip


def frame(lines: list[Line] | None) -> bytes:
    """Encode lines as one frame."""
    body = _encode(lines)
    return len(body).to_bytes(4, "big") + body


def pop_frames(received: bytearray) -> Iterator[list[Line] | None]:
    """Remove and decode the complete frames in a buffer."""
    while len(received) >= 4:
        end = 4 + int.from_bytes(received[:4], "big")
        if end > FRAME_BYTES_MAX:
            raise Corrupt("cannot read output from another node: malformed log stream")
        if len(received) < end:
            return
        body = bytes(received[4:end])
        del received[:end]
        yield _decode(body)


def frames(lines: Iterable[Line]) -> Iterator[bytes]:
    """Split lines into frames of moderate size."""
    batch, size = list[Line](), 0
    for line in lines:
        batch.append(line)
        size += len(line.data)
        if len(batch) >= FRAME_LINES or size >= FRAME_BYTES:
            yield frame(batch)
            batch, size = [], 0
    if batch:
        yield frame(batch)


def main() -> None:
    """Execute the task read from stdin."""
    task = msgspec.json.decode(sys.stdin.buffer.readline(), type=StreamTask)
    query, home, out = query_of(task), Path(task.home), sys.stdout.buffer

    def encode(lines: Iterable[Line]) -> Iterator[bytes]:
        return frames(query.shown(line)._replace(run=on_node(line.run, task.node)) for line in lines)

    if task.is_empty:
        out.write(frame(None))
        return
    if not task.follow:
        for name in task.names[:AWAITED_MAX]:
            wait_for_output(home, f"{name}#0")
        out.writelines((*encode(read_logs(home, task.names, query)), frame(None)))
        return
    with Follower(home, task.names, query) as follower:
        out.writelines((*encode(follower.past()), frame(None)))
        sent_at = 0.0
        while True:
            lines = follower.lines()
            if lines or time.monotonic() > sent_at + KEEPALIVE_INTERVAL_S:
                out.writelines(encode(lines) if lines else [frame([])])
                out.flush()
                sent_at = time.monotonic()
            if polling.is_readable(sys.stdin):
                return
            follower.wait(1.0)


if __name__ == "__main__":
    with suppress(BrokenPipeError, KeyboardInterrupt):
        main()
        sys.stdout.flush()
