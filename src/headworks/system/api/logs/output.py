"""Streams this node's output to `hw logs` on another node.

`host/output/stream.py` reads, redacts and encodes it, in a separate process for each client.
"""

import asyncio
import re
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import msgspec
from starlette.responses import StreamingResponse

from headworks import names
from headworks.errors import Refused, Unavailable
from headworks.foundation.redact import Redactor
from headworks.host.output.files import instances
from headworks.host.output.stream import StreamTask, WantedOutput, frame, pop_frames, query_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of

READERS_MAX = 100
PART_BYTES = 1 << 18
BODY_BYTES_MAX = 1 << 20
_readers = set[int]()


@endpoint("POST", "/v1/nodes/output", role="admin", body=WantedOutput, nodes=True)
async def output(context: ApiContext, http: Http) -> StreamingResponse:
    """Stream this node's logs as MessagePack, for `hw logs` on another node."""
    body = await body_of(http, WantedOutput, BODY_BYTES_MAX)
    if len(_readers) >= READERS_MAX:
        raise Unavailable(f"cannot stream output to more than {READERS_MAX} clients at once", hint="try again later")
    written = dict.fromkeys(await asyncio.to_thread(instances, Path(context.home)))
    matches = names.resolve_all(body.names, {**written, **dict.fromkeys(context.controller.state.instances)})
    chosen = [name for name in matches if body.follow or name in written]
    redactor = await asyncio.to_thread(context.secrets.redactor)
    task = StreamTask(
        **{**msgspec.structs.asdict(body), "names": chosen},
        home=context.home,
        node=context.nodes.identity.name if context.nodes.identity is not None else "",
        secrets=list(redactor.secrets),
        is_empty=bool(body.names) and not chosen,
    )
    try:
        query_of(task)
    except re.error as error:
        raise Refused(f"cannot parse {body.grep!r} as a regular expression: {error}") from None
    return StreamingResponse(_sent(context, task), media_type="application/octet-stream")


async def _sent(context: ApiContext, task: StreamTask) -> AsyncIterator[bytes]:
    """Relay the subprocess's frames until it exits, the client disconnects, or a new secret requires a restart."""
    command = [sys.executable, "-m", "headworks.host.output.stream"]
    process = await asyncio.create_subprocess_exec(
        *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, limit=PART_BYTES
    )
    _readers.add(process.pid)
    assert process.stdin is not None and process.stdout is not None
    try:
        process.stdin.write(msgspec.json.encode(task) + b"\n")
        while part := await _read_frame(process.stdout):
            secrets = context.secrets
            redactor = secrets.latest if secrets.is_fresh else await asyncio.to_thread(secrets.redactor)
            if set(task.secrets).issuperset(redactor.secrets):
                yield part
                continue
            yield await asyncio.to_thread(_redact_frame, part, redactor)  # the process lacks a new secret
            if task.follow:
                return  # the reader reconnects and resumes
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        _readers.discard(process.pid)
        await process.wait()


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    """Return the next frame with its length prefix, or nothing at the end of the stream."""
    try:
        prefix = await reader.readexactly(4)
        return prefix + await reader.readexactly(int.from_bytes(prefix, "big"))
    except asyncio.IncompleteReadError:
        return b""


def _redact_frame(data: bytes, redactor: Redactor) -> bytes:
    (lines,) = pop_frames(bytearray(data))
    return frame([line._replace(data=redactor.known_bytes(line.data)) for line in lines]) if lines else data
