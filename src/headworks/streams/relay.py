"""Copies bytes between two connections, for those who put TLS in front of the broker and understand none of them.

Who calls this: `broker/server/tls_proxy.py` and `nodes/topic_link.py`. Each closes its connections in its own way.
"""

from __future__ import annotations

import asyncio

CHUNK_BYTES = 256 * 1024
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def relay(one: Streams, other: Streams) -> None:
    """Copy in both directions until one side ends or fails. Both stay open, and may still have bytes to send."""
    copies = {asyncio.create_task(_copy(one[0], other[1])), asyncio.create_task(_copy(other[0], one[1]))}
    try:
        await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for copy in copies:
            copy.cancel()
        await asyncio.gather(*copies, return_exceptions=True)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(CHUNK_BYTES):
        writer.write(data)
        await writer.drain()
