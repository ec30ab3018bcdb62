"""Minimal client-side WebSocket framing (RFC 6455). Pure.

Clients must mask their frames to protect intermediate proxies. A Unix socket has none, so the mask is zero, which
leaves the payload unchanged.
"""

from __future__ import annotations

import struct

TEXT, CLOSE, PING, PONG = 1, 8, 9, 10
_CONTINUATION = 0
_FIN = _MASKED = 0x80

UPGRADE = {  # the headers of the opening handshake
    "Host": "headworks",
    "Upgrade": "websocket",
    "Connection": "Upgrade",
    "Sec-WebSocket-Version": 13,
    "Sec-WebSocket-Key": "aGVhZHdvcmtzIHVuaXQgIQ==",
}


def frame(kind: int, data: bytes) -> bytes:
    """Encode a message as a single client frame."""
    size = len(data)
    if size < 126:
        head = bytes((_FIN | kind, _MASKED | size))
    elif size < 1 << 16:
        head = struct.pack(">BBH", _FIN | kind, _MASKED | 126, size)
    else:
        head = struct.pack(">BBQ", _FIN | kind, _MASKED | 127, size)
    return head + b"\0\0\0\0" + data


class FrameParser:
    """Parses the server's byte stream into messages."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._opcode = TEXT
        self._fragments = bytearray()  # fragments of the current message

    def feed(self, data: bytes) -> list[tuple[int, bytes]]:
        """Consume bytes, and return the completed messages as (opcode, payload)."""
        self._buffer += data
        messages = []
        while (parsed := self._parse_frame()) is not None:
            fin, opcode, payload = parsed
            if opcode >= CLOSE:
                messages.append((opcode, payload))
                continue
            if opcode != _CONTINUATION:
                self._opcode, self._fragments = opcode, bytearray()
            self._fragments += payload
            if fin:
                messages.append((self._opcode, bytes(self._fragments)))
                self._fragments = bytearray()
        return messages

    def _parse_frame(self) -> tuple[bool, int, bytes] | None:
        buffer = self._buffer
        if len(buffer) < 2:
            return None
        size, start = buffer[1] & 0x7F, 2
        if size >= 126:
            start = 4 if size == 126 else 10
            if len(buffer) < start:
                return None
            size = int.from_bytes(buffer[2:start])
        if len(buffer) < start + size:
            return None
        head, payload = buffer[0], bytes(buffer[start : start + size])
        del buffer[: start + size]
        return bool(head & _FIN), head & 0x0F, payload
