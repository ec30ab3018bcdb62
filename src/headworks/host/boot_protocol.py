"""The client side of the boot protocol: one JSON object per line. See docs/contributors/formats/boot-wire.md.

`boot_client_blocking.py` is the blocking client, `boot_client.py` the asyncio client.
"""

import json
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from headworks.errors import Refused, Unavailable, from_dict
from headworks.home import Layout
from headworks.native.connections import connect

FRAME_BYTES_MAX = 1 << 20  # boot rejects longer requests


def unreachable(home: str | Path, problem: object) -> Unavailable:
    """The error for a failed connection to boot."""
    return Unavailable(
        f"cannot reach the boot process for {home}: {problem}", hint="start it with `hw up`", home=str(home)
    )


def open_connection(home: str | Path, timeout_s: float) -> socket.socket:
    """Connect to the boot process, or raise `Unavailable`."""
    try:
        return connect(f"{home}/{Layout.BOOT_SOCKET}", timeout_s)
    except OSError as problem:
        raise unreachable(home, problem.strerror or problem) from None


def encode(number: int, op: str, fields: Mapping[str, Any]) -> bytes:
    """Encode a request as a frame. Raises `Refused` if it is too long."""
    return frame_request(json.dumps({"id": number, "op": op, **fields}, separators=(",", ":")).encode())


def frame_request(request: bytes) -> bytes:
    """Frame a JSON-encoded request. Raises `Refused` if it is too long."""
    frame = request + b"\n"
    if len(frame) > FRAME_BYTES_MAX:
        hint = "use spawn_many() to split a long list"
        raise Refused(f"cannot send {len(frame)} bytes to the boot process in one frame", hint=hint)
    return frame


def result_of(reply: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a reply, or raise the error that it contains."""
    if not reply.get("ok"):
        raise from_dict(reply.get("error") or {})
    return {name: value for name, value in reply.items() if name not in ("id", "ok")}
