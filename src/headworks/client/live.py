"""An asyncio client for live platform changes, over the WebSocket `/v1/live`.

    async for message in follow(home, subscribe=["units", "events"]):
        …                                     # {"type": "units", "units": […], "gone": […]}, {"type": "event", …}

It raises Unavailable when the system process exits; call it again to reconnect. See `system/api/supervision/live.py`
for the message types.
"""

import asyncio
import json
from collections.abc import AsyncGenerator, Sequence
from pathlib import Path
from typing import Any

from websockets.asyncio.client import connect
from websockets.exceptions import WebSocketException

from headworks.errors import Unavailable, from_dict
from headworks.home import Layout
from headworks.native import connections

CONNECT_S = 5.0
MESSAGE_BYTES_MAX = 1 << 28  # the first one holds all units


async def follow(home: Path, *, subscribe: Sequence[str], names: Sequence[str] = ()) -> AsyncGenerator[dict[str, Any]]:
    """Yield messages for the subscribed kinds of changes, for the named instances or for all."""
    path = str(home / Layout.SYSTEM_SOCKET)
    try:
        sock = await asyncio.to_thread(connections.connect, path, CONNECT_S)
        sock.setblocking(False)
        async with connect(
            uri="ws://headworks/v1/live",
            sock=sock,
            compression=None,
            max_size=MESSAGE_BYTES_MAX,
            open_timeout=CONNECT_S,
            ping_interval=None,  # on a local connection, the kernel reports a dead peer
        ) as connection:
            await connection.send(json.dumps({"subscribe": list(subscribe), "names": list(names)}))
            async for text in connection:
                message = json.loads(text)
                if message["type"] == "error":
                    raise from_dict(message["error"])
                yield message
    except (OSError, WebSocketException, TimeoutError) as error:
        raise Unavailable("cannot follow the platform: it is not responding", hint="start it with `hw up`") from error
    raise Unavailable("cannot follow the platform: connection closed", hint="try again")
