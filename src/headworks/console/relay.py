"""The program of the service that `console.https` adds: it forwards connections from `$PORT` to the console.

The console is not a unit, so this service stands in for it behind `proxy:`, which owns certificates and routes.
"""

import asyncio
import os
from contextlib import closing, suppress
from pathlib import Path

from headworks.foundation.relay import relay
from headworks.home import Layout


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """The console may choose another port when it restarts. While it is down, the proxy returns status 502."""
    with closing(writer), suppress(OSError, ValueError):
        host, _, port = Path(os.environ["HEADWORKS_HOME"], Layout.CONSOLE_ADDRESS).read_text().rpartition(":")
        console_reader, console_writer = await asyncio.open_connection(host.strip("[]"), int(port))
        with closing(console_writer):
            await relay((reader, writer), (console_reader, console_writer))


async def main() -> None:
    """Serve until the process is terminated."""
    server = await asyncio.start_server(_forward, "127.0.0.1", int(os.environ["PORT"]))
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
