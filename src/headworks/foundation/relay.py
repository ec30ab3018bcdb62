"""Relays bytes between two connections, for the TLS proxies in front of the broker and the console.

Callers close the connections themselves.
"""

import asyncio

CHUNK_BYTES = 256 * 1024
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def relay(first: Streams, other: Streams) -> None:
    """Copy in both directions until one side ends or fails. Both stay open, possibly with unsent data."""
    copies = {asyncio.create_task(_copy(first[0], other[1])), asyncio.create_task(_copy(other[0], first[1]))}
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
